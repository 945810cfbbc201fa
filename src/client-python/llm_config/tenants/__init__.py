"""Multi-tenant live configs, which serve all namespaces below a parent from a single watch.

The entries are stored as in `LiveConfig`, with a single copy of the shared layers. `_follow` parses
the affected tenants in a background *sweep*, so that the cluster learns about invalid values even if
the application doesn't read them.
"""

from __future__ import annotations

from typing import Any

from .._follow import Updater
from .._runner import TaskRunner, ThreadRunner
from .._snapshot import T
from ..aio import AsyncClient
from ..client import Client
from ._follow import TenantUpdater
from ._view import TenantView


class AsyncLiveTenants(TenantView[AsyncClient, T], TaskRunner[T]):
    """`LiveTenants` for asyncio or trio. A background task applies changes until `aclose`."""

    def _new_updater(self, client: AsyncClient) -> Updater[Any]:
        return TenantUpdater(client, self)


class LiveTenants(TenantView[Client, T], ThreadRunner[T]):
    """A thread-safe live config for many tenants.

    ```
    with LiveTenants(client, "tenants/*,shop/assistant", env="production") as tenants:
        tenants.value("acme")["model"]
    ```

    The tenant `acme` gets the values of the layers `tenants/acme,shop/assistant`. The options are
    the same as for `LiveConfig`, except for `on_change`. In tests, pass the values of each namespace
    instead of a client, such as `{"tenants/acme": {"model": "claude"}}`. `fallback` has the same
    format.
    """

    def _new_updater(self, client: AsyncClient) -> Updater[Any]:
        return TenantUpdater(client, self)
