"""Tests for error classification, retries and deadlines, using a fake clock and no network."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from llm_config import Closed, NotSent, Options, OutcomeUnknown, Rejected, Unauthenticated
from llm_config._api import Api
from llm_config._core import Core, Fault, Request, Response, Send, Sleep, call
from llm_config._follow import pause_after
from llm_config._watch import PAUSE_MAX, Open, Opened, Receive, WatchRequest, watch

Nodes = Callable[[Send], Response | Fault]

CONNECTION_REFUSED = Fault("refused", sent=False)
WRITE: Request[Any] = Request(
    "PUT",
    "/api/v1/configs/n/k",
    lambda response: json.loads(response.body),
    write=True,
    idempotency_key="key",
    timeout=4.0,
)
READ = replace(WRITE, method="GET", write=False)


class Clock:
    """A fake monotonic clock, in seconds."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.overslept = 0.0

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr("time.monotonic", clock)
    return clock


def problem(code: str, status: int = 503, retry_after: str = "", **fields: Any) -> Response:
    document = {"code": code, "status": status, "retryable": True, "applied": "no", **fields}
    headers = {"content-type": "application/problem+json", "retry-after": retry_after}
    return Response(status, headers, json.dumps(document).encode())


def run(clock: Clock, nodes: Nodes, request: Request[Any], core: Core | None = None) -> Any:
    """Runs one call against the `nodes` function. Creates a new client unless `core` is set."""
    machine = call(core or Core(Options(endpoints="a:1,b:1")), request)
    reply: Response | Fault | None = None
    while True:
        try:
            effect = machine.send(reply)
        except StopIteration as stop:
            return stop.value
        if isinstance(effect, Sleep):
            clock.now += effect.seconds + clock.overslept
            reply = None
        elif effect.url.endswith("/api/v1/cluster"):
            reply = Response(404, {}, b"")
        else:
            reply = nodes(effect)


def in_turn(*responses: Response | Fault) -> Nodes:
    remaining = list(responses)
    return lambda _: remaining.pop(0)


def test_classifies_errors_by_fields_not_code(clock: Clock) -> None:
    assert run(clock, in_turn(problem("LATER_CODE"), Response(200, {}, b"1")), WRITE) == 1
    with pytest.raises(Rejected, match="NOT_READY"):
        run(clock, in_turn(problem("NOT_READY", retryable=False)), WRITE)
    with pytest.raises(OutcomeUnknown, match="LATER_CODE"):
        run(clock, lambda _: problem("LATER_CODE", applied="unknown"), WRITE)


@pytest.mark.parametrize(
    "response", [problem("OUTCOME_UNKNOWN", 504, applied="unknown"), Response(200, {}, b"<html>")]
)
def test_unknown_outcome_includes_idempotency_key(clock: Clock, response: Response) -> None:
    with pytest.raises(OutcomeUnknown, match="key") as caught:
        run(clock, lambda _: response, WRITE)
    assert caught.value.idempotency_key == "key"
    with pytest.raises(NotSent):
        run(clock, lambda _: response, READ)


def test_delete_rejects_unexpected_200(clock: Clock) -> None:
    core = Core(Options(endpoints="a:1"))
    request = Api(core).delete(("configs", "n", "k"), {}, {})
    with pytest.raises(OutcomeUnknown, match="HTTP status 200"):
        run(clock, lambda _: Response(200, {}, b"<html>"), request, core)


def test_honors_retry_after_within_deadline(clock: Clock) -> None:
    start = clock.now
    assert (
        run(clock, in_turn(problem("RATE_LIMITED", 429, "2"), Response(200, {}, b"1")), WRITE) == 1
    )
    assert 2 <= clock.now - start < 3.1
    start = clock.now
    with pytest.raises(NotSent, match="NOT_READY") as caught:
        run(clock, lambda _: problem("NOT_READY", 503, "100"), WRITE)
    assert caught.value.code == "NOT_READY"
    assert clock.now - start < 1


def test_rejected_token_is_not_resent_until_changed(clock: Clock, tmp_path: Path) -> None:
    def nodes(send: Send) -> Response:
        tokens.append(send.headers["authorization"])
        if tokens[-1] == "Bearer new":
            return Response(200, {}, b"1")
        return problem("UNAUTHENTICATED", 401, retryable=False)

    tokens: list[str] = []
    file = tmp_path / "token"
    file.write_text("old\r\n", encoding="utf-8-sig")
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


def test_skips_attempt_near_deadline(clock: Clock) -> None:
    def nodes(send: Send) -> Fault:
        sent.append(send.timeout)
        return CONNECTION_REFUSED

    sent: list[float] = []
    for clock.overslept in [10.0, *[0.0] * 50]:
        with pytest.raises(NotSent, match="refused"):
            run(clock, nodes, WRITE)
    assert min(sent) >= 0.1


@pytest.mark.parametrize("sent", [False, True])
def test_short_last_attempt_keeps_earlier_cause(clock: Clock, sent: bool) -> None:
    def nodes(send: Send) -> Fault:
        if next(attempts) == 0:
            return CONNECTION_REFUSED
        clock.now += send.limit
        return Fault("no response", sent=sent)

    attempts = iter(range(9))
    with pytest.raises(NotSent, match="refused"):
        run(clock, nodes, replace(READ, timeout=0.5))


def test_short_last_watch_attempt_keeps_earlier_cause(clock: Clock) -> None:
    def open_until_failure() -> None:
        machine = watch(Core(Options(endpoints="a:1", timeout=0.5)), WatchRequest())
        faults = iter([CONNECTION_REFUSED, Fault("no response", sent=False)])
        reply: Fault | None = None
        while True:
            effect = machine.send(reply)
            reply = next(faults) if isinstance(effect, Open) else CONNECTION_REFUSED
            if reply is not CONNECTION_REFUSED:
                clock.now += 0.5

    with pytest.raises(NotSent, match="refused"):
        open_until_failure()


@pytest.mark.parametrize("request_", [READ, WRITE])
def test_hanging_nodes_time_out_at_deadline(clock: Clock, request_: Request[Any]) -> None:
    def nodes(send: Send) -> Fault:
        assert send.timeout <= send.limit == pytest.approx(deadline - clock.now)
        clock.now += send.timeout
        return Fault("no response", sent=True)

    deadline = clock.now + 10
    with pytest.raises(OutcomeUnknown if request_.write else NotSent):
        run(clock, nodes, replace(request_, timeout=10.0))
    assert clock.now == pytest.approx(deadline)


def count_watch_attempts(clock: Clock, request: WatchRequest, duration: float) -> int:
    """Returns how many streams a watch tries to open when all nodes fail after the first stream."""
    machine, opened, end = (
        watch(Core(Options(endpoints="a:1,b:1")), request),
        0,
        clock.now + duration,
    )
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
            reply = CONNECTION_REFUSED
    return opened


def test_watch_times_out_when_unreachable(clock: Clock) -> None:
    def run_until(deadline: float) -> None:
        machine = watch(Core(Options(endpoints="a:1,b:1", timeout=0.5)), WatchRequest())
        reply: Fault | None = None
        while clock.now <= deadline:
            effect = machine.send(reply)
            reply = CONNECTION_REFUSED if isinstance(effect, (Open, Send)) else None
            if isinstance(effect, Sleep):
                clock.now += effect.seconds

    with pytest.raises(NotSent, match="refused"):
        run_until(clock.now + 0.5)


def test_watch_backs_off_during_outage(clock: Clock) -> None:
    assert count_watch_attempts(clock, WatchRequest(), 3600) < 3600 / PAUSE_MAX * 3


def test_known_outage_fails_after_one_attempt_per_node(clock: Clock) -> None:
    with pytest.raises(NotSent, match="NOT_READY"):
        count_watch_attempts(clock, WatchRequest(retry_forever=False, fail_fast=True), 1.0)


def test_live_config_backs_off_during_outage() -> None:
    def longest(error: Exception, failures: int) -> float:
        return max(pause_after(error, failures) for _ in range(300))

    outage = NotSent("refused")
    assert 0.5 < longest(outage, 0) < 2
    assert 10 < longest(outage, 20) <= PAUSE_MAX
    assert longest(Rejected("REVISION_COMPACTED", ""), 0) < 0.1, "must reload immediately"


def test_stops_retrying_before_idempotency_key_expires(clock: Clock) -> None:
    def nodes(send: Send) -> Fault:
        sent.append(clock.now)
        clock.now += send.timeout
        # The first attempt may have been applied. All later attempts fail to connect.
        return Fault("cut", sent=len(sent) == 1)

    sent: list[float] = []
    with pytest.raises(OutcomeUnknown):
        run(clock, nodes, replace(WRITE, timeout=3600))
    assert 500 < sent[-1] - sent[0] < 600


@pytest.mark.parametrize("kind", ["write", "watch"])
def test_sends_nothing_when_closed_during_discovery(clock: Clock, kind: str) -> None:
    core = Core(Options(endpoints="a:1,b:1"))
    machine: Any = call(core, WRITE) if kind == "write" else watch(core, WatchRequest())
    assert next(machine).url.endswith("/api/v1/cluster")
    core.closed = True
    with pytest.raises(Closed):
        machine.send(Fault("canceled", sent=True))
