"""Calls without a network, with time that passes only where something waits: what an answer means, and for how long."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from llm_config import NotSent, Options, OutcomeUnknown, Rejected, Unauthenticated
from llm_config._api import Api
from llm_config._core import Answer, Core, Fault, Request, Send, Sleep, call
from llm_config._follow import pause_after
from llm_config._watch import PAUSE_MAX, Open, Opened, Receive, WatchRequest, watch

Nodes = Callable[[Send], Answer | Fault]

REFUSED = Fault("refused", sent=False)
WRITE: Request[Any] = Request(
    "PUT",
    "/api/v1/configs/n/k",
    lambda answer: json.loads(answer.body),
    write=True,
    idempotency_key="key",
    timeout=4.0,
)
READ = replace(WRITE, method="GET", write=False)


class Clock:
    """Time in seconds."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.overslept = 0.0

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    made = Clock()
    monkeypatch.setattr("time.monotonic", made)
    return made


def problem(code: str, status: int = 503, retry_after: str = "", **members: Any) -> Answer:
    document = {"code": code, "status": status, "retryable": True, "applied": "no", **members}
    headers = {"content-type": "application/problem+json", "retry-after": retry_after}
    return Answer(status, headers, json.dumps(document).encode())


def run(clock: Clock, nodes: Nodes, request: Request[Any], core: Core | None = None) -> Any:
    """One call, of a new client if none is given, to nodes that are a function of the request."""
    machine = call(core or Core(Options(endpoints="a:1,b:1")), request)
    reply: Answer | Fault | None = None
    while True:
        try:
            effect = machine.send(reply)
        except StopIteration as stop:
            return stop.value
        if isinstance(effect, Sleep):
            clock.now += effect.seconds + clock.overslept
            reply = None
        elif effect.url.endswith("/api/v1/cluster"):
            reply = Answer(404, {}, b"")
        else:
            reply = nodes(effect)


def in_turn(*answers: Answer | Fault) -> Nodes:
    left = list(answers)
    return lambda _: left.pop(0)


def test_a_failure_counts_by_what_it_says_of_itself_not_by_its_code(clock: Clock) -> None:
    assert run(clock, in_turn(problem("LATER_CODE"), Answer(200, {}, b"1")), WRITE) == 1
    with pytest.raises(Rejected, match="NOT_READY"):
        run(clock, in_turn(problem("NOT_READY", retryable=False)), WRITE)
    with pytest.raises(OutcomeUnknown, match="LATER_CODE"):
        run(clock, lambda _: problem("LATER_CODE", applied="unknown"), WRITE)


@pytest.mark.parametrize(
    "answer", [problem("OUTCOME_UNKNOWN", 504, applied="unknown"), Answer(200, {}, b"<html>")]
)
def test_an_outcome_that_stays_unknown_is_told_with_its_key(clock: Clock, answer: Answer) -> None:
    with pytest.raises(OutcomeUnknown, match="key") as caught:
        run(clock, lambda _: answer, WRITE)
    assert caught.value.idempotency_key == "key"
    with pytest.raises(NotSent):
        run(clock, lambda _: answer, READ)


def test_a_page_is_no_answer_to_a_delete(clock: Clock) -> None:
    core = Core(Options(endpoints="a:1"))
    request = Api(core).delete(("configs", "n", "k"), {}, {})
    with pytest.raises(OutcomeUnknown, match="HTTP 200"):
        run(clock, lambda _: Answer(200, {}, b"<html>"), request, core)


def test_retry_after_is_waited_out_and_not_beyond_the_deadline(clock: Clock) -> None:
    begun = clock.now
    assert run(clock, in_turn(problem("RATE_LIMITED", 429, "2"), Answer(200, {}, b"1")), WRITE) == 1
    assert 2 <= clock.now - begun < 3.1
    begun = clock.now
    with pytest.raises(NotSent, match="NOT_READY") as caught:
        run(clock, lambda _: problem("NOT_READY", 503, "100"), WRITE)
    assert caught.value.code == "NOT_READY"
    assert clock.now - begun < 1


def test_a_refused_token_is_not_shown_again_soon_unless_it_changes(
    clock: Clock, tmp_path: Path
) -> None:
    def nodes(send: Send) -> Answer:
        tokens.append(send.headers["authorization"])
        if tokens[-1] == "Bearer new":
            return Answer(200, {}, b"1")
        return problem("UNAUTHENTICATED", 401, retryable=False)

    tokens: list[str] = []
    file = tmp_path / "token"
    file.write_text("old")
    core = Core(Options(endpoints="a:1", token_file=file))
    for _ in range(10):
        with pytest.raises(Unauthenticated):
            run(clock, nodes, WRITE, core)
        with pytest.raises(Unauthenticated):
            next(watch(core, WatchRequest()))
        clock.now += 5
    assert len(tokens) <= 4
    file.write_text("new")
    assert run(clock, nodes, WRITE, core) == 1


def test_time_that_ran_out_is_not_spent_on_an_attempt(clock: Clock) -> None:
    def nodes(send: Send) -> Fault:
        sent.append(send.timeout)
        return REFUSED

    sent: list[float] = []
    for clock.overslept in [10.0, *[0.0] * 50]:
        with pytest.raises(NotSent, match="refused"):
            run(clock, nodes, WRITE)
    assert min(sent) >= 0.1


@pytest.mark.parametrize("request_", [READ, WRITE])
def test_nodes_that_hang_do_not_outlast_the_deadline(clock: Clock, request_: Request[Any]) -> None:
    def nodes(send: Send) -> Fault:
        assert send.timeout <= send.limit == pytest.approx(deadline - clock.now)
        clock.now += send.timeout
        return Fault("no answer", sent=True)

    deadline = clock.now + 10
    with pytest.raises(OutcomeUnknown if request_.write else NotSent):
        run(clock, nodes, replace(request_, timeout=10.0))
    assert clock.now == pytest.approx(deadline)


def follow(clock: Clock, request: WatchRequest, hours: float) -> int:
    """How often a watch whose nodes are down tries to open a stream; its first stream broke off."""
    machine, opened, end = watch(Core(Options(endpoints="a:1,b:1")), request), 0, clock.now + hours
    reply: Any = None
    while clock.now < end:
        effect = machine.send(reply)
        reply = None
        if isinstance(effect, Sleep):
            clock.now += effect.seconds
        elif isinstance(effect, Open):
            opened += 1
            headers = {"x-config-cluster": "c"}
            reply = Opened(headers) if opened == 1 else problem("NOT_READY")
        elif isinstance(effect, Receive):
            reply = b""
        else:
            reply = REFUSED
    return opened


def test_a_watch_that_reaches_no_node_keeps_the_deadline(clock: Clock) -> None:
    def run_until(deadline: float) -> None:
        machine = watch(Core(Options(endpoints="a:1,b:1", timeout=0.5)), WatchRequest())
        reply: Fault | None = None
        while clock.now <= deadline:
            effect = machine.send(reply)
            reply = REFUSED if isinstance(effect, (Open, Send)) else None
            if isinstance(effect, Sleep):
                clock.now += effect.seconds

    with pytest.raises(NotSent, match="refused"):
        run_until(clock.now + 0.5)


def test_a_watch_does_not_hammer_a_cluster_that_is_down(clock: Clock) -> None:
    assert follow(clock, WatchRequest(), 3600) < 3600 / PAUSE_MAX * 3


def test_an_outage_that_was_told_is_told_again_when_each_node_has_failed(clock: Clock) -> None:
    with pytest.raises(NotSent, match="NOT_READY"):
        follow(clock, WatchRequest(patient=False, in_outage=True), 1.0)


def test_the_pauses_of_a_live_configuration_grow_during_an_outage() -> None:
    def longest(error: Exception, failures: int) -> float:
        return max(pause_after(error, failures) for _ in range(300))

    outage = NotSent("refused")
    assert 0.5 < longest(outage, 0) < 2
    assert 10 < longest(outage, 20) <= PAUSE_MAX
    assert longest(Rejected("REVISION_COMPACTED", ""), 0) < 0.1, "the state is read anew at once"


def test_a_write_is_not_repeated_after_its_key_is_forgotten(clock: Clock) -> None:
    def nodes(send: Send) -> Fault:
        sent.append(clock.now)
        clock.now += send.timeout
        # The first one may have happened; no node can be reached after it.
        return Fault("cut", sent=len(sent) == 1)

    sent: list[float] = []
    with pytest.raises(OutcomeUnknown):
        run(clock, nodes, replace(WRITE, timeout=3600))
    assert 500 < sent[-1] - sent[0] < 600
