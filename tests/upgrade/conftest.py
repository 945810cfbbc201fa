"""Starts a cluster of the last release."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import released
from company import ISSUER, KEY, Company, encode
from launcher import Cluster


@pytest.fixture
def company(tmp_path: Path) -> Iterator[Company]:
    key = {"kty": "OKP", "crv": "Ed25519", "x": encode(KEY.public_key().public_bytes_raw())}
    keys = tmp_path / "keys.json"
    keys.write_text(json.dumps({"keys": [key]}))
    options = [f"--jwt-issuer={ISSUER}", f"--jwt-keys={keys}", "--jwt-audience=api", "--jwt-name-claim=email"]
    options.append("--limit-exempt=127.0.0.0/8")
    cluster = Cluster(tmp_path, *options, auth=True, variables={"LLM_CONFIG_TEST_COMPARISON_SECONDS": "2"})
    for node in cluster.nodes:
        node.command[0] = str(released.SERVER)
    with cluster:
        yield Company(cluster)
