"""Tests for forking after a client is created, as `gunicorn --preload` and Celery do."""

from __future__ import annotations

import multiprocessing
import os
import pickle
import signal
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from types import SimpleNamespace
from typing import Any

import anyio
import pytest

from llm_config import AsyncClient, Client, LiveConfig

from .fake import Cluster, Reply, until

pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")


def forked(work: Callable[[], Any]) -> Callable[[], Any]:
    """Runs `work` in a child process. Returns a function that waits for the result."""
    reader, writer = os.pipe()
    child = os.fork()
    if child == 0:
        signal.alarm(30)  # kill the child if it hangs
        try:
            os.write(writer, pickle.dumps(work()))
        except BaseException as error:
            os.write(writer, pickle.dumps(error))
        finally:
            os._exit(0)
    os.close(writer)

    def result() -> Any:
        with os.fdopen(reader, "rb") as pipe:
            content = pipe.read()
        os.waitpid(child, 0)
        outcome = pickle.loads(content)
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome

    return result


@pytest.fixture(params=["threads", "asyncio", "trio"])
def client(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[Any]:
    """A client with blocking methods. Each async call runs in a new event loop."""
    if request.param == "threads":
        with Client(cluster.endpoints[:1]) as client:
            yield client
        return
    inner = AsyncClient(cluster.endpoints[:1])

    class Caller:
        def __getattr__(self, name: str) -> Any:
            async def call(*args: Any) -> Any:
                return await getattr(inner, name)(*args)

            return lambda *args: anyio.run(call, *args, backend=request.param)

    yield Caller()


def test_processes_do_not_share_responses(cluster: Cluster, client: Any) -> None:
    for tenant in range(4):
        cluster.put("n", f"tenant{tenant}", tenant)
    client.get("n", "tenant0")

    def work(tenant: int) -> list[Any]:
        key = f"tenant{tenant}"
        read = [client.get("n", key).value for _ in range(25)]
        wrote = [client.set("written", key, value).value for value in range(25)]
        return [read == [tenant] * 25, wrote == list(range(25))]

    children = [forked(partial(work, tenant)) for tenant in range(1, 4)]
    assert work(0) == [True, True]
    assert [child() for child in children] == [[True, True]] * 3


def test_parent_connection_survives_close_in_child(cluster: Cluster) -> None:
    cluster.put("n", "k", 1)
    with Client(cluster.endpoints[:1]) as client, client.watch("n", from_revision=1) as watch:
        next(watch)
        client.get("n", "k")
        connections = list(cluster.nodes[0].server.connections)

        def work() -> int:
            watch.close()
            client.close()
            return 0

        forked(work)()
        assert client.get("n", "k").value == 1
        cluster.put("n", "k", 2)
        assert next(watch).revision == 2
        assert list(cluster.nodes[0].server.connections) == connections


def test_watch_continues_in_both_processes(cluster: Cluster) -> None:
    cluster.put("n", "k", 1)
    with Client(cluster.endpoints) as client, client.watch("n", from_revision=1) as watch:
        next(watch)
        child = forked(lambda: [next(watch).revision for _ in range(2)])
        for value in (2, 3):
            cluster.put("n", "k", value)
        assert [next(watch).revision for _ in range(2)] == [2, 3]
        assert child() == [2, 3]


def test_held_locks_do_not_deadlock_child(cluster: Cluster) -> None:
    cluster.put("n", "k", 1)
    with Client(cluster.endpoints, token="t") as client, LiveConfig(client, "n") as live:
        core = client._core
        assert core.bearer is not None
        with ThreadPoolExecutor(1) as thread, ExitStack() as held:
            for lock in (core._lock, core.nodes._lock, core.bearer._lock, live._changed):
                thread.submit(held.enter_context, lock()).result()
            child = forked(lambda: (client.get("n", "k").value, live.wait_for_revision(1, 5)))
            thread.submit(held.close).result()
        assert child() == (1, True)


def test_live_config_updates_in_each_process(cluster: Cluster) -> None:
    cluster.put("n", "k", 1)
    with Client(cluster.endpoints) as client, LiveConfig(client, "n") as live:

        def work() -> Any:
            first = live.values["k"]
            until(lambda: live.values["k"] == 2, "the change")
            live.close()
            return first, live.last_error

        children = [forked(work) for _ in range(2)]
        until(lambda: watches(cluster) == 3, "each child's watch")
        cluster.put("n", "k", 2)
        assert [child() for child in children] == [(1, None)] * 2
        assert live.wait_for_revision(cluster.put("n", "k", 3), 5), "parent stopped watching"


def test_child_starts_watching_after_fork(cluster: Cluster) -> None:
    cluster.put("n", "k", 1)
    seen: list[Any] = []
    with (
        Client(cluster.endpoints) as client,
        LiveConfig(client, "n", on_change=lambda state: seen.append(state.values["k"])) as live,
    ):

        def work() -> Any:
            until(lambda: seen[-1] == 2, "the change to arrive without a read")
            return live.values["k"], live.last_error

        child = forked(work)
        until(lambda: watches(cluster) == 2, "the child's watch")
        cluster.put("n", "k", 2)
        assert child() == (2, None)


def test_first_read_starts_watching_without_fork_hooks(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.put("n", "k", 1)
    with Client(cluster.endpoints) as client, LiveConfig(client, "n") as live:
        # uWSGI forks without running Python's fork hooks.
        monkeypatch.setattr("llm_config._runner._started", set())

        def work() -> Any:
            client.set("n", "k", 2)
            until(lambda: live.values["k"] == 2, "the change")
            return live.last_error

        assert forked(work)() is None


def test_short_lived_child_sends_no_requests(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("llm_config._runner.FORK_PAUSE", 60.0)
    cluster.put("n", "k", 1)
    with Client(cluster.endpoints) as client, LiveConfig(client, "n"):
        until(lambda: watches(cluster), "the parent's watch")
        child = multiprocessing.get_context("fork").Process(target=int)
        child.start()
        child.join(20)
        assert (child.exitcode, watches(cluster)) == (0, 1)


def test_child_retries_failed_thread_start(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_to_start(**_: Any) -> None:
        raise RuntimeError("can't start new thread")

    cluster.put("n", "k", 1)
    with Client(cluster.endpoints) as client, LiveConfig(client, "n") as live:
        monkeypatch.setattr("llm_config._runner.threading", SimpleNamespace(Thread=fail_to_start))

        def work() -> Any:
            first = live.values["k"], str(live.last_error)
            monkeypatch.undo()
            until(lambda: live.values["k"] == 2, "the change")
            return first, live.last_error

        child = forked(work)
        monkeypatch.undo()
        cluster.put("n", "k", 2)
        assert child() == ((1, "failed to watch for changes: can't start new thread"), None)


def test_child_reports_with_new_id(cluster: Cluster) -> None:
    def paths(method: str) -> set[str]:
        return {report.path for report in cluster.reports if report.method == method}

    cluster.put("n", "k", 1)
    with Client(cluster.endpoints) as client, LiveConfig(client, "n") as live:
        parent = until(lambda: paths("PUT"), "the parent's report")

        def work() -> None:
            until(lambda: live.values["k"] == 2, "the change")
            live.close()

        child = forked(work)
        child_paths = until(lambda: paths("PUT") - parent, "the child's report")
        cluster.put("n", "k", 2)
        child()
        assert paths("DELETE") == child_paths
    assert paths("DELETE") == child_paths | parent


def watches(cluster: Cluster) -> int:
    return len([request for request in cluster.requests if request.path == "/api/v1/watch"])


@pytest.mark.parametrize("other", [{"namespace": "m"}, {"key": "other"}, {"env": "staging"}])
def test_rejects_response_to_different_request(nodes: Cluster, other: dict[str, str]) -> None:
    nodes.put("n", "k", 1)
    client = nodes.connect()
    wrong: list[Reply] = []
    nodes.script(lambda request: wrong.pop() if wrong and "/configs/" in request.path else None)
    for request in (partial(client.get, "n", "k"), partial(client.set, "n", "k", 1)):
        wrong += [Reply(200, {**nodes.entries["n", "k", "base"], "value": "wrong", **other})] * 3
        assert request().value == 1
