"""Tests for client reports. See tests/sdk-cases for more cases."""

from __future__ import annotations

import json
import re
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Literal

import pydantic
import pytest
from pydantic_core import PydanticCustomError

from llm_config import Client, LiveConfig, ParseError, Prompt

from .fake import TIMEOUT, Cluster, Reply, Request, cut, problem, silence, until

CANARY = "canary"


def reported(nodes: Cluster, **fields: Any) -> Any:
    """Waits until the latest report contains these fields, and returns the report."""

    def last() -> Any:
        reports = [report.json() for report in nodes.reports if report.method == "PUT"]
        return reports and fields.items() <= reports[-1].items() and reports[-1]

    return until(last, f"a report with {fields}")


def test_async_callback_is_reported_as_failure(
    nodes: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    async def on_change(_: object) -> None:
        pass

    nodes.put("n", "k", 0)
    with nodes.connect().live("n", on_change=on_change):
        reported(nodes, problem="on_change: must not be async")
    assert "pass a regular function" in caplog.text


def quotes(values: Mapping[str, Any]) -> None:
    if values["k"]:
        raise ValueError(f"not {values['k']}")


def quotes_as_this_package(values: Mapping[str, Any]) -> None:
    if values["k"]:
        raise ParseError(f"not {values['k']}")


def requests(values: Mapping[str, Any]) -> None:
    if values["k"]:
        Prompt(values["k"]).request()


def validator(value: str) -> str:
    raise ValueError(f"not {value}")


def custom(value: str) -> str:
    raise PydanticCustomError(value, value)


class Tagged(pydantic.BaseModel):
    kind: Literal["canary"]
    size: int


class Other(pydantic.BaseModel):
    kind: Literal["other"]


class Custom(pydantic.BaseModel):
    name: Annotated[str, pydantic.AfterValidator(custom)]


def model(kind: Any) -> Any:
    return pydantic.create_model("Model", k=(kind | None, ...))


@dataclass
class Nested:
    k: Custom | None


@dataclass
class Weights:
    k: dict[str, int] | None


@dataclass
class Choice:
    k: Literal["canary"] | None


UNION = Annotated[Tagged | Other, pydantic.Field(discriminator="kind")]
VALIDATED = Annotated[str, pydantic.AfterValidator(validator)]


@pytest.mark.usefixtures("fast_reports")
@pytest.mark.parametrize(
    ("parse", "value", "reveal", "expected"),
    [
        (quotes, CANARY, False, r"k: ValueError in quotes, line \d+ of test_reports.py"),
        (quotes_as_this_package, CANARY, False, "k: ParseError in .*"),
        (requests, {"messages": [{"content": "{{ canary"}]}, False, "k: ParseError in .*"),
        (model(VALIDATED), CANARY, False, "k: value_error"),
        (model(Custom), {"name": CANARY}, False, "k.name: invalid value"),
        (model(list[int]), [1, CANARY], False, "k.1: Input should be a valid integer.*"),
        (model(UNION), {"kind": CANARY}, False, "k.size: Field required"),
        (model(UNION), {"kind": CANARY * 2}, False, "k: union_tag_invalid"),
        (model(dict[str, int]), {CANARY: None}, True, "k: Input should be a valid integer"),
        (Nested, {"name": CANARY}, False, "k: invalid Custom"),
        (Choice, CANARY * 2, False, "k: not an allowed value"),
        (Weights, {"a": CANARY}, False, "k.a: must be int, not str"),
        (Weights, {CANARY: None}, True, "k: must be int, not null"),
    ],
)
def test_problem_never_contains_values(
    cluster: Cluster, parse: Any, value: Any, reveal: bool, expected: str
) -> None:
    cluster.put_many("n", {"k": None, "same": {"a": [1]}})
    with Client(cluster.endpoints) as client, LiveConfig(client, "n", parse=parse, reveal=reveal):
        state_report = reported(cluster, refused_revision=cluster.put("n", "k", value))
        rollout = {"value": value, "from": 1, "share": 5}
        cluster.put_many("n", {"k": None, "rollout/k": rollout})
        rollout_report = reported(cluster, refused_revision=3)
    assert re.fullmatch(expected, state_report["problem"])
    assert rollout_report["problem"] == f"rollout/k: {state_report['problem']}"
    assert CANARY not in json.dumps([state_report, rollout_report])


def test_default_client_name(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    host = socket.gethostname()
    for variable, script, name in (
        ("pod-7", "app.py", "pod-7"),
        ("", "/srv/app.py", f"app/{host}"),
        ("", "/srv/gateway/__main__.py", f"gateway/{host}"),
        ("", "-c", f"python/{host}"),
    ):
        monkeypatch.setenv("LLM_CONFIG_CLIENT_NAME", variable)
        monkeypatch.setattr("sys.argv", [script])
        with Client(cluster.endpoints) as client, LiveConfig(client, "n"):
            reported(cluster, name=name)


@pytest.mark.usefixtures("fast_reports")
def test_report_fails_over_to_next_node(nodes: Cluster) -> None:
    nodes.put("n", "k", 0)
    failures = [cut(), problem("OVERLOADED", 503)]
    nodes.report_script = lambda _: failures.pop() if failures else None
    client = nodes.connect()
    with client.live("n") as live:
        until(lambda: len(nodes.reports) == 3, "the third attempt")
        reported(nodes, revision=nodes.put("n", "k", 1))
        assert live.last_error is None
        assert not any(node.failures for node in client._core.nodes.all())
    first = nodes.reports[0].node
    assert [(report.node - first) % 3 for report in nodes.reports] == [0, 1, 2, 2, 2]


def test_hanging_report_does_not_block_live_config(
    nodes: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def hang(connection: socket.socket) -> None:
        connection.settimeout(TIMEOUT)
        disconnects.append(connection.recv(1))

    disconnects: list[bytes] = []
    monkeypatch.setattr("llm_config._report.TIMEOUT", 60.0)
    nodes.report_script = lambda _: Reply(raw=hang)
    with nodes.connect().live("n") as live:
        reported(nodes)
        assert live.wait_for_revision(nodes.put("n", "k", 1), 5)
        assert not disconnects
    until(lambda: disconnects, "the client to disconnect")


def test_close_deregisters_after_in_flight_report(nodes: Cluster) -> None:
    def block_until_closed(request: Request) -> None:
        if request.method == "PUT":
            until(lambda: live._closed, "the live config to close")
            responded.set()
        else:
            in_order.append(responded.is_set())

    responded = threading.Event()
    in_order: list[bool] = []
    nodes.report_script = block_until_closed
    live = nodes.connect().live("n", env="staging")
    with live:
        reported(nodes)
    put, delete = nodes.reports
    assert (delete.method, in_order) == ("DELETE", [True])
    assert (delete.node, delete.path, delete.params) == (put.node, put.path, put.params)


JOB = """
import asyncio, gc, sys, trio
from llm_config import AsyncClient, AsyncLiveConfig, Client, LiveConfig

def render(live):
    try:
        live.prompt("p").text()
    except Exception:
        return live

def job():
    return render(LiveConfig(Client(sys.argv[1]), "n").start())

async def async_job():
    return render(await AsyncLiveConfig(AsyncClient(sys.argv[1]), "n").start())

async def closing_job():
    async with AsyncClient(sys.argv[1]) as client, AsyncLiveConfig(client, "n") as live:
        render(live)
"""


@pytest.mark.parametrize(
    "main",
    [
        "live = job()",
        "job(); gc.collect()",
        "asyncio.run(async_job())",
        "asyncio.run(closing_job())",
        "trio.run(async_job)",
    ],
)
def test_short_job_reports_its_problem_before_exit(cluster: Cluster, main: str) -> None:
    cluster.put("n", "p", "{{missing}}")
    command = [sys.executable, "-c", JOB + main, cluster.endpoints[0]]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT)
    assert (done.returncode, done.stderr) == (0, "")
    *_, last, delete = cluster.reports
    assert [failure["key"] for failure in last.json()["render_failures"]] == ["p"]
    assert delete.method == "DELETE"


@pytest.mark.parametrize("candidate", [7, "{{missing}}"])
def test_rejected_rollout_skips_the_change_delay(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, candidate: object
) -> None:
    monkeypatch.setattr("llm_config._schedule.CHANGE_DELAY", (600.0, 600.0))
    cluster.report_script = lambda _: Reply(200, {"interval_ms": 600_000})
    cluster.put("n", "k", "old")
    with Client(cluster.endpoints) as client, LiveConfig(client, "n", parse=model(str)) as live:
        live.prompt("k").text()
        reported(cluster)
        revision = cluster.put("n", "rollout/k", {"value": candidate, "from": 1, "share": 1})
        assert reported(cluster, refused_revision=revision)["rejected_rollouts"][0]["key"] == "k"


EXITS = """
import sys
from llm_config import Client, LiveConfig

def main():
    dropped = LiveConfig(client, "n").start()
    sys.stdin.read()
    sys.exit(3)

client = Client(sys.argv[1])
retained = [LiveConfig(client, "n").start() for _ in range(7)]
main()
"""


@pytest.mark.parametrize("hangs", [False, True])
def test_deregisters_at_exit_without_close(request: pytest.FixtureRequest, hangs: bool) -> None:
    def paths(method: str) -> set[str]:
        return {report.path for report in cluster.reports if report.method == method}

    cluster = Cluster(host="127.0.0.1")
    request.addfinalizer(cluster.close)
    cluster.put("n", "k", 1)
    # Force a new connection, so that deregistering requires a DNS lookup.
    accepted = Reply(200, {"interval_ms": 30_000}, {"connection": "close"})
    cluster.report_script = lambda report: (
        silence() if hangs and report.method == "DELETE" else accepted
    )
    command = [sys.executable, "-c", EXITS, f"localhost:{cluster.nodes[0].port}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        until(lambda: len(paths("PUT")) == 8 or process.poll() is not None, "the reports")
        # The eight clients must deregister concurrently to finish in time.
        _, errors = process.communicate(timeout=6)
    assert (process.returncode, errors) == (3, b"")
    assert len(paths("PUT")) == 8
    until(lambda: paths("DELETE") == paths("PUT"), "all clients to deregister")
