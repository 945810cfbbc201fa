"""The network of an application that can only reach a cluster through a proxy or `kubectl port-forward`."""

import json
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from launcher import Node

PROBLEM = json.dumps({"code": "OVERLOADED", "status": 503, "retryable": True, "applied": "no"})
OVERLOADED = (
    "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/problem+json\r\nRetry-After: 1\r\n"
    f"Connection: close\r\nContent-Length: {len(PROBLEM)}\r\n\r\n{PROBLEM}"
).encode()


@contextmanager
def unreachable_address() -> Iterator[str]:
    """Returns an address whose connections time out, as behind a firewall, because its backlog is full."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listener:
        host, port = listener.getsockname()
        with socket.create_connection((host, port)):
            yield f"{host}:{port}"


class PortForward:
    """Forwards connections to a node's HTTP port. It can close watches, and make the node appear overloaded."""

    def __init__(self, node: Node) -> None:
        self._target = node.host, node.ports.http
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self.member_lists = 0
        self.rejected_watches = 0
        self.watches: list[socket.socket] = []
        self._overloaded_until = 0.0
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        _shut_down(self._listener)
        self._listener.close()

    def overload(self, seconds: float) -> None:
        self._overloaded_until = time.monotonic() + seconds

    def close_watches(self) -> None:
        """Acts like a proxy that limits the duration of a response."""
        while self.watches:
            _shut_down(self.watches.pop())

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(self._target) as node:
            threading.Thread(target=_copy, args=(node, client), daemon=True).start()
            while data := client.recv(65536):
                is_watch = data.startswith(b"GET /api/v1/watch")
                if data.startswith(b"GET ") and time.monotonic() < self._overloaded_until:
                    self.rejected_watches += is_watch
                    client.sendall(OVERLOADED)
                    break
                self.member_lists += data.startswith(b"GET /api/v1/cluster")
                if is_watch:
                    self.watches.append(client)
                node.sendall(data)
            _shut_down(node)


def _copy(source: socket.socket, destination: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(65536):
            destination.sendall(data)
    _shut_down(destination)


def _shut_down(connection: socket.socket) -> None:
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
