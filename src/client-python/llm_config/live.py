"""Live configs, which serve a namespace from memory and keep it up to date with a watch.

With a cache file, a live config starts from the last valid state if the cluster is unreachable.
Live configs never modify entries.
"""

from __future__ import annotations

from typing import Any

from ._follow import Updater
from ._follow_namespace import NamespaceUpdater
from ._runner import TaskRunner, ThreadRunner
from ._snapshot import T
from ._view import View
from .aio import AsyncClient
from .client import Client


class AsyncLiveConfig(View[AsyncClient, T], TaskRunner[T]):
    """A live config for asyncio or trio. A background task applies changes until `aclose`.

    ```
    async with AsyncLiveConfig(client, "shop/assistant", env="production") as live:
        live.values["model"]
    ```
    """

    def _new_updater(self, client: AsyncClient) -> Updater[Any]:
        return NamespaceUpdater(client, self)


class LiveConfig(View[Client, T], ThreadRunner[T]):
    """A thread-safe live config. A background thread applies changes until `close` or exit.

    ```
    with LiveConfig(client, "shop/assistant", env="production") as live:
        live.values["model"]
    ```

    The thread opens its own connections using the client's options, and shares the client's member
    list. After a fork, each child process starts its own thread.
    """

    def _new_updater(self, client: AsyncClient) -> Updater[Any]:
        return NamespaceUpdater(client, self)
