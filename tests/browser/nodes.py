"""A three-node cluster with authentication enabled, and API helpers for the test scenarios."""

import signal
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

from launcher import Cluster, until


class Nodes(Cluster):
    @property
    def console_url(self) -> str:
        return self.nodes[1].url

    def put(
        self, key: str, value: object, namespace: str = "shop/assistant", token: str = "", **fields: object
    ) -> None:
        self.call("PUT", f"configs/{quote(namespace, '')}/{quote(key, '')}", {"value": value, **fields}, token)

    def get(self, key: str, env: str = "base") -> Any:
        return self.call("GET", f"configs/shop%2Fassistant/{quote(key, '')}?env={env}&consistency=linearizable")

    def catch_up(self) -> None:
        until(lambda: self.call("GET", "namespaces?consistency=linearizable"), "a leader is elected")

    def new_token(self, name: str, role: str = "editor") -> Any:
        token = self.call("POST", "auth/tokens", {"name": name, "roles": [role]})
        self.catch_up()
        return token

    @contextmanager
    def without_quorum(self) -> Iterator[None]:
        for node in self.nodes[1:]:
            node.send(signal.SIGSTOP)
        try:
            yield
        finally:
            for node in self.nodes[1:]:
                node.send(signal.SIGCONT)
        self.catch_up()


@contextmanager
def running(
    *options: str, console_url: str = "", register: Callable[[str], list[str]] | None = None
) -> Iterator[Nodes]:
    """Starts a cluster. By default, the console URL points to the second node.

    `register` registers the console URL with an identity provider, and returns the sign-in options.
    """
    with tempfile.TemporaryDirectory() as directory:
        nodes = Nodes(Path(directory), *options, auth=True)
        console_url = console_url or nodes.console_url
        sign_in = register(console_url) if register else []
        for node in nodes.nodes:
            node.command += [f"--console-url={console_url}", *sign_in]
        with nodes:
            yield nodes
