"""Removes aborted rollouts from the last valid state while the newest state is invalid.

Tenants are parsed lazily, so each abort is remembered until all tenants have been checked.
"""

from __future__ import annotations

from ._layers import SHARED, UNKNOWN, Address, Changes, Layer, Layout, State
from ._share import PREFIX, Candidate, is_rollout


class Aborts:
    """The rollouts that have ended recently."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        #: The last revision whose changes came from the watch.
        self.observed_revision = -1
        # The revision of each abort, and the tenants for which that revision had other changes.
        self._observed: dict[Address, tuple[int, set[str]]] = {}
        # The revision of the reload that showed that a rollout has ended.
        self._missed: dict[Address, int] = {}
        # All blocked tenants share one copy of the shared layers. The original keeps its ID valid.
        self._copies: dict[tuple[int, frozenset[str]], tuple[Layer, Layer]] = {}

    def observe(self, changes: Changes, revision: int) -> None:
        """Records the aborts in a single revision."""
        self.observed_revision = revision
        mixed = {
            name
            for name, layer in changes.items()
            if any(item or not key.startswith(PREFIX) for (*_, key), item in layer.items())
        }
        if SHARED not in mixed:
            for name in changes.keys() - mixed:
                self._observed |= dict.fromkeys(changes[name], (revision, mixed))

    def compare(self, before: Layer, after: Layer, revision: int) -> None:
        """Records the rollouts that ended in revisions that the watch didn't deliver."""
        for address, old in before.items():
            if address[2].startswith(PREFIX) and is_rollout(old.value):
                new = after.get(address)
                if new is None or not (
                    new.value is UNKNOWN or new.is_step_of(old.rollout_id, old.value["value"])
                ):
                    self._missed[address] = revision

    def forget(self, revision: float) -> None:
        """Forgets the aborts up to a revision."""
        self._observed = {at: abort for at, abort in self._observed.items() if abort[0] > revision}
        self._missed, self._copies = {}, {}

    def apply(self, name: str, valid: State, newest: State) -> State:
        """Returns a tenant's valid state without the aborted rollouts, or `valid` itself."""
        if not (self._observed or self._missed):
            return valid
        keys = frozenset(
            PREFIX + key
            for key, candidate in self._layout.resolve(valid).candidates.items()
            if self._is_aborted(candidate, name, valid, newest)
        )
        if not keys:
            return valid
        if (copy := (id(valid.shared), keys)) not in self._copies:
            self._copies[copy] = valid.shared, _without(valid.shared, keys)
        return valid._replace(own=_without(valid.own, keys), shared=self._copies[copy][1])

    def _is_aborted(self, candidate: Candidate, name: str, valid: State, newest: State) -> bool:
        since = valid.revision if valid.cluster == newest.cluster else 0
        revision, mixed = self._observed.get(candidate.address, (0, ()))
        if revision > since and name not in mixed:
            return True
        if self._missed.get(candidate.address, 0) <= since:
            return False
        # If the stable entry has changed, the rollout may have been promoted.
        old, new = (self._layout.lookup(s.own, s.shared, candidate.key) for s in (valid, newest))
        return bool(old and new and old[0] == new[0] and old[1].equals(new[1]))


def _without(layer: Layer, keys: frozenset[str]) -> Layer:
    """Also removes the overridden entries, because their values were never fetched or parsed."""
    rest = {address: item for address, item in layer.items() if address[2] not in keys}
    return layer if len(rest) == len(layer) else rest
