"""Parses namespace values into a dataclass, a pydantic model, or the result of a callable.

pydantic is optional, so it is only used through the application's models and never imported.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping
from typing import Any, TypeVar, cast

from ._dataclass import build
from ._frozen import freeze_model, thaw
from ._problem import issues_of
from .errors import ParseError, describe
from .prompt import PARSED

T = TypeVar("T")
Parse = Callable[[Mapping[str, Any]], T]


def parser(target: type[T] | Parse[T] | None, *, secret: bool = False) -> Parse[T]:
    """Returns a function that parses values into a `T` and raises `ParseError` on failure.

    If `secret` is set, the error omits messages from application code, which may contain values.
    """
    if target is None:
        return lambda values: cast(T, values)
    if isinstance(target, type):
        validate = getattr(target, "model_validate", None)
        if callable(validate):
            guarded = _guarded(validate, secret, copy=True)
            return lambda values: freeze_model(cast(T, guarded(values)), values)
        if dataclasses.is_dataclass(target):
            return _guarded(lambda values: cast(T, build(target, values)), secret)
    if not callable(target):
        raise TypeError("parse: must be a dataclass, a pydantic model or a callable")
    parse = cast("Parse[T]", target)
    return _guarded(parse, secret, copy=True)


def takes(target: Any, key: str) -> bool:
    """Returns whether the parse target may use the value of `key`."""
    if dataclasses.is_dataclass(target):
        return declares(target, key)
    fields = getattr(target, "model_fields", None)
    if not fields or target.model_config.get("extra") == "allow":
        return True
    aliases = [field.validation_alias for field in fields.values()]
    # A non-string alias can match several keys.
    return declares(target, key) or not all(isinstance(a, str | None) for a in aliases)


def declares(target: Any, key: str) -> bool:
    """Returns whether the parse target is a dataclass or a pydantic model with a field for `key`."""
    if dataclasses.is_dataclass(target):
        return key in [
            field.metadata.get("key", field.name) for field in dataclasses.fields(target)
        ]
    fields = getattr(target, "model_fields", None) or {}
    return key in fields or key in [field.validation_alias for field in fields.values()]


def _entry_keys(values: Mapping[str, Any]) -> dict[int, str | None]:
    keys: dict[int, str | None] = {}
    for key, value in values.items():
        # Several entries can share one string or number object, so require a unique match.
        keys[id(value)] = None if id(value) in keys else key
    return keys


def _guarded(parse: Parse[Any], secret: bool, copy: bool = False) -> Parse[Any]:
    def guarded(values: Mapping[str, Any]) -> Any:
        parser_input = thaw(values) if copy else values
        token = PARSED.set(_entry_keys(parser_input) if copy else {})
        try:
            return parse(parser_input)
        # Application code can raise any exception on an unexpected value.
        except Exception as error:  # noqa: BLE001
            detail = error.detail if isinstance(error, ParseError) else describe(error, secret)
            failure = ParseError(detail)
            failure._issues = issues_of(error, values, secret)
        finally:
            PARSED.reset(token)
        # Raise outside the handler so the traceback omits the original exception message.
        raise failure

    return guarded
