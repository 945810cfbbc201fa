"""Changes that are put into the state that is there: what they give, and what they cost."""

from __future__ import annotations

import contextlib
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from llm_config._cache import CacheFile
from llm_config._changes import change, is_same
from llm_config._view import environments_of
from llm_config.models import Resolved, WatchEvent, of

from .fake import Cluster, Request, until

ENVIRONMENTS = ["base", "production", "edge", "staging"]
OPERATIONS = st.tuples(
    st.sampled_from("abc"),
    st.sampled_from(ENVIRONMENTS),
    st.none() | st.sampled_from([0, 1, True, 1.0, None, {"x": 1}]).map(lambda value: [value]),
)


def resolve(cluster: Cluster, env: str) -> Resolved:
    params = {"env": env}
    request = Request(1, "GET", "/api/v1/resolve/n", params, {}, b"")
    return of(Resolved)(cluster._resolve("n", request).document)


@given(st.lists(st.lists(OPERATIONS, max_size=3, unique_by=lambda one: one[:2]), max_size=8))
def test_events_give_what_a_node_resolves(transactions: Any) -> None:
    with contextlib.closing(Cluster(nodes=0)) as cluster:
        states = {env: resolve(cluster, env) for env in ENVIRONMENTS}
        for operations in transactions:
            position = len(cluster.log)
            gone = {"deleted": True}
            cluster.change(
                *(
                    {
                        "namespace": "n",
                        "key": key,
                        "env": env,
                        **({"value": value[0]} if value else {}),
                    }
                    for key, env, value in operations
                    if value or cluster.entries.get(("n", key, env), gone) is not gone
                )
            )
            events = [
                of(WatchEvent)({"kind": kind, "revision": revision, "entry": entry})
                for revision, kind, entry in cluster.log[position:]
            ]
            for env, state in states.items():
                expected = resolve(cluster, env)
                result = change(state, events, environments_of(env))
                if result is not None:
                    assert is_same(result, expected)
                    assert result.versions == expected.versions
                    assert list(result.values) == sorted(expected.values)
                states[env] = expected


def resolved(cluster: Cluster) -> int:
    return len([request for request in cluster.requests if "/resolve/" in request.path])


def test_a_change_does_not_cost_the_whole_namespace(nodes: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "cache"
    nodes.put_together("n", {"a": 1, "b": {"price": 1.5}})
    nodes.put("n", "b", 2, "production")
    changes: list[Any] = []
    with nodes.connect().live("n", env="edge", cache_file=file, on_change=changes.append) as live:
        until(lambda: resolved(nodes) == 2, "the state of the watch")
        nodes.change(
            {"namespace": "n", "key": "a"},
            {"namespace": "n", "key": "b", "value": 3},
            {"namespace": "n", "key": "c", "value": 1.25, "env": "edge"},
        )
        assert live.wait_for_revision(nodes.revision, 5)
        assert live.values == {"b": 2, "c": 1.25}
        assert live.snapshot.sources == {"b": "production", "c": "edge"}
        assert live.wait_for_revision(nodes.put("n", "c", 1.25, "edge"), 5)
        assert live.wait_for_revision(nodes.put("n", "c", 0, "staging"), 5), "it is not concerned"
        assert [dict(one.values) for one in changes] == [{"a": 1, "b": 2}, live.values]
        assert resolved(nodes) == 2
        nodes.change({"namespace": "n", "key": "b", "env": "production"})
        assert live.wait_for_revision(nodes.revision, 5)
        assert live.values["b"] == 3, "what the events do not tell is read"
        assert resolved(nodes) == 3
        nodes.put("n", "c", 2.5, "edge")
        until(lambda: b'"c":2.5' in file.read_bytes(), "the cache file")
    cache = CacheFile(file, namespace="n", env="edge", reveal=False, key=None)
    content = cache.load(Decimal)
    assert content is not None
    assert content.resolved.values == {"b": 3, "c": Decimal("2.5")}
    assert content.resolved.versions == {"b": 2, "c": 3}


def test_a_start_loads_the_namespace_once(nodes: Cluster) -> None:
    nodes.put("n", "a", 1)
    with nodes.connect().live("n") as live:
        until(lambda: resolved(nodes) == 2, "the state of the watch")
        assert live.wait_for_revision(nodes.put("n", "b", 2), 5)
        assert (live.values, live.last_error) == ({"a": 1, "b": 2}, None)
    reads = [request for request in nodes.requests if "/resolve/" in request.path]
    assert ["if-none-match" in request.headers for request in reads] == [False, True]


def test_a_number_that_cannot_be_written_is_read_from_a_node(
    nodes: Cluster, tmp_path: Path
) -> None:
    file = tmp_path / "cache"
    nodes.put("n", "k", 0.5)
    with nodes.connect(parse_float=Fraction).live("n", cache_file=file) as live:
        assert live.wait_for_revision(nodes.put("n", "k", 0.25), 5)
        assert live.values == {"k": Fraction(1, 4)}
        until(lambda: b'"k": 0.25' in file.read_bytes(), "the cache file")


def test_the_plaintext_of_a_secret_is_read_from_a_node(nodes: Cluster) -> None:
    nodes.put("n", "k", "old")
    with nodes.connect().live("n", reveal=True) as live:
        until(lambda: resolved(nodes) == 2, "the state of the watch")
        nodes.change({"namespace": "n", "key": "k", "value": "new", "secret": True})
        assert live.wait_for_revision(nodes.revision, 5)
        assert live.values["k"] == "new"


@pytest.mark.parametrize("names_itself", [True, False])
def test_a_revision_is_never_seen_in_part(nodes: Cluster, names_itself: bool) -> None:
    # Nodes of release 0.2 do not say which event is the last one of a revision.
    nodes.names_itself = names_itself
    nodes.put_together("n", {"a": 0, "b": 0})
    changes: list[Any] = []
    with nodes.connect().live("n", on_change=changes.append) as live:
        for value in range(1, 20):
            revision = nodes.put_together("n", {"a": value, "b": value})
        assert live.wait_for_revision(revision, 5)
    assert {(one.values["a"], one.values["b"]) for one in changes} <= {(v, v) for v in range(20)}
    assert changes[-1].values["a"] == 19
