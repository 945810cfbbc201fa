"""The reference model: whether an action should succeed, and the state that it should leave.

The rules come from the guarantees and the manual. They never look at the interface or at the product.
"""

from dataclasses import replace

import actions as a
from state import Edits, Proposal, Rollout, State, Value
from world import ENVIRONMENTS, KEYS, LIMIT, PRODUCTION, UNUSABLE, Place

ROLLOUT_ACTIONS = (a.Start, a.Advance, a.Pause, a.Resume, a.Promote, a.Abort)


class Expectation:
    """An action must fail if there are `objections`. Otherwise, it must succeed unless `may_fail` is set."""

    def __init__(self, before: State, action: a.Action) -> None:
        self.before, self.action = before, action
        # The state after a success. A failure changes nothing.
        self.after = before.copy()
        # Maps each reason for a failure to the guarantee that a success would violate.
        self.objections: dict[str, int] = {}
        self.may_fail = False
        self.edits: Edits = {}
        self.needs_bypass = False
        self.require(action.by not in before.blocked, "the caller is blocked")
        self.perform(action)

    def require(self, condition: object, objection: str, guarantee: int = 4) -> bool:
        if not condition:
            self.objections[objection] = guarantee
        return bool(condition)

    def require_permission(self, permission: str, *environments: str) -> None:
        self.require(self.before.can(self.action.by, permission, *environments), "a permission is missing")

    def perform(self, action: a.Action) -> None:
        before, after = self.before, self.after
        match action:
            case a.EntryWrite() | a.BulkWrite():
                self.write(action)
            case a.Approve(title) if self.require(title in before.proposals, "the proposal is closed"):
                self.approve(after.proposals[title])
            case a.Decline(title) if self.require(title in before.proposals, "the proposal is closed"):
                proposal = after.proposals.pop(title)
                if action.by != proposal.write.by:
                    self.require_reviewer(proposal)
            case a.Alert((namespace, environment), name):
                self.require_permission("abort", environment)
                for key in KEYS if name == "Errors" else ():
                    for place in before.path(Place(namespace, environment, key)):
                        after.rollouts.pop(place, None)
            case a.Wait():
                # Base goes first, because its promotion pauses the rollouts that inherit from it.
                for place, rollout in sorted(after.rollouts.items(), key=lambda item: len(item[0].lookup_order())):
                    if rollout.is_timed and rollout.is_usable and after.is_running(place):
                        self.update_rollout(a.Promote(place) if rollout.percent == 100 else a.Advance(place))
                self.may_fail = False
            case a.Protect(namespace, approvals, bypass):
                self.require_permission("write", "production")
                self.require_permission("bypass", "production")
                previous = after.policies.pop(namespace, 0)
                self.needs_bypass = approvals < previous
                self.require(bypass or not self.needs_bypass, "a policy is weakened without a reason", 2)
                self.require(approvals or previous, "there is no policy")
                if approvals:
                    after.policies[namespace] = approvals
            case a.Schema(namespace, maximum):
                self.require_permission("write", *ENVIRONMENTS)
                self.require(maximum or namespace in before.maximums, "there is no schema")
                after.maximums.pop(namespace, None)
                if maximum:
                    after.maximums[namespace] = maximum
            case a.Block(user):
                self.require_permission("auth", *ENVIRONMENTS)
                after.blocked.add(user)
            case a.Unblock(user):
                self.require_permission("auth", *ENVIRONMENTS)
                self.may_fail = user not in before.blocked
                after.blocked.discard(user)
            case a.Reveal(place):
                self.require(value := before.stored(place), "the entry doesn't exist")
                self.require_permission("read", place.environment)
                if not any(before.can(action.by, "reveal", env) for env in before.readers(place)):
                    self.require(not (value and value.is_secret), "the caller's environments don't use the secret", 3)
                    self.may_fail = True
            case a.Backup():
                self.require_permission("backup", *ENVIRONMENTS)
                after.backup = before
            case a.Restore() if before.backup:
                self.after = replace(before.backup.copy(), backup=before.backup)
                for rollout in self.after.rollouts.values():
                    rollout.is_paused = True

    def write(self, write: a.EntryWrite | a.BulkWrite) -> None:
        environment = write.scope[1]
        self.edits = self.edits_of(write)
        self.apply(write, self.edits, self.before)
        if isinstance(write, a.Import) and not self.edits:
            # With nothing to write, the permission may or may not be checked.
            self.may_fail |= not self.before.can(write.by, "write", environment)
        elif write.propose:
            self.require_permission("propose", environment)
            has_secret = any(value and value.is_secret for value in self.edits.values())
            self.require(not has_secret, "a secret is proposed", 3)
            # The manual says that proposals cannot set or override secrets.
            self.may_fail |= any(self.before.is_secret(place) for place in self.edits)
            self.after = self.before.copy()
            self.after.proposals[write.propose] = Proposal(write, self.edits, self.before)
        else:
            for permission in permissions(write, self.edits):
                self.require_permission(permission, environment)
            if write.scope[0] in self.before.policies:
                self.guard(write)

    def edits_of(self, write: a.EntryWrite | a.BulkWrite) -> Edits:
        state, secret = self.before, write.secret if isinstance(write, a.Set) else None
        match write:
            case a.Set(place, value):
                values = {place.key: value}
            case a.Delete(place):
                values = {place.key: None}
            case a.Rollback(place, version):
                old = dict(enumerate(state.versions(place), 1)).get(version)
                is_secret = any(value.is_secret for value in [*filter(None, state.versions(place))][-1:])
                self.require(not is_secret or (old and old.is_secret), "a secret becomes plaintext", 3)
                return {place: old} if self.require(old, "the version has no value") else {}
            case a.Txn():
                values = write.values
            case a.Import((namespace, environment), source, replaces):
                self.require_permission("read", environment, source if isinstance(source, str) else environment)
                file = state.export(namespace, source) if isinstance(source, str) else source
                current = state.export(namespace, environment)
                values = {key: file.get(key) for key in KEYS if key in file or replaces}
                values = {key: data for key, data in values.items() if data != current.get(key)}
            case _:
                values = {}
        edits: Edits = {}
        for key, data in values.items():
            place = Place(*write.scope, key)
            edits[place] = None if data is None else Value(data, state.is_secret(place) if secret is None else secret)
        return edits

    def apply(self, write: a.Write, edits: Edits, basis: State) -> None:
        """Changes the state, regardless of who is allowed to. The author saw the state `basis`."""
        state = self.after
        if isinstance(write, ROLLOUT_ACTIONS):
            self.update_rollout(write)
        for place, value in edits.items():
            self.require(value or state.stored(place), "the entry doesn't exist")
            self.require(not (value and state.violates_schema(place, value.data)), "the schema rejects the value")
            # A rollback must reach every user, or fail.
            for hiding in state.rollouts_over(place) if isinstance(write, a.Rollback) else ():
                del state.rollouts[hiding]
                self.may_fail = True
            if isinstance(write, a.Import) and not value and place in basis.rollouts:
                state.rollouts.pop(place, None)
            state.put(place, value)

    def update_rollout(self, write: a.EntryWrite) -> None:
        state, place = self.after, write.place
        stable = state.stable(place)
        number = state.rollout_updates[place] = state.rollout_updates.get(place, 0) + 1
        if isinstance(write, a.Start):
            self.require(place not in state.rollouts, "the entry already has a rollout")
            self.require(stable, "there is no stable value")
            self.require(not state.is_secret(place), "a secret is rolled out", 3)
            state.rollouts[place] = Rollout(number, write.value, write.percent, write.timed)
        if not self.require(place in state.rollouts, "there is no rollout", 6):
            return
        rollout = state.rollouts[place]
        if not isinstance(write, a.Pause | a.Abort):
            self.require(not state.violates_schema(place, rollout.candidate), "the schema rejects the value")
        if isinstance(write, a.Advance | a.Resume | a.Promote):
            # The manual says that one rejected candidate can hold back the others.
            self.may_fail |= any(other.candidate == UNUSABLE[LIMIT] for other in state.rollouts.values())
        match write:
            case a.Advance():
                self.require(not rollout.is_paused, "the rollout is paused", 6)
                self.require(rollout.percent < 100, "the rollout is at its last step")
                rollout.percent = 100
            case a.Pause():
                rollout.is_paused = True
            case a.Resume():
                self.require(rollout.is_paused, "the rollout is running")
                self.require(stable, "there is no stable value")
                rollout.is_paused = rollout.is_outdated = False
            case a.Promote():
                self.require(write.force or not rollout.is_paused, "the rollout is paused", 6)
                state.put(place, Value(state.rollouts.pop(place).candidate))
            case a.Abort():
                del state.rollouts[place]

    def guard(self, write: a.EntryWrite | a.BulkWrite) -> None:
        """Applies guarantee 2 to a direct write in a protected namespace."""
        before, (namespace, environment) = self.before, write.scope
        if isinstance(write, a.Abort | a.Pause):
            return
        changes_production = before.production(namespace) != self.after.production(namespace)
        if isinstance(write, a.Resume):
            if write.place not in before.rollouts or not before.rollouts[write.place].is_outdated:
                return
            # The promotion would overwrite a value that the rollout's reviewers never saw.
            changes_production = "edge" in before.readers(write.place) or environment in PRODUCTION
        values = [value for place, new in self.edits.items() for value in (before.stored(place), new)]
        is_explicit = isinstance(write, a.Rollback) or (isinstance(write, a.Set) and write.secret)
        is_rotation = is_explicit and all(value and value.is_secret for value in values)
        if is_rotation and before.can(write.by, "write", *PRODUCTION):
            # The manual only promises that a new value needs no approval.
            self.may_fail |= isinstance(write, a.Rollback)
        elif write.bypass and before.can(write.by, "bypass", *PRODUCTION):
            self.needs_bypass = changes_production
        else:
            self.require(not changes_production, "production changes without approval", 2)
            # A write can also be rejected if production would receive the same value, or receive it later.
            self.may_fail |= any(set(before.readers(place)) & set(PRODUCTION) for place in self.edits)
            self.may_fail |= isinstance(write, ROLLOUT_ACTIONS) and environment in ("base", *PRODUCTION)

    def require_reviewer(self, proposal: Proposal) -> str:
        """Checks that the caller can decide on a proposal. Returns the environment whose reviewers count."""
        state, caller, (namespace, environment) = self.before, self.action.by, proposal.write.scope
        reaches_production = any("production" in state.readers(place) for place in places_of(proposal))
        deciding = "production" if namespace in state.policies and reaches_production else environment
        if not state.can(caller, "approve", deciding):
            # Whether or not this approval is accepted, it must not count.
            self.require_permission("approve", environment)
            self.may_fail = True
        return deciding

    def approve(self, proposal: Proposal) -> None:
        state, basis, write, caller = self.before, proposal.basis, proposal.write, self.action.by
        deciding = self.require_reviewer(proposal)
        self.require(caller != write.by, "the author approves their own proposal", 2)
        for place in places_of(proposal):
            if place in proposal.edits or isinstance(write, a.Promote):
                self.require(state.versions(place) == basis.versions(place), "the proposal is outdated")
            # A change to an inherited value can also outdate a proposal.
            self.may_fail |= any(state.versions(other) != basis.versions(other) for other in place.lookup_order())
            then, now = basis.rollouts.get(place), state.rollouts.get(place)
            if isinstance(write, ROLLOUT_ACTIONS):
                self.require((then and then.number) == (now and now.number), "the rollout has ended", 6)
            if isinstance(write, (*ROLLOUT_ACTIONS, a.Import)):
                self.may_fail |= then != now or basis.rollout_updates.get(place) != state.rollout_updates.get(place)
                # The cluster can record a pause a moment after its cause.
                self.may_fail |= bool(now and (now.is_paused or not now.is_usable))
        self.may_fail |= caller in proposal.approvers
        proposal.approvers.add(caller)
        namespace, environment = write.scope
        required = state.policies.get(namespace, 1) if environment in ("base", *PRODUCTION) else 1
        if sum(state.can(approver, "approve", deciding) for approver in proposal.approvers) >= required:
            del self.after.proposals[write.propose]
            self.apply(write, proposal.edits, basis)


def places_of(proposal: Proposal) -> list[Place]:
    return [proposal.write.place] if isinstance(proposal.write, a.EntryWrite) else list(proposal.edits)


def permissions(write: a.Write, edits: Edits) -> list[str]:
    match write:
        case a.Rollback():
            return ["rollback"]
        case a.Abort():
            return ["abort"]
        case a.Promote():
            return ["write", "delete"]
        case _:
            return ["write" if value else "delete" for value in edits.values()] or ["write"]
