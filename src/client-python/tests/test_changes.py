"""Tests for applying watch events to a resolved namespace."""

from __future__ import annotations

import contextlib
import itertools
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from llm_config._cache import CacheFile
from llm_config._changes import change, is_same
from llm_config._status import environments_of
from llm_config.models import Resolved, WatchEvent, of

from .fake import Cluster, Request, until

ENVIRONMENTS = ["base", "production", "edge", "staging"]
OPERATIONS = st.tuples(
    st.sampled_from("nmo"),
    st.sampled_from(["a", "b", "rollout/a", "rollout/rollout/a"]),
    st.sampled_from(ENVIRONMENTS),
    st.none() | st.sampled_from([0, 1, True, 1.0, None, {"x": 1}]).map(lambda value: [value]),
)


def resolve(cluster: Cluster, layers: str, env: str) -> Resolved:
    request = Request(1, "GET", "/api/v1/resolve/", {"env": env}, {}, b"")
    return of(Resolved)(cluster._resolve(layers, request).document)


@settings(derandomize=True, max_examples=200)
@given(st.lists(st.lists(OPERATIONS, max_size=3, unique_by=lambda op: op[:3]), max_size=16))
def test_applied_events_match_server_resolve(transactions: Any) -> None:
    with contextlib.closing(Cluster(nodes=0)) as cluster:
        readers = itertools.product(["n", "n,m", "o,m,n"], ENVIRONMENTS)
        states = {reader: resolve(cluster, *reader) for reader in readers}
        for operations in transactions:
            position = len(cluster.log)
            cluster.change(
                *(
                    {
                        "namespace": ns,
                        "key": key,
                        "env": env,
                        **({"value": value[0]} if value else {}),
                    }
                    for ns, key, env, value in operations
                    if value or "value" in cluster.entries.get((ns, key, env), {})
                )
            )
            for (layers, env), state in states.items():
                log = [item for item in cluster.log[position:] if item[2]["namespace"] in layers]
                events = [
                    of(WatchEvent)({"kind": kind, "revision": revision, "entry": entry})
                    for revision, kind, entry in log
                ]
                expected = resolve(cluster, layers, env)
                result = change(state, events, environments_of(env))
                if result is None:
                    assert any(
                        kind == "delete" or entry["key"] == "rollout/rollout/a"
                        for _, kind, entry in log
                    ), "unexpected reload"
                else:
                    assert is_same(result, expected)
                    assert result.versions == expected.versions
                    assert result.rollout_ids == expected.rollout_ids
                    assert list(result.values) == sorted(expected.values)
                states[layers, env] = expected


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
