"""Tests for startup, shutdown and resource cleanup of live configs and watches."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import threading
from typing import Any

import anyio
import pytest

from llm_config import AsyncClient, AsyncLiveConfig, Client, Closed, LiveConfig

from .conftest import no_client_threads
from .fake import TIMEOUT, Cluster, until


def test_close_from_callback(cluster: Cluster) -> None:
    cluster.put("n", "k", 1)
    with Client(cluster.endpoints) as client:
        holder: list[LiveConfig[Any]] = []
        closed = threading.Event()

        def close_it(_: Any) -> None:
            if holder:
                holder[0].close()
                closed.set()

        live: LiveConfig[Any] = LiveConfig(client, "n", on_change=close_it)
        with pytest.raises(Closed):
            _ = live.value
        holder.append(live)
        with contextlib.suppress(Closed):  # the callback may close it before startup completes
            live.start()
        assert closed.wait(5)
        with pytest.raises(Closed, match="once"):
            live.start()
        live.close()
        assert not [t for t in threading.enumerate() if t.name == "llm-config n"]


def test_closing_watch_unblocks_reader(cluster: Cluster) -> None:
    cluster.bookmark_seconds = 30
    with Client(cluster.endpoints) as client:
        watch = client.watch("n", bookmarks=True)
        next(watch)
        remaining: list[Any] = []
        thread = threading.Thread(target=lambda: remaining.extend(watch))
        thread.start()
        watch.close()
        thread.join(TIMEOUT)
        assert not thread.is_alive()
        assert remaining == []


class Application:
    """Forms a reference cycle with its live config."""

    def __init__(self, client: Client) -> None:
        self.live: LiveConfig[Any] = LiveConfig(client, "n", on_change=self.change)
        self.live.start()

    def change(self, _: object) -> None:
        """Ignores the change."""


def test_unreferenced_live_config_stops(cluster: Cluster) -> None:
    cluster.bookmark_seconds = 30
    cluster.put("n", "k", 1)
    before = len(os.listdir("/proc/self/fd"))

    def stopped() -> bool:
        # A cycle survives a collection that runs while its thread is handling an event.
        gc.collect()
        return no_client_threads()

    with Client(cluster.endpoints) as client:
        for _ in range(5):
            LiveConfig(client, "n").start()
            Application(client)
        until(stopped, "client threads to stop")

    def closed() -> bool:
        cluster.put("n", "k", 2)  # a write makes the nodes detect closed connections
        return len(os.listdir("/proc/self/fd")) <= before

    until(closed, "connections to close")


def test_unreferenced_async_live_config_stops(cluster: Cluster, backend: str) -> None:
    cluster.bookmark_seconds = 30

    async def main() -> None:
        async with AsyncClient(cluster.endpoints) as client:
            live: Any = await AsyncLiveConfig(client, "n").start()
            ended = live._ended
            del live
            gc.collect()
            with anyio.fail_after(5):
                await ended.wait()

    anyio.run(main, backend=backend)


@pytest.mark.parametrize(
    "error", [TimeoutError(), SystemExit(3), KeyboardInterrupt(), ValueError("own")], ids=repr
)
def test_application_errors_propagate_unchanged(
    cluster: Cluster, backend: str, error: BaseException
) -> None:
    async def serve() -> None:
        async with AsyncClient(cluster.endpoints) as client, AsyncLiveConfig(client, "n"):
            raise error

    with pytest.raises(type(error)) as caught:
        anyio.run(serve, backend=backend)
    assert caught.value is error


def test_enclosing_timeout_raises_timeout_error(cluster: Cluster, backend: str) -> None:
    async def serve() -> None:
        async with AsyncClient(cluster.endpoints) as client:
            with anyio.fail_after(0.2):
                async with AsyncLiveConfig(client, "n"):
                    await anyio.sleep_forever()

    with pytest.raises(TimeoutError):
        anyio.run(serve, backend=backend)


def test_cancellation_propagates(cluster: Cluster) -> None:
    async def serve(started: asyncio.Event) -> None:
        async with AsyncClient(cluster.endpoints) as client, AsyncLiveConfig(client, "n"):
            started.set()
            await asyncio.sleep(60)

    async def main() -> None:
        started = asyncio.Event()
        task = asyncio.create_task(serve(started))
        await started.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(main())


def test_close_from_another_task(cluster: Cluster, backend: str) -> None:
    async def main() -> None:
        async with AsyncClient(cluster.endpoints) as client:
            live: AsyncLiveConfig[Any] = AsyncLiveConfig(client, "n")
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(live.start)
            assert await live.wait_for_revision(cluster.put("n", "k", 1), 5)
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(live.aclose)
            assert live.values["k"] == 1

    anyio.run(main, backend=backend)


def test_reports_stopped_event_loop(cluster: Cluster, backend: str) -> None:
    client = AsyncClient(cluster.endpoints)
    live: AsyncLiveConfig[Any] = AsyncLiveConfig(client, "n")
    anyio.run(live.start, backend=backend)
    assert isinstance(live.last_error, Closed)

    async def main() -> None:
        async with live:
            assert live.last_error is None

    anyio.run(main, backend=backend)
