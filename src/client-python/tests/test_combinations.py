"""Tests for live configs that have more rollout combinations than they can cache."""

from __future__ import annotations

from dataclasses import field, make_dataclass
from typing import Any
from unittest.mock import Mock

import pytest
from pydantic import ValidationInfo, create_model, field_validator, model_validator

from llm_config import LiveConfig, LiveTenants, ParseError, Prompt, _dataclass, _frozen
from llm_config._parse import parser

NUMBERS = [f"n{index}" for index in range(20)]
FIELDS: Any = {**dict.fromkeys(NUMBERS, int), "greet": Prompt}
MODEL_FIELDS: Any = {name: (kind, ...) for name, kind in FIELDS.items()}
Limits = make_dataclass("Limits", [("rpm", int)])


def values_with(rollouts: int) -> dict[str, Any]:
    values = {**dict.fromkeys(NUMBERS, 0), "greet": {"messages": []}, "limits": {"rpm": 1}}
    rollout = {"value": 1, "from": 1, "share": 50}
    return values | {f"rollout/{key}": rollout for key in NUMBERS[:rollouts]}


def exclusive(config: Any) -> Any:
    if config.n0 and config.n1:
        raise ValueError("n0 and n1 are mutually exclusive")
    return config


def add_n0(value: int, info: ValidationInfo) -> Any:
    return value + info.data["n0"]


def modify_fields(config: Any) -> None:
    config.limits.rpm += config.n0
    if config.n1 and config.n2:
        config.greet.model = "large"
    if config.n3 and config.n4:
        config.greet.params["seed"] = 1


def modify_input(values: Any) -> Any:
    {**values}["limits"]["rpm"] += values.pop("n0")
    return values


def dataclass_with(post_init: Any = None, *extra: Any, **options: Any) -> Any:
    namespace = {"__post_init__": post_init} if post_init else {}
    return make_dataclass("Config", [*FIELDS.items(), *extra], namespace=namespace, **options)


def model_with(**validators: Any) -> Any:
    return create_model("Config", __validators__=validators, **MODEL_FIELDS)


@pytest.mark.parametrize(
    "parse",
    [
        dataclass_with(None, ("absent", int, 3)),
        dataclass_with(None, ("computed", list, field(init=False, default_factory=list))),
        dataclass_with(exclusive, frozen=True),
        dataclass_with(exclusive, slots=True),
        dataclass_with(modify_fields, ("limits", Limits)),
        model_with(),
        model_with(check=model_validator(mode="after")(exclusive)),
        model_with(check=field_validator("n1")(add_n0)),
        modify_input,
    ],
)
def test_matches_a_full_parse(parse: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Prompt, "__eq__", lambda one, other: one.request() == other.request())
    values = values_with(10)
    with LiveConfig(values, "n", parse=parse) as live, LiveConfig(values, "n") as raw:
        for user, actual in enumerate([live.value_for(user) for user in range(400)]):
            try:
                expected = parser(parse)(raw.values_for(user))
            except ParseError:
                expected = live.value
            assert actual == expected


@pytest.mark.parametrize("rollouts", [9, 20])
@pytest.mark.parametrize(
    "parse",
    [dataclass_with(), dataclass_with(lambda _: None), model_with(), lambda values: values["n0"]],
)
def test_unchanged_values_are_not_converted_again(
    parse: Any, rollouts: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    with LiveConfig(values_with(rollouts), "n", parse=parse) as live:
        for user in range(50):
            live.value_for(user)
        copy, convert = Mock(wraps=_frozen.thaw), Mock(wraps=_dataclass._value)
        monkeypatch.setattr(_frozen, "thaw", copy)
        monkeypatch.setattr(_dataclass, "_value", convert)
        for user in range(1000):
            live.value_for(user)
        assert (copy.call_count, convert.call_count) == (0, 0)
        assert len(live._snapshots().variants) == 256


def test_only_the_conflicting_rollouts_are_rejected() -> None:
    with LiveConfig(values_with(10), "n", parse=dataclass_with(exclusive)) as live:
        for user in range(100):
            live.value_for(user)
        live.replace_values(values_with(10) | {"unrelated": 1})
        assert [each["key"] for each in live._report()["rejected_rollouts"]] == ["n0", "n1"]


@pytest.mark.parametrize("has_tenants", [False, True])
def test_report_is_consistent_if_a_read_finds_a_conflict_meanwhile(
    has_tenants: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    values, parse = values_with(2), dataclass_with(exclusive)
    live: Any = LiveConfig(values, "n", parse=parse)
    if has_tenants:
        live = LiveTenants({"n": values}, "t/*,n", parse=parse)
    tenant = ["x"] if has_tenants else []

    def rejections_then_read(*arguments: Any) -> Any:
        found = rejections(*arguments)
        # Reads take no lock, so another thread can make them at this point.
        for user in range(100):
            live.value_for(*tenant, user)
        return found

    with live:
        rejections = live._table.rejections
        monkeypatch.setattr(live._table, "rejections", rejections_then_read)
        reports = [live._report(), live._report()]
    # Nodes find the entries to fix from the problem, so it must be sent together with the list.
    problems = [bool(each.get("problem") or each.get("rejections")) for each in reports]
    assert problems == ["rejected_rollouts" in each for each in reports] == [False, True]
