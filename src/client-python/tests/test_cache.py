"""Cache files: starts without a node, and what may replace the last state."""

from __future__ import annotations

import base64
import os
import stat
import time
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from llm_config import (
    CacheError,
    Client,
    InvalidOption,
    LiveConfig,
    NotSent,
    Rejected,
    Unauthenticated,
)
from llm_config._cache import CacheFile
from llm_config._follow import START_TIMEOUT

from .fake import Cluster, Reply, Request, problem, silence, until

KEY = bytes(range(32))


def test_a_cache_file_from_before_a_restore_does_not_hold_a_start_back(
    nodes: Cluster, tmp_path: Path
) -> None:
    for value in range(3):
        nodes.put("n", "k", value)
    client = nodes.connect()
    with client.live("n", cache_file=tmp_path / "cache"):
        until((tmp_path / "cache").exists, "the cache file")
    nodes.restore(1)
    client = nodes.connect(attempt_timeout=0.5)
    with client.live("n", cache_file=tmp_path / "cache") as live:
        assert (live.values["k"], live.source) == (0, "cluster")


def test_nothing_of_another_cluster_does_not_replace_the_last_state(
    nodes: Cluster, tmp_path: Path
) -> None:
    file = tmp_path / "cache"
    nodes.put("n", "k", 1)
    client = nodes.connect(attempt_timeout=0.5)
    with client.live("n", cache_file=file) as live:
        until(file.exists, "the cache file")
        nodes.restore(0)
        until(lambda: "another cluster" in str(live.last_error), "the error")
        assert live.values["k"] == 1
        for value in range(2):
            nodes.put("elsewhere", "k", value)
        assert not live.wait_for_revision(nodes.revision, 0.3)
    assert b'"k": 1' in file.read_bytes()
    with nodes.connect(attempt_timeout=0.5).live("n", cache_file=file) as live:
        assert (live.values["k"], live.source) == (1, "cache")
        assert "import the entries" in str(live.last_error)
        # Values of the other cluster are taken over, and may be deleted there.
        assert live.wait_for_revision(nodes.put("n", "k", 2), 5)
        assert (live.values["k"], live.last_error) == (2, None)
        nodes.change({"namespace": "n", "key": "k"})
        assert live.wait_for_revision(nodes.revision, 5)
        assert not live.values
        until(lambda: b'"values":{}' in file.read_bytes(), "the cache file")


REFUSALS = {"BANNED": 403, "RATE_LIMITED": 429, "SECRETS_UNAVAILABLE": 503, "UNAUTHENTICATED": 401}


@pytest.mark.parametrize("code", REFUSALS)
def test_a_refusal_that_is_not_about_the_request_allows_a_start_from_the_file(
    nodes: Cluster, tmp_path: Path, code: str
) -> None:
    nodes.put("n", "k", 1)
    with nodes.connect().live("n", cache_file=tmp_path / "cache"):
        until((tmp_path / "cache").exists, "the cache file")
    nodes.script(lambda r: problem(code, REFUSALS[code], retryable=code == "RATE_LIMITED"))
    client = nodes.connect(timeout=1.0, token="revoked")
    with client.live("n", cache_file=tmp_path / "cache") as live:
        assert (live.values["k"], live.source) == (1, "cache")
        assert code in str(live.last_error)


@pytest.mark.parametrize("code", ["PERMISSION_DENIED", "NOT_FOUND", "INVALID_ARGUMENT"])
def test_a_refusal_about_the_request_is_raised_although_there_is_a_file(
    nodes: Cluster, tmp_path: Path, code: str
) -> None:
    nodes.put("n", "k", 1)
    client = nodes.connect()
    with client.live("n", cache_file=tmp_path / "cache"):
        until((tmp_path / "cache").exists, "the cache file")
    nodes.script(lambda r: problem(code, 400))
    with pytest.raises(Rejected, match=code):
        client.live("n", cache_file=tmp_path / "cache").__enter__()


def test_a_start_with_a_revoked_token_takes_over_when_there_is_a_new_one(
    cluster: Cluster, tmp_path: Path
) -> None:
    def check(request: Request) -> Reply | None:
        is_new = request.headers["authorization"] == "Bearer new"
        return None if is_new else problem("UNAUTHENTICATED", 401)

    cluster.put("n", "k", 1)
    token_file = tmp_path / "token"
    token_file.write_text("revoked")
    with Client(cluster.endpoints, token_file=token_file) as client:
        with LiveConfig(client, "n", cache_file=tmp_path / "cache"):
            until((tmp_path / "cache").exists, "the cache file")
        cluster.script(check)
        with LiveConfig(client, "n", cache_file=tmp_path / "cache") as live:
            assert isinstance(live.last_error, Unauthenticated)
            cluster.put("n", "k", 2)
            token_file.write_text("new")
            until(lambda: live.source == "cluster", "the state of the cluster")
            assert live.values["k"] == 2
            until(lambda: live.last_error is None, "the end of the error")


def test_it_starts_offline_and_takes_over_what_the_cluster_has(
    nodes: Cluster, tmp_path: Path
) -> None:
    file = tmp_path / "cache"
    nodes.put("n", "k", {"price": 1})
    with nodes.connect().live("n", cache_file=file):
        until(file.exists, "the cache file")
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert os.listdir(tmp_path) == ["cache"]
    nodes.close()
    client, saved_before = nodes.connect(timeout=1.0), time.monotonic()
    with client.live("n", cache_file=file) as live:
        assert live.values["k"] == {"price": 1}
        assert live.source == "cache"
        assert isinstance(live.last_error, NotSent)
        assert time.monotonic() - saved_before <= live.age < 60, "with the time of the start"
        nodes.put("n", "k", {"price": 2})
        nodes.start()
        until(lambda: live.source == "cluster", "the cluster's word")
        assert live.values["k"] == {"price": 2}
    nodes.close()
    for namespace, name in (("n", "none"), ("other", "cache")):
        with pytest.raises(NotSent):
            client.live(namespace, cache_file=tmp_path / name).__enter__()


def test_a_start_with_a_cache_file_does_not_wait_long_for_the_cluster(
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
    with client.live("n", cache_file=tmp_path / "cache", on_error=errors.append) as live:
        assert live.source == "cache"
        assert "no answer within 0." in str(errors[0])


def test_a_cache_that_cannot_be_used_or_written_is_told(nodes: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "cache"
    file.write_text("something else\n")
    nodes.put("n", "k", 1)
    errors: list[Any] = []
    client = nodes.connect()
    with client.live("n", cache_file=file, on_error=errors.append) as live:
        assert live.values["k"] == 1
        until(lambda: live.last_error is None, "a good cache file")
    assert [str(error) for error in errors] == [f"{file}: is no cache file; it is ignored"]
    nowhere = tmp_path / "no" / "such" / "folder"
    with client.live("n", cache_file=nowhere) as live:
        assert live.values["k"] == 1
        until(lambda: isinstance(live.last_error, CacheError), "the error")
        assert str(live.last_error) == f"{nowhere}: cannot be written: No such file or directory"


def test_revealed_secrets_are_only_written_encrypted(nodes: Cluster, tmp_path: Path) -> None:
    nodes.put("n", "api-key", "sk-canary")
    client = nodes.connect()
    file = tmp_path / "cache"
    with pytest.raises(InvalidOption, match="cache_key"):
        client.live("n", reveal=True, cache_file=file).__enter__()
    with pytest.raises(InvalidOption, match="32 bytes"):
        client.live("n", reveal=True, cache_file=file, cache_key=b"short").__enter__()
    with pytest.raises(InvalidOption, match="cache_file"):
        client.live("n", cache_key=KEY).__enter__()
    with client.live("n", reveal=True, cache_file=file, cache_key=KEY):
        until(file.exists, "the cache file")
    assert nodes.reads()[0].params["reveal"] == "true"
    content = file.read_bytes()
    for canary in (b"sk-canary", base64.b64encode(b"sk-canary")):
        assert canary not in content
    nodes.close()
    offline = partial(client.live, "n", reveal=True, cache_file=file, start_timeout=0.2)
    with offline(cache_key=KEY) as live:
        assert live.values["api-key"] == "sk-canary"
    with pytest.raises(NotSent), offline(cache_key=bytes(32)):
        pass


def saved_values(cache: CacheFile) -> Any:
    content = cache.load(None)
    return content and content.resolved.values


def test_every_damage_of_a_cache_file_is_noticed(cluster: Cluster, tmp_path: Path) -> None:
    cluster.put("n", "k", 1)
    for key in (None, KEY):
        file = tmp_path / ("plain" if key is None else "sealed")
        cache = CacheFile(file, namespace="n", env="base", reveal=key is not None, key=key)
        with Client(cluster.endpoints) as client:
            cache.save(client.resolve("n"))
        whole = file.read_bytes()
        assert saved_values(cache) == {"k": 1}
        for at in range(len(whole)):
            bit = (0x01, 0x20, 0x80)[at % 3]
            file.write_bytes(whole[:at] + bytes([whole[at] ^ bit]) + whole[at + 1 :])
            with pytest.raises(CacheError, match=str(file)):
                cache.load(None)
        for length in range(len(whole)):
            file.write_bytes(whole[:length])
            with pytest.raises(CacheError):
                cache.load(None)
        file.write_bytes(whole.replace(b"llm-config-cache 1 ", b"llm-config-cache 2 ", 1))
        with pytest.raises(CacheError, match="format '2'"):
            cache.load(None)
        file.write_bytes(whole)
        for namespace, env in (("m", "base"), ("n", "production")):
            other = CacheFile(file, namespace=namespace, env=env, reveal=bool(key), key=key)
            with pytest.raises(CacheError, match=r"of another"):
                other.load(None)


def test_a_crash_while_saving_leaves_the_old_file(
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
