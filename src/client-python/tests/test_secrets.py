"""Tests for withheld secrets. See tests/sdk-cases/secrets.txt for more cases."""

from __future__ import annotations

from typing import Any

import pytest

from llm_config import Client, InvalidOption, LiveConfig

from .fake import TIMEOUT, Cluster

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
