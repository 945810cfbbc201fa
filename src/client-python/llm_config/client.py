# Generated from aio.py by `.ci/python generate`. Do not edit.
"""The synchronous client. It is thread-safe and fork-safe."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

from ._api import Api
from ._core import Core, Reply, Request, call
from ._environment import with_environment, with_tls_variables
from ._http import Stream, Transport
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
    Rollout,
    RolloutResult,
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


class Client:
    """A client for an LLM Config Manager cluster. Create one and share it across the application."""

    def __init__(
        self,
        endpoints: str | Sequence[str] | Options | None = None,
        *,
        token: str | None = None,
        token_file: str | os.PathLike[str] | None = None,
        tls: TLS | None = None,
        timeout: float = 15.0,
        parse_float: ParseFloat | None = None,
    ) -> None:
        """Creates a client from endpoints and common options, or from an `Options` object.

        Without `endpoints`, reads `LLM_CONFIG_ENDPOINTS` and the CLI's token variables.
        Without `tls`, reads the CLI's TLS variables.
        No connection is opened until the first request.
        """
        if isinstance(endpoints, Options):
            options = endpoints
        else:
            options = Options(
                endpoints=() if endpoints is None else endpoints,
                token=token,
                token_file=token_file,
                tls=tls,
                timeout=timeout,
                parse_float=parse_float,
            )
        if endpoints is None:
            options = with_environment(options)
        options = with_tls_variables(options)
        self.options = options
        self._core = Core(options)
        self._api = Api(self._core)
        self._transport = Transport(options, self._core.nodes.tls)

    @property
    def revision(self) -> int:
        """The highest revision this client has seen. Pass it to other clients as `min_revision`."""
        return self._core.revision

    def close(self) -> None:
        """Closes all connections and fails in-flight calls. Watches must be closed separately."""
        self._core.closed = True
        self._transport.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run(self, request: Request[T]) -> T:
        machine = call(self._core, request)
        reply: Reply = None
        while True:
            try:
                effect = machine.send(reply)
            except StopIteration as stop:
                value: T = stop.value
                return value
            reply = self._transport.perform(effect)

    def get(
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
        """Retrieves an entry. Raises `NotFound` if it does not exist.

        Set `resolve` to search fallback environments and layers, `version` to retrieve an earlier
        version, and `reveal` to return a secret in plaintext.
        """
        at = ("configs", namespace, key)
        params = {"env": env, "resolve": resolve, "version": version, "reveal": reveal}
        return self._run(self._api.read(Entry, at, params, read))

    def set(
        self,
        namespace: str,
        key: str,
        value: Any,
        *,
        env: str | None = None,
        secret: bool | None = None,
        description: str | None = None,
        tags: Sequence[str] | None = None,
        keep_metadata: bool | None = None,
        **write: Unpack[Write],
    ) -> Entry:
        """Creates or updates an entry. The write is applied at most once, even if it is retried."""
        if isinstance(tags, str):
            raise TypeError("tags: must be a list of strings, not a string")
        at = ("configs", namespace, key)
        document = {
            "value": value,
            "env": env,
            "secret": secret,
            "description": description,
            "tags": None if tags is None else list(tags),
            "keep_metadata": keep_metadata,
        }
        return self._run(self._api.write(Entry, "PUT", at, document, write))

    def delete(
        self, namespace: str, key: str, *, env: str | None = None, **write: Unpack[Write]
    ) -> None:
        """Deletes an entry and keeps its history. Raises `NotFound` if it does not exist."""
        at = ("configs", namespace, key)
        return self._run(self._api.delete(at, {"env": env}, write))

    def rollback(
        self,
        namespace: str,
        key: str,
        version: int,
        *,
        env: str | None = None,
        **write: Unpack[Write],
    ) -> Entry:
        """Creates a new version of an entry with the value of an earlier version."""
        at = ("configs", namespace, key, "rollback", str(int(version)))
        return self._run(self._api.write(Entry, "POST", at, {}, write, env))

    def commit(
        self,
        txn: Txn,
        *,
        dry_run: bool = False,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> TxnResult:
        """Commits a transaction atomically.

        With `dry_run`, the transaction is validated but not applied. The response has no results,
        and any error that the commit would cause is raised.
        """
        write: Write = {"idempotency_key": idempotency_key, "timeout": timeout}
        at, document = ("txn",), txn.document()
        request = self._api.write(TxnResult, "POST", at, document, write, dry_run=dry_run)
        return self._run(request)

    def propose(
        self,
        txn: Txn,
        comment: str,
        *,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> Change:
        """Submits a transaction as a proposal for approval. `comment` explains the reason.

        The transaction can only contain sets and deletes in a single namespace and environment, and
        cannot include secrets.
        """
        namespace, env, document = txn._proposal()
        write: Write = {"comment": comment, "idempotency_key": idempotency_key, "timeout": timeout}
        at = ("changes", namespace)
        return self._run(self._api.write(Change, "POST", at, document, write, env))

    def decide(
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
        """Approves or rejects a proposal by ID. The final required approval applies it.

        Raises `NotFound` if the proposal is already closed, and `VersionConflict` if it is
        outdated.
        """
        # A truthy string such as "decline" must not count as an approval.
        if approve not in (True, False):
            raise TypeError("approve: must be True or False")
        write: Write = {"comment": comment, "idempotency_key": idempotency_key, "timeout": timeout}
        at = ("changes", namespace, change)
        document = {"decision": "approve" if approve else "decline"}
        return self._run(self._api.write(Change, "POST", at, document, write, env))

    def change(
        self, namespace: str, change: str, *, env: str | None = None, **read: Unpack[Read]
    ) -> Change:
        """Retrieves a proposal by ID. Raises `NotFound` if it does not exist.

        Closed proposals remain available for a limited time.
        """
        at = ("changes", namespace, change)
        return self._run(self._api.read(Change, at, {"env": env}, read))

    def changes(
        self,
        namespace: str | None = None,
        *,
        env: str | None = None,
        include_inherited: bool = False,
        **read: Unpack[ReadPage],
    ) -> Page[Change]:
        """Returns a page of the pending proposals in a namespace and environment, sorted by ID.

        Without `namespace`, lists all namespaces, and all environments unless `env` is set.
        Set `include_inherited` to add the proposals in the environments that `env` inherits from.
        """
        at = ("changes",) if namespace is None else ("changes", namespace)
        params = {"env": env, "include_inherited": include_inherited}
        return self._run(self._api.page(Change, at, params, read))

    def start_rollout(
        self,
        namespace: str,
        key: str,
        value: Any,
        *,
        env: str | None = None,
        steps: Sequence[float] | None = None,
        every_seconds: int | None = None,
        bake_seconds: int | None = None,
        abort_on: Sequence[Mapping[str, str]] | None = None,
        users: Sequence[str] | None = None,
        guarded: bool = False,
        comment: str | None = None,
        propose: str | None = None,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> RolloutResult:
        """Starts a rollout of `value`. Raises `RolloutConflict` if the entry already has one.

        Args:
            steps: Increasing percentages of users. Defaults to 1, 10, 50 and 100.
            every_seconds: The duration of each step. If omitted, the rollout only advances manually.
            bake_seconds: The time at 100% before the promotion. Defaults to `every_seconds`.
            abort_on: Aborts the rollout when a firing alert has all the labels in any of these sets.
            users: Up to 100 user IDs that get the candidate at any percentage. The first step can
                then be 0, and is by default.
            guarded: Takes a timed step only after applications have used the candidate successfully,
                and aborts the rollout if the candidate fails or crashes them. See `LiveConfig.track`.
            propose: Creates a proposal with this reason instead.
        """
        document = {
            "value": value,
            "steps": steps,
            "every_seconds": every_seconds,
            "bake_seconds": bake_seconds,
            "abort_on": abort_on,
            "users": users,
            "guarded": guarded or None,
            "propose": propose,
        }
        write: Write = {"comment": comment, "idempotency_key": idempotency_key, "timeout": timeout}
        return self._write_rollout(namespace, key, "start", env, document, write)

    def get_rollout(
        self,
        namespace: str,
        key: str,
        *,
        env: str | None = None,
        id: int | None = None,
        **read: Unpack[Read],
    ) -> Rollout:
        """Retrieves an entry's most recent rollout, or the rollout with the specified ID.

        Raises `NotFound` if it does not exist. Ended rollouts remain available for a limited time.
        """
        at = ("rollouts", namespace, key)
        return self._run(self._api.read(Rollout, at, {"env": env, "id": id}, read))

    def list_rollouts(
        self,
        namespace: str | None = None,
        *,
        env: str | None = None,
        ended: bool = False,
        include_inherited: bool = False,
        **read: Unpack[ReadPage],
    ) -> Page[Rollout]:
        """Returns a page of running and paused rollouts.

        By default, all namespaces and environments are listed. Set `ended` to list the last ended
        rollout of each entry instead, newest first. Set `include_inherited` to add the rollouts
        that `env` inherits.
        """
        if namespace == "":
            # An empty name would be dropped from the query and silently select all namespaces.
            raise InvalidOption("namespace: must not be empty; pass None to list all namespaces")
        params = {
            "namespace": namespace,
            "env": env,
            "ended": ended,
            "include_inherited": include_inherited,
        }
        return self._run(self._api.page(Rollout, ("rollouts",), params, read))

    def advance_rollout(
        self,
        namespace: str,
        key: str,
        *,
        env: str | None = None,
        id: int | None = None,
        percent: float | None = None,
        force: bool = False,
        propose: str | None = None,
        **write: Unpack[Write],
    ) -> RolloutResult:
        """Raises a rollout's percentage to its next step, or to `percent`.

        Raises `RolloutConflict` if `id` is set and is not the entry's current rollout. Unless
        `force` is set, also raises it if the rollout is paused or a client rejects the candidate.
        """
        document = {"id": id, "percent": percent, "force": force or None, "propose": propose}
        return self._write_rollout(namespace, key, "advance", env, document, write)

    def pause_rollout(
        self,
        namespace: str,
        key: str,
        *,
        env: str | None = None,
        id: int | None = None,
        **write: Unpack[Write],
    ) -> RolloutResult:
        """Stops a rollout's timed steps. Users who have the candidate keep it."""
        return self._write_rollout(namespace, key, "pause", env, {"id": id}, write)

    def resume_rollout(
        self,
        namespace: str,
        key: str,
        *,
        env: str | None = None,
        id: int | None = None,
        force: bool = False,
        ignored_tokens: Sequence[str] | None = None,
        **write: Unpack[Write],
    ) -> RolloutResult:
        """Resumes a paused rollout.

        Raises `RolloutConflict` if a client rejects the candidate, or if the stable value has
        changed and `force` is not set. The rest of the rollout ignores the clients that use
        `ignored_tokens`, which are token names or IDs.
        """
        document = {"id": id, "force": force or None, "ignored_tokens": ignored_tokens}
        return self._write_rollout(namespace, key, "resume", env, document, write)

    def promote_rollout(
        self,
        namespace: str,
        key: str,
        *,
        env: str | None = None,
        id: int | None = None,
        force: bool = False,
        propose: str | None = None,
        **write: Unpack[Write],
    ) -> RolloutResult:
        """Writes the candidate to the entry and ends the rollout.

        Unless `force` is set, raises `RolloutConflict` if the rollout is paused or a client rejects
        the candidate.
        """
        document = {"id": id, "force": force or None, "propose": propose}
        return self._write_rollout(namespace, key, "promote", env, document, write)

    def abort_rollout(
        self,
        namespace: str,
        key: str,
        *,
        env: str | None = None,
        id: int | None = None,
        propose: str | None = None,
        **write: Unpack[Write],
    ) -> RolloutResult:
        """Returns all users to the stable value and ends the rollout."""
        document = {"id": id, "propose": propose}
        return self._write_rollout(namespace, key, "abort", env, document, write)

    def _write_rollout(
        self,
        namespace: str,
        key: str,
        action: str,
        env: str | None,
        document: Mapping[str, Any],
        write: Write,
    ) -> RolloutResult:
        at = ("rollouts", namespace, key, action)
        return self._run(self._api.write(RolloutResult, "POST", at, document, write, env))

    def list(
        self, namespace: str, *, env: str | None = None, prefix: str = "", **read: Unpack[ReadPage]
    ) -> Page[Entry]:
        """Returns a page of the entries in a namespace and environment, sorted by key."""
        params = {"env": env, "prefix": prefix}
        return self._run(self._api.page(Entry, ("configs", namespace), params, read))

    def namespaces(self, *, prefix: str = "", **read: Unpack[ReadPage]) -> Page[NamespaceCount]:
        """Returns a page of the namespaces that contain entries."""
        params = {"prefix": prefix}
        return self._run(self._api.page(NamespaceCount, ("namespaces",), params, read))

    def history(
        self, namespace: str, key: str, *, env: str | None = None, **read: Unpack[ReadPage]
    ) -> Page[Entry]:
        """Returns a page of an entry's versions, newest first, including deletions."""
        at = ("configs", namespace, key, "history")
        return self._run(self._api.page(Entry, at, {"env": env}, read))

    def diff(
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
        """Compares two versions of an entry, or its current values in two environments."""
        at = ("configs", namespace, key, "diff")
        versions = {"from": from_version, "to": to_version}
        params = {"env": env, **versions, "env_from": env_from, "env_to": env_to}
        return self._run(self._api.read(Diff, at, params, read))

    def resolve(
        self,
        namespace: str,
        *,
        env: str | None = None,
        reveal: bool = False,
        change: str | None = None,
        **read: Unpack[Read],
    ) -> Resolved:
        """Returns the effective values of a namespace, or a list of layers, in an environment.

        Secrets are masked unless `reveal` is set. Pass the ID of a pending proposal as `change` to
        preview the values with that proposal applied.
        """
        if change == "":
            # An empty ID would be dropped from the query and silently return the current values.
            raise InvalidOption("change: must not be empty; pass a proposal ID or None")
        params = {"env": env, "reveal": reveal, "change": change}
        return self._run(self._api.read(Resolved, ("resolve", namespace), params, read))

    def put_schema(self, namespace: str, key: str, schema: Any, **write: Unpack[Write]) -> Schema:
        """Sets the JSON Schema (2020-12 or draft-07) that future values of the key must match."""
        at = ("schemas", namespace, key)
        return self._run(self._api.write(Schema, "PUT", at, {"schema": schema}, write))

    def get_schema(self, namespace: str, key: str, **read: Unpack[Read]) -> Schema:
        """Retrieves a key's schema. Raises `NotFound` if the key has no schema."""
        return self._run(self._api.read(Schema, ("schemas", namespace, key), {}, read))

    def list_schemas(
        self, namespace: str, *, prefix: str = "", **read: Unpack[ReadPage]
    ) -> Page[Schema]:
        """Returns a page of the schemas in a namespace, sorted by key."""
        params = {"prefix": prefix}
        return self._run(self._api.page(Schema, ("schemas", namespace), params, read))

    def delete_schema(self, namespace: str, key: str, **write: Unpack[Write]) -> None:
        """Deletes a key's schema."""
        return self._run(self._api.delete(("schemas", namespace, key), {}, write))

    def paginate(
        self, listing: Callable[P, Page[T]], *args: P.args, **kwargs: P.kwargs
    ) -> Iterator[T]:
        """Iterates over all items of a list method, fetching pages as needed.

        The remaining arguments are passed to the list method:

            client.paginate(client.list, "shop/assistant", env="production")
        """
        while True:
            page = listing(*args, **kwargs)
            yield from page.items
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
    ) -> Watch:
        """Watches for changes. Each change is delivered once and in order, across reconnects.

        By default, all namespaces and environments are watched. Use `prefix` to filter by key, and
        either `namespace` or `namespace_prefix` to filter by namespace. The watch starts at
        `from_revision` (inclusive), or at the first change after the stream opens. Set `bookmarks`
        to also receive bookmark events.

        Raises `NotSent` if the first stream does not open within the client timeout. After that,
        the watch reconnects indefinitely and only stops on an error such as `RevisionCompacted`.
        """
        self._core.check_open()
        request = WatchRequest(namespace, namespace_prefix, prefix, env, from_revision, bookmarks)
        return Watch(self, request)


class Watch:
    """An iterator over watch events. Use `with` to close it."""

    def __init__(self, client: Client, request: WatchRequest) -> None:
        self._machine = watch(client._core, request)
        self._stream = Stream(client._transport)
        self._reply: WatchReply = None

    def __iter__(self) -> Iterator[WatchEvent]:
        return self

    def __next__(self) -> WatchEvent:
        try:
            while not self._stream.closed:
                effect = self._machine.send(self._reply)
                self._reply = None
                if isinstance(effect, Emit):
                    return effect.event
                self._reply = self._stream.perform(effect)
        except BaseException:
            self.close()
            raise
        self.close()
        raise StopIteration

    def close(self) -> None:
        """Closes the watch. Safe to call while another thread is waiting for an event."""
        self._stream.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
