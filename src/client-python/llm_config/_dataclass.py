"""Builds dataclasses from JSON values. Fields map to keys, and nested dataclasses to objects.

Types are checked but not coerced, except that integers are accepted for `float`, and types that
JSON cannot represent (dates, paths, sets, enums, prompts) are converted. Unknown keys are ignored,
so adding a key does not break older applications.
"""

from __future__ import annotations

import dataclasses
import functools
import types
import typing
from collections.abc import Callable, Mapping, Sequence
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from ._frozen import FrozenDict, FrozenList, thaw
from .errors import ParseError, describe
from .prompt import WRONG, Prompt

#: Types that are represented as JSON strings.
FROM_STRING: Mapping[Any, Callable[[str], Any]] = {
    datetime: lambda text: datetime.fromisoformat(text.replace("Z", "+00:00")),
    date: date.fromisoformat,
    Path: Path,
}
WRAPPERS = ("Annotated", "NotRequired", "ReadOnly", "Required")
LISTS = (list, tuple, set, frozenset, Sequence)
#: A field with its key, its type and whether it is optional.
Field = tuple["dataclasses.Field[Any]", Any, Any, bool]

# Cached because `typing` introspection is slow and a listing calls these thousands of times.
_origin: Callable[[Any], Any] = functools.cache(typing.get_origin)
_arguments: Callable[[Any], tuple[Any, ...]] = functools.cache(typing.get_args)


class TypeMismatch(ParseError):
    """A value does not match its type.

    `kind` describes the mismatch without quoting values. `reason` may add detail and quote values.
    """

    def __init__(self, path: str, kind: str, reason: str = "") -> None:
        super().__init__(f"{path}: {reason or kind}")
        self.path = path
        self.kind = kind


def build(target: Any, values: Any, path: str = "") -> Any:
    """Builds a `target` dataclass. Raises `ParseError` with the path of any invalid value."""
    if not isinstance(values, Mapping):
        raise TypeMismatch(path or "the namespace", f"must be an object, not {_name(values)}")
    return target(**arguments_of(fields_of(target), values, path))


def arguments_of(fields: list[Field], values: Mapping[str, Any], path: str = "") -> dict[str, Any]:
    """Converts the values of `fields` to constructor arguments."""
    arguments: dict[str, Any] = {}
    for field, key, hint, optional in fields:
        if key in values:
            value = values[key]
            if type(value) is not hint and not (optional and value is None):
                value = _value(hint, value, f"{path}.{key}" if path else str(key))
            arguments[field.name] = value
        elif "absent" in field.metadata:
            arguments[field.name] = field.metadata["absent"]
        elif field.default_factory is not dataclasses.MISSING:
            arguments[field.name] = field.default_factory()
        elif field.default is dataclasses.MISSING:
            raise TypeMismatch(f"{path}.{key}".removeprefix("."), "missing required field")
    return arguments


@functools.cache
def fields_of(target: Any) -> list[Field]:
    """Returns the fields that the constructor of a dataclass accepts."""
    fields = []
    hints = typing.get_type_hints(target)
    for field in dataclasses.fields(target):
        if field.init:
            hint = hints[field.name]
            is_union = _origin(hint) in (typing.Union, types.UnionType)
            others = [kind for kind in _arguments(hint) if kind is not type(None)]
            optional = is_union and len(others) == 1
            key = field.metadata.get("key", field.name)
            fields.append((field, key, others[0] if optional else hint, optional))
    return fields


def _value(hint: Any, value: Any, path: str) -> Any:
    if hint is Any or hint is type(value) or type(hint) is TypeVar:
        return value
    origin = _origin(hint)
    if origin is typing.Union or origin is types.UnionType:
        return _union(hint, value, path)
    if origin is typing.Literal:
        if any(value == choice and type(value) is type(choice) for choice in _arguments(hint)):
            return value
        raise TypeMismatch(path, "not an allowed value", f"must be one of {_arguments(hint)}")
    if origin is not None:
        return _generic(origin, _arguments(hint), value, path)
    if hint in LISTS and hint is not list:
        return _generic(hint, (Any, ...), value, path)
    if dataclasses.is_dataclass(hint):
        return build(hint, value, path)
    if hasattr(hint, "__required_keys__"):
        return _typed_dict(hint, value, path)
    return _scalar(hint, value, path)


def _scalar(hint: Any, value: Any, path: str) -> Any:
    """Converts a value to a type that has no type arguments or fields."""
    reason = ""
    convert: Any = None
    if isinstance(value, str) and hint in FROM_STRING:
        convert = FROM_STRING[hint]
    elif hint is Prompt:
        convert, reason = Prompt, WRONG
    elif isinstance(hint, type) and issubclass(hint, Enum):
        convert, reason = hint, f"must be one of {[choice.value for choice in hint]}"
    elif hasattr(hint, "model_validate"):
        convert = partial(_validate, hint)
    if convert is not None:
        try:
            return convert(value)
        except ParseError as error:
            reason = reason or error.detail
        except (TypeError, ValueError):
            pass
        raise TypeMismatch(path, f"invalid {hint.__name__}", reason or _mismatch(hint, value))
    if hint is None or hint is type(None):
        matches = value is None
    elif hint in (int, float, Decimal):
        matches = isinstance(value, (int, hint)) and not isinstance(value, bool)
        value = hint(value) if matches else value
    else:
        matches = isinstance(value, hint) if isinstance(hint, type) else True
    if not matches:
        raise TypeMismatch(path, _mismatch(hint, value))
    return value


def _mismatch(hint: Any, value: Any) -> str:
    return f"must be {getattr(hint, '__name__', hint)}, not {_name(value)}"


def _validate(model: Any, value: Any) -> Any:
    try:
        return model.model_validate(thaw(value))
    except ValueError as error:
        raise ParseError(describe(error, secret=True)) from None


def _typed_dict(hint: Any, value: Any, path: str) -> Any:
    if not isinstance(value, Mapping):
        raise TypeMismatch(path, f"must be an object, not {_name(value)}")
    types_, required = _typed_dict_fields(hint)
    missing = required - value.keys()
    if missing:
        raise TypeMismatch(f"{path}.{min(missing)}", "missing required field")
    converted = {
        name: _value(types_.get(name, Any), item, f"{path}.{name}") for name, item in value.items()
    }
    return FrozenDict(converted) if type(value) is FrozenDict else converted


@functools.cache
def _typed_dict_fields(typed_dict: Any) -> tuple[dict[str, Any], set[str]]:
    """Returns the field types of a `TypedDict` and the names of its required fields."""
    types_, required = {}, set(typed_dict.__required_keys__)
    for name, hint in typing.get_type_hints(typed_dict, include_extras=True).items():
        # Compare by name, because typing_extensions defines its own versions of these wrappers.
        while (form := getattr(_origin(hint), "__name__", "")) in WRAPPERS:
            if form == "NotRequired":
                required.discard(name)
            hint = _arguments(hint)[0]
        types_[name] = hint
    return types_, required


def _union(hint: Any, value: Any, path: str) -> Any:
    reasons = []
    for variant in _arguments(hint):
        try:
            return _value(variant, value, path)
        except ParseError as error:
            reasons.append(error.detail)
    mismatch = TypeMismatch(path, "does not match any type in the union")
    mismatch.detail = "; or ".join(reasons)
    raise mismatch


def _generic(origin: Any, arguments: tuple[Any, ...], value: Any, path: str) -> Any:
    if origin in LISTS and (origin is not tuple or arguments[1:] == (...,)):
        if not isinstance(value, list):
            raise TypeMismatch(path, f"must be a list, not {_name(value)}")
        items = [_value(arguments[0], item, f"{path}[{index}]") for index, item in enumerate(value)]
        make: Any = type(value) if origin in (list, Sequence) else origin
        try:
            return make(items)
        except TypeError:
            raise TypeMismatch(path, "set items must be hashable") from None
    if origin in (dict, Mapping):
        if not isinstance(value, Mapping):
            raise TypeMismatch(path, f"must be an object, not {_name(value)}")
        converted = {
            name: _value(arguments[1], item, f"{path}.{name}") for name, item in value.items()
        }
        return FrozenDict(converted) if type(value) is FrozenDict else converted
    raise TypeMismatch(path, f"{origin} is not supported in a dataclass; use a callable")


def _name(value: Any) -> str:
    names = {type(None): "null", FrozenDict: "dict", FrozenList: "list"}
    return names.get(type(value), type(value).__name__)
