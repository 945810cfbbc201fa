"""Tracks the known nodes, the current leader, and which nodes to avoid. Performs no I/O.

Configured endpoints are never removed. Addresses from the member list are added up to a limit, and
removed when they disappear from the list. HTTP responses identify the leader by ID, so node IDs are
recorded from both the `X-Config-Node` header and the member list.

The list is refreshed periodically, and early after a failed attempt or a watch's membership signal.
A pending refresh is only a due time that any call or watch can claim, so it survives a fork or a
canceled task.
"""

from __future__ import annotations

import math
import random
import re
import time
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass
from urllib.parse import urlsplit

from ._local import PerProcess, new_lock
from .errors import InvalidOption

#: Maximum number of addresses to learn from the member list.
LEARNED_MAX = 16
ADDRESS_BYTES_MAX = 512
SUSPECT_FIRST = 0.5
SUSPECT_MAX = 30.0
#: How long to avoid failed nodes after a watch failover, so the next reads skip them too.
FAILOVER_PAUSE = 5.0
#: Retry delays after discovery fails. The longer delay applies if permission was denied.
DISCOVERY_PAUSE = 2.0
DISCOVERY_DENIED_PAUSE = 300.0
#: Minimum time between the previous discovery and an early one. A stopping node serves the member
#: list for only one second after its signal.
SIGNAL_DISCOVERY_GAP = 0.2
FAILOVER_DISCOVERY_GAP = 1.0
#: The longest valid discovery interval, which also turns off early discovery.
DISCOVERY_OFF_INTERVAL = 86_400.0


@dataclass(eq=False)
class Node:
    """A known node. `id` is None until it is learned from a response or the member list."""

    address: str
    learned: bool = False
    id: int | None = None
    failures: int = 0
    suspect_until: float = 0.0
    #: Whether this address has ever been in the member list. A proxy's address never is.
    is_advertised: bool = False
    #: Whether the node appears to have been replaced, which makes it a last resort.
    is_gone: bool = False


class Nodes:
    """A thread-safe list of nodes."""

    def __init__(self, endpoints: Iterable[str], tls: bool, discovery_interval: float) -> None:
        parsed = [parse(endpoint) for endpoint in endpoints]
        if not parsed:
            raise InvalidOption("endpoints: at least one is required, e.g. http://127.0.0.1:8080")
        self.tls = tls or any(scheme == "https" for scheme, _ in parsed)
        for scheme, address in parsed:
            if self.tls and scheme == "http":
                cause = (
                    "the tls option, LLM_CONFIG_TLS_CA or LLM_CONFIG_TLS_CERT"
                    if tls
                    else "another endpoint"
                )
                raise InvalidOption(
                    f"endpoints: http://{address} cannot be used with TLS, which {cause} enables; "
                    "use https:// for all endpoints"
                )
        self._scheme = "https" if self.tls else "http"
        self._lock = PerProcess(new_lock)
        self._nodes = [Node(address) for address in dict.fromkeys(a for _, a in parsed)]
        # Start at a random node to spread load across clients that share an endpoint list.
        self._cursor = random.randrange(len(self._nodes))
        self._leader_id: int | None = None
        self._discovery_interval = discovery_interval
        self._discover_at = 0.0
        self._searched_leader_id: int | None = None
        self._discover_early_at = math.inf
        self._discovery_started_at = -math.inf
        self._list_requested_at = -math.inf
        self._is_denied = False
        self._signaled_by: Node | None = None
        self._last_responder: Node | None = None
        # Whether an advertised address has ever responded. Behind a proxy, none does.
        self._reaches_members = False

    def url(self, node: Node) -> str:
        """Returns the node's base URL."""
        return f"{self._scheme}://{node.address}"

    def all(self) -> list[Node]:
        """Returns all nodes, with configured endpoints first."""
        with self._lock():
            return list(self._nodes)

    def addresses(self) -> list[str]:
        """Returns the addresses of all nodes."""
        return [node.address for node in self.all()]

    def pick(
        self,
        prefer_leader: bool,
        avoid: Node | None = None,
        own_failures: Container[Node] | None = None,
    ) -> Node:
        """Selects a node for the next attempt.

        Returns the leader if it is preferred and healthy, or else the next healthy node, favoring
        configured endpoints. If no node is healthy, returns the one whose backoff expires first.
        `avoid` is the node that just failed, and is only used as a last resort. Replaced nodes are
        only used if no other node is healthy. If several clients share the list, `own_failures` are
        the endpoints that haven't responded to the calling client.
        """
        now = time.monotonic()
        with self._lock():
            if prefer_leader:
                leader = self._leader(now)
                if leader is not None and leader is not avoid:
                    return leader
            self._cursor += 1
            candidates = self._candidates(avoid, own_failures)
            if not candidates:
                return min(self._nodes, key=lambda node: node.suspect_until)
            if avoid is None:
                return candidates[self._cursor % len(candidates)]
            # The candidates differ with each retry, so an index into them could skip a node forever.
            start = self._cursor % len(self._nodes)
            return next(n for n in self._nodes[start:] + self._nodes[:start] if n in candidates)

    def alternatives(self, node: Node) -> list[Node]:
        """Returns the healthy nodes that `pick` chooses from after `node` has failed."""
        with self._lock():
            return self._candidates(node, None)

    def _candidates(self, avoid: Node | None, own_failures: Container[Node] | None) -> list[Node]:
        now = time.monotonic()
        others = [node for node in self._nodes if node is not avoid]
        healthy = [node for node in others if node.suspect_until <= now]
        present = [node for node in healthy if not node.is_gone] or healthy
        endpoints = [node for node in present if not node.learned]
        if not endpoints and not self._reaches_members and own_failures is not None:
            # The endpoint may be a proxy that has only closed another client's watch. Any other
            # address would then time out.
            endpoints = [node for node in others if not node.learned and node not in own_failures]
        return endpoints or present

    def pick_for_report(self, previous: Node, has_failed: bool) -> Node:
        """Selects the node for a client report: the previous one, unless it failed or is gone."""
        with self._lock():
            present = [node for node in self._nodes if not node.is_gone] or self._nodes
            if previous not in present:
                return random.choice([node for node in present if not node.learned] or present)
            if has_failed:
                return present[(present.index(previous) + 1) % len(present)]
            return previous

    def _leader(self, now: float) -> Node | None:
        if self._leader_id is None:
            return None
        for node in self._nodes:
            if node.id == self._leader_id and node.suspect_until <= now:
                return node
        return None

    def responded(self, node: Node, node_id: int | None, leader_id: int | None) -> None:
        """Marks the node as healthy, and records its ID and the leader's ID."""
        with self._lock():
            node.failures = 0
            node.suspect_until = 0.0
            node.is_gone = False
            self._last_responder = node
            if node.is_advertised:
                self._reaches_members = True
            if node_id is not None:
                node.id = node_id
            if leader_id is not None:
                self._leader_id = leader_id

    def silent(self, node: Node) -> None:
        """Marks the node as unresponsive, so it is temporarily avoided and not used as leader."""
        with self._lock():
            pause = min(SUSPECT_FIRST * 2 ** min(node.failures, 16), SUSPECT_MAX)
            node.failures += 1
            node.suspect_until = time.monotonic() + pause
            if node is self._signaled_by:
                self._signaled_by = None
            if node is self._last_responder:
                self._last_responder = None
            if node.id is not None and node.id == self._leader_id:
                self._leader_id = None

    def failed_over(self, failed: Iterable[Node]) -> None:
        """Extends the backoff of the failed nodes after a successful failover."""
        with self._lock():
            for node in failed:
                node.suspect_until = max(node.suspect_until, time.monotonic() + FAILOVER_PAUSE)

    def members_changed(self, node: Node) -> None:
        """Requests an early discovery from `node`, since other nodes may not have the change yet."""
        with self._lock():
            self._signaled_by = node
            self._request_discovery(SIGNAL_DISCOVERY_GAP)

    def attempt_failed(self) -> None:
        """Requests an early discovery, because the node that failed may have been replaced."""
        with self._lock():
            self._request_discovery(FAILOVER_DISCOVERY_GAP)

    def _request_discovery(self, gap: float) -> None:
        if self._discovery_interval >= DISCOVERY_OFF_INTERVAL:
            return
        if self._is_denied and time.monotonic() < self._discover_at:
            return
        self._discover_early_at = min(self._discover_early_at, self._discovery_started_at + gap)

    def next_discovery(self) -> float | None:
        """Returns when an open watch should run discovery, or None if no discovery is pending."""
        now = time.monotonic()
        with self._lock():
            if now >= self._discover_at and not self._is_denied:
                return now
            if self._discover_early_at == math.inf:
                return None
            return max(now, self._discover_early_at)

    def start_discovery(self, for_leader: bool) -> Node | None:
        """Returns the node to ask if discovery is due. Only one concurrent caller gets a node."""
        now = time.monotonic()
        with self._lock():
            # Refresh early, but only once, if the leader's address is unknown.
            leader_missing = (
                for_leader
                and self._leader_id is not None
                and self._leader_id != self._searched_leader_id
                and all(node.id != self._leader_id for node in self._nodes)
            )
            source = self._signaled_by or self._last_responder
            # Behind a proxy, wait until it responds again. Any other address would time out.
            has_source = source is not None or self._reaches_members
            is_requested = has_source and now >= self._discover_early_at
            if now < self._discover_at and not leader_missing and not is_requested:
                return None
            self._searched_leader_id = self._leader_id
            self._discovery_started_at = now
            self._discover_at = now + DISCOVERY_PAUSE
            # Reset these before the request, so that a signal during the request stays pending.
            self._discover_early_at = math.inf
            self._signaled_by = None
        return source or self.pick(False)

    def discovered(
        self,
        members: Sequence[tuple[int, str]],
        leader_id: int | None,
        dead_ids: Container[int] = (),
        sent_at: float = 0.0,
    ) -> None:
        """Updates the list from (ID, HTTP address) pairs. Invalid addresses are ignored.

        `dead_ids` are the unreachable learners. They are kept if there is room, because a node that
        has just joined looks the same. `sent_at` orders the responses of overlapping requests.
        """
        usable: dict[str, int] = {}
        for node_id, text in sorted(members, key=lambda member: member[0] in dead_ids):
            if len(text) > ADDRESS_BYTES_MAX:
                continue
            try:
                scheme, address = parse(text)
            except InvalidOption:
                continue
            if scheme in (None, self._scheme):
                usable.setdefault(address, node_id)
        now = time.monotonic()
        with self._lock():
            if sent_at < self._list_requested_at:
                return
            self._list_requested_at = sent_at
            self._is_denied = False
            # If a later discovery has started, keep its retry time in case it fails.
            if sent_at >= self._discovery_started_at:
                self._discover_at = now + self._discovery_interval
            if leader_id is not None:
                self._leader_id = leader_id
            if not usable:
                return
            self._learn(usable)
            live_ids = {node_id for node_id in usable.values() if node_id not in dead_ids}
            for node in self._nodes:
                if node.address in usable:
                    node.is_advertised = True
                if node.is_advertised:
                    node.is_gone = usable.get(node.address) not in live_ids
                elif self._reaches_members:
                    # This is a DNS alias or a proxy. A proxy outlives its nodes, so the ID alone
                    # is not enough evidence.
                    node.is_gone = node.failures > 0 and node.id not in live_ids

    def _learn(self, members: dict[str, int]) -> None:
        """Replaces the learned nodes with the first members that fit, and keeps their backoff."""
        known = {node.address: node for node in self._nodes}
        configured = [node for node in self._nodes if not node.learned]
        learned = []
        for address, node_id in members.items():
            node = known.get(address)
            if node is None:
                if any(endpoint.id == node_id for endpoint in configured):
                    continue  # already configured under a different address
                node = Node(address, learned=True)
            # An ID reported by the node itself takes precedence over the member list.
            if node.id is None or node.learned:
                node.id = node_id
            if node.learned:
                learned.append(node)
        self._nodes = configured + learned[:LEARNED_MAX]

    def discovery_denied(self) -> None:
        """Delays the next discovery because the token is not allowed to read the member list.

        Until then, followers forward writes unless a configured endpoint is the leader.
        """
        with self._lock():
            self._discover_at = time.monotonic() + DISCOVERY_DENIED_PAUSE
            self._discover_early_at = math.inf
            self._is_denied = True


def parse(endpoint: str) -> tuple[str | None, str]:
    """Splits an endpoint into its optional scheme and `host:port`."""

    def invalid(reason: str) -> InvalidOption:
        shown = re.sub(r"^(\w+://)?.*@", r"\1***@", endpoint)
        return InvalidOption(
            f"endpoints: {shown!r} {reason}; expected an address such as http://127.0.0.1:8080"
        )

    if not isinstance(endpoint, str):
        raise InvalidOption(f"endpoints: must be strings, not {type(endpoint).__name__}")
    scheme, separator, rest = endpoint.strip().partition("://")
    if not separator:
        scheme, rest = "", scheme
    if scheme not in ("", "http", "https"):
        raise invalid("has an unsupported scheme")
    rest = rest.removesuffix("/")
    try:
        split = urlsplit(f"//{rest}")
        host, port = split.hostname, split.port
    except ValueError:
        raise invalid("is not a valid HOST:PORT") from None
    if split.path or split.query or split.fragment or "@" in rest or "?" in rest or "#" in rest:
        raise invalid("must not include a path, query or credentials")
    if not rest.isascii() or any(character.isspace() or character == "\\" for character in rest):
        raise invalid("is not a valid HOST:PORT")
    if not host:
        raise invalid("is missing a host")
    if port is None and not rest.endswith(":"):
        port = {"http": 80, "https": 443}.get(scheme)
    if not port:
        raise invalid("is missing a port")
    return scheme or None, f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
