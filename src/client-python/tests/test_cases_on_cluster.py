"""Runs the shared cases that need no fake against three real nodes behind a round-robin proxy.

The cases share a cluster. Each one gets a prefix for its namespaces, and its revisions are numbered
from 1, as with the fake nodes.
"""

from __future__ import annotations

import bisect
import contextlib
import re
import secrets
import time
from collections.abc import Iterator, Mapping
from typing import Any

import launcher
import pytest
from proxy import Exchange, Proxy

from .fake import Request
from .test_cases import STEP, Case, load_cases

pytestmark = pytest.mark.cluster

COMMANDS = re.compile(
    r"put|put_secrets|follow|follow_tenants|sync|close|live|live\.\w+|variant|rejected_tenants"
    r"|prompt|typed_prompt|render|render_text|render_parts|track|changes|errors|log"
    r"|report|reports|report_quickly|outcomes"
)
#: The fake's cluster ID, and fallback values that name a namespace.
FAKE_DATA = re.compile(r'"cluster-1"|follow_tenants .*fallback:')
#: These cases write a rollout for an inherited entry, or change a rollout's candidate.
FAKE_ROLLOUTS = (
    "an abort of an overridden rollout keeps the served candidate",
    "a successful render of the candidate withdraws the prediction",
    "a tenant's candidate for a shared prompt is checked against the renders of all tenants",
    "a rejection lasts until the rollout ends or its candidate changes",
)


def is_supported(case: Any) -> bool:
    (steps,) = case.values
    if case.id.endswith(FAKE_ROLLOUTS):
        return False
    commands = [match[3] for step in steps if (match := STEP.fullmatch(step))]
    return all(map(COMMANDS.fullmatch, commands)) and not any(map(FAKE_DATA.search, steps))


@pytest.fixture(scope="session")
def real(tmp_path_factory: pytest.TempPathFactory) -> Iterator[launcher.Cluster]:
    with launcher.Cluster(tmp_path_factory.mktemp("cluster"), auth=True) as cluster:
        yield cluster


class ClusterCase(Case):
    """Runs one case in its own namespaces."""

    def __init__(self, request: pytest.FixtureRequest, stack: contextlib.ExitStack) -> None:
        super().__init__(request, stack)
        self._real = self._fixture("real")
        self._prefix = f"c{secrets.token_hex(4)}-"
        self._revisions: list[int] = []
        self._listed_at = 0.0
        self._layers = ""
        self._connect_through(stack.enter_context(Proxy(self._real.endpoints, self._record)))
        self.connect(**self._real_options, token=self._real.token)
        self.change = self._change

    def _record(self, exchange: Exchange) -> None:
        method, target, body, status = exchange
        if target.startswith("/api/v1/clients/"):
            report = Request(0, method, target.partition("?")[0], {}, {}, body, True, status < 300)
            self._nodes.reports.append(report)

    def _change(self, *ops: dict[str, Any]) -> Any:
        writes = [
            {
                **op,
                "op": "set" if "value" in op else "delete",
                "namespace": self._prefix + op["namespace"],
            }
            for op in ops
        ]
        # A real node only accepts a rollout for an entry that already exists.
        starts = [op for op in writes if op["key"].startswith("rollout/") and "value" in op]
        others = [op for op in writes if op not in starts]
        results = [
            self._real.call("POST", "txn", {"success": ops}) for ops in (others, starts) if ops
        ]
        self._revisions.append(results[-1]["revision"])
        # Like the fake nodes, any node must serve a write once it is acknowledged.
        self.client._core.seen(self._revisions[-1])

    def _prefixed(self, layers: str) -> str:
        self._layers = ",".join(self._prefix + layer for layer in layers.split(","))
        return self._layers

    def follow(self, namespace: str, **options: Any) -> Any:
        return super().follow(self._prefixed(namespace), **options)

    def follow_tenants(self, pattern: str, **options: Any) -> Any:
        return super().follow_tenants(self._prefixed(pattern), **options)

    def sync(self) -> Any:
        assert self.wait_for_revision(max(self._revisions, default=0), 30), self.live.last_error
        return self.live

    def reports(self, path: str = "") -> list[Request]:
        # Like `--wait`, list the clients, which makes them report their revision.
        if self._layers and time.monotonic() > self._listed_at + 0.2:
            self._listed_at = time.monotonic()
            self._real.call("GET", f"clients?namespace={self._layers.rpartition(',')[2]}")
        return super().reports(path)

    def _as_expected(self, actual: Any, name: str = "") -> Any:
        if isinstance(actual, str):
            return actual.replace(self._prefix, "")
        if isinstance(actual, int) and name.endswith("revision"):
            return bisect.bisect_right(self._revisions, actual)
        if isinstance(actual, (list, tuple)):
            return [self._as_expected(item, name) for item in actual]
        if isinstance(actual, Mapping):
            return {key: self._as_expected(value, key) for key, value in actual.items()}
        return actual


@pytest.mark.usefixtures("nodes")
@pytest.mark.parametrize("nodes", ["threads"], indirect=True)
@pytest.mark.parametrize("steps", list(filter(is_supported, load_cases())))
def test_case_on_cluster(request: pytest.FixtureRequest, steps: list[str]) -> None:
    with contextlib.ExitStack() as stack:
        case = ClusterCase(request, stack)
        for step in steps:
            case.run(step)
