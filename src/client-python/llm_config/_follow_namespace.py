"""Keeps the live config of a namespace, or a list of layers, up to date."""

from __future__ import annotations

import math
import time
from dataclasses import replace
from typing import Any

import anyio
import anyio.to_thread

from ._api import if_none_match
from ._changes import change
from ._follow import Updater
from ._frozen import freeze
from ._snapshot import Snapshots, T
from ._view import View
from .aio import AsyncClient, AsyncWatch
from .errors import (
    CacheError,
    ParseError,
)
from .models import Resolved, WatchEvent

#: Revisions that arrive within this interval are coalesced, because applying a state may run a
#: callback and write the cache file.
BURST_GAP = 0.005
BURST_MAX = 0.25
BURST_STATES_MAX = 100


class NamespaceUpdater(Updater[View[Any, T]]):
    """Applies watch events to a resolved namespace, and reloads it if they are insufficient."""

    def __init__(self, client: AsyncClient, view: View[Any, T]) -> None:
        super().__init__(client, view)
        # The latest cluster state, even if it fails to parse. None while no watch is open.
        self._resolved: Resolved | None = None
        # Buffered events of an incomplete revision.
        self._changes: list[WatchEvent] = []
        # While `_resolved` is pending: the deadline for applying it, and the earlier states of the
        # same burst.
        self._apply_deadline: float | None = None
        self._skipped: list[Resolved] = []

    async def start(self) -> None:
        view = self._view
        fallback = view._parse_fallback()
        cached = await self._load()
        if cached is not None:
            view._last_valid = cached[0].stable
        cached_revision = None if cached is None else cached[0].stable.revision
        await self._first_read(lambda timeout: self._resolve(timeout=timeout), cached_revision)
        if view._current is None:
            if cached is not None:
                view._publish(*cached)
            elif fallback is not None:
                view._warn_fallback()
                view._publish(fallback, -math.inf)
            else:
                raise view._errors["state"]

    async def _load(self) -> tuple[Snapshots[T], float] | None:
        """Returns the cached state and its save time on the monotonic clock."""
        view, cache = self._view, self._cache
        if cache is None:
            return None
        try:
            content = await anyio.to_thread.run_sync(cache.load, self.client.options.parse_float)
            if content is None:
                return None
            snapshots = view._read(content.state, "cache")
        except CacheError as error:
            view._failed("cache", error)
            return None
        except ParseError as error:
            view._failed("cache", CacheError(f"ignoring cache file {cache.path}: {error}"))
            return None
        return snapshots, time.monotonic() - content.age

    async def _watch(self) -> None:
        self._resolved, self._changes, self._apply_deadline, self._skipped = None, [], None, []
        async with self._open_watch() as watch:
            while True:
                event = await self._next(watch)
                if self._resolved is None:
                    await self._resolve(event.revision, known=self._view._content)
                elif event.kind == "bookmark":
                    self._confirm_unchanged(self._resolved, event.revision)
                elif event.revision > self._resolved.revision:
                    await self._change(self._resolved, event)
                self._event_handled(event)

    async def _next(self, watch: AsyncWatch) -> WatchEvent:
        """Returns the next event. Applies any pending state while waiting, unless in a burst."""
        is_late = self._apply_deadline is not None and self._apply_deadline <= anyio.current_time()
        if is_late or len(self._skipped) >= BURST_STATES_MAX:
            await self._apply_pending()
        if self._apply_deadline is None:
            return await watch.__anext__()
        received: list[WatchEvent] = []
        failures: list[Exception] = []
        done = anyio.Event()

        # Read in a separate task, because canceling the read on timeout would close the watch.
        async def read() -> None:
            try:
                received.append(await watch.__anext__())
            except Exception as error:  # noqa: BLE001
                failures.append(error)
            done.set()

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(read)
            with anyio.move_on_after(BURST_GAP):
                await done.wait()
            if not received:
                await self._apply_pending()
        if failures:
            raise failures.pop()
        return received[0]

    def _confirm_unchanged(self, resolved: Resolved, revision: int) -> None:
        if self._apply_deadline is None:
            self._view._confirm_unchanged(revision)
        else:
            self._resolved = replace(resolved, revision=max(revision, resolved.revision))

    async def _change(self, resolved: Resolved, event: WatchEvent) -> None:
        """Buffers an event and applies the revision once it is complete."""
        self._changes.append(event)
        if event._complete is False:
            return
        events, self._changes = self._changes, []
        environments = self._view._environments
        entries = [
            buffered.entry
            for buffered in events
            if buffered.entry and buffered.entry.env in environments
        ]
        if not entries:
            if event._complete:
                self._confirm_unchanged(resolved, event.revision)
            return
        # Events do not include secret plaintext.
        needs_plaintext = self._view._reveal and any(entry.secret for entry in entries)
        can_apply = event._complete and not needs_plaintext
        state = change(resolved, events, environments) if can_apply else None
        if state is None:
            await self._apply_pending()
            await self._jitter()
            await self._resolve(event.revision)
        else:
            self._resolved = state
            if self._apply_deadline is None:
                self._apply_deadline = anyio.current_time() + BURST_MAX
            else:
                self._skipped.append(resolved)

    async def _resolve(
        self, min_revision: int = 0, timeout: float | None = None, known: Resolved | None = None
    ) -> None:
        read = self._read_options(min_revision, timeout)
        params = {"env": self._view._env, "reveal": self._view._reveal}
        request = self.client._api.read(Resolved, ("resolve", self._view._namespace), params, read)
        resolved, age = await self._send(if_none_match(request, known))
        self._size = len(resolved.text) or self._size
        self._view._clear_error("link")
        # After startup, every read follows a watch event that has just confirmed its revision.
        is_start = self._view._current is None
        await self._apply(
            replace(resolved, values=freeze(resolved.values)), age if is_start else 0.0
        )

    async def _apply_pending(self) -> None:
        if self._apply_deadline is None or self._resolved is None:
            return
        newest, skipped, self._skipped = self._resolved, self._skipped, []
        # An invalid value must not block earlier valid changes, such as a rollback.
        if skipped and not self._view._parser.accepts(newest):
            last_valid = next(filter(self._view._parser.accepts, reversed(skipped)), None)
            if last_valid is not None:
                await self._apply(last_valid)
        await self._apply(newest)

    async def _apply(self, resolved: Resolved, age: float = 0.0) -> None:
        # The raw response is only needed for the cache file.
        self._resolved, self._apply_deadline = replace(resolved, text=b""), None
        applied = self._view._apply(self._resolved, age)
        if self._reporter is not None:
            self._reporter.changed()
        if not applied or self._cache is None:
            return
        try:
            # Finish the write even after `close`, so the next start doesn't load an older state.
            with anyio.CancelScope(shield=True):
                await anyio.to_thread.run_sync(self._cache.save, resolved, age)
        except CacheError as error:
            self._view._failed("cache", error)
        except (TypeError, ValueError):
            # Some `parse_float` types are not JSON serializable. Refetch to get the raw response.
            await self._resolve(resolved.revision)
        else:
            self._view._clear_error("cache")
