"""Tests for live config state: parsing, immutability and rollouts."""

from __future__ import annotations

import copy
import json
import pickle
import traceback
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal
from enum import Enum
from functools import partial
from pathlib import Path
from typing import Any, Literal

import anyio
import pytest
from pydantic import BaseModel, Field, SecretStr, ValidationInfo, field_validator
from typing_extensions import NotRequired, TypedDict

from llm_config import AsyncLiveConfig, LiveConfig, ParseError, Prompt
from llm_config._parse import parser
from llm_config._share import Candidate, bucket, is_rollout, target_text

from .fake import Cluster, until


@dataclass
class Limits:
    rpm: int


@dataclass
class Settings:
    model: str
    temperature: float = 0.5
    limits: Limits | None = None
    fallbacks: list[str] = field(default_factory=list)
    mode: Literal["chat", "embed"] = field(default="chat", metadata={"key": "model-mode"})


class Model(BaseModel):
    model: str
    temperature: float = 0.5


class Account(BaseModel):
    key: SecretStr
    limit: int
    mode: Literal["a", "b"] = "a"

    @field_validator("limit")
    @classmethod
    def check(cls, limit: int, info: ValidationInfo) -> int:
        if limit < 0:
            raise ValueError(f"{info.data['key'].get_secret_value()} is blocked")
        return limit


@dataclass
class Plain:
    key: str
    limit: int

    def __post_init__(self) -> None:
        if self.limit < 0:
            raise ValueError(f"{self.key} is blocked")


def shout(values: Any) -> Any:
    if values.get("limit") != 1:
        raise LookupError(values)
    return values


SHOUT_LINE = shout.__code__.co_firstlineno + 2


@pytest.mark.parametrize("parse", [Account, Plain, shout])
@pytest.mark.parametrize("bad", [None, -1, "sk-canary"])
def test_errors_never_contain_revealed_secrets(
    nodes: Cluster, caplog: pytest.LogCaptureFixture, parse: Any, bad: Any
) -> None:
    def validate(state: Any) -> None:
        Account.model_validate({"key": state.values["key"]})

    nodes.put_many("n", {"key": "sk-canary", "limit": 1})
    client = nodes.connect()
    with client.live("n", parse=parse, reveal=True, on_change=validate) as live:
        nodes.put("n", "limit", bad)
        error = until(lambda: live.last_error, "the error")
    with pytest.raises(ParseError) as caught:
        client.live("n", parse=parse, reveal=True).__enter__()
    assert "callback raised an exception" in caplog.text
    texts = [caplog.text, str(error), *traceback.format_exception(caught.value)]
    chain: BaseException | None = caught.value
    while chain is not None:
        texts.append(repr(chain))
        chain = chain.__cause__ or chain.__context__
    assert not [text for text in texts if "canary" in text]
    if parse is shout:
        assert caught.value.detail == f"LookupError in shout, line {SHOUT_LINE} of test_view.py"
    if parse is Plain and bad == -1:
        assert caught.value.detail.startswith("ValueError in __post_init__, line ")
    if parse is not shout and bad != -1:
        assert "limit: " in str(error), "error must include the path"


def test_shared_rollout_vectors() -> None:
    vectors = json.loads((Path(__file__).parents[2] / "values/vectors.json").read_text())
    for key, target, expected in vectors["buckets"]:
        assert bucket(key, target) == expected
    taken = vectors["taken"]
    candidate = Candidate(taken["key"], None, taken["share"])
    assert sum(candidate.takes(f"u{n}") for n in range(taken["of"])) == taken["count"]
    assert all(map(is_rollout, vectors["rollouts"]))
    assert not any(map(is_rollout, vectors["others"]))


def test_users_outside_a_rollout_share_the_default_value() -> None:
    for parse, value, share in (None, "b", 0), (Settings, "b", 0), (Settings, 7, 100):
        values = {"model": "a", "rollout/model": {"value": value, "from": 1, "share": share}}
        with LiveConfig(values, "n", parse=parse) as live:
            assert live.value_for("user-1") is live.value
            assert parse or id(live.value) == id(live.values)


def test_incompatible_rollouts_are_parsed_once() -> None:
    states: list[Any] = []

    def parse(values: Any) -> Any:
        states.append(values)
        if values == {"a": 2, "b": 2}:
            raise ValueError(values)
        return values

    rollout = {"value": 2, "from": 1, "share": 100}
    values = {"a": 1, "b": 1, "rollout/a": rollout, "rollout/b": rollout}
    with LiveConfig(values, "n", parse=parse) as live:
        for _ in range(3):
            assert live.value_for("user-1") == {"a": 1, "b": 1}
            assert live.snapshot_for("user-1").variant("a") == "base@1"
    assert len(states) == 4, "expected the stable state, each rollout, and their combination"


@dataclass
class Shared:
    limits: dict[str, int]
    tools: list[Any] = field(default_factory=list)


@pytest.mark.parametrize("parse", [None, Shared])
def test_values_are_immutable(nodes: Cluster, parse: Any) -> None:
    def changes(container: Any) -> list[Callable[[], Any]]:
        if isinstance(container, dict):
            return [
                partial(container.__setitem__, "rpm", 2),
                partial(container.__delitem__, "rpm"),
                partial(container.__ior__, {}),
                partial(container.pop, "rpm"),
                partial(container.setdefault, "rpm", 2),
                partial(container.update, rpm=2),
                container.popitem,
                container.clear,
            ]
        return [
            partial(container.__setitem__, 0, 2),
            partial(container.__delitem__, 0),
            partial(container.__iadd__, [1]),
            partial(container.__imul__, 2),
            partial(container.append, 1),
            partial(container.extend, [1]),
            partial(container.insert, 0, 1),
            partial(container.remove, 1),
            container.pop,
            container.reverse,
            container.sort,
            container.clear,
        ]

    content = {"limits": {"rpm": 1}, "tools": [{"name": "mail"}]}
    nodes.put_many("n", content)
    with nodes.connect().live("n", parse=parse) as live:
        values = live.values if parse is None else vars(live.value)
        objects = [values["limits"], values["tools"], values["tools"][0], live.values]
        for change in [change for container in objects for change in changes(container)]:
            with pytest.raises(TypeError, match="deepcopy"):
                change()
        assert values == live.values == content
        assert json.loads(json.dumps(live.values)) == content
        assert isinstance(live.values["limits"], dict)
        for copied in (
            copy.deepcopy(live.snapshot).values,
            pickle.loads(pickle.dumps(live.snapshot)).values,
            copy.deepcopy(live.values),
        ):
            copied["tools"][0]["name"] = "x"
            assert type(copied["tools"]) is list
        assert values == content


def test_application_objects_stay_mutable() -> None:
    class Region(BaseModel):
        calls: list[int]

    own_stats: dict[str, int] = {}
    own_region = Region(calls=[])

    @dataclass
    class WithDefault:
        stats: Any = field(default_factory=lambda: own_stats)

    class WithLookup(BaseModel):
        region: Any
        stats: Any = Field(default_factory=lambda: own_stats)

        @field_validator("region")
        @classmethod
        def look_up(cls, name: str) -> Region:
            return own_region

    parsers: list[Any] = [WithDefault, WithLookup, lambda _: WithDefault()]
    for parse in parsers:
        with LiveConfig({"region": "eu"}, "n", parse=parse) as live:
            assert live.value.stats is own_stats
    assert type(own_region.calls) is list


def test_pydantic_fields_are_immutable() -> None:
    class Limits(BaseModel):
        models: list[str]

    class Chat(BaseModel, frozen=True):
        fallbacks: list[str]
        limits: dict[str, Limits]

    values = {"fallbacks": ["a", "b"], "limits": {"eu": {"models": ["c"]}}}
    with LiveConfig(values, "n", parse=Chat) as live:
        for shared in (live.value.fallbacks, live.value.limits["eu"].models):
            with pytest.raises(TypeError, match="deepcopy"):
                shared.pop()
        copy = live.value.model_copy(deep=True)
        copy.fallbacks.pop()
        assert live.value.model_dump() == values == json.loads(live.value.model_dump_json())


def test_parse_callable_receives_a_copy(nodes: Cluster) -> None:
    def parse(values: Any) -> Any:
        values["tools"].append(1)
        return values

    nodes.put("n", "tools", [])
    with nodes.connect().live("n", parse=parse) as live:
        assert live.value == {"tools": [1]}
        assert live.values == {"tools": []}


@pytest.mark.parametrize("rollout", [False, True])
def test_validates_target_type(nodes: Cluster, rollout: bool) -> None:
    nodes.put("n", "k", "old")
    if rollout:
        nodes.put("n", "rollout/k", {"value": "new", "from": 1, "share": 100})
    new = "new" if rollout else "old"
    user = uuid.uuid4()
    with nodes.connect().live("n") as live:
        for target in ("u", "", "\ud800", 42, 4.5, Decimal(7), user):
            assert live.values_for(target) == live.value_for(target) == {"k": new}
        assert live.values_for(None) == {"k": "old"}
        for invalid in (True, b"u", ["u"], object()):
            with pytest.raises(TypeError, match="target"):
                live.value_for(invalid)
    assert target_text(42) == "42"
    assert target_text(user) == str(user)


def test_dataclass_errors_include_path() -> None:
    parse = parser(Settings)
    good = {"model": "m", "temperature": 1, "limits": {"rpm": 5}, "model-mode": "embed", "new": 1}
    assert parse(good) == Settings("m", 1.0, Limits(5), [], "embed")
    cases: list[tuple[dict[str, Any], str]] = [
        ({}, "model: missing required field"),
        ({"model": 1}, "model: must be str, not int"),
        ({"model": "m", "temperature": "hot"}, "temperature: must be float, not str"),
        ({"model": "m", "temperature": True}, "temperature: must be float, not bool"),
        ({"model": "m", "limits": {"rpm": 1.5}}, r"limits\.rpm: must be int, not float"),
        ({"model": "m", "fallbacks": ["a", None]}, r"fallbacks\[1\]: must be str, not null"),
        ({"model": "m", "fallbacks": "a"}, "fallbacks: must be a list"),
        ({"model": "m", "model-mode": "x"}, "model-mode: must be one of"),
    ]
    for bad, pattern in cases:
        with pytest.raises(ParseError, match=pattern):
            parse(bad)
    with pytest.raises(TypeError, match="parse"):
        parser(3)  # type: ignore[arg-type]


class Mode(Enum):
    CHAT = "chat"
    EMBED = "embed"


class Retries(TypedDict):
    count: int
    codes: NotRequired[set[int]]


@dataclass
class Rich:
    greet: Prompt = field(metadata={"key": "prompt/greet"})
    mode: Mode
    tools: frozenset[str]
    since: date
    directory: Path
    retries: Retries
    limits: Model | None = None


def test_dataclass_converts_non_json_types(nodes: Cluster) -> None:
    content: dict[str, Any] = {
        "prompt/greet": {"messages": [{"role": "user", "content": "Hi {{name}}"}]},
        "mode": "chat",
        "tools": ["mail", "mail"],
        "since": "2026-01-31",
        "directory": "/var/cache",
        "retries": {"count": 3, "codes": [429, 503]},
        "limits": {"model": "m"},
    }
    nodes.put_many("n", content)
    with nodes.connect().live("n", parse=Rich) as live:
        value = live.value
        assert value.greet.request(name="Ada")["messages"][0]["content"] == "Hi Ada"
        assert (value.mode, value.tools) == (Mode.CHAT, {"mail"})
        assert (value.since, value.directory) == (date(2026, 1, 31), Path("/var/cache"))
        assert value.retries == {"count": 3, "codes": {429, 503}}
        assert value.limits == Model(model="m")
    parse = parser(Rich)
    for key, invalid, pattern in [
        ("prompt/greet", {"messages": 1}, "prompt/greet: a prompt must be"),
        ("mode", "x", r"mode: must be one of \['chat', 'embed'\]"),
        ("tools", [[]], "tools.*list"),
        ("since", "yesterday", "since: must be date"),
        ("directory", 1, "directory: must be Path"),
        ("retries", {"codes": []}, "retries.count: missing required field"),
        ("retries", {"count": "x"}, "retries.count: must be int"),
        ("limits", {}, "limits: model: Field required"),
    ]:
        with pytest.raises(ParseError, match=pattern):
            parse({**content, key: invalid})


def test_async_live_config_with_fixed_values(backend: str) -> None:
    async def main() -> None:
        async with AsyncLiveConfig({"k": 1}, "n") as live:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(live.wait_for_revision, 2, 5)
                await anyio.wait_all_tasks_blocked()
                live.replace_values({"k": 2})
            assert live.values_for("u") == {"k": 2}

    anyio.run(main, backend=backend)
