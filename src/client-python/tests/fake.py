"""A fake cluster of HTTP servers with an in-memory store and scriptable faults.

It only implements what the client's guarantees depend on: idempotency keys, revisions and resumable
watches.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import socket
import socketserver
import ssl
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, unquote

import launcher

from llm_config._status import environments_of

TIMEOUT = 30.0
until = partial(launcher.until, timeout=TIMEOUT)


@dataclass
class Request:
    """A request received by a fake node."""

    node: int
    method: str
    path: str
    params: dict[str, str]
    headers: Mapping[str, str]
    body: bytes
    has_reply: bool = False
    #: Whether the response has a 2xx status.
    is_accepted: bool = False

    @property
    def segments(self) -> list[str]:
        return [unquote(part) for part in self.path.split("/")[3:]]

    def json(self) -> Any:
        return json.loads(self.body)


@dataclass
class Reply:
    """A scripted response. If `raw` is set, it writes directly to the socket."""

    status: int = 200
    document: Any = None
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | None = None
    raw: Callable[[socket.socket], None] | None = None


Handler = Callable[[Request], "Reply | None"]


def problem(code: str, status: int, **fields: Any) -> Reply:
    document = {
        "code": code,
        "status": status,
        "detail": f"words about {code}",
        "request_id": "r-1",
        "retryable": status in (429, 503, 504),
        "applied": "unknown" if status == 504 else "no",
        **fields,
    }
    return Reply(status, document, {"content-type": "application/problem+json"})


def silent(connection: socket.socket) -> None:
    """Blocks without responding until the client disconnects."""
    connection.settimeout(TIMEOUT)
    with contextlib.suppress(OSError):
        connection.recv(1)


def silence() -> Reply:
    """Returns a reply that accepts the request and never responds."""
    return Reply(raw=silent)


def cut() -> Reply:
    """Returns a reply that closes the connection without responding."""
    return Reply(raw=lambda connection: None)


class Connection(BaseHTTPRequestHandler):
    """Handles one connection to a fake node."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Server

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        params = dict(parse_qsl(query, keep_blank_values=True))
        body = self.rfile.read(int(self.headers.get("content-length", "0")))
        node = self.server.node
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = Request(node.id, self.command, path, params, headers, body)
        reply = node.reply(request)
        request.is_accepted = reply.raw is None and reply.status < 300
        request.has_reply = True
        if reply.raw is not None:
            self.close_connection = True
            reply.raw(self.connection)
            return
        body = b"" if reply.document is None else json.dumps(reply.document).encode()
        body = body if reply.body is None else reply.body
        headers = {"content-type": "application/json", **node.common_headers(), **reply.headers}
        if reply.status != 204:
            headers["content-length"] = str(len(body))
        self.send_response_only(reply.status)
        for name, value in headers.items():
            if value:
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_POST = do_DELETE = do_GET


class Server(ThreadingHTTPServer):
    """An HTTP server that tracks its connections, so tests can close them."""

    daemon_threads = False

    def __init__(self, node: Node, port: int) -> None:
        self.node = node
        self.connections: set[Any] = set()
        super().__init__((node.cluster.host, port), Connection)

    def server_bind(self) -> None:
        """Skips the reverse DNS lookup of the base class."""
        socketserver.TCPServer.server_bind(self)

    def process_request(self, request: Any, client_address: Any) -> None:
        self.connections.add(request)
        super().process_request(request, client_address)

    def shutdown_request(self, request: Any) -> None:
        self.connections.discard(request)
        super().shutdown_request(request)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignores errors, because clients can disconnect at any time."""

    def cut(self) -> None:
        for connection in list(self.connections):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


class Node:
    """A fake node."""

    def __init__(self, cluster: Cluster, node_id: int) -> None:
        self.cluster = cluster
        self.id = node_id
        self.running = False
        self.port = 0
        self.start()

    @property
    def address(self) -> str:
        return f"{self.cluster.host}:{self.port}"

    def start(self) -> None:
        self.server = Server(self, self.port)
        if self.cluster.tls is not None:
            # Each connection's thread does the handshake.
            self.server.socket = self.cluster.tls.wrap_socket(
                self.server.socket, server_side=True, do_handshake_on_connect=False
            )
        self.port = self.server.server_address[1]
        self.running = True
        self._thread = threading.Thread(target=self.server.serve_forever, args=(0.01,))
        self._thread.start()

    def stop(self) -> None:
        if not self.running:
            return
        with self.cluster.changed:
            self.running = False
            self.cluster.changed.notify_all()
        self.server.shutdown()
        self.server.cut()
        self.server.server_close()
        self._thread.join()

    def reply(self, request: Request) -> Reply:
        if request.segments[:1] == ["clients"]:
            self.cluster.reports.append(request)
            is_guarded = b'"outcomes"' in request.body
            interval = {"interval_ms": self.cluster.guarded_interval_ms if is_guarded else 30_000}
            default = Reply(200, interval) if request.method == "PUT" else Reply(204)
            return self.cluster.report_script(request) or default
        self.cluster.requests.append(request)
        return self.cluster.request_script(request) or self.cluster.handle(self, request)

    def common_headers(self) -> dict[str, str]:
        headers = {
            "x-request-id": "r-1",
            "x-config-node": str(self.id),
            "x-config-revision": str(self.cluster.revision),
            "x-config-cluster": self.cluster.id,
        }
        if self.cluster.leader is not None:
            headers["x-config-leader"] = str(self.cluster.leader)
        return headers


class Cluster:
    """An in-memory store and the fake nodes that serve it."""

    connect: Callable[..., Any]
    """Creates a client from an endpoint count and client options."""

    def __init__(self, nodes: int = 3, host: str = "") -> None:
        self.host = host or launcher.own_ip()
        self.changed = threading.Condition()
        self.id = "cluster-1"
        #: TLS context for nodes that are started after it is set.
        self.tls: ssl.SSLContext | None = None
        #: False simulates rollouts that were stored before rollouts had IDs.
        self.has_rollout_ids = True
        #: False keeps overridden entries unknown to the client, as in a cache file.
        self.lists_overridden = True
        #: The versions that plain writes created, by their `id`.
        self.plain_writes: dict[int, dict[str, Any]] = {}
        #: The number of erases. Each one makes the watches send a bookmark.
        self.erases = 0
        #: Where the caller is not allowed to reveal secrets, as `NAMESPACE` or `NAMESPACE:ENV`.
        self.unrevealable: list[str] = []
        self.revision = 0
        self.log: list[tuple[int, str, dict[str, Any]]] = []
        #: Compaction removes events, but their versions can still be read.
        self.compacted: list[tuple[int, str, dict[str, Any]]] = []
        self.entries: dict[tuple[str, str, str], dict[str, Any]] = {}
        self.responses: dict[str, Reply] = {}
        self.requests: list[Request] = []
        self.request_script: Handler = lambda request: None
        #: Reports are recorded and scripted separately, because they can arrive at any time.
        self.reports: list[Request] = []
        self.report_script: Handler = lambda request: None
        #: The interval for clients that report outcomes.
        self.guarded_interval_ms = 30_000
        self.oldest_revision = 0
        self.bookmark_seconds = 0.1
        self.leader: int | None = 1
        self.nodes = [Node(self, node_id) for node_id in range(1, nodes + 1)]
        self.members = list(self.nodes)

    @property
    def endpoints(self) -> list[str]:
        return [node.address for node in self.nodes]

    def start(self) -> None:
        for node in self.nodes:
            node.start()

    def close(self) -> None:
        for node in self.nodes:
            node.stop()

    def script(self, handler: Handler) -> None:
        """Sets a handler that runs before the default one. Replaces any previous handler."""
        self.request_script = handler

    def add(self, node_id: int) -> Node:
        node = Node(self, node_id)
        self.nodes.append(node)
        return node

    def writes(self) -> list[Request]:
        return [request for request in self.requests if request.method != "GET"]

    def reads(self) -> list[Request]:
        return [r for r in self.requests if r.method == "GET" and r.path != "/api/v1/cluster"]

    # --- store ---

    def put(self, namespace: str, key: str, value: Any, env: str = "base") -> int:
        """Simulates a write by another client and returns its revision."""
        return self.put_many(namespace, {key: value}, env)

    def put_many(self, namespace: str, values: dict[str, Any], env: str = "base") -> int:
        """Writes several keys in one revision."""
        ops = [{"key": key, "value": value, "env": env} for key, value in values.items()]
        return int(self.change(*({"namespace": namespace, **op} for op in ops))[0]["revision"])

    def change(self, *ops: dict[str, Any]) -> list[dict[str, Any]]:
        """Applies operations in one revision. An operation without a value is a delete."""
        with self.changed:
            self.revision += 1
            changed = [self._change(op) for op in ops]
            self.changed.notify_all()
            return changed

    def _change(self, op: dict[str, Any]) -> dict[str, Any]:
        address = (op["namespace"], op["key"], op.get("env", "base"))
        entry = {
            **dict(zip(("namespace", "key", "env"), address, strict=True)),
            **({"value": op["value"]} if "value" in op else {"deleted": True}),
            "secret": op.get("secret", False),
            "version": self.version(address) + 1,
            "revision": self.revision,
        }
        if self.has_rollout_ids and op["key"].startswith("rollout/") and "value" in op:
            entry["rollout_id"] = self.entries.get(address, {}).get("rollout_id", entry["version"])
        entry |= {name: op[name] for name in ("rollout_users", "rollout_guarded") if name in op}
        if "value" in op and not entry["secret"] and not op.get("is_undo"):
            self.plain_writes[id(entry)] = entry
        self.entries[address] = entry
        self.log.append((self.revision, "set" if "value" in op else "delete", entry))
        return entry

    def version(self, address: tuple[str, str, str]) -> int:
        return int(self.entries[address]["version"]) if address in self.entries else 0

    def erase(self, address: tuple[str, str, str]) -> None:
        """Erases the values of an entry's old versions."""
        with self.changed:
            for _, _, entry in self.log + self.compacted:
                is_match = (entry["namespace"], entry["key"], entry["env"]) == address
                if is_match and "value" in entry and entry is not self.entries[address]:
                    entry.update(value="********", erased=True)
            self.erases += 1
            self.changed.notify_all()

    def compact(self) -> None:
        """Discards the change log."""
        with self.changed:
            self.oldest_revision = self.revision + 1
            self.compacted += self.log
            self.log.clear()

    def restore(self, revision: int, writes: int = 0) -> None:
        """Restores to `revision` with a new cluster ID, then applies `writes` more writes."""
        with self.changed:
            self.id += "-restored"
            self.revision = revision
            self.log = [change for change in self.log if change[0] <= revision]
            self.entries = {(e["namespace"], e["key"], e["env"]): e for _, _, e in self.log}
            for value in range(writes):
                self.put("elsewhere", "k", value)
        self.disconnect()

    def disconnect(self) -> None:
        for node in self.nodes:
            node.server.cut()

    def handle(self, node: Node, request: Request) -> Reply:
        min_revision = int(request.params.get("min_revision", "0"))
        with self.changed:
            if not self.changed.wait_for(
                lambda: self.revision >= min_revision or not node.running, 5
            ):
                return problem("STALE", 503)
            try:
                return self._handle(node, request)
            except PermissionError:
                return problem("PERMISSION_DENIED", 403)

    def _handle(self, node: Node, request: Request) -> Reply:
        match request.method, request.segments:
            case "GET", ["cluster"]:
                view = {
                    "cluster_id": self.id,
                    "node_id": node.id,
                    "leader_id": self.leader,
                    "members": [
                        {"id": member.id, "http": member.address} for member in self.members
                    ],
                }
                return Reply(200, view)
            case "GET", ["watch"]:
                return self._watch(node, request)
            case "GET", ["resolve", namespace]:
                return self._resolve(namespace, request)
            case "GET", ["configs", namespace, key]:
                return self._get((namespace, key, request.params.get("env", "base")), request)
            case "GET", ["tenants", pattern]:
                return self._tenants(pattern, request)
            case _, ["configs" | "txn", *_]:
                return self._write(request)
        return problem("NOT_FOUND", 404)

    def _get(self, address: tuple[str, str, str], request: Request) -> Reply:
        version = int(request.params.get("version", self.version(address)))
        for entry in (*self.entries.values(), *(entry for *_, entry in self.log + self.compacted)):
            is_match = (entry["namespace"], entry["key"], entry["env"]) == address
            if is_match and entry["version"] == version and "value" in entry:
                if entry.get("erased"):
                    return problem("REVISION_COMPACTED", 410)
                return Reply(200, self._shown(entry, request))
        return problem("NOT_FOUND", 404)

    def _shown(self, entry: dict[str, Any], request: Request) -> dict[str, Any]:
        """Masks, withholds or reveals a secret. Raises `PermissionError` if the request must fail."""
        if not (entry["secret"] and "value" in entry and request.params.get("reveal")):
            return masked(entry)
        listed = request.headers.get("x-config-secrets", "*")
        if listed == "*" or entry["key"] in map(unquote, listed.split(",")):
            scopes = {entry["namespace"], f"{entry['namespace']}:{entry['env']}"}
            if scopes.isdisjoint(self.unrevealable):
                return entry
            if "x-config-withhold" not in request.headers:
                raise PermissionError
        return {**entry, "value": None}

    def _tenants(self, pattern: str, request: Request) -> Reply:
        after = request.params.get("after_revision")
        if after and int(after) + 1 < self.oldest_revision:
            return problem("REVISION_COMPACTED", 410, oldest_revision=self.oldest_revision)
        entries, shared = self._entries_of(pattern, request), pattern.split(",")[1:]
        environments = environments_of(request.params.get("env", "base"))

        def is_revealed(entry: dict[str, Any]) -> bool:
            layers = shared if entry["namespace"] in shared else [entry["namespace"]]
            addresses = itertools.product(layers, [entry["key"]], environments)
            live = [self.entries[at] for at in addresses if "value" in self.entries.get(at, {})]
            masks = self.lists_overridden and "x-config-overridden" in request.headers
            return "reveal" in request.params and (not masks or live[:1] == [entry])

        items = [
            self._shown(entry, request) if is_revealed(entry) else masked(entry)
            for entry in entries
            if (entry["revision"] > int(after) if after else "value" in entry)
        ]
        return Reply(200, {"items": items, "next_cursor": None, "revision": self.revision})

    def _entries_of(self, layers: str, request: Request) -> list[dict[str, Any]]:
        environments = environments_of(request.params.get("env", "base"))
        return [e for e in self.entries.values() if selects(layers, e) and e["env"] in environments]

    def _write(self, request: Request) -> Reply:
        """Applies a write on any node. A repeated idempotency key returns the first response."""
        if self.leader is None:
            return problem("NO_LEADER", 503)
        key = request.headers["idempotency-key"]
        if key not in self.responses:
            self.responses[key] = self._apply(request)
        return self.responses[key]

    def _apply(self, request: Request) -> Reply:
        if request.segments == ["txn"]:
            if request.params.get("dry_run") == "true":
                return Reply(200, {"succeeded": True, "revision": self.revision, "results": []})
            ops = request.json()["success"]
            entries = self.change(*ops)
            results = [
                {"op": op["op"], "entry": entry} for op, entry in zip(ops, entries, strict=True)
            ]
            return Reply(200, {"succeeded": True, "revision": self.revision, "results": results})
        _, namespace, key, *_ = request.segments
        op = request.params if request.method == "DELETE" else request.json()
        (entry,) = self.change({"namespace": namespace, "key": key, **op})
        return Reply(204) if request.method == "DELETE" else Reply(200, entry)

    def _resolve(self, namespace: str, request: Request) -> Reply:
        env = request.params.get("env", "base")
        values: dict[str, Any] = {}
        sources: dict[str, str] = {}
        versions: dict[str, int] = {}
        layers = namespace.split(",")
        resolved: dict[str, dict[str, Any]] = {}
        for scope in itertools.product(layers, environments_of(env)):
            for (ns, key, entry_env), entry in self.entries.items():
                if (ns, entry_env) == scope and not entry.get("deleted"):
                    resolved.setdefault(key, entry)
        for key, entry in resolved.items():
            changed = resolved.get(key.removeprefix("rollout/"), entry)
            if layers.index(changed["namespace"]) >= layers.index(entry["namespace"]):
                shown = self._shown(entry, request)
                values[key], sources[key] = shown["value"], entry["env"]
                versions[key] = entry["version"]
        content: dict[str, Any] = {"values": values, "sources": sources, "versions": versions}
        secret_keys = [key for key in values if resolved[key]["secret"]]
        if secret_keys and "x-config-secrets" in request.headers:
            content["secret_keys"] = secret_keys
        if len(layers) > 1:
            content["namespaces"] = {key: resolved[key]["namespace"] for key in values}
        ids = {key: resolved[key].get("rollout_id") for key in values}
        if any(ids.values()):
            content["rollout_ids"] = {key: ids[key] for key in ids if ids[key]}
        users = {key: resolved[key].get("rollout_users") for key in values}
        if any(users.values()):
            content["rollout_users"] = {key: users[key] for key in users if users[key]}
        if guarded := [key for key in values if resolved[key].get("rollout_guarded")]:
            content["guarded_rollouts"] = guarded
        if self.lists_overridden and request.headers.get("x-config-overridden") == "true":
            content["overridden"] = [
                {name: entry[name] for name in ("namespace", "key", "version", "secret")}
                | {"environment": entry["env"]}
                for entry in self._entries_of(namespace, request)
                if "value" in entry
                and not (entry["key"] in values and resolved[entry["key"]] is entry)
            ]
        tag = f'"{hash(json.dumps(content)) & 0xFFFFFFFF:x}"'
        if request.headers.get("if-none-match") == tag:
            return Reply(304, None, {"etag": tag})
        document = {
            "namespace": namespace,
            "environment": env,
            **content,
            "revision": self.revision,
        }
        return Reply(200, document, {"etag": tag})

    def _watch(self, node: Node, request: Request) -> Reply:
        start = int(request.params.get("from_revision", "0")) or self.revision + 1
        if start < self.oldest_revision:
            return problem("REVISION_COMPACTED", 410, oldest_revision=self.oldest_revision)
        return Reply(raw=partial(self._stream, node, start - 1, request.params.get("namespace")))

    def _stream(
        self, node: Node, position: int, namespace: str | None, connection: socket.socket
    ) -> None:
        erases = self.erases
        connection.sendall(stream_head(node) + chunked(bookmark(min(position, self.revision))))
        while node.running:
            with self.changed:
                if self.revision <= position and erases == self.erases and node.running:
                    self.changed.wait(self.bookmark_seconds)
                changes = [change for change in self.log if change[0] > position]
                position = max(position, self.revision)
                has_erased, erases = erases != self.erases, self.erases
                # If the watch starts in the future, don't send a bookmark past the current
                # revision.
                reached = min(position, self.revision)
            wanted = [
                change for change in changes if not namespace or selects(namespace, change[2])
            ]
            last = {revision: index for index, (revision, *_) in enumerate(wanted)}
            data = b"".join(
                event(revision, kind, self._marked(entry), more=last[revision] != index)
                for index, (revision, kind, entry) in enumerate(wanted)
            )
            # Request a report with each bookmark, as if an operator were waiting for clients.
            if has_erased or not data:
                data += bookmark(reached, request_report=True)
            connection.sendall(chunked(data))

    def _marked(self, entry: dict[str, Any]) -> dict[str, Any]:
        return {**entry, "allows_fallback": True} if id(entry) in self.plain_writes else entry


def selects(layers: str, entry: dict[str, Any]) -> bool:
    """Returns whether an entry belongs to a list of layers or a tenant pattern."""
    return any(fnmatchcase(entry["namespace"], layer) for layer in layers.split(","))


def stream_head(node: Node) -> bytes:
    headers = {
        **node.common_headers(),
        "content-type": "text/event-stream",
        "transfer-encoding": "chunked",
    }
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    return f"HTTP/1.1 200 OK\r\n{lines}\r\n".encode()


def chunked(data: bytes) -> bytes:
    return f"{len(data):x}\r\n".encode() + data + b"\r\n"


def bookmark(revision: int, request_report: bool = False) -> bytes:
    data = json.dumps({"revision": revision} | ({"report": True} if request_report else {}))
    return f"id: {revision}\nevent: bookmark\ndata: {data}\n\n".encode()


def event(revision: int, kind: str, entry: dict[str, Any], more: bool = False) -> bytes:
    """Encodes an event. Set `more` if it is not the last event of its revision."""
    revision_id = f"{'0' if more else ''}{revision}"
    return f"id: {revision_id}\nevent: {kind}\ndata: {json.dumps(masked(entry))}\n\n".encode()


def masked(entry: dict[str, Any]) -> dict[str, Any]:
    return {**entry, "value": "********"} if entry.get("secret") and "value" in entry else entry
