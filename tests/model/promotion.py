"""Works out what a promotion writes for one key, and whether the user must confirm it."""

import actions as a
from state import Changes, Origin, State, is_secret
from world import Place


def promote(state: State, changes: Changes, write: a.PromoteFrom, source: Place, target: Place) -> None:
    value = state.stored(source)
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
        changes.has_conflict |= has_hotfix_since(state, target, state.last_written(source))


def is_routine(state: State, source: Place, target: Place) -> bool:
    """Returns whether the target's value came from a promotion, or has since been copied to the source."""

    def writes(place: Place) -> list[int]:
        versions = enumerate(state.versions(place), 1)
        return [state.revision_of(place, position) for position, value in versions if value == state.stored(target)]

    def origin(revision: int) -> Origin:
        return state.at(revision).origins.get(target, Origin.EDIT)

    # An undo only restores an earlier choice.
    if choices := [revision for revision in writes(target) if Origin.UNDO not in origin(revision)]:
        written = choices[-1]
        is_promoted = Origin.PROMOTION in origin(written)
    else:
        # Undoing a promotion can pin the value that the target inherited before.
        written = writes(target)[0]
        is_promoted = Origin.PROMOTION in origin(written - 1)
    is_backported = bool(state.stored(source)) and any(revision > written for revision in writes(source))
    return is_promoted or is_backported


def has_hotfix_since(state: State, place: Place, revision: int) -> bool:
    """Returns whether a user has since deleted the entry, or fixed the value that it inherits."""

    def is_newer_edit(at: Place) -> bool:
        return state.last_written(at) > revision and not state.origins[at] & (Origin.PROMOTION | Origin.UNDO)

    inherited = state.path(place)[-1]
    is_fix = bool(state.stored(inherited) and state.origins[inherited] & (Origin.BYPASS | Origin.CANARY))
    return is_newer_edit(place) or (is_fix and is_newer_edit(inherited))
