"""Tracks the known nodes, the current leader, and which nodes to avoid. Performs no I/O.

Configured endpoints are never removed. Addresses from the member list are added up to a limit, and
removed when they disappear from the list. HTTP responses identify the leader by ID, so node IDs are
recorded from both the `X-Config-Node` header and the member list.
"""

from __future__ import annotations

import random
import re
import threading
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from urllib.parse import urlsplit

from ._local import PerProcess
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


@dataclass(eq=False)
class Node:
    """A known node. `id` is None until it is learned from a response or the member list."""

    address: str
    learned: bool = False
    id: int | None = None
    failures: int = 0
    suspect_until: float = 0.0


class Nodes:
    """A thread-safe list of nodes."""

    def __init__(self, endpoints: Iterable[str], tls: bool, discovery_interval: float) -> None:
        parsed = [parse(endpoint) for endpoint in endpoints]
        if not parsed:
            raise InvalidOption("endpoints: at least one is required, e.g. http://127.0.0.1:8080")
        self.tls = tls or any(scheme == "https" for scheme, _ in parsed)
        for scheme, address in parsed:
            if self.tls and scheme == "http":
                raise InvalidOption(
                    f"endpoints: http://{address} cannot be used with TLS; "
                    "use https:// for all endpoints"
                )
        self._scheme = "https" if self.tls else "http"
        self._lock = PerProcess(threading.Lock)
        self._nodes = [Node(address) for address in dict.fromkeys(a for _, a in parsed)]
        # Start at a random node to spread load across clients that share an endpoint list.
        self._cursor = random.randrange(len(self._nodes))
        self._leader_id: int | None = None
        self._discovery_interval = discovery_interval
        self._discover_at = 0.0
        self._searched_leader_id: int | None = None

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

    def pick(self, prefer_leader: bool, avoid: Node | None = None) -> Node:
        """Selects a node for the next attempt.

        Returns the leader if it is preferred and healthy, or else the next healthy node, favoring
        configured endpoints. If no node is healthy, returns the one whose backoff expires first.
        `avoid` is the node that just failed, and is only used as a last resort.
        """
        now = time.monotonic()
        with self._lock():
            if prefer_leader:
                leader = self._leader(now)
                if leader is not None and leader is not avoid:
                    return leader
            self._cursor += 1
            start = self._cursor % len(self._nodes)
            rotated = self._nodes[start:] + self._nodes[:start]
            healthy = [n for n in rotated if n.suspect_until <= now and n is not avoid]
            for node in healthy:
                if not node.learned:
                    return node
            if healthy:
                return healthy[0]
            return min(rotated, key=lambda node: node.suspect_until)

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
            if node.id is not None and node.id == self._leader_id:
                self._leader_id = None

    def failed_over(self, failed: Iterable[Node]) -> None:
        """Extends the backoff of the failed nodes after a successful failover."""
        with self._lock():
            for node in failed:
                node.suspect_until = max(node.suspect_until, time.monotonic() + FAILOVER_PAUSE)

    def discovery_due(self, for_leader: bool) -> bool:
        """Returns whether to refresh the member list. Only one concurrent caller gets True."""
        now = time.monotonic()
        with self._lock():
            # Refresh early, but only once, if the leader's address is unknown.
            leader_missing = (
                for_leader
                and self._leader_id is not None
                and self._leader_id != self._searched_leader_id
                and all(node.id != self._leader_id for node in self._nodes)
            )
            if now < self._discover_at and not leader_missing:
                return False
            self._searched_leader_id = self._leader_id
            self._discover_at = now + DISCOVERY_PAUSE
            return True

    def discovered(self, members: Sequence[tuple[int, str]], leader_id: int | None) -> None:
        """Updates the list from (ID, HTTP address) pairs. Invalid addresses are ignored."""
        usable: dict[int, str] = {}
        for node_id, text in members:
            if len(text) > ADDRESS_BYTES_MAX:
                continue
            try:
                scheme, address = parse(text)
            except InvalidOption:
                continue
            if scheme in (None, self._scheme):
                usable[node_id] = address
        now = time.monotonic()
        with self._lock():
            self._discover_at = now + self._discovery_interval
            if leader_id is not None:
                self._leader_id = leader_id
            if not usable:
                return
            listed = set(usable.values())
            self._nodes = [n for n in self._nodes if not n.learned or n.address in listed]
            for node_id, address in usable.items():
                self._learn(node_id, address)

    def _learn(self, node_id: int, address: str) -> None:
        for node in self._nodes:
            if node.address == address:
                # An ID reported by the node itself takes precedence over the member list.
                if node.id is None or node.learned:
                    node.id = node_id
                return
        if any(node.id == node_id and not node.learned for node in self._nodes):
            return  # already configured under a different address
        if sum(node.learned for node in self._nodes) < LEARNED_MAX:
            self._nodes.append(Node(address, learned=True, id=node_id))

    def discovery_denied(self) -> None:
        """Delays the next discovery because the token is not allowed to read the member list.

        Until then, followers forward writes unless a configured endpoint is the leader.
        """
        with self._lock():
            self._discover_at = time.monotonic() + DISCOVERY_DENIED_PAUSE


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
