"""Works out what a promotion writes for one key, and whether the user must confirm it."""

import actions as a
from state import Changes, Origin, State, is_secret
from world import Place


def promote(state: State, changes: Changes, write: a.PromoteFrom, source: Place, target: Place) -> None:
    value = state.stable(source)
    if value == state.stable(target) or is_secret(value) or state.is_secret(target):
        return
    parent = target.parent()
    # Deleting an override would only expose another value.
    if not value and (not write.prune or (parent and state.stable(parent))):
        return
    changes.edits[target] = value
    changes.origins[target] = Origin.PROMOTION
    changes.has_conflict |= write.accept_routine and bool(state.rollouts_at(target))
    if state.stored(target):
        changes.has_conflict |= not (write.accept_routine and is_routine(state, source, target))
    elif write.accept_routine:
        changes.has_conflict |= has_hotfix_since(state, source, target)


def is_routine(state: State, source: Place, target: Place) -> bool:
    """The target's value was promoted, or the source has served it since the target got it and hasn't undone it."""
    chosen, is_promoted = choice_of(state, target)
    if is_promoted:
        return True
    entry = state.path(source)[-1]
    copies = {revision for revision in writes_of(state, entry, target) if revision > chosen and state.stored(entry)}
    # A copy counts unless it was undone, even if the source's parent got it while an override in the source hid it.
    has_kept_copy = not copies.isdisjoint(kept_revisions(state, entry))
    return has_kept_copy or has_served(state, source, target)


def writes_of(state: State, place: Place, target: Place) -> list[int]:
    """Returns the revisions that wrote the target's current value to an entry."""
    versions = enumerate(state.versions(place), 1)
    return [state.revision_of(place, position) for position, value in versions if value == state.stored(target)]


def choice_of(state: State, target: Place) -> tuple[int, bool]:
    """Returns the revision at which an entry got its value, and whether a promotion chose that value."""

    def origin(revision: int) -> Origin:
        return state.at(revision).origins.get(target, Origin.EDIT)

    writes = writes_of(state, target, target)
    # An undo only restores an earlier choice.
    if choices := [revision for revision in writes if Origin.UNDO not in origin(revision)]:
        return choices[-1], Origin.PROMOTION in origin(choices[-1])
    # Undoing a promotion can pin the value that the target inherited before.
    return writes[0], Origin.PROMOTION in origin(writes[0] - 1)


def has_served(state: State, source: Place, target: Place) -> bool:
    """Returns whether the source has served an entry's value since a user asked for it, and hasn't undone it."""
    chosen, _ = choice_of(state, target)
    since = state.at(chosen).requested_at[target]
    kept = (revision for revision in kept_revisions(state, source) if revision >= since)
    return any(state.at(revision).stable(source) == state.stored(target) for revision in kept)


def kept_revisions(state: State, place: Place) -> list[int]:
    """Returns all revisions but the undone ones. An undo discards those since the restored value was last served."""
    kept = []
    revision = len(state.revisions)
    while revision > 0:
        kept.append(revision)
        before, after = state.at(revision - 1), state.at(revision)
        written = [other for other in after.path(place) if after.has_changed(before, other)]
        if any(Origin.UNDO in after.origins[other] for other in written):
            served = (earlier for earlier in range(revision) if state.at(earlier).stable(place) == after.stable(place))
            revision = max(served, default=revision - 1)
        else:
            revision -= 1
    return kept


def has_hotfix_since(state: State, source: Place, target: Place) -> bool:
    """Returns whether a user has deleted the target, or fixed the value that it inherits, since the source's write."""
    revision = state.last_written(state.path(source)[-1])

    def is_newer_edit(at: Place) -> bool:
        return state.last_written(at) > revision and not state.origins[at] & (Origin.PROMOTION | Origin.UNDO)

    inherited = state.path(target)[-1]
    is_fix = bool(state.stored(inherited) and state.origins[inherited] & (Origin.BYPASS | Origin.CANARY))
    if is_fix:
        is_fix = not has_served(state, source, inherited)
    return is_newer_edit(target) or (is_fix and is_newer_edit(inherited))
