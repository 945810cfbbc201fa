"""Tests for applying watch events locally. See also tests/sdk-cases/updates.txt."""

from __future__ import annotations

import contextlib
import itertools
import random
import threading
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Any

import launcher
import pytest

from llm_config import Client, LiveConfig, LiveTenants, Txn
from llm_config._cache import CacheFile

from .fake import TIMEOUT, Cluster, until

ENVIRONMENTS = ["base", "production", "edge"]
KEYS = ["a", "b", "rollout/a", "rollout/rollout/a"]
ADDRESSES = list(itertools.product(["t/x", "m", "n"], KEYS, ENVIRONMENTS))


@pytest.mark.parametrize("server", [pytest.param("real", marks=pytest.mark.cluster), "fake"])
@pytest.mark.parametrize("seed", [1, 2])
def test_local_resolution_matches_the_node(
    seed: int, server: str, cluster: Cluster, tmp_path: Path
) -> None:
    rng, stored = random.Random(seed), set[tuple[str, str, str]]()
    cluster.lists_overridden = False

    def write() -> int:
        txn = Txn()
        deleted = rng.sample(sorted(stored), min(len(stored) // 4, rng.randint(0, 4)))
        for namespace, key, env in deleted:
            txn.success.delete(namespace, key, env=env)
        stored.difference_update(deleted)
        for namespace, key, env in rng.sample([at for at in ADDRESSES if at not in deleted], 2):
            value = str(rng.random()) if key == "b" else rng.choice([0, 1, True, None, {"x": 1}])
            txn.success.set(namespace, key, value, env=env, secret=key == "b")
            stored.add((namespace, key, env))
        return client.commit(txn).revision

    with contextlib.ExitStack() as stack:
        endpoints, token = cluster.endpoints, None
        if server == "real":
            real = stack.enter_context(launcher.Cluster(tmp_path, count=1, auth=True))
            endpoints, token = real.endpoints, real.token
        client = stack.enter_context(Client(endpoints, token=token, timeout=60))
        for _ in range(20):
            write()
        readers: list[tuple[str, Any, Any]] = []
        for layers, env, reveal in (
            ("n", "edge", False),
            ("m,n", "base", True),
            ("t/x,m,n", "edge", True),
        ):
            options: Any = {"env": env, "reveal": reveal}
            readers.append(
                (layers, options, stack.enter_context(LiveConfig(client, layers, **options)))
            )
        tenants = stack.enter_context(LiveTenants(client, "t/*,m,n", **options))
        for step in range(50):
            write()
            revision = client.set("n", "step", step).revision
            for namespace, read, live in (*readers, (layers, options, tenants)):
                assert live.wait_for_revision(revision, TIMEOUT)
                actual = live.snapshot("x") if live is tenants else live.snapshot
                expected = client.resolve(namespace, **read)
                assert repr(list(actual.values.items())) == repr(sorted(expected.values.items()))
                assert (actual.sources, actual.namespaces) == (
                    expected.sources,
                    expected.namespaces,
                )
                assert actual._versions == expected.versions


def test_slow_cache_write_does_not_delay_changes(
    nodes: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def write(*_: Any) -> None:
        started.set()
        finish.wait()

    started, finish = threading.Event(), threading.Event()
    with nodes.connect().live("n", cache_file=tmp_path / "cache") as live:
        monkeypatch.setattr(CacheFile, "write", write)
        try:
            nodes.put("n", "k", 1)
            assert started.wait(TIMEOUT)
            assert live.wait_for_revision(nodes.put("n", "k", 2), TIMEOUT)
        finally:
            finish.set()


def test_tenants_only_receive_served_secrets(nodes: Cluster, tmp_path: Path) -> None:
    nodes.change({"namespace": "n", "key": "k", "value": "secret", "secret": True})
    nodes.put("m", "k", "override")
    options = {"reveal": True, "cache_file": tmp_path / "cache", "cache_key": bytes(32)}
    with nodes.connect().tenants("t/*,m,n", **options) as live:
        nodes.change({"namespace": "m", "key": "k"})
        assert live.wait_for_revision(3, TIMEOUT)
        assert (live.value("x"), live.last_error) == ({"k": "secret"}, None)
    assert [r.path for r in nodes.reads() if "/configs/" in r.path] == ["/api/v1/configs/n/k"]


def test_refetches_unserializable_number_for_cache(nodes: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "cache"
    nodes.put("n", "k", 0.5)
    with nodes.connect(parse_float=Fraction).live("n", cache_file=file) as live:
        assert live.wait_for_revision(nodes.put("n", "k", 0.25), 5)
        assert live.values == {"k": Fraction(1, 4)}
        until(lambda: b'"k": 0.25' in file.read_bytes(), "the cache file")
    content = CacheFile(file, namespace="n", env="base", reveal=False, key=None).load(Decimal)
    assert content is not None
    assert repr(content.state.values["k"]) == "Decimal('0.25')"
