"""Tests for JSON encoding and client-side validation of options, endpoints and tokens."""

from __future__ import annotations

import json
import pickle
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from llm_config import (
    TLS,
    Client,
    Closed,
    InvalidOption,
    LlmConfigError,
    NotSent,
    Options,
    OutcomeUnknown,
    ParseError,
    Prompt,
    Unauthenticated,
    VersionConflict,
    _json,
)
from llm_config._api import _segment
from llm_config._core import BACKOFF_MAX, WAIT_MAX, backoff, retry_after
from llm_config._nodes import LEARNED_MAX, Nodes, parse
from llm_config._token import REPLICATION_DELAY, Bearer

from .fake import Cluster, Reply

JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(st.characters(exclude_categories=["Cs"])),
    lambda inner: (
        st.lists(inner) | st.dictionaries(st.text(st.characters(exclude_categories=["Cs"])), inner)
    ),
    max_leaves=20,
)


@given(JSON)
def test_json_round_trip(value: Any) -> None:
    assert _json.loads(_json.dumps(value)) == value


@given(st.decimals(allow_nan=False, allow_infinity=False))
def test_decimal_round_trip(number: Decimal) -> None:
    back = _json.loads(_json.dumps([number, 10**40]), Decimal)
    assert Decimal(back[0]) == number
    assert back[1] == 10**40


def test_request_preserves_number_precision(nodes: Cluster) -> None:
    client = nodes.connect(parse_float=Decimal)
    client.set("n", "k", {"price": Decimal("1.10"), "big": 10**30})
    assert b'{"price":1.10,"big":1000000000000000000000000000000}' in nodes.writes()[0].body


def test_parse_float_applies_to_candidate_but_not_percentages(nodes: Cluster) -> None:
    rollout = {
        **{"namespace": "n", "key": "k", "environment": "base", "state": "running"},
        **{"value": 0.1, "percent": 0.1, "steps": [0.1, 0.2], "next_percent": 0.2, "abort_on": []},
        **dict.fromkeys(["id", "version", "revision"], 1),
        **dict.fromkeys(["reason", "comment", "started_by", "updated_by"], ""),
        **dict.fromkeys(["started_at", "updated_at"], "2026-01-31T12:00:00Z"),
        **dict.fromkeys(["every_seconds", "bake_seconds", "next_at", "promoted_version"]),
    }
    nodes.script(lambda request: Reply(200, rollout) if "/rollouts/" in request.path else None)
    result = nodes.connect(parse_float=Decimal).get_rollout("n", "k")
    assert result.value == Decimal("0.1")
    assert (result.percent, result.steps, result.next_percent) == (0.1, (0.1, 0.2), 0.2)


def test_unserializable_value_sends_no_request(nodes: Cluster) -> None:
    with pytest.raises(TypeError):
        nodes.connect().set("n", "k", object())
    assert not nodes.requests


def test_serialization_error_includes_path() -> None:
    loop: list[Any] = []
    loop.append(loop)
    cases: list[tuple[Any, str]] = [
        ({"a": [1, {1}]}, r"value\.a\[1\]: set"),
        ({"a": float("nan")}, r"value\.a: nan"),
        ({"a": Decimal("Infinity")}, r"value\.a: Infinity"),
        ({1: 2}, "keys must be str, not int"),
        ("\ud800", "surrogate"),
        (loop, "nested too deeply"),
    ]
    for value, pattern in cases:
        with pytest.raises((TypeError, ValueError), match=pattern):
            _json.dumps(value)
    with pytest.raises(ValueError, match="NaN"):
        _json.loads("NaN")


def test_parses_endpoints() -> None:
    assert parse("http://node-1:8080/") == ("http", "node-1:8080")
    assert parse("[::1]:80") == (None, "[::1]:80")
    bare = "node http://n:0 ftp://node:1 node:x node:1/path a@node:1 :5 node:0 node:1? node:99999"
    for bad in ["", "no de:1", *bare.split()]:
        with pytest.raises(InvalidOption, match="endpoints"):
            parse(bad)
    with pytest.raises(InvalidOption, match="at least one"):
        Client([])


def test_rejects_mixed_tls_and_plaintext() -> None:
    assert not Nodes(["http://a:1", "b:1"], False, 60).tls
    nodes = Nodes(["https://a:1", "b:1"], False, 60)
    assert {nodes.url(nodes.pick(False)) for _ in range(4)} == {"https://a:1", "https://b:1"}
    for endpoints, tls in [(["https://a:1", "http://b:1"], False), (["http://b:1"], True)]:
        with pytest.raises(InvalidOption, match="http://b:1 cannot be used with TLS"):
            Nodes(endpoints, tls, 60)


def test_invalid_tls_file_error_includes_option(tmp_path: Path) -> None:
    bad = tmp_path / "bad.pem"
    bad.write_text("x")
    for tls, pattern in [
        (TLS(ca_file=bad), "ca_file"),
        (TLS(ca_file=tmp_path / "none"), "ca_file"),
        (TLS(certificate_file=bad), "certificate_file"),
        (TLS(key_file=bad), "requires certificate_file"),
    ]:
        with pytest.raises(InvalidOption, match=pattern):
            Client("https://a:1", tls=tls)


def test_validates_options() -> None:
    for bad in [0, -1, float("nan"), float("inf"), True, "1"]:
        with pytest.raises(InvalidOption, match="timeout"):
            Options(endpoints="a:1", timeout=bad)  # type: ignore[arg-type]
    with pytest.raises(InvalidOption, match="token_file"):
        Options(endpoints="a:1", token="x", token_file="y")
    assert list(Options(endpoints="a:1, b:1,").endpoints) == ["a:1", " b:1"]


def test_names_are_percent_encoded() -> None:
    assert _segment("key", "a/b:c%é") == "a%2Fb%3Ac%25%C3%A9"


def test_token_is_validated_and_redacted() -> None:
    for bad in ["", "a b", "a\nb", "ü"]:
        with pytest.raises(InvalidOption, match="token"):
            Bearer(bad, None)
    bearer = Bearer("lcm_secret", None)
    options = Options(endpoints="a:1", token="lcm_secret")
    assert "secret" not in f"{bearer!r} {bearer.current()!r} {options!r}"
    assert bearer.current().header == "Bearer lcm_secret"


AUTH_ERROR = Unauthenticated("UNAUTHENTICATED", "unknown")


def test_rejected_token_is_retried_once_and_reloaded(tmp_path: Path) -> None:
    file = tmp_path / "token"
    file.write_text("one\n")
    bearer = Bearer(None, file)
    first = bearer.current()
    assert bearer.rejected(first, AUTH_ERROR) == REPLICATION_DELAY
    assert bearer.rejected(first, AUTH_ERROR) is None
    file.write_text("two\n")
    assert bearer.rejected(first, AUTH_ERROR) == 0.0
    second = bearer.current()
    assert second.header == "Bearer two"
    bearer.accepted(second)
    assert bearer.rejected(second, AUTH_ERROR) is None
    file.write_text("")  # simulate a partially replaced file
    assert bearer.rejected(second, AUTH_ERROR) is None
    assert bearer.current().header == "Bearer two"
    with pytest.raises(InvalidOption, match="none"):
        Bearer(None, tmp_path / "none")
    (tmp_path / "large").write_bytes(b"x" * 20_000)
    with pytest.raises(InvalidOption, match="20000 bytes"):
        Bearer(None, tmp_path / "large")


def make_nodes(*endpoints: str) -> Nodes:
    return Nodes(endpoints, False, 60)


def test_reads_rotate_and_writes_follow_the_leader() -> None:
    nodes = make_nodes("a:1", "b:1")
    assert {nodes.pick(False).address for _ in range(2)} == {"a:1", "b:1"}
    nodes.discovered([(1, "a:1"), (3, "c:1")], 3)
    assert nodes.pick(True).address == "c:1"
    assert {nodes.pick(False).address for _ in range(6)} == {"a:1", "b:1"}


def test_endpoint_id_is_learned_from_response() -> None:
    nodes = make_nodes("a:1", "b:1")
    node = next(n for n in (nodes.pick(False) for _ in range(4)) if n.address == "b:1")
    nodes.responded(node, 2, 2)
    assert nodes.pick(True) is node
    # The same node under a different address is not added twice.
    nodes.discovered([(2, "10.0.0.2:1")], 2)
    assert nodes.addresses() == ["a:1", "b:1"]


def test_learned_addresses_are_limited_validated_and_replaced() -> None:
    nodes = make_nodes("a:1")
    nodes.discovered([(n, f"n{n}:1") for n in range(1, 100)], 5)
    assert len(nodes.addresses()) == 1 + LEARNED_MAX
    nodes.discovered([(1, "https://x:1"), (2, "x" * 600 + ":1"), (3, "bad")], None)
    assert len(nodes.addresses()) == 1 + LEARNED_MAX, "a list with no valid members must be ignored"
    nodes.discovered([(7, "seven:1")], 7)
    assert nodes.addresses() == ["a:1", "seven:1"]


def test_skips_unresponsive_leader_despite_hints() -> None:
    nodes = make_nodes("a:1")
    nodes.discovered([(3, "c:1")], 3)
    leader = nodes.pick(True)
    nodes.silent(leader)
    nodes.responded(nodes.pick(False), 1, 3)
    assert nodes.pick(True).address == "a:1"
    nodes.responded(leader, 3, 3)
    assert nodes.pick(True) is leader


def test_retry_delays_are_bounded() -> None:
    assert all(0 <= backoff(failures) <= BACKOFF_MAX for failures in range(2000))
    assert retry_after({"retry-after": "2"}) == 2.0
    assert retry_after({"retry-after": "1e99"}) == WAIT_MAX
    assert retry_after({"retry-after": "-5"}) == 0.0
    for bad in [{}, {"retry-after": "x"}, {"retry-after": "Wed, 21 Oct 2015 07:28:00 GMT"}]:
        assert retry_after(bad) is None


def test_shared_prompt_vectors() -> None:
    for case in json.loads((Path(__file__).parents[2] / "values/prompts.json").read_text()):
        prompt = Prompt(case["prompt"])
        if "error" in case:
            with pytest.raises(ParseError) as error:
                prompt.request(**case["values"])
            assert error.value.detail == case["error"]
        else:
            assert prompt.request(**case["values"]) == case["request"]
    with pytest.raises(ParseError):
        Prompt({"messages": "hi"})


def test_errors_are_picklable() -> None:
    conflict = VersionConflict(
        "VERSION_CONFLICT", "words", status=409, extensions={"current_version": 3}
    )
    restored = pickle.loads(pickle.dumps(conflict))
    assert (type(restored), str(restored)) == (VersionConflict, str(conflict))
    assert (restored.current_version, restored.status) == (3, 409)
    for error in (OutcomeUnknown("lost", "key"), NotSent("why", "NO_LEADER", write=False)):
        copy = pickle.loads(pickle.dumps(error))
        assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


def test_closed_extends_base_error() -> None:
    assert issubclass(Closed, LlmConfigError)


def test_package_has_py_typed_marker() -> None:
    assert Path(_json.__file__).with_name("py.typed").exists()
