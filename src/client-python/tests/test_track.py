"""Tests for counting the outcomes of guarded rollouts. See tests/sdk-cases for more cases."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import copy
import dataclasses
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import anyio
import pytest

from llm_config import AsyncClient, AsyncLiveConfig, Client, LiveConfig, Snapshot

from .fake import Cluster, Reply, until
from .test_forks import forked

pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")


def start_guarded_rollout(cluster: Cluster) -> None:
    cluster.put("n", "k", "old")
    rollout = {"value": "new", "from": 1, "share": 100}
    cluster.change(
        {"namespace": "n", "key": "rollout/k", "value": rollout, "rollout_guarded": True}
    )


def candidate_counts(cluster: Cluster) -> tuple[int, int]:
    """Returns the uses and the failures in all reports."""
    totals: Counter[str] = Counter()
    for report in cluster.reports:
        for item in report.json().get("outcomes", ()) if report.body else ():
            totals.update(uses=item["candidate_uses"], failures=item["candidate_failures"])
    return totals["uses"], totals["failures"]


@pytest.fixture
def live(cluster: Cluster) -> Iterator[LiveConfig[Any]]:
    start_guarded_rollout(cluster)
    with Client(cluster.endpoints) as client, LiveConfig(client, "n") as live:
        # Only a candidate that has been read is counted.
        live.values_for("ada")
        yield live


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (ValueError(), (1, 1)),
        (SystemExit(3), (1, 1)),
        (SystemExit("message"), (1, 1)),
        (SystemExit(0), (1, 0)),
        (SystemExit(), (1, 0)),
        (asyncio.CancelledError(), (0, 0)),
        (GeneratorExit(), (0, 0)),
        (KeyboardInterrupt(), (0, 0)),
    ],
    ids=repr,
)
def test_error_is_counted_and_propagates(
    cluster: Cluster, live: LiveConfig[Any], error: BaseException, expected: tuple[int, int]
) -> None:
    with pytest.raises(type(error)) as caught, live.track("k", "ada"):
        raise error
    live.close()
    assert caught.value is error
    assert candidate_counts(cluster) == expected


def test_canceled_tasks_are_not_counted(cluster: Cluster, backend: str) -> None:
    async def main() -> None:
        async with AsyncClient(cluster.endpoints) as client, AsyncLiveConfig(client, "n") as live:
            live.values_for("ada")
            with anyio.move_on_after(0), live.track("k", "ada"):
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(anyio.sleep_forever)
            with contextlib.suppress(TimeoutError), live.track("k", "ada"), anyio.fail_after(0):
                await anyio.sleep_forever()

    start_guarded_rollout(cluster)
    anyio.run(main, backend=backend)
    assert candidate_counts(cluster) == (1, 1)


@pytest.mark.parametrize(
    "read",
    [
        lambda snapshot: snapshot.value,
        lambda snapshot: snapshot.values,
        lambda snapshot: copy.copy(snapshot).values,
        lambda snapshot: dataclasses.replace(snapshot, revision=0).values,
    ],
    ids=["value", "values", "copy", "replace"],
)
def test_candidate_is_counted_once_its_snapshot_is_read(
    cluster: Cluster, caplog: pytest.LogCaptureFixture, read: Callable[[Snapshot[Any]], Any]
) -> None:
    start_guarded_rollout(cluster)
    with Client(cluster.endpoints) as client, LiveConfig(client, "n") as live:
        for _ in range(2):
            with live.track("k", "ada") as unread:
                assert isinstance(unread, Snapshot)
                assert repr(unread) == repr(live.snapshot)
                assert unread != live.snapshot
                assert live.snapshot != unread
                assert unread.variant("k") != live.snapshot.variant("k")
                assert live.values["k"] == "old"
        with live.track("k", "ada") as first:
            assert read(first)["k"] == "new"
        with live.track("k", "ada") as second:
            assert second is live.snapshot_for("ada")
        assert second == first == unread
    assert candidate_counts(cluster) == (2, 0)
    assert caplog.text.count("n: track didn't count a use of k,") == 1


def test_threads_lose_no_counts(cluster: Cluster, live: LiveConfig[Any]) -> None:
    def work(_: int) -> None:
        for user in range(2000):
            with live.track("k", user):
                pass

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(8)))
    live.close()
    assert candidate_counts(cluster) == (16_000, 0)


def test_forked_child_starts_at_zero(cluster: Cluster, live: LiveConfig[Any]) -> None:
    def work() -> None:
        with live.track("k", "ada"):
            pass
        live.close()

    with contextlib.suppress(ValueError), live.track("k", "ada"):
        raise ValueError
    forked(work)()
    assert candidate_counts(cluster) == (1, 0)


def test_refresh_sends_the_counts_that_a_freeze_has_delayed(
    cluster: Cluster, live: LiveConfig[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("llm_config._runner.OVERDUE_REPORT_TIMEOUT", 30.0)
    live.refresh(max_age=600, timeout=30)
    with live.track("k", "ada"):
        pass
    # Only the wall clock is certain to advance during a freeze.
    monkeypatch.setattr("llm_config._freshness.time.time", lambda: 0.0)
    live.refresh(max_age=600, timeout=30)
    assert candidate_counts(cluster) == (1, 0)


def test_exit_is_reported_after_the_client_is_closed(cluster: Cluster, backend: str) -> None:
    async def main() -> None:
        client = AsyncClient(cluster.endpoints)
        async with AsyncLiveConfig(client, "n"):
            await client.aclose()

    start_guarded_rollout(cluster)
    anyio.run(main, backend=backend)
    assert cluster.reports[-2].json()["exit"] == "expected"


def test_resume_rollout_sends_the_ignored_tokens(cluster: Cluster) -> None:
    cluster.script(lambda _: Reply(200, {"rollout": None, "proposal": None, "revision": 1}))
    with Client(cluster.endpoints) as client:
        client.resume_rollout("n", "k", ignored_tokens=["notebook"])
    assert [request.json() for request in cluster.writes()] == [{"ignored_tokens": ["notebook"]}]


def test_background_work_has_an_empty_context(cluster: Cluster, backend: str) -> None:
    trace = contextvars.ContextVar("trace", default="")
    seen = []

    async def main() -> None:
        trace.set("request")
        async with (
            AsyncClient(cluster.endpoints) as client,
            AsyncLiveConfig(client, "n", on_change=lambda _: seen.append(trace.get())),
        ):
            cluster.put("n", "k", 2)
            await anyio.to_thread.run_sync(until, lambda: len(seen) == 2, "the change")

    cluster.put("n", "k", 1)
    anyio.run(main, backend=backend)
    assert seen == ["request", ""]
