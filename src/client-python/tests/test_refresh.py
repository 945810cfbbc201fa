"""Tests for catching up after a process was frozen."""

from __future__ import annotations

import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import launcher
import pytest

from llm_config import Client

from .fake import TIMEOUT, Cluster

FUNCTION = """
import sys
from llm_config import Client, LiveConfig, LiveTenants

client = Client(sys.argv[1])
with LiveConfig(client, "n") as live, LiveTenants(client, "t/*,n") as tenants:
    for _ in sys.stdin:
        assert live.refresh(max_age=0, timeout=30) and tenants.refresh(max_age=0, timeout=30)
        print(live.value["k"], tenants.value("acme")["k"], flush=True)
"""


@pytest.mark.cluster
def test_first_request_after_a_freeze_is_current(tmp_path: Path) -> None:
    with launcher.Cluster(tmp_path, count=1) as cluster, Client(cluster.endpoints) as client:
        command, pipe = [sys.executable, "-c", FUNCTION, *cluster.endpoints], subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, bufsize=0) as process:
            assert process.stdin
            assert process.stdout
            for value in range(4):
                process.send_signal(signal.SIGSTOP)
                try:
                    client.set("n", "k", value)
                    process.stdin.write(b"\n")
                finally:
                    process.send_signal(signal.SIGCONT)
                assert process.stdout.readline().decode() == f"{value} {value}\n"


def test_freeze_is_detected_despite_a_stopped_clock_and_later_events(
    nodes: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = 0.0
    clock = SimpleNamespace(monotonic=lambda: 0.0, time=lambda: now)
    monkeypatch.setattr("llm_config._freshness.time", clock)
    nodes.put("n", "k", 0)
    with nodes.connect().live("n") as live:
        assert live.refresh(max_age=0, timeout=TIMEOUT)
        for gap, needs_read in (40, False), (40, False), (600, True), (0, False):
            now += gap
            assert live.wait_for_revision(nodes.put("n", "k", now), TIMEOUT)
            nodes.requests.clear()
            assert live.refresh(max_age=60, timeout=TIMEOUT)
            assert bool(nodes.reads()) == needs_read


def test_concurrent_refreshes_all_complete(nodes: Cluster) -> None:
    nodes.put("n", "k", 0)
    with nodes.connect().live("n") as live, ThreadPoolExecutor(8) as pool:

        def sees_own_write(number: int) -> bool:
            nodes.put("n", str(number), number)
            return live.refresh(max_age=0, timeout=TIMEOUT) and str(number) in live.values

        assert all(pool.map(sees_own_write, range(32)))
        assert live.last_error is None
    assert not live.refresh()
