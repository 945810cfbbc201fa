"""Works out the writes that make an environment serve what it served earlier."""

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


def revert_to(state: State, changes: Changes, then: State, place: Place) -> None:
    """Restores what `place` served then, and aborts a rollout that has started there since."""
    serve_again(state, changes, then, place)
    if place in state.rollouts and not state.shares_rollout(then, place):
        changes.aborts.add(place)
    changes.has_skipped |= then.describe(place).rollout not in (None, state.describe(place).rollout)
    # The same users have the same candidate, but the rollout was resumed or started again.
    changes.may_have_skipped |= any(
        then.rollout_updates[other] != state.rollout_updates[other] or then.rollout_id(place) != state.rollout_id(place)
        for other in then.rollouts_at(place)[:1]
    )
