"""Tests for connection settings from environment variables and URLs."""

from __future__ import annotations

import os
import ssl
from pathlib import Path

import pytest

from llm_config import AsyncClient, Client, InvalidOption, Options
from llm_config._nodes import parse

from .fake import Cluster
from .test_tls import certify


def set_variables(monkeypatch: pytest.MonkeyPatch, **variables: object) -> None:
    monkeypatch.setattr(os, "environ", {f"LLM_CONFIG_{k}": str(v) for k, v in variables.items()})


def test_token_variables_apply_only_without_endpoints(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    endpoints = ", ".join(cluster.endpoints) + "\r\n"
    set_variables(monkeypatch, ENDPOINTS=endpoints, TOKEN="inherited\n", TOKEN_FILE="", TLS_CA="")
    for client in Client(), Client(token="passed"), Client(cluster.endpoints):
        with client:
            client.set("n", "k", 1)
    tokens = [request.headers.get("authorization") for request in cluster.writes()]
    assert tokens == ["Bearer inherited", "Bearer passed", None]
    assert AsyncClient().options.token == "inherited"


def test_file_variables(cluster: Cluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    pem, token = tmp_path / "both.pem", tmp_path / "token"
    certify(pem, cluster.host)
    token.write_text("saved\n")
    cluster.close()
    cluster.tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=pem)
    cluster.tls.verify_mode = ssl.CERT_REQUIRED
    cluster.tls.load_cert_chain(pem)
    cluster.start()
    files = {"TOKEN_FILE": token, "TLS_CA": pem, "TLS_CERT": pem, "TLS_KEY": pem}
    set_variables(monkeypatch, ENDPOINTS=cluster.endpoints[0], **files)
    with Client() as client:
        client.set("n", "k", 1)
    assert cluster.writes()[0].headers["authorization"] == "Bearer saved"
    with Client(cluster.endpoints[0], token="passed") as client:
        client.set("n", "k", 2)
    assert cluster.writes()[1].headers["authorization"] == "Bearer passed"


@pytest.mark.parametrize("variable", ["TLS_CA", "TLS_CERT"])
def test_tls_variables_reject_plaintext(monkeypatch: pytest.MonkeyPatch, variable: str) -> None:
    url = "http://127.0.0.1:1"
    set_variables(monkeypatch, ENDPOINTS=url, **{variable: "file.pem"})
    for endpoints in None, url, Options(endpoints=[url]):
        for client_type in Client, AsyncClient:
            with pytest.raises(InvalidOption, match=f"LLM_CONFIG_{variable}"):
                client_type(endpoints)


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"ENDPOINTS": ""}, "LLM_CONFIG_ENDPOINTS is not set"),
        ({"TOKEN": "canary", "TOKEN_FILE": "token"}, "both set"),
        ({"TLS_KEY": "key.pem"}, "requires LLM_CONFIG_TLS_CERT"),
        ({"ENDPOINTS": "https://ada:canary@127.0.0.1"}, "credentials"),
        ({"ENDPOINTS": "https://127.0.0.1:"}, "missing a port"),
    ],
)
def test_invalid_variables(
    monkeypatch: pytest.MonkeyPatch, variables: dict[str, str], message: str
) -> None:
    set_variables(monkeypatch, **{"ENDPOINTS": "127.0.0.1:1", **variables})
    with pytest.raises(InvalidOption, match=message) as caught:
        Client()
    assert "canary" not in str(caught.value)


def test_scheme_provides_the_default_port() -> None:
    assert parse("https://config.example.com/") == ("https", "config.example.com:443")
    assert parse("http://[::1]") == ("http", "[::1]:80")
