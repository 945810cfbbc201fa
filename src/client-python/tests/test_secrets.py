"""Tests for withheld secrets. See tests/sdk-cases/secrets.txt for more cases."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from llm_config import Client, InvalidOption, LiveConfig, LiveTenants
from llm_config._cache import CacheFile

from .fake import TIMEOUT, Cluster

KEY = bytes(range(32))
SECRET = {"namespace": "n", "key": "other", "value": "canary", "secret": True}


@pytest.mark.parametrize("secrets", [True, b"key", [1], ["\ud800"], ["k" * 4097], ["/" * 1366]])
def test_invalid_list_is_rejected(secrets: Any) -> None:
    with pytest.raises(InvalidOption, match=r"^secrets: "):
        LiveConfig({}, "n", secrets=secrets)


def test_withheld_secret_only_calls_on_change_if_it_hides_a_value(cluster: Cluster) -> None:
    cluster.put("n", "k", None)
    changes: list[Any] = []
    with (
        Client(cluster.endpoints) as client,
        LiveConfig(client, "n", secrets=["key"], on_change=changes.append) as live,
    ):
        for key in ("other", "k"):
            cluster.change({**SECRET, "key": key})
            assert live.wait_for_revision(cluster.revision, TIMEOUT)
    assert [snapshot.values for snapshot in changes] == [{"k": None}, {}]


@pytest.mark.parametrize(("kind", "namespace"), [(LiveConfig, "n"), (LiveTenants, "t/*,n")])
@pytest.mark.parametrize(("listed", "reveal"), [("other", b"true"), ("key", b'"partial"')])
def test_cache_file_with_a_withheld_secret_is_marked_for_older_releases(
    cluster: Cluster, tmp_path: Path, kind: Any, namespace: str, listed: str, reveal: bytes
) -> None:
    cluster.change(SECRET)
    file = tmp_path / "cache"
    with Client(cluster.endpoints) as client:
        kind(client, namespace, secrets=[listed], cache_file=file, cache_key=KEY).start().close()
    cache = CacheFile(file, namespace=namespace, env="base", reveal=True, key=KEY)
    assert b'"reveal": ' + reveal in cache._decrypt(file.read_bytes().partition(b"\n")[2])
