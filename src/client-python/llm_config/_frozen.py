"""Immutable dicts and lists for live config values, which are shared across an application.

They subclass `dict` and `list`, so they compare equal to the built-in types and are JSON
serializable. Deep copying or pickling produces a plain `dict` or `list`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping
from functools import reduce
from itertools import chain, repeat
from operator import getitem
from typing import Any, TypeVar

from ._json import plain

T = TypeVar("T")


def _read_only(*_: object, **__: object) -> Any:
    raise TypeError("live config values are read-only; use copy.deepcopy() to get a mutable copy")


class FrozenDict(dict[str, Any]):
    """An immutable dict."""

    __slots__ = ("entry",)
    #: The entry key, if this dict is the top-level value of an entry.
    entry: str
    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = update = _read_only

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)


class FrozenList(list[Any]):
    """An immutable list."""

    __slots__ = ()
    __setitem__ = __delitem__ = __iadd__ = __imul__ = append = clear = extend = _read_only
    insert = pop = remove = reverse = sort = _read_only

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)


def freeze(value: Any) -> Any:
    """Returns a deeply immutable version of a JSON value."""
    if type(value) is dict:
        return FrozenDict({name: freeze(item) for name, item in value.items()})
    return FrozenList(map(freeze, value)) if type(value) is list else value


def is_same(one: Any, other: Any) -> bool:
    """Compares JSON values. `==` isn't enough, because it ignores key order and `1 == True`."""
    return one is other or (bool(one == other) and repr(one) == repr(other))


def freeze_model(model: T, source: Any) -> T:
    """Freezes the lists and dicts that a pydantic model built from `source`, in place.

    Defaults, and objects that a validator looked up or added, belong to the application.
    """
    kind: Any = type(model)
    fields = vars(model)
    if getattr(kind, "__pydantic_root_model__", False):
        fields["root"] = _freeze_field(fields["root"], source)
    elif isinstance(source, dict):
        for name, field in getattr(kind, "model_fields", {}).items():
            if name in fields:
                fields[name] = _freeze_field(fields[name], _field_source(name, field, source))
    return model


def _field_source(name: str, field: Any, source: dict[str, Any]) -> Any:
    for alias in getattr(field.validation_alias, "choices", [field.validation_alias]):
        if alias is not None:
            with contextlib.suppress(LookupError, TypeError):
                return reduce(getitem, getattr(alias, "path", [alias]), source)
    return source.get(name)


def _freeze_field(value: Any, source: Any) -> Any:
    if not isinstance(source, (dict, list)):
        return value
    if hasattr(type(value), "model_fields"):
        return freeze_model(value, source)
    if type(value) is dict and isinstance(source, dict):
        return FrozenDict(
            {name: _freeze_field(item, source.get(plain(name))) for name, item in value.items()}
        )
    if type(value) in (list, tuple) and isinstance(source, list):
        items = map(_freeze_field, value, chain(source, repeat(None)))
        return FrozenList(items) if type(value) is list else tuple(items)
    return value


def entries(values: Mapping[str, Any]) -> FrozenDict:
    """Tags each frozen dict with its entry key and returns the values as a `FrozenDict`."""
    for key, value in values.items():
        if type(value) is FrozenDict:
            value.entry = key
    return FrozenDict(values)


def thaw(value: Any) -> Any:
    """Returns a mutable deep copy. Faster than `copy.deepcopy`."""
    copy: Any
    items: Any
    if isinstance(value, dict):
        copy, items = {**value}, value.items()
    elif isinstance(value, list):
        copy, items = [*value], enumerate(value)
    else:
        return value
    for index, item in items:
        if type(item) is not str:
            copy[index] = thaw(item)
    return copy


def _after_copying_all(method: Callable[..., Any]) -> Any:
    def call(self: CopyOnRead, /, *arguments: Any) -> Any:
        for key in self:
            self[key]
        return method(self, *arguments)

    return call


class CopyOnRead(dict[str, Any]):
    """Behaves like `thaw(values)`, but only copies the frozen values that are read."""

    __slots__ = ("entry_keys",)

    def __init__(self, values: Mapping[str, Any]) -> None:
        super().__init__(values)
        #: The key of each copy, by the copy's `id`.
        self.entry_keys: dict[int, str | None] = {}

    def __getitem__(self, key: str) -> Any:
        value = dict.__getitem__(self, key)
        if type(value) in (FrozenDict, FrozenList):
            value = self[key] = thaw(value)
            self.entry_keys[id(value)] = key
        return value

    def get(self, key: str, default: Any = None, /) -> Any:
        return self[key] if key in self else default  # noqa: SIM401

    def __iter__(self) -> Iterator[str]:
        # Without this override, `dict(self)` and `**self` would bypass `__getitem__`.
        return super().__iter__()

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)

    items, values = _after_copying_all(dict.items), _after_copying_all(dict.values)
    pop, popitem = _after_copying_all(dict.pop), _after_copying_all(dict.popitem)
    setdefault = _after_copying_all(dict.setdefault)
