"""The asynchronous client, on asyncio or trio."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

from ._api import Api
from ._core import Core, Reply, Request, call
from ._http import AsyncStream, AsyncTransport
from ._json import ParseFloat
from ._watch import Emit, WatchReply, WatchRequest, watch
from .errors import InvalidOption
from .models import (
    Change,
    Diff,
    Entry,
    NamespaceCount,
    Page,
    Resolved,
    Schema,
    TxnResult,
    WatchEvent,
)
from .options import TLS, Options, Read, ReadPage, Write
from .txn import Txn

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

P = ParamSpec("P")
T = TypeVar("T")


class AsyncClient:
    """A client of the cluster; one for an application is enough."""

    def __init__(
        self,
        endpoints: str | Sequence[str] | Options,
        *,
        token: str | None = None,
        token_file: str | os.PathLike[str] | None = None,
        tls: TLS | None = None,
        timeout: float = 15.0,
        parse_float: ParseFloat | None = None,
    ) -> None:
        """Takes endpoints and the common options, or an `Options` with all of them. Nothing is sent yet."""
        if isinstance(endpoints, Options):
            options = endpoints
        else:
            options = Options(
                endpoints=endpoints,
                token=token,
                token_file=token_file,
                tls=tls,
                timeout=timeout,
                parse_float=parse_float,
            )
        self.options = options
        self._core = Core(options)
        self._api = Api(self._core)
        self._transport = AsyncTransport(options, self._core.nodes.tls)

    @property
    def revision(self) -> int:
        """The highest revision that this client has seen: hand it to another as `min_revision`."""
        return self._core.revision

    async def aclose(self) -> None:
        """Closes all connections. Calls in flight fail. Watches have to be closed separately."""
        self._core.closed = True
        await self._transport.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def _run(self, request: Request[T]) -> T:
        machine = call(self._core, request)
        reply: Reply = None
        while True:
            try:
                effect = machine.send(reply)
            except StopIteration as stop:
                value: T = stop.value
                return value
            reply = await self._transport.perform(effect)

    async def get(
        self,
        namespace: str,
        key: str,
        *,
        env: str | None = None,
        resolve: bool = False,
        version: int | None = None,
        reveal: bool = False,
        **read: Unpack[Read],
    ) -> Entry:
        """One entry; `NotFound` when it is not there.

        `resolve` falls back as the environment does, and through layers. `version` gives an old one, `reveal` the plaintext
        of a secret.
        """
        at = ("configs", namespace, key)
        params = {"env": env, "resolve": resolve, "version": version, "reveal": reveal}
        return await self._run(self._api.read(Entry, at, params, read))

    async def set(
        self,
        namespace: str,
        key: str,
        value: Any,
        *,
        env: str | None = None,
        secret: bool | None = None,
        description: str | None = None,
        tags: Sequence[str] | None = None,
        **write: Unpack[Write],
    ) -> Entry:
        """Creates or changes an entry, at most once, however many attempts it takes."""
        if isinstance(tags, str):
            raise TypeError("tags: must be a list of texts, not one text")
        at = ("configs", namespace, key)
        document = {
            "value": value,
            "env": env,
            "secret": secret,
            "description": description,
            "tags": None if tags is None else list(tags),
        }
        return await self._run(self._api.write(Entry, "PUT", at, document, write))

    async def delete(
        self, namespace: str, key: str, *, env: str | None = None, **write: Unpack[Write]
    ) -> None:
        """Deletes an entry; `NotFound` when it is not there. Its history stays."""
        at = ("configs", namespace, key)
        return await self._run(self._api.delete(at, {"env": env}, write))

    async def rollback(
        self,
        namespace: str,
        key: str,
        version: int,
        *,
        env: str | None = None,
        **write: Unpack[Write],
    ) -> Entry:
        """Restores the value of an old version, as a new version."""
        at = ("configs", namespace, key, "rollback", str(int(version)))
        return await self._run(self._api.write(Entry, "POST", at, {}, write, env))

    async def commit(
        self,
        txn: Txn,
        *,
        dry_run: bool = False,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> TxnResult:
        """Carries a transaction out, all or nothing.

        `dry_run` changes nothing: the answer has no results, and an error says what would be wrong.
        """
        write: Write = {"idempotency_key": idempotency_key, "timeout": timeout}
        at, document = ("txn",), txn.document()
        request = self._api.write(TxnResult, "POST", at, document, write, dry_run=dry_run)
        return await self._run(request)

    async def propose(
        self,
        txn: Txn,
        comment: str,
        *,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> Change:
        """Stores a transaction as a change that waits for approvals; `comment` says why.

        It has sets and deletes in one namespace and one environment, and no secrets.
        """
        namespace, env, document = txn._proposal()
        write: Write = {"comment": comment, "idempotency_key": idempotency_key, "timeout": timeout}
        at = ("changes", namespace)
        return await self._run(self._api.write(Change, "POST", at, document, write, env))

    async def decide(
        self,
        namespace: str,
        change: str,
        *,
        approve: bool,
        env: str | None = None,
        comment: str | None = None,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> Change:
        """Approves or declines the change with this id. The last missing approval carries it out.

        `NotFound` when it is decided already, `VersionConflict` when it is outdated.
        """
        # A text like "decline" must not approve.
        if approve not in (True, False):
            raise TypeError("approve: must be True or False")
        write: Write = {"comment": comment, "idempotency_key": idempotency_key, "timeout": timeout}
        at = ("changes", namespace, change)
        document = {"decision": "approve" if approve else "decline"}
        return await self._run(self._api.write(Change, "POST", at, document, write, env))

    async def change(
        self, namespace: str, change: str, *, env: str | None = None, **read: Unpack[Read]
    ) -> Change:
        """The change with this id, also for a while after its decision; `NotFound` when it is not there."""
        at = ("changes", namespace, change)
        return await self._run(self._api.read(Change, at, {"env": env}, read))

    async def changes(
        self, namespace: str, *, env: str | None = None, **read: Unpack[ReadPage]
    ) -> Page[Change]:
        """A page of the changes that wait, by id."""
        return await self._run(self._api.page(Change, ("changes", namespace), {"env": env}, read))

    async def list(
        self, namespace: str, *, env: str | None = None, prefix: str = "", **read: Unpack[ReadPage]
    ) -> Page[Entry]:
        """A page of a namespace's entries in one environment, by key."""
        params = {"env": env, "prefix": prefix}
        return await self._run(self._api.page(Entry, ("configs", namespace), params, read))

    async def namespaces(
        self, *, prefix: str = "", **read: Unpack[ReadPage]
    ) -> Page[NamespaceCount]:
        """A page of the namespaces that have entries."""
        params = {"prefix": prefix}
        return await self._run(self._api.page(NamespaceCount, ("namespaces",), params, read))

    async def history(
        self, namespace: str, key: str, *, env: str | None = None, **read: Unpack[ReadPage]
    ) -> Page[Entry]:
        """A page of an entry's versions, the newest first, deletes included."""
        at = ("configs", namespace, key, "history")
        return await self._run(self._api.page(Entry, at, {"env": env}, read))

    async def diff(
        self,
        namespace: str,
        key: str,
        *,
        env: str | None = None,
        from_version: int | None = None,
        to_version: int | None = None,
        env_from: str | None = None,
        env_to: str | None = None,
        **read: Unpack[Read],
    ) -> Diff:
        """The difference between two versions, or between the current values of two environments."""
        at = ("configs", namespace, key, "diff")
        versions = {"from": from_version, "to": to_version}
        params = {"env": env, **versions, "env_from": env_from, "env_to": env_to}
        return await self._run(self._api.read(Diff, at, params, read))

    async def resolve(
        self,
        namespace: str,
        *,
        env: str | None = None,
        reveal: bool = False,
        change: str | None = None,
        **read: Unpack[Read],
    ) -> Resolved:
        """A whole namespace, or layers, as an application in one environment sees it, secrets masked unless `reveal`.

        With the id of a `change` that waits: as it would be after that.
        """
        if change == "":
            # It would be left out, and the present would pass for the change.
            raise InvalidOption("change: is empty; give the id of a change, or None")
        params = {"env": env, "reveal": reveal, "change": change}
        return await self._run(self._api.read(Resolved, ("resolve", namespace), params, read))

    async def put_schema(
        self, namespace: str, key: str, schema: Any, **write: Unpack[Write]
    ) -> Schema:
        """Sets the JSON Schema (2020-12) that every later value of the key must meet."""
        at = ("schemas", namespace, key)
        return await self._run(self._api.write(Schema, "PUT", at, {"schema": schema}, write))

    async def get_schema(self, namespace: str, key: str, **read: Unpack[Read]) -> Schema:
        """The key's schema; `NotFound` when it has none."""
        return await self._run(self._api.read(Schema, ("schemas", namespace, key), {}, read))

    async def list_schemas(
        self, namespace: str, *, prefix: str = "", **read: Unpack[ReadPage]
    ) -> Page[Schema]:
        """A page of the namespace's schemas, sorted by key."""
        params = {"prefix": prefix}
        return await self._run(self._api.page(Schema, ("schemas", namespace), params, read))

    async def delete_schema(self, namespace: str, key: str, **write: Unpack[Write]) -> None:
        """Removes the key's schema."""
        return await self._run(self._api.delete(("schemas", namespace, key), {}, write))

    async def paginate(
        self, listing: Callable[P, Awaitable[Page[T]]], *args: P.args, **kwargs: P.kwargs
    ) -> AsyncIterator[T]:
        """All items of a listing, whose pages it reads as they are needed.

        The arguments are those of the listing: `client.paginate(client.list, "shop/assistant", env="production")`.
        """
        while True:
            page = await listing(*args, **kwargs)
            for item in page.items:
                yield item
            if page.next_cursor is None:
                return
            kwargs["cursor"] = page.next_cursor

    def watch(
        self,
        namespace: str | None = None,
        *,
        namespace_prefix: str = "",
        prefix: str = "",
        env: str | None = None,
        from_revision: int | None = None,
        bookmarks: bool = False,
    ) -> AsyncWatch:
        """Every change once, in order, across reconnects; all namespaces and environments when None.

        `prefix` restricts the keys, and `namespace_prefix`, instead of `namespace`, the namespaces. The watch begins with
        `from_revision` itself, or else with the first change after the stream is open. The first stream must open within the
        client's timeout (`NotSent`). After that, the watch waits for the cluster as long as it takes. It ends only by an
        error, such as `RevisionCompacted`. With `bookmarks`, it returns these events too.
        """
        self._core.check_open()
        request = WatchRequest(namespace, namespace_prefix, prefix, env, from_revision, bookmarks)
        return AsyncWatch(self, request)


class AsyncWatch:
    """A running watch: an asynchronous iterator, to be closed (`async with` does)."""

    def __init__(self, client: AsyncClient, request: WatchRequest) -> None:
        self._machine = watch(client._core, request)
        self._stream = AsyncStream(client._transport)
        self._reply: WatchReply = None

    def __aiter__(self) -> AsyncIterator[WatchEvent]:
        return self

    async def __anext__(self) -> WatchEvent:
        try:
            while not self._stream.closed:
                effect = self._machine.send(self._reply)
                self._reply = None
                if isinstance(effect, Emit):
                    return effect.event
                self._reply = await self._stream.perform(effect)
        except BaseException:
            await self.aclose()
            raise
        await self.aclose()
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """Ends it."""
        await self._stream.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()
