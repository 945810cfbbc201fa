"""Fixtures that run each test with the sync client, and the async client on asyncio and trio."""

from __future__ import annotations

import contextlib
import inspect
import threading
from collections.abc import Iterator
from functools import partial, wraps
from typing import Any

import pytest
from anyio.from_thread import BlockingPortal, start_blocking_portal
from hypothesis import HealthCheck, settings

from llm_config import (
    AsyncClient,
    AsyncLiveConfig,
    AsyncLiveTenants,
    Client,
    LiveConfig,
    LiveTenants,
    Options,
)

from .fake import Cluster, until

# Disable timing checks, which only measure the speed of the machine.
settings.register_profile(
    "any-machine", deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("any-machine")


class SyncAdapter(Client):
    def live(self, *args: Any, **kwargs: Any) -> LiveConfig[Any]:
        return LiveConfig(self, *args, **kwargs)

    def tenants(self, *args: Any, **kwargs: Any) -> LiveTenants[Any]:
        return LiveTenants(self, *args, **kwargs)


class AsyncAdapter:
    """A blocking wrapper around an async client, watch or live config."""

    def __init__(self, portal: BlockingPortal, inner: Any) -> None:
        self._portal = portal
        self._inner = inner

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._inner, name)
        if inspect.iscoroutinefunction(attribute):
            call = wraps(attribute)
            return call(
                lambda *args, **kwargs: self._portal.call(partial(attribute, *args, **kwargs))
            )
        return attribute

    def watch(self, *args: Any, **kwargs: Any) -> AsyncAdapter:
        return AsyncAdapter(self._portal, self._inner.watch(*args, **kwargs))

    def paginate(self, listing: Any, *args: Any, **kwargs: Any) -> AsyncAdapter:
        pages = self._inner.paginate(listing.__wrapped__, *args, **kwargs)
        return AsyncAdapter(self._portal, pages)

    def live(self, *args: Any, **kwargs: Any) -> AsyncAdapter:
        return AsyncAdapter(self._portal, AsyncLiveConfig(self._inner, *args, **kwargs))

    def tenants(self, *args: Any, **kwargs: Any) -> AsyncAdapter:
        return AsyncAdapter(self._portal, AsyncLiveTenants(self._inner, *args, **kwargs))

    def __iter__(self) -> AsyncAdapter:
        return self

    def __next__(self) -> Any:
        try:
            return self._portal.call(self._inner.__anext__)
        except StopAsyncIteration:
            raise StopIteration from None

    def __enter__(self) -> AsyncAdapter:
        self._context = self._portal.wrap_async_context_manager(self._inner)
        self._context.__enter__()
        return self

    def __exit__(self, *error: Any) -> bool | None:
        return self._context.__exit__(*error)

    def close(self) -> None:
        self._portal.call(self._inner.aclose)


@pytest.fixture(params=["asyncio", "trio"])
def backend(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with contextlib.closing(Cluster()) as cluster:
        yield cluster


@pytest.fixture(params=["threads", "asyncio", "trio"])
def nodes(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[Cluster]:
    """A fake cluster for one client type. Checks that no client threads are leaked."""
    with contextlib.ExitStack() as stack:
        portal = None
        if request.param != "threads":
            portal = stack.enter_context(start_blocking_portal(request.param))

        def connect(count: int = 3, **overrides: Any) -> Any:
            options = Options(**{"endpoints": cluster.endpoints[:count], **overrides})
            client: Any
            if portal is None:
                client = SyncAdapter(options)
            else:
                client = AsyncAdapter(portal, AsyncClient(options))
            stack.callback(client.close)
            return client

        cluster.connect = connect
        yield cluster
    until(no_client_threads, "client threads to stop")


@pytest.fixture
def fast_reports(monkeypatch: pytest.MonkeyPatch) -> None:
    """Removes the delays before change reports and report retries."""
    monkeypatch.setattr("llm_config._schedule.CHANGE_DELAY", (0.0, 0.0))
    monkeypatch.setattr("llm_config._schedule.CHANGE_GAP", 0.0)
    monkeypatch.setattr("llm_config._schedule.PAUSE_FIRST", 0.01)


def no_client_threads() -> bool:
    return not [thread for thread in threading.enumerate() if thread.name.startswith("llm-config")]
