"""Rollouts. An entry `rollout/KEY` serves a candidate value of `KEY` to a percentage of users.

Bucketing is identical in the server and all SDKs. See the test vectors in
`src/values/vectors.json`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from numbers import Number
from typing import Any, Union
from uuid import UUID

from .errors import InvalidOption

PREFIX = "rollout/"
REQUIRED = {"value", "from", "share"}
MEMBERS = REQUIRED | {"steps", "every", "bake", "abort_on"}


#: The ID of a user or another rollout unit. None selects the stable values.
Target = Union[str, int, float, Decimal, UUID, None]
#: The address of a rollout's entry, and its `rollout_id`.
RolloutId = tuple[tuple[str, str, str], int]


def target_text(target: Target, argument: str = "target") -> str | None:
    """Returns the string that is hashed for bucketing, or None if there is no target."""
    if target is None or isinstance(target, str):
        return target
    if isinstance(target, (Number, UUID)) and not isinstance(target, bool):
        return str(target)
    kind = type(target).__name__
    raise TypeError(f"{argument}: must be a string, a number, a UUID or None, not {kind}")


@dataclass(frozen=True)
class Candidate:
    """A rollout's new value and the percentage of users who receive it."""

    key: str
    value: Any = field(repr=False)
    share: float
    id: int = 0
    """`rollout_id`, or else the version of the current step, as on the server."""
    layer: str | None = None
    """The rollout's layer, or None if layers are not used."""
    address: tuple[str, str, str] = ("", "", "")
    """The namespace, environment and key of the rollout's entry."""
    rollout_id: int = 0
    """The entry's `rollout_id`, or 0 for a rollout that was stored before rollouts had IDs."""
    users: tuple[str, ...] = field(default=(), repr=False)
    """The users who receive the candidate at any percentage."""
    is_guarded: bool = False

    @property
    def rollout(self) -> RolloutId:
        """Identifies the rollout across its steps."""
        return self.address, self.rollout_id

    def takes(self, target: str) -> bool:
        """Returns whether the target is in the rollout. Raising the percentage never removes it."""
        return target in self.users or bucket(self.key, target) < self.share * 100


def rollout_fields(rollout: RolloutId) -> dict[str, Any]:
    """Returns the fields that identify a rollout in a client report."""
    (namespace, env, key), number = rollout
    key = key.removeprefix(PREFIX)
    return {"namespace": namespace, "environment": env, "key": key, "id": number}


def rollout_of(fields: Mapping[str, Any]) -> RolloutId:
    """Reverses `rollout_fields`."""
    return (fields["namespace"], fields["environment"], PREFIX + fields["key"]), fields["id"]


def bucket(key: str, target: str) -> int:
    """Hashes a target into one of 10,000 buckets."""
    # Accept invalid Unicode, which would otherwise fail only while a rollout is active.
    text = target.encode(errors="surrogatepass")
    digest = hashlib.sha256(key.encode() + b"\0" + text).digest()
    return int.from_bytes(digest[:4], "big") * 10_000 >> 32


def is_rollout(value: Any) -> bool:
    """Returns whether a value is a rollout. Other values under `rollout/` are ordinary entries."""
    if not isinstance(value, dict) or not REQUIRED <= value.keys() <= MEMBERS:
        return False
    share = value["share"]
    return isinstance(share, (int, float, Decimal)) and not isinstance(share, bool)


def check(values: Mapping[str, Any], option: str = "values") -> None:
    """Raises `InvalidOption` if fixed values contain a rollout that the server would reject."""
    for name, value in values.items():
        if not (name.startswith(PREFIX) and isinstance(value, dict) and "share" in value):
            continue
        from_version, key = value.get("from"), name.removeprefix(PREFIX)
        if (
            not (is_rollout(value) and 0 <= value["share"] <= 100 and type(from_version) is int)
            or from_version < 0
        ):
            raise InvalidOption(
                f"{option}: {name}: a rollout requires value, from (a version) and share (0 to 100)"
            )
        if key not in values:
            raise InvalidOption(f"{option}: {name}: entry {key} not found")
