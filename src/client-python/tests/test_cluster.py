"""Tests against a real cluster, including node failures."""

from __future__ import annotations

import contextlib
import os
import random
import subprocess
import sys
import threading
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import anyio
import httpx
import pytest
from launcher import Cluster, until

from llm_config import (
    AsyncClient,
    AsyncLiveConfig,
    Client,
    LiveConfig,
    Options,
    PayloadTooLarge,
    RevisionCompacted,
)

from .conftest import no_client_threads

pytestmark = pytest.mark.cluster

EXAMPLES = Path(__file__).parent.parent / "examples"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("nodes")) as cluster:
        yield cluster


def options(nodes: Cluster, **overrides: Any) -> Options:
    return Options(endpoints=nodes.endpoints, **{"timeout": 40.0, **overrides})


def test_number_precision_and_size_limit(nodes: Cluster) -> None:
    with Client(options(nodes, parse_float=Decimal)) as client:
        client.set("t/calls", "k", {"price": Decimal("1.10")})
        client.set("t/calls", "k", 2)
        assert client.rollback("t/calls", "k", 1).value == {"price": Decimal("1.10")}
        assert b'"price":1.10' in client.resolve("t/calls").text
        with pytest.raises(PayloadTooLarge):
            client.set("t/calls", "large", "x" * (1 << 20))


def test_exactly_once_across_leader_failures(
    nodes: Cluster,
) -> None:
    writes = 60
    seen: list[tuple[int, int]] = []
    ready = threading.Event()

    def follow() -> None:
        with Client(options(nodes)) as watcher, watcher.watch("t/kill", bookmarks=True) as watch:
            for event in watch:
                ready.set()
                if event.entry is not None:
                    seen.append((event.revision, event.entry.version))
                    if event.entry.version == writes:
                        return

    thread = threading.Thread(target=follow, daemon=True)
    thread.start()
    assert ready.wait(30)
    revisions: list[int] = []
    with Client(options(nodes)) as client:
        for number in range(writes):
            if number in (15, 35):
                leader = nodes.leader()
                leader.kill()
                revisions.append(client.set("t/kill", "k", number).revision)
                leader.start()
                continue
            entry = client.set("t/kill", "k", number)
            revisions.append(entry.revision)
            assert client.get("t/kill", "k").value == number, "stale read after write"
        assert client.get("t/kill", "k", consistency="linearizable").version == writes
    thread.join(60)
    assert not thread.is_alive(), f"only {len(seen)} of {writes} events were received"
    assert seen == list(zip(revisions, range(1, writes + 1), strict=True))
    nodes.start()


def test_live_config_updates_and_starts_offline(nodes: Cluster, tmp_path: Path) -> None:
    cache = tmp_path / "cache"
    with Client(options(nodes)) as client:
        client.set("t/live", "model", "a")
        with LiveConfig(client, "t/live", env="production", cache_file=cache) as live:
            assert live.values["model"] == "a"
            entry = client.set("t/live", "model", "b", env="production")
            assert live.wait_for_revision(entry.revision, 20)
            assert live.values["model"] == "b"
            nodes.leader().kill()
            entry = client.set("t/live", "model", "c", env="production")
            assert live.wait_for_revision(entry.revision, 30)
            assert live.values["model"] == "c"
    nodes.kill()
    with (
        Client(options(nodes, timeout=1.0)) as client,
        LiveConfig(client, "t/live", env="production", cache_file=cache) as live,
    ):
        assert (live.values["model"], live.source) == ("c", "cache")
        nodes.start()
        until(lambda: live.source == "cluster", "the client to reconnect")
        assert live.values["model"] == "c"


def test_layered_live_config_matches_server_resolve(nodes: Cluster) -> None:
    rng, layers = random.Random(1), "t/near,t/far"
    with Client(options(nodes)) as client, LiveConfig(client, layers, env="edge") as live:
        for step in range(120):
            at = rng.choice(layers.split(",")), rng.choice(["a", "b", "rollout/a"])
            env = rng.choice(["base", "production", "edge"])
            revision = client.set(*at, step, env=env).revision
            if rng.random() < 0.6:
                client.delete(*at, env=env)
                revision += 1
            assert live.wait_for_revision(revision, 20)
            node, snapshot = (
                client.resolve(layers, env="edge", min_revision=revision),
                live.snapshot,
            )
            assert snapshot.values == node.values
            assert [snapshot.variant(key) for key in node.values] == [
                f"{node.namespaces[key]}:{node.sources[key]}@{node.versions[key]}"
                for key in node.values
            ]


def test_watches_do_not_use_up_the_connections_for_calls(nodes: Cluster) -> None:
    async def main() -> None:
        client = AsyncClient(options(nodes, timeout=120.0))
        async with client, contextlib.AsyncExitStack() as stack:
            await client.set("t/many", "k", 1)
            lives = [AsyncLiveConfig(client, "t/many", report=False) for _ in range(300)]
            async with anyio.create_task_group() as tasks:
                for live in lives:
                    tasks.start_soon(stack.enter_async_context, live)
            for value in (2, 3):
                entry = await client.set("t/many", "k", value)
                for live in lives:
                    assert await live.wait_for_revision(entry.revision, 120)

    anyio.run(main)
    with Client(options(nodes)) as client, contextlib.ExitStack() as stack:
        for _ in range(300):
            next(stack.enter_context(client.watch("t/many", bookmarks=True)))
        assert client.get("t/many", "k").value == 3


def test_running_clients_handle_restore(nodes: Cluster, tmp_path: Path) -> None:
    backup = tmp_path / "backup"
    with Client(options(nodes)) as client, client.watch("t/restore", bookmarks=True) as watch:
        next(watch)
        client.set("t/restore", "k", "kept")
        response = httpx.post(f"http://{nodes.endpoints[0]}/api/v1/admin/backup", timeout=30)
        backup.write_bytes(response.raise_for_status().content)
        for number in range(20):
            client.set("t/restore", "k", number)
        with LiveConfig(client, "t/restore") as live:
            assert live.values["k"] == 19
            nodes.kill()
            for node in nodes.nodes:
                node.restore(backup)
            nodes.start()
            until(lambda: live.values["k"] == "kept", "the restored state")
        with pytest.raises(RevisionCompacted, match="restored"):
            list(watch)
        assert client.get("t/restore", "k").value == "kept"


def run_example(name: str, endpoints: str) -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, "LLM_CONFIG_ENDPOINTS": endpoints}
    environment.pop("LLM_CONFIG_TOKEN", None)
    return subprocess.run(
        [sys.executable, str(EXAMPLES / name)],
        env=environment | {"PYTHONPATH": str(EXAMPLES.parent)},
        capture_output=True,
        text=True,
        timeout=90,
    )


# evaluate.py needs named tokens, so test_proposals.py covers it. litellm_router.py runs in
# integration-tests.
@pytest.mark.parametrize(
    "example",
    sorted({path.name for path in EXAMPLES.glob("*.py")} - {"evaluate.py", "litellm_router.py"}),
)
def test_examples_succeed(nodes: Cluster, example: str) -> None:
    result = run_example(example, ",".join(nodes.endpoints))
    assert result.returncode == 0, result.stdout + result.stderr
    assert result.stdout.strip()


def test_example_reports_invalid_endpoint() -> None:
    result = run_example("quick_start.py", "no-port")
    assert result.returncode != 0
    assert result.stderr.startswith("error: endpoints: 'no-port' is missing a port")


def test_no_leaked_threads() -> None:
    until(no_client_threads, "client threads to stop")
