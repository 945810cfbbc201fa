"""Works out which entries a write should change, and which rollouts it should abort."""

from collections.abc import Callable
from typing import Any

import actions as a
from promotion import promote
from state import Changes, Proposal, State, Value, is_secret
from undo import identity, restore, revert, revert_to, serve_again, was_rotated
from world import API_KEY, KEYS, LOOKUP_ORDER, MASK, Place

Require = Callable[..., bool]
"""`Expectation.require`, which records an objection unless the condition is true."""


def changes_of(state: State, write: a.EntryWrite | a.BulkWrite, require: Require) -> Changes:
    changes = Changes()
    match write:
        case a.Set(place, value, secret):
            changes.edits[place] = Value(value, state.is_secret(place) if secret is None else secret)
        case a.Delete(place):
            changes.edits[place] = None
        case a.Txn(scope, values):
            assign(state, changes, scope, values)
        case a.Import():
            import_file(state, changes, write, require)
        case a.PromoteFrom():
            promote_keys(state, changes, write, require)
        case a.Rollback():
            roll_back(state, changes, write, require)
        case a.Revert():
            revert_revision(state, changes, write, require)
        case a.RevertTo():
            revert_to_point(state, changes, write, require)
    if isinstance(write, a.Import | a.PromoteFrom):
        changes.aborts = {place for place, value in changes.edits.items() if not value and place in state.rollouts}
    return changes


def promote_keys(state: State, changes: Changes, write: a.PromoteFrom, require: Require) -> None:
    source_scope = (write.scope[0], write.source)
    for key in write.keys or KEYS:
        if key in write.exclude:
            continue
        source = Place(*source_scope, key)
        target = Place(*write.scope, key)
        # A promotion of all keys skips what it can't copy. A listed key must be promoted.
        if write.keys:
            require(state.stable(source) or state.stable(target), "the entry doesn't exist")
            is_same = identity(state, state.path(source)[-1]) == identity(state, state.path(target)[-1])
            has_secret = is_secret(state.stable(source)) or state.is_secret(target)
            require(is_same or not has_secret, "a listed key is a secret")
        promote(state, changes, write, source, target)
    known = write.keys or used_keys(state, write.scope) | used_keys(state, source_scope)
    require(set(write.exclude) <= set(known), "an excluded key is not in the promotion")


def roll_back(state: State, changes: Changes, write: a.Rollback, require: Require) -> None:
    place = write.place
    version = write.version
    if version is None:
        earlier = state.before_change(place)
        if not earlier.stored(place):
            # The environment inherited the value then, or had none.
            if require(state.versions(place), "the entry has no history"):
                serve_again(state, changes, earlier, place)
            return
        version = len(earlier.versions(place))
    old = state.version(place, version)
    require(old, "the version has no value")
    if old is None:
        return
    require(not old.is_erased, "the version was erased")
    is_restored = restore(state, changes, place, old)
    require(is_restored, "a secret becomes plaintext", 3)


def revert_revision(state: State, changes: Changes, write: a.Revert, require: Require) -> None:
    revision = state.revision_of(write.place, write.version)
    written = revert(state, changes, state.at(revision - 1), state.at(revision))
    require(state.can(write.by, "read", *(place.environment for place in written)), "a permission is missing")


def revert_to_point(state: State, changes: Changes, write: a.RevertTo, require: Require) -> None:
    revision = state.revision_of(write.place, write.version)
    then = state.at(revision)
    places = [Place(*write.scope, key) for key in write.keys or KEYS]
    known = used_keys(state, write.scope)
    require(known, "the environment has no history")
    require(known.issuperset(write.keys), "a listed key has no history")
    if not write.keys and not write.restore_rotated:
        changes.kept_secrets = {place for place in places if was_rotated(state, revision, place)}
    for place in places:
        revert_to(state, changes, then, place)
    # Emptying an environment is more likely a mistyped revision.
    was_empty = not any(then.stable(place) for place in places)
    if was_empty and changes.places and not write.keys:
        changes.has_conflict = True


def used_keys(state: State, scope: tuple[str, str]) -> set[str]:
    """Returns the keys that an environment has ever stored or inherited."""
    return {at.key for at in state.history if at.namespace == scope[0] and at.environment in LOOKUP_ORDER[scope[1]]}


def assign(state: State, changes: Changes, scope: tuple[str, str], values: dict[str, Any]) -> None:
    for key, data in values.items():
        place = Place(*scope, key)
        changes.edits[place] = None if data is None else Value(data, state.is_secret(place))


def import_file(state: State, changes: Changes, write: a.Import, require: Require) -> None:
    file = file_of(state, write)
    for key, data in file.items():
        place = Place(*write.scope, key)
        if data == MASK:
            require(is_secret(state.stable(place)), "a mask stands for no secret")
            continue
        is_detected = write.detect_secrets and key == API_KEY and data != ""
        value = Value(data, is_detected or state.is_secret(place))
        require(write.allow_empty or value != Value("", is_secret=True), "a secret is blank")
        # Skipping an equal secret confirms a guess.
        can_compare = not value.is_secret or any(state.can(write.by, "reveal", env) for env in state.readers(place))
        if not (can_compare and value == state.stored(place)):
            changes.edits[place] = value
    if write.replace:
        assign(state, changes, write.scope, {key: None for key in state.export(*write.scope) if key not in file})


def file_of(state: State, write: a.Import) -> dict[str, Any]:
    return state.export(write.scope[0], write.source) if isinstance(write.source, str) else write.source


def supersedes(state: State, write: a.EntryWrite | a.BulkWrite, earlier: Proposal) -> bool:
    """A proposed import or routine promotion withdraws its author's earlier ones, unless their keys are unrelated."""
    old = earlier.write
    if not write.propose or (write.by, write.scope) != (old.by, old.scope):
        return False
    edited = {place.key for place in earlier.changes.edits}
    if isinstance(write, a.Import) and isinstance(old, a.Import):
        keys = edited.union(file_of(earlier.basis, old))
        return write.replace or not keys.isdisjoint(file_of(state, write))
    if isinstance(write, a.PromoteFrom) and isinstance(old, a.PromoteFrom):
        # The console always accepts routine replacements.
        is_routine = write.accept_routine or write.via == "console"
        selected = set(write.keys or KEYS).difference(write.exclude)
        return is_routine and write.source == old.source and not selected.isdisjoint(edited)
    return False
