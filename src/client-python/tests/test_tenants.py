"""Tests for multi-tenant live configs. See also tests/sdk-cases/tenants.txt."""

from __future__ import annotations

import contextlib
import gc
import os
import random
import shutil
import weakref
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import anyio
import pytest
from launcher import Cluster, until

from llm_config import (
    AsyncClient,
    AsyncLiveTenants,
    Client,
    LiveConfig,
    LiveTenants,
    RolloutConflict,
    Txn,
)
from llm_config._layers import Changes, Layout
from llm_config._snapshot import Parser
from llm_config._table import Table
from llm_config.models import Entry

from .conftest import no_client_threads
from .test_view import Settings


@pytest.fixture
def real(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, count=1, auth=True) as cluster:
        yield cluster


@pytest.fixture
def client(real: Cluster) -> Iterator[Client]:
    with Client(real.endpoints, token=real.token, timeout=60) as client:
        yield client


def put(table: Table[Any], namespace: str, key: str, value: Any) -> None:
    changes: Changes = {}
    table.layout.collect(changes, [Entry(namespace, key, "base", value, 1, 1)])
    table.apply(changes, table.revision + 1, "")


def table_of(parse: Any, tenants: int) -> Table[Any]:
    table: Table[Any] = Table(Layout(["n"], ["base"], "t/"), Parser(parse, secret=False))
    put(table, "n", "model", "a")
    for number in range(tenants):
        put(table, f"t/{number}", "k", number)
    list(table.sweep())
    return table


def test_changes_only_parse_the_affected_tenants() -> None:
    parsed: list[Any] = []
    table = table_of(parsed.append, 100)
    parsed.clear()
    put(table, "t/1", "k", "new")
    assert len(list(table.sweep())) == len(parsed) == 1
    put(table, "n", "model", "b")
    for _ in range(3):
        assert table.snapshots("7", None)[1].values == {"k": 7, "model": "b"}
    assert (len(parsed), table.checked_revision()) == (2, table.revision - 1)
    list(table.sweep())
    assert (len(parsed), table.checked_revision()) == (102, table.revision)


@pytest.mark.parametrize("first", ["n", "t/0"])
def test_invalid_value_does_not_hide_an_unchecked_change(first: str) -> None:
    for second in (first, "t/0"):
        table = table_of(Settings, 1)
        put(table, first, "model", "rolled back")
        put(table, second, "model", 7)
        assert table.snapshots("0", None)[1].value.model == "rolled back"


def test_evicted_tenants_keep_their_last_valid_values(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("llm_config._table.CACHE_BYTES_MAX", 10_000)
    table = table_of(Settings, 100)
    put(table, "n", "rollout/model", {"value": "b", "from": 1, "share": 100})
    put(table, "n", "temperature", "hot")
    values = [weakref.ref(table.snapshots(str(number), "user")[1].value) for number in range(100)]
    gc.collect()
    assert 0 < sum(value() is not None for value in values) <= 5
    assert table.snapshots("0", "user")[1].value == Settings("b")


@pytest.mark.cluster
def test_matches_layered_live_configs_across_node_failures(tmp_path: Path) -> None:
    rng = random.Random(1)
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(Cluster(tmp_path))
        client = stack.enter_context(Client(nodes.endpoints, timeout=60))
        tenants = stack.enter_context(LiveTenants(client, "t/*,t,far", env="edge"))
        lives = {
            name: stack.enter_context(LiveConfig(client, f"t/{name},t,far", env="edge"))
            for name in ("x", "x/y", "unknown")
        }
        for step in range(60):
            if step % 20 == 10:
                nodes.start()
                nodes.nodes[step // 20].kill()
            namespace = rng.choice(["t/x", "t/x/y", "t", "far", "tx"])
            env = rng.choice(["base", "production", "edge", "staging"])
            key = rng.choice(["a", "b", "rollout/a", f"k{step // 10}"])
            with contextlib.suppress(RolloutConflict):
                client.set(namespace, key, step, env=env)
                if key.startswith("k"):
                    client.start_rollout(namespace, key, -step, env=env, steps=[50, 100])
                elif rng.random() < 0.5:
                    client.delete(namespace, key, env=env)
            revision = client.set("far", "step", step).revision
            for name, live in lives.items():
                assert live.wait_for_revision(revision, 60)
                assert tenants.wait_for_revision(revision, 60)
                for user in (None, 1, 2):
                    actual, expected = tenants.snapshot_for(name, user), live.snapshot_for(user)
                    assert actual == replace(expected, revision=actual.revision)
                    assert all(actual.variant(k) == expected.variant(k) for k in actual.values)


@pytest.mark.cluster
def test_secrets_and_last_valid_values_survive_a_restart(
    real: Cluster, client: Client, backend: str, caplog: pytest.LogCaptureFixture
) -> None:
    cache = real.directory / "cache"
    options: Any = {"parse": Settings, "reveal": True, "cache_file": cache, "cache_key": bytes(32)}
    txn = Txn()
    for number in range(1100):
        txn.success.set(f"t/{number}", "k", number)
    client.commit(txn)
    client.set("n", "model", "canary-shared", secret=True)
    with LiveTenants(client, "t/*,n") as masked:
        assert masked.value("1") == {"k": 1, "model": "********"}
    assert caplog.text.count("secrets are masked") == 1

    async def main() -> None:
        async with AsyncClient(client.options) as connection:
            async with AsyncLiveTenants(connection, "t/*,n", **options) as live:
                for key in ("model", "temperature"):
                    entry = await connection.set("t/1", key, "canary-own", secret=True)
                    assert await live.wait_for_revision(entry.revision, 60)
            for source, timeout in ("cluster", 60), ("cache", 0.1):
                live = AsyncLiveTenants(connection, "t/*,n", start_timeout=timeout, **options)
                async with live:
                    assert (live.source, len(live.names())) == (source, 1100)
                    assert [live.value(name).model for name in "12"] == [
                        "canary-own",
                        "canary-shared",
                    ]
                    assert list(live.errors()) == ["1"]
                real.kill()

    anyio.run(main, backend=backend)
    assert "canary" not in caplog.text + cache.read_text("latin1")
    with LiveTenants(client, "t/*,n", start_timeout=0.1, **options) as offline:
        real.start()
        until(lambda: offline.snapshot("2").source == "cluster", "the client to reconnect")
        assert offline.last_error is None


@pytest.mark.cluster
def test_follows_a_restore_but_not_an_empty_cluster(tmp_path: Path) -> None:
    with Cluster(tmp_path, count=1) as real, Client(real.endpoints, timeout=60) as client:
        node, backup = real.nodes[0], tmp_path / "backup"
        client.set("t/kept", "k", 1)
        backup.write_bytes(node.request("POST", "/api/v1/admin/backup"))
        client.set("t/lost", "k", 1)
        with LiveTenants(client, "t/*,n") as live:
            real.kill()
            node.restore(backup)
            real.start()
            until(lambda: live.names() == ["kept"], "the restored tenants")
            real.kill()
            shutil.rmtree(node.data)
            real.start()
            until(lambda: "different cluster" in str(live.last_error), "the error")
            assert "kept" in live
            client.set("t/imported", "k", 1)
            until(lambda: live.names() == ["imported"] and not live.last_error, "the import")


@pytest.mark.cluster
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_updates_after_a_fork_and_stops_when_dropped(client: Client, tmp_path: Path) -> None:
    client.set("t/x", "model", "a")
    live = LiveTenants(client, "t/*,n", parse=Settings, cache_file=tmp_path / "cache").start()
    assert live.wait_for_revision(client.set("t/x", "model", "b").revision, 60)
    if (child := os.fork()) == 0:
        try:
            client.set("t/x", "model", 7)
            until(live.errors, "the sweep")
            os._exit(0)
        finally:
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0
    del live
    until(no_client_threads, "the thread to stop")


def test_fallback_is_served_until_a_tenant_has_valid_values(
    real: Cluster, client: Client, tmp_path: Path
) -> None:
    client.set("n", "model", "stored")
    client.set("t/invalid", "model", 1)
    real.kill()
    fallback, file = {"n": {"model": "canary"}, "t/a": {"model": "canary-a"}}, tmp_path / "cache"
    with LiveTenants(
        client, "t/*,n", parse=Settings, fallback=fallback, cache_file=file, start_timeout=3600
    ) as live:
        assert (live.source, live.names(), live.age) == ("fallback", ["a"], float("inf"))
        assert [live.value(name).model for name in "ab"] == ["canary-a", "canary"]
        assert live.snapshot("a").variant("model") == "fallback"
        assert not live.refresh()
        assert not file.exists()
        real.start()
        until(live.refresh, "the refresh")
        assert (live.source, live.names(), live.last_error) == ("cluster", ["invalid"], None)
        assert [live.value(name).model for name in ("a", "invalid")] == ["stored", "canary"]
    assert "stored" in file.read_text()
    assert "canary" not in file.read_text()

    client.set("n", "model", 1)
    with LiveTenants(client, "t/*,n", parse=Settings, fallback=fallback) as live:
        assert (live.source, live.value("a").model) == ("fallback", "canary-a")


def test_prompt_applies_the_tenant_and_its_rollout() -> None:
    shared, own, candidate = ({"model": model, "messages": []} for model in "abc")
    rollout = {"value": candidate, "from": 1, "share": 100}
    values = {"n": {"prompt/p": shared}, "t/a": {"prompt/p": own, "rollout/prompt/p": rollout}}
    with LiveTenants(values, "t/*,n") as live:
        readers = ("b", "ada"), ("a", None), ("a", "ada")
        prompts = [live.prompt(tenant, "prompt/p", user) for tenant, user in readers]
    assert [(prompt.name, prompt.model, prompt.variant) for prompt in prompts] == [
        ("p", "a", "n:base@1"),
        ("p", "b", "t/a:base@1"),
        ("p", "c", "t/a:rollout@1"),
    ]
