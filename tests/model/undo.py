"""Works out the writes that make an environment serve what it served earlier."""

from itertools import pairwise

from state import Changes, Origin, State, Value, is_secret
from world import PLACES, Place


def identity(state: State, place: Place) -> object:
    """An undo never compares the content of secrets, which would tell callers without `reveal` something about them."""
    value = state.stored(place)
    return (place, len(state.versions(place))) if value and (value.is_secret or value.is_erased) else value


def restore(state: State, changes: Changes, place: Place, old: Value | None) -> bool:
    """Makes every user receive `old`, unless it was erased or would turn a secret into plaintext."""
    if old and (old.is_erased or (not old.is_secret and state.was_secret(place))):
        changes.has_conflict = True
        return False
    changes.edits[place] = old
    changes.origins[place] = Origin.UNDO
    changes.aborts.update(state.rollouts_over(place))
    return True


def serve_again(state: State, changes: Changes, then: State, place: Place) -> None:
    """Restores what `place` served then, without writing to the environments that it inherits from."""
    old, parent = then.stable(place), place.parent()
    wanted = identity(then, then.path(place)[-1])
    is_copyable = old and (old.is_erased or not old.is_secret)
    if not then.stored(place) and wanted == (parent and identity(state, state.path(parent)[-1])):
        if state.stored(place):
            restore(state, changes, place, None)
        if parent and state.rollout_id(parent) not in (None, then.rollout_id(parent)):
            is_shielded = place not in changes.aborts and state.shares_rollout(then, place)
            changes.has_conflict |= not is_shielded
            changes.may_have_conflict |= is_shielded
    elif then.stored(place) or (is_copyable and not (parent and is_secret(state.stable(parent)))):
        if wanted != identity(state, place):
            restore(state, changes, place, old)
    else:
        # An override can't remove an inherited key, and must not copy or replace an inherited secret.
        changes.has_conflict = True
        if state.stored(place):
            restore(state, changes, place, None)


def revert(state: State, changes: Changes, before: State, after: State) -> set[Place]:
    """Undoes the revision that led from `before` to `after`, and returns the places that it changed."""
    written = {place for place in PLACES if before.versions(place) != after.versions(place)}
    for place in sorted(written):
        old, new, current = (identity(other, place) for other in (before, after, state))
        if old != new:
            serve_again(state, changes, before, place)
            changes.has_conflict |= place in changes.edits and current != new
    started, ended = after.rollouts.keys() - before.rollouts.keys(), before.rollouts.keys() - after.rollouts.keys()
    changes.aborts |= started
    changes.has_skipped = bool(ended)
    return written | started | ended


def was_rotated(state: State, revision: int, place: Place) -> bool:
    """Returns whether a new value, and not an undo, has replaced the secret that `place` served at a revision."""
    states = [state.at(later) for later in range(revision, len(state.revisions) + 1)]
    secret = states[0].stable(place)
    # Skipping a deleted secret would leave applications without a key. An erased one remains a conflict.
    if not (secret and secret.is_secret and is_secret(state.stable(place))) or secret.is_erased:
        return False
    served = [identity(each, each.path(place)[-1]) for each in states]
    # Removing an override can expose the same version again.
    last_served = max(index for index, version in enumerate(served) if version == served[0])
    for index, (before, after) in enumerate(pairwise(states[last_served:])):
        written = [other for other in place.lookup_order() if after.has_changed(before, other)]
        if any(Origin.UNDO in after.origins[other] for other in written):
            if index == 0:
                return False
        elif after.stable(place) and after.path(place)[-1] in written:
            return True
    return False


def revert_to(state: State, changes: Changes, then: State, place: Place) -> None:
    """Restores what `place` served then, and aborts a rollout that has started there since."""
    if place not in changes.kept_secrets:
        serve_again(state, changes, then, place)
    if place in state.rollouts and not state.shares_rollout(then, place):
        changes.aborts.add(place)
    changes.has_skipped |= then.describe(place).rollout not in (None, state.describe(place).rollout)
    # The same users have the same candidate, but the rollout was resumed or started again.
    changes.may_have_skipped |= any(
        then.rollout_updates[other] != state.rollout_updates[other] or then.rollout_id(place) != state.rollout_id(place)
        for other in then.rollouts_at(place)[:1]
    )
