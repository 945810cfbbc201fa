"""Tests for the offline cache file."""

from __future__ import annotations

import hashlib
import os
import threading
import time
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from llm_config import CacheError, Client, LiveConfig
from llm_config._cache import CacheFile
from llm_config._follow import START_TIMEOUT

from .fake import Cluster, silence, until

KEY = bytes(range(32))


def test_cache_file_shortens_start_timeout(
    nodes: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes.put("n", "k", 1)
    with nodes.connect().live("n", cache_file=tmp_path / "cache"):
        until((tmp_path / "cache").exists, "the cache file")
    nodes.script(lambda r: silence())
    assert START_TIMEOUT == 5
    monkeypatch.setattr("llm_config._follow.START_TIMEOUT", 0.2)
    client = nodes.connect(timeout=60.0)
    errors: list[Exception] = []
    saved_before = time.monotonic()
    with client.live("n", cache_file=tmp_path / "cache", on_error=errors.append) as live:
        assert live.source == "cache"
        assert time.monotonic() - saved_before <= live.age, "age must include startup time"
        assert "no response within 0." in str(errors[0])


def test_close_during_on_change_saves_state(cluster: Cluster, tmp_path: Path) -> None:
    cluster.put("n", "k", "old")
    file = tmp_path / "cache"

    def on_change(state: Any) -> None:
        if state.values["k"] == "newest":
            live.close()
            closed.set()

    closed, client = threading.Event(), Client(cluster.endpoints)
    with LiveConfig(client, "n", cache_file=file, on_change=on_change) as live:
        cluster.put("n", "k", "newest")
        assert closed.wait(30)
    cluster.close()
    with client, LiveConfig(client, "n", start_timeout=0.2, cache_file=file) as offline:
        assert offline.values["k"] == "newest"


def saved_values(cache: CacheFile) -> Any:
    content = cache.load(None)
    return content and content.state.values


def test_detects_corrupt_cache_file(cluster: Cluster, tmp_path: Path) -> None:
    cluster.put("n", "k", 1)
    for key in (None, KEY):
        file = tmp_path / ("plain" if key is None else "sealed")
        cache = CacheFile(file, namespace="n", env="base", reveal=key is not None, key=key)
        with Client(cluster.endpoints) as client:
            cache.save(client.resolve("n"))
        original = file.read_bytes()
        assert saved_values(cache) == {"k": 1}
        for offset in range(len(original)):
            bit = (0x01, 0x20, 0x80)[offset % 3]
            file.write_bytes(
                original[:offset] + bytes([original[offset] ^ bit]) + original[offset + 1 :]
            )
            with pytest.raises(CacheError, match=str(file)):
                cache.load(None)
        for length in range(len(original)):
            file.write_bytes(original[:length])
            with pytest.raises(CacheError):
                cache.load(None)
        file.write_bytes(original.replace(b"llm-config-cache 1 ", b"llm-config-cache 2 ", 1))
        with pytest.raises(CacheError, match="format '2'"):
            cache.load(None)
        file.write_bytes(original)
        for namespace, env in (("m", "base"), ("n", "production")):
            other = CacheFile(file, namespace=namespace, env=env, reveal=bool(key), key=key)
            with pytest.raises(CacheError, match=r"different configuration|wrong key or namespace"):
                other.load(None)


def test_failed_save_keeps_old_file(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "cache"
    cluster.put("n", "k", 1)
    cache = CacheFile(file, namespace="n", env="base", reveal=False, key=None)
    with Client(cluster.endpoints) as client:
        cache.save(client.resolve("n"))
        cluster.put("n", "k", 2)

        def fail(*_: Any) -> None:
            raise OSError("no space")

        monkeypatch.setattr(os, "replace", fail)
        with pytest.raises(CacheError, match="no space"):
            cache.save(client.resolve("n"))
    assert saved_values(cache) == {"k": 1}
    assert os.listdir(tmp_path) == ["cache"]


def test_starts_from_a_file_without_versions(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "cache"
    text = b"""{"namespace": "n", "environment": "base", "revision": 1,
        "values": {"k": 1, "rollout/k": {"value": 2, "from": 1, "share": 100}},
        "sources": {"k": "base", "rollout/k": "base"}}"""
    CacheFile(file, namespace="n", env="base", reveal=False, key=None).write(text, "", 0.0)
    cluster.close()
    with Client(cluster.endpoints) as client, LiveConfig(client, "n", cache_file=file) as live:
        snapshots = live.snapshot, live.snapshot_for("ada")
    assert [each.values for each in snapshots] == [{"k": 1}, {"k": 2}]
    assert [each.variant("k") for each in snapshots] == [None, None]


def test_reads_a_file_that_is_marked_as_partial(tmp_path: Path) -> None:
    cache = CacheFile(tmp_path / "cache", namespace="n", env="base", reveal=True, key=KEY)
    plaintext = b"""{"namespace": "n", "env": "base", "reveal": "partial", "saved_at": 1.0}
        {"namespace": "n", "environment": "base", "revision": 1,
         "values": {"k": null}, "sources": {"k": "base"}, "secret_keys": ["k"]}"""
    nonce = bytes(12)
    body = nonce + AESGCM(KEY).encrypt(nonce, plaintext, cache._associated_data())
    header = f"llm-config-cache 1 aes-256-gcm {hashlib.sha256(body).hexdigest()}\n"
    cache.path.write_bytes(header.encode() + body)
    assert saved_values(cache) == {"k": None}
