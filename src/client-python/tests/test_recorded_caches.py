"""Tests that the cache files that earlier versions wrote still serve the same values."""

from __future__ import annotations

import json
import shutil
import socket
from pathlib import Path
from typing import Any

import pytest

from llm_config import Client, LiveConfig, LiveTenants, Snapshot

RECORDED = Path(__file__).resolve().parents[3] / "tests/recorded"


def recordings() -> list[Any]:
    found = [
        pytest.param(index.parent, item, id=f"{index.parents[1].name}/{item['file']}")
        for index in sorted(RECORDED.glob("format-*/cache/python.json"))
        for item in json.loads(index.read_bytes())
    ]
    assert found, f"no cache files in {RECORDED}"
    return found


def assert_serves(expected: dict[str, Any], live: Any, *tenant: str) -> None:
    snapshot: Snapshot[Any] = live.snapshot(*tenant) if tenant else live.snapshot
    assert snapshot.source == "cache"
    assert json.loads(json.dumps(snapshot.values, default=dict)) == expected["values"]
    for user, model in expected.get("models", {}).items():
        assert live.value_for(*tenant, user) == {**snapshot.values, "model": model}, user
    for user, variant in expected.get("variants", {}).items():
        assert live.snapshot_for(*tenant, user).variant("model") == variant, user


@pytest.mark.parametrize(("directory", "recording"), recordings())
def test_starts_from_recorded_file(
    directory: Path, recording: dict[str, Any], tmp_path: Path
) -> None:
    options = {
        "env": "production",
        "cache_file": shutil.copy(directory / recording["file"], tmp_path),
        "cache_key": recording["cache_key"] and recording["cache_key"].encode(),
        "reveal": recording["reveal"],
        "secrets": recording["secrets"],
        "start_timeout": 0.05,
    }
    # The socket reserves a port, but doesn't listen.
    with socket.socket() as unreachable:
        unreachable.bind(("127.0.0.1", 0))
        with Client(f"http://127.0.0.1:{unreachable.getsockname()[1]}") as client:
            if recording["tenants"]:
                with LiveTenants(client, recording["namespace"], **options) as tenants:
                    for tenant in recording["tenants"]:
                        assert_serves(recording["served"][tenant], tenants, tenant)
            else:
                with LiveConfig(client, recording["namespace"], **options) as live:
                    assert_serves(recording["served"], live)
