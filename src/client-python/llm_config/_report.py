"""Reports to a node which revision a live config has applied and which one it has rejected.

Reports bypass the normal retry logic, because their failures must not affect node selection or
token state.
"""

from __future__ import annotations

import contextlib
import logging
import math
import os
import random
import socket
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from contextvars import ContextVar
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import anyio

from . import _exits, _json, _schedule
from ._api import path_of
from ._core import Fault, Lost, Reply, Response, Send, problem_in
from ._freshness import Instant
from ._http import Transport
from ._layers import Address
from ._local import spawn
from ._nodes import Node
from ._outcomes import Outcomes
from ._renders import Failure
from ._share import rollout_fields
from ._snapshot import RejectedRollout
from ._token import Token
from ._version import __version__
from .aio import AsyncClient

logger = logging.getLogger("llm_config")

NAME_BYTES_MAX = 128
PROBLEM_BYTES_MAX = 256
REJECTED_ROLLOUTS_MAX = 64
WARNINGS_MAX = 8
WITHHELD_SECRETS_MAX = 8
TIMEOUT = 2.0
#: Total time at shutdown for an in-flight report and the deregistration request.
DEREGISTER_TIMEOUT = 1.0
#: Replaces `DEREGISTER_TIMEOUT` if the client must first report a problem.
FLUSH_TIMEOUT = 2.0
#: How long that last report waits for an in-flight report, which must not overwrite it.
IN_FLIGHT_TIMEOUT = 0.6
#: Default report interval, used if the response does not specify one.
INTERVAL = 30.0

_NOT_SENT = Fault("the request was not sent", sent=False)
_reporting = ContextVar("reporting", default=False)
# httpx logs each request at level INFO, and reports would fill the application's log.
logging.getLogger("httpx").addFilter(lambda _: not _reporting.get())


def report_of(
    name: str, cluster: str, revision: int, rejection: tuple[str, int] | None
) -> dict[str, Any]:
    """Builds the report body. `rejection` is a (problem, rejected revision) pair."""
    report = {
        "name": truncate(name, NAME_BYTES_MAX),
        "sdk": f"python {__version__}",
        "cluster": cluster,
        "revision": revision,
    }
    if rejection is not None:
        report |= {
            "problem": truncate(rejection[0], PROBLEM_BYTES_MAX),
            "refused_revision": rejection[1],
        }
    return report


def problem_lists(
    rejections: list[RejectedRollout],
    warnings: list[RejectedRollout],
    failures: list[Failure],
    withheld: Iterable[Address],
) -> dict[str, Any]:
    """Builds the optional lists of a report."""
    unique = {each.candidate.rollout: each for each in rejections}
    listed = sorted(unique.items())[:REJECTED_ROLLOUTS_MAX]
    # A candidate that is only predicted to fail for one tenant may have failed for another.
    failed = {each.candidate.rollout for each in rejections if not each.is_predicted}
    predicted = [index for index, (rollout, _) in enumerate(listed) if rollout not in failed]
    rollouts = [rollout_fields(rollout) | {"problem": each.problem} for rollout, each in listed]
    rollout_warnings = [
        rollout_fields(each.candidate.rollout) | {"problem": each.problem}
        for each in sorted(warnings, key=lambda each: each.candidate.rollout)[:WARNINGS_MAX]
    ]
    render_failures = [
        {"namespace": each.namespace, "key": each.key, "problem": each.problem} for each in failures
    ]
    for item in (*rollouts, *rollout_warnings, *render_failures):
        item["problem"] = truncate(item["problem"], PROBLEM_BYTES_MAX)
    names = sorted((namespace, key) for namespace, _, key in withheld)[:WITHHELD_SECRETS_MAX]
    secrets = [{"namespace": namespace, "key": key} for namespace, key in names]
    lists: dict[str, list[Any]] = {
        "rejected_rollouts": rollouts,
        "predicted_rejections": predicted,
        "rollout_warnings": rollout_warnings,
        "render_failures": render_failures,
        "fallback_renders": [index for index, each in enumerate(failures) if each.fallback_error],
        "withheld_secrets": secrets,
    }
    return {name: items for name, items in lists.items() if items}


def truncate(text: str, size: int) -> str:
    return text.encode(errors="replace")[:size].decode(errors="ignore")


def identity(client_id: str, name: str, namespace: str, env: str) -> dict[str, str]:
    """Returns the header that lets a node name a client whose request it rejects."""
    name = truncate(name, NAME_BYTES_MAX)
    fields = {"id": client_id, "name": name, "namespace": namespace, "env": env}
    return {"x-config-client": urlencode({key: _json.plain(fields[key]) for key in fields})}


def default_name() -> str:
    """Returns the default client name."""
    script = Path(sys.argv[0] if sys.argv and not sys.argv[0].startswith("-") else "")
    # `python -m package` runs the package's `__main__.py`.
    script_name = script.parent.name if script.stem == "__main__" else script.stem
    configured = os.environ.get("LLM_CONFIG_CLIENT_NAME")
    return configured or f"{script_name or 'python'}/{socket.gethostname()}"


class Reporter:
    """Sends reports under one client ID. Bound to the process and event loop that created it.

    `report` returns the current report body, or None if the live config was garbage-collected.
    `on_attempt` is called after each report, whether or not a node has accepted it.
    """

    def __init__(
        self,
        client: AsyncClient,
        client_id: str,
        name: str,
        namespace: str,
        env: str,
        report: Callable[[], Mapping[str, Any] | None],
        outcomes: Outcomes,
        on_attempt: Callable[[], None],
    ) -> None:
        self._client = client
        self._report = report
        self._outcomes = outcomes
        self._on_attempt = on_attempt
        self._identity = identity(client_id, name, namespace, env)
        at = ("clients", namespace, client_id)
        self._path = f"{path_of(at)}?{urlencode({'env': _json.plain(env)})}"
        self._process = os.getpid()
        self._schedule = _schedule.Schedule()
        # The time of the first change that the schedule hasn't seen.
        self._changed_at = math.inf
        self._is_urgent = False
        self._has_recovered = False
        # The token of the last report.
        self._token: Token | None = None
        self._node = random.choice([node for node in client._core.nodes.all() if not node.learned])
        self._accepted: Mapping[str, Any] = {}
        self._accepted_by: Node | None = None
        self._scope = anyio.CancelScope()
        self._woken = anyio.Event()
        self._started = self._stopped = self._is_sending = False
        # Set once the process or the live config has started to shut down.
        self._exit: str | None = None
        # Set once `report_exit` sends the last requests. A later report would register the client
        # again, and the process may die before it deregisters.
        self._is_taken_over = False
        # When the last report was accepted, and its interval. None after a failure.
        self._last_success: tuple[Instant, float] | None = None

    def start(self) -> None:
        """Starts a background task that sends reports until `aclose` is called."""
        if self._stopped or self in _exits.reporters():
            return
        _exits.reporters().add(self)
        self._ended = spawn(self._run)

    def changed(self) -> None:
        """Notifies the reporter that a state was applied or rejected."""
        if self._changed_at == math.inf:
            self._changed_at = anyio.current_time()
            self._woken.set()

    def problem_found(self) -> None:
        """Like `changed`, but looks for a changed rejection or prediction immediately."""
        self.changed()
        self._is_urgent = True
        self._woken.set()

    def recovered(self) -> None:
        """Notifies the reporter that the cause of a failed report may be gone."""
        self._has_recovered = True
        self._woken.set()

    def check_token(self) -> None:
        """Treats a new token as a recovery."""
        bearer = self._client._core.bearer
        if bearer is not None and self._token not in (None, token := bearer.current()):
            self._token = token
            self.recovered()

    def request_report(self, revision: int) -> None:
        """Records that a node requested a report once `revision` is applied."""
        self._schedule.requested_revision = revision
        self.changed()

    def is_overdue(self) -> bool:
        """Returns whether a process that can be frozen should report before it continues."""
        success = self._last_success
        if success is None or "outcomes" not in self._accepted:
            return False
        accepted_at, interval = success
        return "can_freeze" not in self._accepted or Instant.now().since(accepted_at) >= interval

    def send_now(self) -> None:
        """Makes a report due. The event loop's clock may have stopped during a freeze."""
        if not self._is_sending:
            self.recovered()

    async def aclose(self, exit_kind: str) -> None:
        """Reports any news and deregisters the client, even if the caller is being canceled."""
        self._stopped = True
        self._exit = self._exit or exit_kind
        self._woken.set()
        try:
            await self._send_last_requests()
        finally:
            _exits.reporters().discard(self)

    async def _send_last_requests(self) -> None:
        now = anyio.current_time()
        report = self._report() or {}
        if self._needs_flush(report):
            self._scope.deadline = now + IN_FLIGHT_TIMEOUT
            deadline = now + FLUSH_TIMEOUT
        else:
            self._scope.deadline = deadline = now + DEREGISTER_TIMEOUT
        # A task that was canceled before it started never sets `_ended`.
        if self._started:
            with anyio.CancelScope(shield=True):
                await self._ended.wait()
        _reporting.set(True)
        with anyio.CancelScope(shield=True, deadline=deadline):
            if self._needs_flush(report):
                await self._flush(report, deadline)
            if self._accepted_by is not None and not self._is_taken_over:
                await self._send("DELETE", self._accepted_by)

    def _needs_flush(self, report: Mapping[str, Any]) -> bool:
        """The cluster keeps an exited client's rejections, so an outdated prediction counts too."""
        if "outcomes" in report:
            return True
        has_new_problem = _schedule.has_new_problem(report, self._accepted)
        # A node may have received the last report, even if its response hasn't arrived.
        known = self._accepted, self._schedule.sent
        return has_new_problem or any(_schedule.ends_prediction(report, each) for each in known)

    async def _flush(self, report: Mapping[str, Any], deadline: float) -> None:
        """Sends the last report to one node after another, until a node accepts or denies it."""
        for other_nodes in reversed(range(len(self._client._core.nodes.all()))):
            remaining = deadline - anyio.current_time()
            # An unresponsive node must leave time for the next one.
            with anyio.move_on_after(remaining / 2 if other_nodes else remaining):
                if not _schedule.is_retryable(await self._put(report)):
                    return

    async def _run(self) -> None:
        self._started = True
        _reporting.set(True)
        with self._scope:
            while not self._stopped:
                # Checking between reports also covers a report that fails after the recovery.
                if self._has_recovered:
                    self._has_recovered = False
                    self._schedule.recovered(anyio.current_time())
                # Building a report parses every candidate, so do it as late as possible.
                check_at = self._changed_at + _schedule.CHANGE_DELAY[0]
                wait = min(check_at, self._schedule.due) - anyio.current_time()
                if wait > 0 and not self._is_urgent:
                    self._woken = anyio.Event()
                    with anyio.move_on_after(wait):
                        await self._woken.wait()
                elif report := self._report():
                    self._is_urgent = False
                    changed_at, self._changed_at = self._changed_at, math.inf
                    if changed_at != math.inf:
                        self._schedule.changed(changed_at, report)
                    if self._schedule.due <= anyio.current_time():
                        await self._put(report)
                else:
                    break

    async def _put(self, report: Mapping[str, Any]) -> int | None:
        """Sends a report. Returns the HTTP status, or None if there was no response."""
        # Each thread sets its own flag before it reads the other's, so only one of them continues.
        self._is_sending, self._last_success = True, None
        try:
            if self._is_taken_over:
                return None
            self._schedule.sending(anyio.current_time(), report)
            node, body = self._next_attempt(report)
            reply = await self._send("PUT", node, body)
            status = self._handle_reply(node, body, reply)
        finally:
            self._is_sending = False
        if isinstance(reply, Response) and 200 <= reply.status < 300:
            self._accepted = report
            self._last_success = Instant.now(), _interval(reply)
            self._schedule.accepted(anyio.current_time(), _interval(reply))
        else:
            logger.debug("failed to send report to %s: %s", node.address, status or "no response")
            self._schedule.failed(anyio.current_time(), status)
        self._on_attempt()
        return status

    def report_exit(self, exit_kind: str, is_final: bool, deadline: float) -> None:
        """Repeats the last report with its exit, because the event loop may never run again.

        Safe to call from any thread. If `is_final` is set, also deregisters the client.
        """
        is_known = self._exit is not None
        self._exit = self._exit or exit_kind
        report = self._schedule.sent
        if "outcomes" not in report or (is_known and not is_final):
            return
        self._stopped |= is_final
        self._is_taken_over |= is_final
        # A report without the exit must not overtake this one.
        wait_until = time.monotonic() + IN_FLIGHT_TIMEOUT / 2
        while self._is_sending and time.monotonic() < wait_until:
            time.sleep(0.005)
        _reporting.set(True)
        core = self._client._core
        transport = Transport(core.options, core.nodes.tls)

        def send(method: str, node: Node, body: Mapping[str, Any] | None, share: float) -> Reply:
            timeout = (deadline - time.monotonic()) * share
            request = self._request(method, node, body, timeout)
            return transport.perform(request) if request and timeout > 0 else _NOT_SENT

        with contextlib.closing(transport):
            for other_nodes in reversed(range(len(core.nodes.all()))):
                node, body = self._next_attempt(report)
                reply = send("PUT", node, body, 0.5 if other_nodes else 1.0)
                if not _schedule.is_retryable(self._handle_reply(node, body, reply)):
                    break
            if is_final and self._accepted_by is not None:
                send("DELETE", self._accepted_by, None, 1.0)

    def _next_attempt(self, report: Mapping[str, Any]) -> tuple[Node, Mapping[str, Any]]:
        """Selects a node, and adds the counts and the exit to the report."""
        nodes = self._client._core.nodes
        node = nodes.pick_for_report(self._node, has_failed=False)
        # Assume a failure, so that a canceled attempt also moves on to the next node.
        self._node = nodes.pick_for_report(node, has_failed=True)
        if self._exit is not None and "outcomes" in report:
            report = {**report, "exit": self._exit}
        return node, self._outcomes.take(report)

    def _handle_reply(self, node: Node, body: Mapping[str, Any], reply: Reply) -> int | None:
        """Returns the HTTP status, or None if there was no response."""
        # Nodes add up the counts, so they are only repeated if no node can have added them.
        if not isinstance(reply, Response):
            if isinstance(reply, Fault) and not reply.sent:
                self._outcomes.put_back(body)
            return None
        if 200 <= reply.status < 300:
            self._node = self._accepted_by = node
        elif (problem := problem_in(reply)) and not isinstance(problem, Lost):
            self._outcomes.put_back(body)
        return reply.status

    async def _send(self, method: str, node: Node, body: Mapping[str, Any] | None = None) -> Reply:
        # If the application closes its client first, the exit must still not look like a crash.
        is_exit = self._stopped and "outcomes" in self._schedule.sent
        if self._client._core.closed and not is_exit:
            return _NOT_SENT
        request = self._request(method, node, body, TIMEOUT)
        return await self._client._transport.perform(request) if request else _NOT_SENT

    def _request(
        self, method: str, node: Node, body: Mapping[str, Any] | None, timeout: float
    ) -> Send | None:
        core = self._client._core
        # Resending a rejected token could get the address banned. After a fork, the client ID
        # belongs to the parent.
        if core.auth_error() is not None or self._process != os.getpid():
            return None
        headers = {"content-type": "application/json", **self._identity} if body else {}
        headers, self._token = core.headers(headers)
        content = _json.dumps(body) if body else None
        return Send(method, core.nodes.url(node) + self._path, headers, content, timeout, timeout)


def _interval(response: Response) -> float:
    try:
        return int(_json.load_object(response.body)["interval_ms"]) / 1000
    except (ArithmeticError, KeyError, TypeError, ValueError):
        return INTERVAL
