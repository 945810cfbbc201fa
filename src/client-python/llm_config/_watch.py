"""Sans-I/O implementation of a watch that survives node failures.

Each change is delivered once and in revision order, across any number of streams. The watch tracks
the last complete revision, resumes from there on the next node, and drops duplicates. A revision is
complete once the stream delivers a later revision or a bookmark. If a stream breaks in the middle
of a revision, the whole revision is requested again and events are deduplicated by entry version.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass, field
from typing import Union
from urllib.parse import urlencode

from . import _json
from ._core import (
    BACKOFF_MAX,
    Calling,
    Core,
    Fault,
    Final,
    Lost,
    Response,
    Retryable,
    Send,
    Sleep,
    Unreachable,
    again,
    backoff,
    classify,
    classify_problem,
    discover,
    discover_at,
    is_cut_short,
)
from ._core import Effect as CallEffect
from ._nodes import Node
from ._sse import Parser, ServerSentEvent, TooLarge
from ._token import Token
from .errors import NotSent, Rejected, RevisionCompacted
from .models import WatchEvent, of

#: Disable caching and compression, which could delay events.
HEADERS = {
    "accept": "text/event-stream",
    "accept-encoding": "identity",
    "cache-control": "no-store",
}


#: Maximum backoff while all nodes are unreachable.
PAUSE_MAX = 15.0
#: While data keeps arriving, a large event may take this many times `watch_silence`.
SLOW_EVENT_FACTOR = 4

_decode_event = of(WatchEvent)


@dataclass(frozen=True)
class Open:
    """Effect: replace the current stream. The reply is `Opened`, an error response or a `Fault`."""

    request: Send


@dataclass(frozen=True)
class Opened:
    """The stream is open."""

    headers: Mapping[str, str]


@dataclass(frozen=True)
class Receive:
    """Effect: read from the stream. The reply is empty at EOF, or a `Fault` on timeout."""


@dataclass(frozen=True)
class Emit:
    """Effect: deliver an event to the caller."""

    event: WatchEvent


@dataclass(frozen=True)
class Spawn:
    """Effect: run a short call in the background, so that it doesn't delay events."""

    call: Calling[None]


WatchEffect = Union[CallEffect, Open, Receive, Spawn]
WatchReply = Union[Response, Fault, Opened, bytes, None]
Watching = Generator[Union[WatchEffect, Emit], WatchReply, None]


@dataclass(frozen=True)
class WatchRequest:
    """Watch parameters. A filter that is None or empty matches everything."""

    namespace: str | None = None
    namespace_prefix: str = ""
    prefix: str = ""
    env: str | None = None
    from_revision: int | None = None
    bookmarks: bool = False
    retry_forever: bool = True
    """Whether to retry forever during an outage. If False, fails after the client timeout."""
    fail_fast: bool = False
    """Whether to fail after one attempt per node, until a stream has made progress."""
    headers: Mapping[str, str] = field(default_factory=dict)
    on_possible_erase: Callable[[], None] = lambda: None
    """An erase has no event. Nodes announce it by requesting a report, which a reconnect can miss."""


class Progress:
    """Tracks which events have been delivered."""

    def __init__(self, from_revision: int | None) -> None:
        #: The last revision that was fully delivered or skipped. None before the first event.
        self.complete = None if not from_revision else from_revision - 1
        self._partial = 0
        self._delivered: set[tuple[str, str, str, int]] = set()

    def accept(self, event: WatchEvent) -> bool:
        """Returns whether the event is new. A lagging node may repeat revisions or bookmarks."""
        complete = -1 if self.complete is None else self.complete
        if event.entry is None:
            if event.revision < max(complete, self._partial):
                return False
            self._finish(event.revision)
            return True
        if event.revision <= complete or event.revision < self._partial:
            return False
        if event.revision > self._partial:
            if self._partial > complete:
                self._finish(self._partial)
            self._partial = event.revision
            self._delivered.clear()
        entry = event.entry
        version = (entry.namespace, entry.key, entry.env, entry.version)
        if version in self._delivered:
            return False
        self._delivered.add(version)
        return True

    def _finish(self, revision: int) -> None:
        self.complete = revision
        self._delivered.clear()

    def mark(self) -> tuple[int | None, int]:
        """Returns a marker that changes when the watch makes progress."""
        return self.complete, self._partial

    def next_revision(self) -> int | None:
        """Returns the revision to resume from, or None to start at the next change."""
        if self.complete is not None:
            return self.complete + 1
        # The stream broke within its first revision.
        return self._partial or None


class _Broken(Exception):
    """The stream failed, but the watch can resume on a new stream."""


def watch(core: Core, request: WatchRequest) -> Watching:
    """Yields the I/O effects and events of a watch.

    The first stream must open within the client timeout. After that, a `retry_forever` watch retries
    indefinitely and only stops if the cluster rejects it.
    """
    progress = Progress(request.from_revision)
    deadline: float | None = time.monotonic() + core.options.timeout
    failures, fail_fast = 0, request.fail_fast
    # The failures that count toward `fail_fast`.
    counted_failures = 0
    has_skipped_pause = False
    last: Node | None = None
    failed: set[Node] = set()
    initial_cluster, reason = "", ""
    while True:
        yield from discover(core, False, time.monotonic() + core.options.timeout)
        core.check_open()
        auth_error = core.auth_error()
        if auth_error is not None:
            raise auth_error
        node = core.nodes.pick(False, last, core.silent_endpoints)
        headers, token = core.headers({**HEADERS, **request.headers})
        timeout = core.options.attempt_timeout
        if deadline is not None:
            timeout = min(timeout, max(deadline - time.monotonic(), 0.001))
        url = _url(core, node, request, progress)
        sent_at = time.monotonic()
        reply = yield Open(Send("GET", url, headers, None, timeout, timeout))
        pause = 0.0
        if isinstance(reply, Opened):
            core.responded(node, Response(200, reply.headers, b""))
            if core.bearer is not None and token is not None:
                core.bearer.accepted(token)
            if failed:
                # The watch missed any signal that was sent while it was disconnected.
                core.nodes.attempt_failed()
            core.nodes.failed_over(failed - {node})
            failed.clear()
            before, opened_at = progress.mark(), time.monotonic()
            initial_cluster = _same_cluster(reply, initial_cluster)
            deadline = None
            request.on_possible_erase()
            try:
                yield from _stream(core, node, request, progress, token)
            except _Broken as broken:
                core.silent(node)
                reason = str(broken)
            if not request.retry_forever:
                deadline = time.monotonic() + core.options.timeout
            # On an idle store, a healthy stream makes no progress.
            has_lasted = time.monotonic() - opened_at >= core.options.watch_silence
            if has_lasted or progress.mark() != before:
                failures, fail_fast = 0, False
            counted_failures += 1
        else:
            pause, new_reason = _handle_open_failure(core, node, reply, token)
            if not (reason and is_cut_short(sent_at, deadline)):
                reason = new_reason
            if pause and _can_skip_pause(core, node, reply, failed):
                pause = 0.0
                has_skipped_pause = True
            elif pause and has_skipped_pause:
                # Start counting at the first pause, or `fail_fast` wouldn't outlast a brief overload.
                has_skipped_pause = False
                counted_failures = 1
            else:
                counted_failures += 1
        last = node
        failed.add(node)
        core.nodes.attempt_failed()
        # Keep the backoff short while there is a deadline, so the stream can still open in time.
        pause += backoff(failures, PAUSE_MAX if deadline is None else BACKOFF_MAX)
        failures += 1
        if deadline is not None and time.monotonic() + pause >= deadline:
            raise NotSent(reason, write=False)
        if fail_fast and counted_failures >= len(core.nodes.addresses()):
            raise NotSent(reason, write=False)
        yield Sleep(pause)


def _same_cluster(opened: Opened, initial_cluster: str) -> str:
    """Returns the node's cluster ID, and raises if it has changed since the watch started.

    Revisions are not comparable across clusters.
    """
    # A new node has no cluster ID until it has applied the start of the log.
    cluster = opened.headers.get("x-config-cluster", "")
    if initial_cluster and cluster and initial_cluster != cluster:
        detail = "the cluster was restored from a backup; reload the state and start a new watch"
        raise RevisionCompacted("REVISION_COMPACTED", detail, status=410)
    return cluster or initial_cluster


def _url(core: Core, node: Node, request: WatchRequest, progress: Progress) -> str:
    filters = {
        "namespace": request.namespace,
        "namespace_prefix": request.namespace_prefix or None,
        "prefix": request.prefix or None,
        "env": request.env,
        "from_revision": progress.next_revision(),
    }
    params = {name: _json.plain(value) for name, value in filters.items() if value is not None}
    query = "?" + urlencode(params) if params else ""
    return f"{core.nodes.url(node)}/api/v1/watch{query}"


def _can_skip_pause(core: Core, node: Node, reply: WatchReply, failed: set[Node]) -> bool:
    """Returns whether a requested delay applies only to a node that has an untried alternative."""
    failure = classify(reply) if isinstance(reply, Response) else None
    if not isinstance(failure, Retryable) or failure.everywhere or node in failed:
        return False
    return not failed.issuperset(core.nodes.alternatives(node))


def _handle_open_failure(
    core: Core, node: Node, reply: WatchReply, token: Token | None
) -> tuple[float, str]:
    """Handles a failure to open a stream.

    Returns the retry delay and the reason, or raises if the error is not retryable.
    """
    if isinstance(reply, Fault):
        core.silent(node)
        return 0.0, reply.message(node.address)
    assert isinstance(reply, Response)
    failure = classify(reply) or Unreachable(f"{node.address}: response is not an event stream")
    if isinstance(failure, Final):
        core.responded(node, reply)
        pause = again(core, failure.error, token)
        if pause is None:
            raise failure.error
        return pause, str(failure.error)
    if isinstance(failure, Retryable):
        core.responded(node, reply)
        # Cap the delay if another node might be able to serve the watch.
        alone = len(core.nodes.addresses()) == 1 or failure.everywhere
        return (failure.after if alone else min(failure.after, 1.0)), failure.reason
    core.silent(node)
    return 0.0, failure.reason


def _stream(
    core: Core, node: Node, request: WatchRequest, progress: Progress, token: Token | None
) -> Watching:
    """Reads one stream until it breaks (`_Broken`) or the cluster rejects it (`Rejected`)."""
    parser = Parser()
    scheduled_at: float | None = None
    last_event_at = time.monotonic()
    while True:
        if time.monotonic() - last_event_at > SLOW_EVENT_FACTOR * core.options.watch_silence:
            raise _Broken("timed out waiting for an event")
        chunk = yield Receive()
        if not isinstance(chunk, bytes) or not chunk:
            raise _Broken(
                chunk.reason if isinstance(chunk, Fault) else "stream closed unexpectedly"
            )
        try:
            received = parser.feed(chunk)
        except TooLarge as error:
            raise Rejected("MALFORMED_STREAM", str(error)) from error
        for raw_event in received:
            last_event_at = time.monotonic()
            event = _event(core, raw_event, token)
            if event is None:
                continue
            # Even a bookmark that is dropped for its old revision can carry a signal.
            if event.entry is None:
                if event._members_changed:
                    core.nodes.members_changed(node)
                if event._report:
                    request.on_possible_erase()
                due = core.nodes.next_discovery()
                if due is not None and due != scheduled_at:
                    scheduled_at = due
                    yield Spawn(discover_at(core, due))
            if not progress.accept(event):
                continue
            core.seen(event.revision)
            if event.entry is not None or request.bookmarks:
                yield Emit(event)
                last_event_at = time.monotonic()


def _event(core: Core, received: ServerSentEvent, token: Token | None) -> WatchEvent | None:
    """Decodes an event. Returns None for unknown event types."""
    if received.event == "error":
        raise _stream_error(core, received, token)
    if received.event not in ("set", "delete", "bookmark"):
        return None
    try:
        document = _json.load_object(received.data, core.options.parse_float)
        entry = None if received.event == "bookmark" else document
        event = {"kind": received.event, "revision": document.get("revision"), "entry": entry}
        # Event IDs have a leading zero, except for the last event of a revision.
        event["_complete"] = received.id.isdigit() and not received.id.startswith("0")
        event["_members_changed"] = document.get("members_changed") is True
        event["_allows_fallback"] = document.get("allows_fallback") is True
        return _decode_event({**event, "_report": document.get("report") is True})
    except ValueError as error:
        raise _Broken(f"failed to decode event: {error}") from error


def _stream_error(core: Core, received: ServerSentEvent, token: Token | None) -> Exception:
    """Converts an error event to an exception. Returns `_Broken` if the error is retryable."""
    try:
        failure = classify_problem(_json.load_object(received.data))
    except ValueError:
        return _Broken("server closed the stream")
    if isinstance(failure, (Retryable, Lost, Unreachable)):
        return _Broken(failure.reason)
    # A token that expired during the watch may have been replaced.
    if again(core, failure.error, token) is not None:
        return _Broken(str(failure.error))
    return failure.error
