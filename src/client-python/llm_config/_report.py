"""Tells a node which revision a live configuration runs, and which one it has refused.

Reports pass by the retries of calls: their failures must change neither the choice of nodes nor the state of the token.
"""

from __future__ import annotations

import logging
import os
import random
import socket
import sys
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import anyio

from . import _json
from ._api import path_of
from ._core import Answer, Send
from ._nodes import Node
from ._place import spawn
from ._schedule import Schedule
from ._version import __version__
from .aio import AsyncClient

logger = logging.getLogger("llm_config")

NAME_BYTES_MAX = 128
PROBLEM_BYTES_MAX = 256
TIMEOUT = 2.0
#: For a report that is on its way and the goodbye together.
GOODBYE_TIMEOUT = 1.0
#: If the answer names none.
INTERVAL = 30.0

_reporting = ContextVar("reporting", default=False)
# httpx logs each request at level INFO, and reports would fill the application's log.
logging.getLogger("httpx").addFilter(lambda _: not _reporting.get())


def report_of(
    name: str, cluster: str, revision: int, refusal: tuple[str, int] | None
) -> dict[str, Any]:
    """The document for a node; `refusal` is a problem and its revision."""
    report = {
        "name": _cut(name, NAME_BYTES_MAX),
        "sdk": f"python {__version__}",
        "cluster": cluster,
        "revision": revision,
    }
    if refusal is not None:
        report |= {"problem": _cut(refusal[0], PROBLEM_BYTES_MAX), "refused_revision": refusal[1]}
    return report


def _cut(text: str, size: int) -> str:
    return text.encode(errors="replace")[:size].decode(errors="ignore")


def usual_name() -> str:
    """The name of a live configuration that was given none."""
    script = Path(sys.argv[0] if sys.argv and not sys.argv[0].startswith("-") else "")
    # `python -m package` runs the package's `__main__.py`.
    program = script.parent.name if script.stem == "__main__" else script.stem
    given = os.environ.get("LLM_CONFIG_CLIENT_NAME")
    return given or f"{program or 'python'}/{socket.gethostname()}"


class Reporter:
    """Reports under one id, in the process and the event loop that it was made in.

    `report` gives the present document, or None when the live configuration is gone.
    """

    def __init__(
        self,
        client: AsyncClient,
        namespace: str,
        env: str,
        report: Callable[[], Mapping[str, Any] | None],
    ) -> None:
        self._client = client
        self._report = report
        at = ("clients", namespace, os.urandom(8).hex())
        self._path = f"{path_of(at)}?{urlencode({'env': env})}"
        self._process = os.getpid()
        self._schedule = Schedule()
        self._node = random.choice([one for one in client._core.nodes.all() if not one.learned])
        self._accepted_by: Node | None = None
        self._scope = anyio.CancelScope()
        self._woken = anyio.Event()
        self._has_begun = self._stopped = False

    def start(self) -> None:
        """Reports in a task of its own, until `aclose`."""
        self._ended = spawn(self._run)

    def changed(self) -> None:
        """A state was taken or refused."""
        if report := self._report():
            self._schedule.changed(anyio.current_time(), report)
            self._woken.set()

    def asked(self, revision: int) -> None:
        """A node wants to know when this revision is taken."""
        self._schedule.asked = revision
        self.changed()

    async def aclose(self) -> None:
        """Says goodbye, also while the caller is being cancelled."""
        self._stopped = True
        self._scope.deadline = anyio.current_time() + GOODBYE_TIMEOUT
        self._woken.set()
        # A task that its loop has cancelled before its first step never tells of its end.
        if self._has_begun:
            with anyio.CancelScope(shield=True):
                await self._ended.wait()

    async def _run(self) -> None:
        self._has_begun = True
        _reporting.set(True)
        with self._scope:
            while not self._stopped:
                wait = self._schedule.due - anyio.current_time()
                if wait > 0:
                    self._woken = anyio.Event()
                    with anyio.move_on_after(wait):
                        await self._woken.wait()
                elif report := self._report():
                    await self._put(report)
                else:
                    break
            if self._accepted_by is not None:
                await self._send("DELETE", self._accepted_by)

    async def _put(self, report: Mapping[str, Any]) -> None:
        self._schedule.sending(anyio.current_time(), report)
        answer = await self._send("PUT", self._node, _json.dumps(report))
        if answer is not None and 200 <= answer.status < 300:
            self._accepted_by = self._node
            self._schedule.accepted(anyio.current_time(), _interval(answer))
            return
        status = None if answer is None else answer.status
        logger.debug("%s took no report: %s", self._node.address, status or "no answer")
        self._schedule.failed(anyio.current_time(), status)
        nodes = self._client._core.nodes.all()
        at = nodes.index(self._node) if self._node in nodes else -1
        self._node = nodes[(at + 1) % len(nodes)]

    async def _send(self, method: str, node: Node, body: bytes | None = None) -> Answer | None:
        core = self._client._core
        # A token that was refused could get the address banned. After a fork, the id is the parent's.
        if core.closed or core.refusal() is not None or self._process != os.getpid():
            return None
        headers, _ = core.headers({"content-type": "application/json"} if body else {})
        send = Send(method, core.nodes.url(node) + self._path, headers, body, TIMEOUT, TIMEOUT)
        reply = await self._client._transport.perform(send)
        return reply if isinstance(reply, Answer) else None


def _interval(answer: Answer) -> float:
    try:
        return int(_json.load_object(answer.body)["interval_ms"]) / 1000
    except (ArithmeticError, KeyError, TypeError, ValueError):
        return INTERVAL
