"""Works out which entries a write should change, and which rollouts it should abort."""

from collections.abc import Callable
from typing import Any

import actions as a
from state import Changes, Proposal, State, Value, is_secret
from world import KEYS, LOOKUP_ORDER, PLACES, Place


def changes_of(state: State, write: a.EntryWrite | a.BulkWrite, require: Callable[..., bool]) -> Changes:
    """`require` is `Expectation.require`."""
    changes = Changes()
    match write:
        case a.Set(place, value, secret):
            changes.edits[place] = Value(value, state.is_secret(place) if secret is None else secret)
        case a.Delete(place):
            changes.edits[place] = None
        case a.Txn(scope, values):
            assign(state, changes, scope, values)
        case a.Import(scope, _, replaces):
            file, current = file_of(state, write), state.export(*scope)
            covered = (key for key in KEYS if key in file or replaces)
            assign(state, changes, scope, {key: file.get(key) for key in covered if file.get(key) != current.get(key)})
        case a.PromoteFrom(scope, environment, keys, prune):
            for key in keys or KEYS:
                source, target = state.stable(Place(scope[0], environment, key)), Place(*scope, key)
                require(source or state.stable(target) or not keys, "the entry doesn't exist")
                origin = state.path(Place(scope[0], environment, key))[-1]
                is_same = identity(state, origin) == identity(state, state.path(target)[-1])
                has_secret = is_secret(source) or state.is_secret(target)
                require(is_same or not (keys and has_secret), "a listed key is a secret")
                promote(state, changes, source, target, prune)
        case a.Rollback(place, version):
            if require(old := dict(enumerate(state.versions(place), 1)).get(version), "the version has no value"):
                require(not (old and old.is_erased), "the version was erased")
                require(restore(state, changes, place, old), "a secret becomes plaintext", 3)
        case a.Revert(place, version):
            revision = state.revision_of(place, version)
            written = revert(state, changes, state.at(revision - 1), state.at(revision))
            require(state.can(write.by, "read", *(other.environment for other in written)), "a permission is missing")
        case a.RevertTo(scope, place, version):
            then, places = state.at(state.revision_of(place, version)), [Place(*scope, key) for key in KEYS]
            is_used = any(at.namespace == scope[0] and at.environment in LOOKUP_ORDER[scope[1]] for at in state.history)
            require(is_used, "the environment has no history")
            for other in places:
                serve_again(state, changes, then, other)
            # Emptying an environment is more likely a mistyped revision.
            changes.has_conflict |= bool(changes.places) and not any(map(then.stable, places))
    if isinstance(write, a.Import | a.PromoteFrom):
        changes.aborts = {place for place, value in changes.edits.items() if not value and place in state.rollouts}
    return changes


def assign(state: State, changes: Changes, scope: tuple[str, str], values: dict[str, Any]) -> None:
    for key, data in values.items():
        place = Place(*scope, key)
        changes.edits[place] = None if data is None else Value(data, state.is_secret(place))


def file_of(state: State, write: a.Import) -> dict[str, Any]:
    return state.export(write.scope[0], write.source) if isinstance(write.source, str) else write.source


def supersedes(state: State, write: a.Write, earlier: Proposal) -> bool:
    """A proposed import withdraws its author's earlier ones, unless they are about unrelated keys."""
    old = earlier.write
    if not (write.propose and isinstance(write, a.Import) and isinstance(old, a.Import)):
        return False
    keys = {*file_of(earlier.basis, old), *(place.key for place in earlier.changes.edits)}
    is_related = write.replace or not keys.isdisjoint(file_of(state, write))
    return is_related and (write.by, write.scope) == (old.by, old.scope)


def promote(state: State, changes: Changes, source: Value | None, target: Place, prune: bool) -> None:
    if source == state.stable(target) or is_secret(source) or state.is_secret(target):
        return
    parent = target.parent()
    # Deleting an override would only expose another value.
    if source or (prune and not (parent and state.stable(parent))):
        changes.edits[target] = source
        changes.has_conflict |= bool(state.stored(target))


def restore(state: State, changes: Changes, place: Place, old: Value | None) -> bool:
    """Makes every user receive `old`, unless it was erased or would turn a secret into plaintext."""
    if old and (old.is_erased or (not old.is_secret and state.was_secret(place))):
        changes.has_conflict = True
        return False
    changes.edits[place] = old
    changes.aborts.update(state.rollouts_over(place))
    return True


def identity(state: State, place: Place) -> object:
    """Plans never compare the content of secrets, which would tell callers without `reveal` something about them."""
    value = state.stored(place)
    return (place, len(state.versions(place))) if value and (value.is_secret or value.is_erased) else value


def revert(state: State, changes: Changes, before: State, after: State) -> set[Place]:
    """Undoes the revision that led from `before` to `after`, and returns the places that it changed."""
    written = {place for place in PLACES if before.versions(place) != after.versions(place)}
    for place in sorted(written):
        old, new, current = (identity(other, place) for other in (before, after, state))
        if old not in (new, current):
            restore(state, changes, place, before.stored(place))
            changes.has_conflict |= current != new
    started, ended = after.rollouts.keys() - before.rollouts.keys(), before.rollouts.keys() - after.rollouts.keys()
    changes.aborts |= started
    changes.has_skipped = bool(ended)
    return written | started | ended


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
    if place in state.rollouts and not state.shares_rollout(then, place):
        changes.aborts.add(place)
    changes.has_skipped |= then.describe(place).rollout not in (None, state.describe(place).rollout)
    # The same users have the same candidate, but the rollout was resumed or started again.
    changes.may_have_skipped |= any(
        then.rollout_updates[other] != state.rollout_updates[other] or then.rollout_id(place) != state.rollout_id(place)
        for other in then.rollouts_at(place)[:1]
    )
