"""Sans-I/O implementation of an API call, including retries.

`call` is a generator that yields effects (`Send`, `Sleep`) and receives their results. The sync and
async clients only execute those effects, so they share the logic for retries, deadlines, node
selection, tokens and revisions.

An attempt can fail in four ways. `Unreachable` and `Retryable` mean that nothing was submitted, so
the call is retried. `Lost` means that a write may have been applied. Retrying is safe because every
attempt uses the same idempotency key, but a later failure must be reported as an unknown outcome.
`Final` means that the cluster rejected the request.
"""

from __future__ import annotations

import math
import random
import time
from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar, Union
from urllib.parse import urlencode

from . import _json
from ._local import PerProcess, new_lock
from ._nodes import Node, Nodes
from ._token import Bearer, Token
from ._version import __version__
from .errors import (
    Closed,
    LlmConfigError,
    NotSent,
    OutcomeUnknown,
    Rejected,
    SecretsUnavailable,
    kind_of,
)
from .models import of
from .options import Options, seconds

T = TypeVar("T")

BACKOFF_FIRST = 0.025
BACKOFF_MAX = 1.0
#: Upper bound for `Retry-After`. Calls normally time out well before this.
WAIT_MAX = 3600.0
#: Minimum time for an attempt. A shorter attempt would time out and mask the previous error.
ATTEMPT_MIN = 0.1
#: Enough time for a rejection to arrive, even from another region.
WRITE_ATTEMPT_MIN = 1.0
#: Nodes remember idempotency keys for ten minutes. A later retry could apply the write twice.
IDEMPOTENCY_WINDOW = 540.0
#: Timeout for fetching the member list. Kept short because a call may be waiting for it.
DISCOVERY_TIMEOUT = 1.0


@dataclass(frozen=True)
class Send:
    """Effect: send a request and read the full response.

    `timeout` is the idle timeout and `limit` is the total timeout.
    """

    method: str
    url: str
    headers: Mapping[str, str] = field(repr=False)
    content: bytes | None
    timeout: float
    limit: float


@dataclass(frozen=True)
class Sleep:
    """Effect: sleep for the specified time."""

    seconds: float


@dataclass(frozen=True)
class Response:
    """An HTTP response. `headers` must support lookup by lowercase name."""

    status: int
    headers: Mapping[str, str]
    body: bytes


@dataclass(frozen=True)
class Fault:
    """A transport error. `sent` is False if the request definitely did not reach the node."""

    reason: str
    sent: bool
    cannot_connect: bool = False

    def message(self, address: str) -> str:
        """Returns the error message for a request to `address`."""
        if self.cannot_connect:
            return f"cannot connect to {address}; is the server running?"
        return f"{address}: {self.reason}"


Effect = Union[Send, Sleep]
Reply = Union[Response, Fault, None]
Calling = Generator[Effect, Reply, T]


@dataclass(frozen=True)
class Request(Generic[T]):
    """An API request and its response decoder."""

    method: str
    path: str
    decode: Callable[[Response], T] = field(repr=False)
    params: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = field(default=None, repr=False)
    headers: Mapping[str, str] = field(default_factory=dict)
    write: bool = False
    idempotency_key: str = ""
    timeout: float | None = None
    #: Whether to stop retrying after a "connection refused" error from every node.
    fail_fast: bool = False


# --- attempt failures ---


@dataclass(frozen=True)
class Unreachable:
    """The connection failed, or the server is not a cluster node."""

    reason: str
    cannot_connect: bool = False


@dataclass(frozen=True)
class Retryable:
    """A retryable rejection. Nothing was submitted, and `after` is the retry delay in seconds."""

    code: str
    reason: str
    after: float
    everywhere: bool
    """Whether the rejection is specific to the caller, so every node would return it."""


@dataclass(frozen=True)
class Lost:
    """A missing or inconclusive response. A write may have been applied."""

    reason: str


@dataclass(frozen=True)
class Final:
    """A non-retryable rejection."""

    error: Rejected


Failure = Union[Unreachable, Retryable, Lost, Final]


def classify(response: Response) -> Failure | None:
    """Classifies a failed response. Returns None if the response is successful."""
    if 200 <= response.status < 300:
        return None
    return problem_in(response) or _classify_status(response)


def problem_in(response: Response) -> Failure | None:
    """Classifies a node's own error response. Returns None without a problem document."""
    if not response.headers.get("content-type", "").startswith("application/problem+json"):
        return None
    try:
        return classify_problem(_json.load_object(response.body), retry_after(response.headers))
    except ValueError:
        return None


def classify_problem(document: Mapping[str, Any], after: float | None = None) -> Failure:
    """Classifies a problem document by its fields, because the error code may be unknown."""
    if "code" not in document:
        raise ValueError("problem document is missing an error code")
    code, detail = str(document["code"]), str(document.get("detail") or "")
    status = document.get("status")
    if document.get("applied") == "unknown":
        return Lost(f"{code}: {detail}")
    if document.get("retryable") is True:
        return Retryable(code, f"{code}: {detail}", after or 0.0, everywhere=status == 429)
    standard_fields = {"code", "detail", "status", "request_id", "type", "title", "instance"}
    extensions = {name: value for name, value in document.items() if name not in standard_fields}
    if after is not None:
        extensions["retry_after_seconds"] = after
    status = status if isinstance(status, int) else 0
    request_id = str(document.get("request_id") or "")
    error = kind_of(code)(code, detail, status=status, request_id=request_id, extensions=extensions)
    return Final(error)


def _classify_status(response: Response) -> Failure:
    """Classifies a response that has no problem document, such as one from a proxy."""
    status = response.status
    if 300 <= status < 400:
        target = response.headers.get("location", "an unknown location")[:200]
        # Never follow redirects, because that could leak the token.
        return Unreachable(f"unexpectedly redirected to {target}; check the endpoint address")
    if status == 429:
        after = retry_after(response.headers) or 0.0
        return Retryable("RATE_LIMITED", "HTTP 429", after, everywhere=True)
    codes = {401: "UNAUTHENTICATED", 403: "PERMISSION_DENIED", 413: "PAYLOAD_TOO_LARGE"}
    if 400 <= status < 500:
        code = codes.get(status, f"HTTP_{status}")
        detail = "unexpected error response; check the endpoint address and any proxies"
        request_id = response.headers.get("x-request-id", "")
        error = kind_of(code)(code, detail, status=status, request_id=request_id)
        error._is_from_node = False
        return Final(error)
    return Lost(f"HTTP {status} without a problem document")


def retry_after(headers: Mapping[str, str]) -> float | None:
    """Parses `Retry-After` as seconds, capped at one hour. Nodes never send the date form."""
    try:
        return min(max(float(headers.get("retry-after", "")), 0.0), WAIT_MAX)
    except ValueError:
        return None


def backoff(failures: int, most: float = BACKOFF_MAX) -> float:
    """Returns an exponential backoff delay with full jitter, so clients don't retry in lockstep."""
    return random.uniform(0.0, min(BACKOFF_FIRST * 2 ** min(failures, 16), most))


# --- client state ---


class Core:
    """Thread-safe client state that is shared between calls."""

    def __init__(self, options: Options) -> None:
        self.options = options
        self.nodes = Nodes(options.endpoints, options.tls is not None, options.discovery_interval)
        #: The endpoints that didn't respond to this client, which may share `nodes` with others.
        self.silent_endpoints: set[Node] = set()
        has_token = options.token is not None or options.token_file is not None
        self.bearer = Bearer(options.token, options.token_file) if has_token else None
        self._lock = PerProcess(new_lock)
        self.closed = False
        self._revision = 0
        self._cluster = ""
        # The number of writes whose response had no revision, and how many of those writes a
        # linearizable read has since covered.
        self._writes_without_revision = 0
        self._covered_writes = 0

    @property
    def revision(self) -> int:
        """The highest revision that this client has seen."""
        return self._revision

    @property
    def cluster(self) -> str:
        """The cluster ID that a node last reported."""
        return self._cluster

    def inherit(self, parent: Core) -> None:
        """Continues the session of another client, and shares its node list from now on."""
        self.nodes = parent.nodes
        self.set_cluster(parent.cluster)
        self.seen(parent.revision)

    def check_open(self) -> None:
        """Raises `Closed` if the client has been closed."""
        if self.closed:
            raise Closed("the client is closed")

    def seen(self, revision: int) -> None:
        """Records an observed revision."""
        with self._lock():
            self._revision = max(self._revision, revision)

    def set_cluster(self, cluster: str) -> None:
        """Records the cluster ID. Resets the revision if the ID changed, e.g. after a restore."""
        with self._lock():
            if self._cluster not in ("", cluster):
                self._revision = 0
            self._cluster = cluster

    def headers(self, request_headers: Mapping[str, str]) -> tuple[dict[str, str], Token | None]:
        """Returns the headers for an attempt and the token they contain."""
        headers = {"user-agent": f"llm-config-client-python/{__version__}", **request_headers}
        token = None if self.bearer is None else self.bearer.current()
        if token is not None:
            headers["authorization"] = token.header
        return headers, token

    def auth_error(self) -> Rejected | None:
        """Returns the cached authentication error if the token was recently rejected."""
        return None if self.bearer is None else self.bearer.auth_error()

    def session(self, request: Request[Any], newest: bool) -> tuple[dict[str, str], int]:
        """Returns the query for a monotonic read and the number of revisionless writes it covers.

        If `newest` is set, the read is linearizable. Otherwise the node waits until it has applied
        the highest revision that this client has seen.
        """
        params = dict(request.params)
        covered_writes = self._writes_without_revision
        if request.write or not self.options.session:
            return params, 0
        if params.get("consistency") == "linearizable":
            return params, covered_writes
        if covered_writes > self._covered_writes or (newest and self._revision > 0):
            # Forwarded deletes and schema writes return no revision to wait for.
            params["consistency"] = "linearizable"
            return params, covered_writes
        if self._revision > 0:
            min_revision = max(int(params.get("min_revision", "0")), self._revision)
            params["min_revision"] = str(min_revision)
        return params, 0

    def silent(self, node: Node) -> None:
        """Marks a node as unresponsive."""
        if not node.learned:
            self.silent_endpoints.add(node)
        self.nodes.silent(node)

    def responded(self, node: Node, response: Response) -> None:
        """Updates the client state from the response headers."""
        self.silent_endpoints.discard(node)
        node_id = _number(response.headers.get("x-config-node"))
        leader_id = _number(response.headers.get("x-config-leader"))
        self.nodes.responded(node, node_id, leader_id)
        cluster = response.headers.get("x-config-cluster")
        if cluster:
            self.set_cluster(cluster)
        revision = _number(response.headers.get("x-config-revision"))
        if revision is not None:
            self.seen(revision)

    def succeeded(
        self,
        request: Request[Any],
        params: Mapping[str, str],
        response: Response,
        covered_writes: int,
        before: int,
    ) -> None:
        """Updates the client state after a successful request.

        `before` is the highest revision seen at the time the request was sent.
        """
        revision = _number(response.headers.get("x-config-revision"))
        newest = params.get("consistency") == "linearizable" and not request.write
        with self._lock():
            if newest and revision is not None and revision < before and self._revision <= before:
                # The cluster was restored from a backup and may never reach the old revision.
                self._revision = revision
            self._covered_writes = max(self._covered_writes, covered_writes)
            node, leader = (response.headers.get(f"x-config-{name}") for name in ("node", "leader"))
            forwarded = node is None or node != leader
            # Schema writes do not create a revision.
            is_schema_write = request.write and request.path.startswith("/api/v1/schemas/")
            if is_schema_write or (request.method == "DELETE" and forwarded):
                self._writes_without_revision += 1


def _number(text: str | None) -> int | None:
    return int(text) if text is not None and text.isascii() and text.isdigit() else None


# --- calls ---


def call(core: Core, request: Request[T]) -> Calling[T]:
    """Executes a request with retries and returns the decoded response.

    On failure, the exception class indicates whether a write was applied.
    """
    budget = core.options.timeout
    if request.timeout is not None:
        budget = seconds("timeout", request.timeout)
    deadline = time.monotonic() + budget
    lost = False
    failures = 0
    reason, code = "", ""
    last: Node | None = None
    rejected_by: set[str] = set()
    down: set[str] = set()
    newest = False
    while True:
        yield from discover(core, request.write, deadline)
        # Check after the discovery, because the client can be closed while it runs.
        if lost and core.closed:
            raise _final_error(request, lost, reason, code)
        core.check_open()
        sent_at = time.monotonic()
        if failures and sent_at > deadline - ATTEMPT_MIN:
            raise _final_error(request, lost, reason, code)
        to_leader = request.write and core.options.follow_leader
        node = core.nodes.pick(to_leader, last, core.silent_endpoints)
        outcome, token = yield from _attempt(core, request, node, deadline, newest)
        if isinstance(outcome, _Success):
            if last is not None and last is not node:
                # The node that failed may have returned an outdated member list.
                core.nodes.attempt_failed()
            return outcome.value
        last = node
        # Alternate between linearizable and cached reads. A restored cluster may never reach the
        # revision this client has seen, so only a linearizable read succeeds. Without a leader,
        # only a cached read from another node can succeed.
        newest = not newest and not isinstance(outcome, Unreachable)
        if isinstance(outcome, Final):
            pause = again(core, outcome.error, token)
            if isinstance(outcome.error, SecretsUnavailable):
                # The master key may be missing on this node only. Give up once the same node fails
                # twice, since all reachable nodes have been tried by then.
                pause = None if node.address in rejected_by else 0.0
                rejected_by.add(node.address)
                core.silent(node)
            if pause is None:
                # An earlier attempt may still be applied, so don't report a rejection.
                if lost:
                    raise OutcomeUnknown(str(outcome.error), request.idempotency_key)
                raise outcome.error
            reason, code = str(outcome.error), outcome.error.code
        else:
            is_rate_limited = isinstance(outcome, Retryable) and outcome.everywhere
            if not is_rate_limited:
                core.nodes.attempt_failed()
            if isinstance(outcome, Lost) and request.write and not lost:
                lost = True
                deadline = min(deadline, sent_at + IDEMPOTENCY_WINDOW)
            pause = _retry_delay(core, outcome, node, rejected_by)
            # Keep the most useful error. A rejection is more informative than a connection failure,
            # and a lost attempt takes precedence over both.
            has_code = code and isinstance(outcome, Unreachable)
            is_noise = failures and not lost and is_cut_short(sent_at, deadline)
            is_better = isinstance(outcome, Lost) or not (lost or has_code)
            if is_better and (isinstance(outcome, Retryable) or not is_noise):
                reason = outcome.reason
                code = outcome.code if isinstance(outcome, Retryable) else ""
        if request.fail_fast and isinstance(outcome, Unreachable) and outcome.cannot_connect:
            down.add(node.address)
            if down.issuperset(core.nodes.addresses()):
                raise _final_error(request, lost, reason, code)
        pause += backoff(failures)
        failures += 1
        needed = ATTEMPT_MIN
        if request.write and not lost and isinstance(outcome, Retryable):
            # An attempt that times out would turn a definite rejection into an unknown outcome.
            needed = max(needed, min(2 * (time.monotonic() - sent_at), WRITE_ATTEMPT_MIN))
        if time.monotonic() + pause >= deadline - needed:
            raise _final_error(request, lost, reason, code)
        yield Sleep(pause)


def is_cut_short(sent_at: float, deadline: float | None) -> bool:
    """Returns whether a brief attempt ran into the deadline, so its error hides the real cause."""
    return deadline is not None and (
        deadline - sent_at < WRITE_ATTEMPT_MIN and time.monotonic() > deadline - ATTEMPT_MIN
    )


def _retry_delay(
    core: Core, failure: Unreachable | Retryable | Lost, node: Node, rejected_by: set[str]
) -> float:
    """Returns the minimum delay before the next attempt."""
    if not isinstance(failure, Retryable):
        return 0.0
    rejected_by.add(node.address)
    # A single node may be partitioned or overloaded, so wait only after all nodes have rejected the
    # request.
    others = set(core.nodes.addresses()) - rejected_by
    if others and not failure.everywhere:
        return 0.0
    rejected_by.clear()
    return failure.after


def again(core: Core, error: Rejected, token: Token | None) -> float | None:
    """Returns the retry delay after an authentication error, or None if the error is final."""
    if error.status != 401 or core.bearer is None or token is None:
        return None
    return core.bearer.rejected(token, error)


def _final_error(request: Request[Any], lost: bool, reason: str, code: str) -> LlmConfigError:
    if lost:
        return OutcomeUnknown(reason, request.idempotency_key)
    return NotSent(reason, code, write=request.write)


@dataclass(frozen=True)
class _Success(Generic[T]):
    value: T


def _attempt(
    core: Core, request: Request[T], node: Node, deadline: float, newest: bool
) -> Calling[tuple[_Success[T] | Failure, Token | None]]:
    """Sends a single attempt to one node."""
    auth_error = core.auth_error()
    if auth_error is not None:
        return Final(auth_error), None
    headers, token = core.headers(request.headers)
    if request.write and request.idempotency_key:
        headers["idempotency-key"] = request.idempotency_key
    before = core.revision
    params, covered_writes = core.session(request, newest)
    url = core.nodes.url(node) + request.path
    if params:
        url += "?" + urlencode(params)
    # Use an idle timeout, so that a large response can arrive over a slow link but an unresponsive
    # node fails quickly.
    sent_at = time.monotonic()
    limit = max(deadline - sent_at, 0.001)
    timeout = min(core.options.attempt_timeout, limit)
    headers["x-config-timeout-ms"] = str(math.ceil(timeout * 1000))
    reply = yield Send(request.method, url, headers, request.body, timeout, limit)
    if isinstance(reply, Fault):
        core.silent(node)
        reason = reply.message(node.address)
        return (Lost(reason) if reply.sent else Unreachable(reason, reply.cannot_connect)), token
    assert isinstance(reply, Response)
    is_unchanged = reply.status == 304 and "if-none-match" in request.headers
    failure = None if is_unchanged else classify(reply)
    if failure is None:
        try:
            value = request.decode(reply)
        except ValueError as error:
            core.silent(node)
            return Lost(
                f"{node.address}: {error}; check that this is the HTTP port of a compatible server"
            ), token
        core.responded(node, reply)
        core.succeeded(request, params, reply, covered_writes, before)
        if core.bearer is not None and token is not None:
            core.bearer.accepted(token)
        return _Success(value), token
    is_foreign_server = isinstance(failure, Lost) and "x-config-node" not in reply.headers
    # Avoid a stalled node. It may have lost quorum, and would stall later calls too.
    has_stalled = not isinstance(failure, Final) and time.monotonic() - sent_at > timeout / 2
    # A node can stay unready for days, for example with a full disk.
    is_unready = isinstance(failure, Retryable) and failure.code == "NOT_READY"
    if isinstance(failure, Unreachable) or is_foreign_server or has_stalled or is_unready:
        core.silent(node)
    else:
        core.responded(node, reply)
    return failure, token


@dataclass(frozen=True)
class Member:
    """A cluster member, as seen by the responding node."""

    id: int
    http: str
    role: str = ""
    reachable: bool = True

    def is_dead(self) -> bool:
        """Excludes voters, because the responding node may be the one that is partitioned."""
        return self.role == "learner" and not self.reachable


@dataclass(frozen=True)
class ClusterView:
    """Cluster membership as reported by one node."""

    members: list[Member]
    leader_id: int | None = None
    cluster_id: str | None = ""


def discover(core: Core, for_leader: bool, deadline: float) -> Calling[None]:
    """Refreshes the member list if a refresh is due. Errors are ignored."""
    if core.closed:
        return
    node = core.nodes.start_discovery(for_leader and core.options.follow_leader)
    if node is None:
        return
    timeout = min(DISCOVERY_TIMEOUT, (deadline - time.monotonic()) / 4)
    yield from _fetch_members(core, node, max(timeout, 0.001))


def discover_at(core: Core, due: float) -> Calling[None]:
    """Refreshes the member list at `due`, unless another call or watch has done so by then."""
    while (remaining := due - time.monotonic()) > 0:
        yield Sleep(remaining)
    yield from discover(core, False, math.inf)


def _fetch_members(core: Core, node: Node, timeout: float) -> Calling[None]:
    if core.auth_error() is not None:
        return
    headers, _ = core.headers({})
    url = core.nodes.url(node) + "/api/v1/cluster"
    timeout = min(core.options.attempt_timeout, timeout)
    sent_at = time.monotonic()
    reply = yield Send("GET", url, headers, None, timeout, timeout)
    if isinstance(reply, Fault):
        # Closing a live config interrupts its request, and its client still uses the node list.
        if not core.closed:
            core.silent(node)
        return
    assert isinstance(reply, Response)
    failure = classify(reply)
    if isinstance(failure, Final):
        core.nodes.discovery_denied()
        return
    if failure is not None:
        return
    try:
        cluster = of(ClusterView)(_json.loads(reply.body))
    except ValueError:
        return
    if cluster.cluster_id:
        core.set_cluster(cluster.cluster_id)
    core.responded(node, reply)
    members = [(member.id, member.http) for member in cluster.members]
    dead_ids = {member.id for member in cluster.members if member.is_dead()}
    core.nodes.discovered(members, cluster.leader_id, dead_ids, sent_at)
