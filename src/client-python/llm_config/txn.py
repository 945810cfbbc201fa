"""Transactions: comparisons, then one of two lists of operations, all or nothing."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from .errors import InvalidOption


def _without_none(**members: Any) -> dict[str, Any]:
    return {name: value for name, value in members.items() if value is not None}


class Ops:
    """A list of operations; each method returns the list itself. At most 128."""

    def __init__(self) -> None:
        self._ops: list[dict[str, Any]] = []

    def set(
        self,
        namespace: str,
        key: str,
        value: Any,
        *,
        env: str | None = None,
        secret: bool | None = None,
        description: str | None = None,
        tags: Sequence[str] | None = None,
        comment: str | None = None,
        expected_version: int | None = None,
    ) -> Ops:
        """Creates or changes an entry."""
        members = _without_none(
            env=env,
            secret=secret,
            description=description,
            tags=None if tags is None else list(tags),
            comment=comment,
            expected_version=expected_version,
        )
        return self._add("set", namespace, key, value=value, **members)

    def delete(
        self,
        namespace: str,
        key: str,
        *,
        env: str | None = None,
        comment: str | None = None,
        expected_version: int | None = None,
    ) -> Ops:
        """Deletes an entry."""
        members = _without_none(env=env, comment=comment, expected_version=expected_version)
        return self._add("delete", namespace, key, **members)

    def get(self, namespace: str, key: str, *, env: str | None = None) -> Ops:
        """Reads an entry within the transaction."""
        return self._add("get", namespace, key, **_without_none(env=env))

    def _add(self, op: str, namespace: str, key: str, **members: Any) -> Ops:
        self._ops.append({"op": op, "namespace": namespace, "key": key, **members})
        return self


class Txn:
    """A transaction for `commit` or `propose`.

    When every `compare` holds, `success` runs, otherwise `failure`; a list happens as a whole, under one revision, or
    not at all.
    """

    def __init__(self) -> None:
        self._compare: list[dict[str, Any]] = []
        self.success = Ops()
        self.failure = Ops()

    def compare(self, namespace: str, key: str, version: int, *, env: str | None = None) -> Txn:
        """The entry must be at this version; 0: it must not exist."""
        self._compare.append(_without_none(namespace=namespace, key=key, env=env, version=version))
        return self

    def document(self) -> dict[str, Any]:
        """The body of the request."""
        return {
            "compare": self._compare,
            "success": self.success._ops,
            "failure": self.failure._ops,
        }

    def _proposal(self) -> tuple[str, str, dict[str, Any]]:
        """The namespace and the environment of the first operation, and the members of a proposal."""
        if self.failure._ops:
            raise InvalidOption("failure: a change has no such operations; leave them out")
        if not self.success._ops:
            raise InvalidOption("success: a change needs a set or a delete")
        # Without `env`, an operation would take that of the change instead of base.
        operations, compare = (
            [{**one, "env": one.get("env") or "base"} for one in members]
            for members in (self.success._ops, self._compare)
        )
        first = operations[0]
        return first["namespace"], first["env"], {"operations": operations, "compare": compare}
