"""Tests for withheld secrets. See tests/sdk-cases/secrets.txt for more cases."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import pytest
from pydantic import BaseModel

from llm_config import Client, InvalidOption, LiveConfig, LiveTenants

from .fake import TIMEOUT, Cluster, until

SECRET = {"namespace": "n", "key": "other", "value": "canary", "secret": True}


@dataclass
class Settings:
    api_key: str | None = None


class Model(BaseModel):
    api_key: str | None = None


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


@pytest.mark.parametrize("parse", [Settings, Model])
@pytest.mark.parametrize("has_tenants", [False, True])
def test_default_does_not_replace_a_key_that_becomes_a_withheld_secret(
    cluster: Cluster, parse: Any, has_tenants: bool
) -> None:
    cluster.unrevealable.append("n")
    cluster.put("n", "api_key", "working")
    errors: list[Any] = []
    options: dict[str, Any] = {"reveal": True, "parse": parse, "on_error": errors.append}
    live: Any

    def api_key() -> Any:
        settings = live.value("acme") if has_tenants else live.value
        return settings.api_key

    with Client(cluster.endpoints) as client:
        if has_tenants:
            live = LiveTenants(client, "t/*,n", **options)
        else:
            live = LiveConfig(client, "n", **options)
        with live:
            cluster.change({**SECRET, "key": "api_key"})
            until(lambda: errors or api_key() != "working", "the change")
            assert api_key() == "working"

            cluster.unrevealable.clear()
            cluster.change({**SECRET, "key": "api_key", "value": "rotated"})
            until(lambda: api_key() == "rotated", "the next key")
