"""The reference model: whether an action should succeed, and the state that it should leave.

The rules come from the guarantees and the manual. They never look at the product.
"""

from dataclasses import replace

import actions as a
from approvals import Missing, check_approvers, missing_approvals, reached_policies, reviewers
from changes import changes_of, supersedes
from state import Changes, Departure, Edits, Lockout, Origin, Proposal, Review, Rollout, State, Value, is_secret
from world import API_KEY, APPLICATIONS, ENVIRONMENTS, FILLER, JOB_TOKEN, KEYS, LIMIT, PROTECTS, REASON, TOO_NEW, Place


class Expectation:
    """An action must fail if there are `objections`. Otherwise, it must succeed unless `may_fail` is set."""

    def __init__(self, before: State, action: a.Action, is_plan: bool = False) -> None:
        """`is_plan` means that the action is only planned. The request for a plan has no `force` field."""
        self.before, self.action = before, action
        # The state after a success. A failure changes nothing.
        self.after = before.copy()
        # Maps each reason for a failure to the guarantee that a success would violate.
        self.objections: dict[str, int] = {}
        self.may_fail = False
        self.changes = Changes()
        # The state that a preview must show, unless no one could apply the write.
        self.preview: State | None = None
        self.needs_bypass = False
        # The entries that the audit log must list as bypassed.
        self.bypassed: set[Place] = set()
        self.require(action.by not in before.blocked, "the caller is blocked")
        self.perform(action if is_plan else a.with_implied_options(action))
        self.pause_for_departures()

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
                is_reviewer = action.by in reviewers(before, proposal)
                is_author = action.by == proposal.write.by
                can_withdraw = is_author and before.can(action.by, "propose", proposal.write.scope[1])
                self.require(is_reviewer or can_withdraw, "a permission is missing")
            case a.Plan(write):
                planned = Expectation(before, write, is_plan=True)
                self.changes, self.preview = planned.changes, planned.preview
                self.may_fail = bool(planned.objections) or (planned.may_fail and not planned.changes.places)
                after.plan = Proposal(write, planned.changes, before)
            case a.History((_, environment)):
                self.require_permission("read", environment)
            case a.Alert((namespace, environment), name):
                self.require_permission("abort", environment)
                for key in KEYS if name == "Errors" else ():
                    for place in before.path(Place(namespace, environment, key)):
                        if can_abort_on_alert(before, action.by, place):
                            after.rollouts.pop(place, None)
                after.commit()
            case a.Wait():
                after.waits += 1
                # Base goes first, because its promotion pauses the rollouts that inherit from it.
                for place, rollout in sorted(after.rollouts.items(), key=lambda item: len(item[0].lookup_order())):
                    # No application tracks its work, so a guarded rollout never has the evidence for a step.
                    if rollout.is_timed and not rollout.is_guarded and rollout.is_usable and after.is_running(place):
                        step = a.Promote(place) if rollout.percent == 100 else a.Advance(place)
                        proposer = rollout.review and rollout.review.author
                        self.apply(replace(step, by=proposer or "system"), Changes())
                if len(steps := range(len(before.revisions) + 1, len(after.revisions) + 1)) > 1:
                    after.unordered.update(steps)
                self.may_fail = False
            case a.Protect(namespace, approvals, bypass, environment):
                self.require_permission("write", environment)
                self.require_permission("bypass", environment)
                previous = after.policies.pop((namespace, environment), 0)
                previous_checks = after.required_checks.pop((namespace, environment), frozenset())
                self.needs_bypass = approvals < previous or not previous_checks.issubset(action.checks)
                self.require(bypass or not self.needs_bypass, "a policy is weakened without a reason", 2)
                self.require(approvals or previous, "there is no policy")
                if approvals:
                    after.policies[namespace, environment] = approvals
                    after.required_checks[namespace, environment] = frozenset(action.checks)
                    after.listed_checks.update((namespace, name) for name in action.checks)
            case a.ForgetCheck(name):
                self.require_permission("auth", *ENVIRONMENTS)
                listings = {listing for listing in before.listed_checks if listing[1] == name}
                self.require(listings, "the name is not a check")
                current = {(scope[0], name) for scope, checks in before.required_checks.items() if name in checks}
                after.listed_checks -= listings - current
            case a.Schema(namespace, maximum):
                self.require_permission("write", *ENVIRONMENTS)
                self.require(maximum or namespace in before.maximums, "there is no schema")
                after.maximums.pop(namespace, None)
                if maximum:
                    after.maximums[namespace] = maximum
                if maximum != before.maximums.get(namespace):
                    after.schema_changes += ((namespace, LIMIT, "schema.put" if maximum else "schema.delete"),)
            case a.SecretSchema(namespace):
                self.require_permission("write", *ENVIRONMENTS)
                after.secret_schemas.add(namespace)
                if namespace not in before.secret_schemas:
                    after.schema_changes += ((namespace, API_KEY, "schema.put"),)
            case a.PutRole():
                self.require_permission("auth", *ENVIRONMENTS)
            case a.PutBinding(user, is_viewer):
                self.require_permission("auth", *ENVIRONMENTS)
                if is_viewer:
                    after.viewers.add(user)
                else:
                    after.viewers.discard(user)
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
            case a.Erase(place):
                self.require_permission("auth", *ENVIRONMENTS)
                self.require_permission("delete", place.environment)
                self.require(place not in before.rollouts, "a running rollout has a copy")
                pending = before.proposals.values()
                self.require(not any(has_copy(proposal, place) for proposal in pending), "a proposal has a copy")
                # Without versions, there is something to erase only if a rollout or a proposal has ended.
                self.may_fail = not before.versions(place)
                after.erase(place)
            case a.Backup():
                self.require_permission("backup", *ENVIRONMENTS)
                after.backup = before
            case a.Restore() if before.backup:
                self.after = replace(before.backup.copy(), backup=before.backup, plan=None, waits=before.waits)
                for rollout in self.after.rollouts.values():
                    # The cluster stores this pause a moment after its cause, so the backup may not have it.
                    if "stable_changed" in rollout.pause_kinds:
                        rollout.pause_kinds |= {"restore"}
                    rollout.interrupt("restore")
                self.after.departures.clear()
                # The operator stops the worker, because the backup may not have its token.
                self.after.worker_token = self.after.lockout = None
            case a.Restart():
                after.departures.clear()
                if before.lockout:
                    after.lockout = Lockout(before.lockout.basis, may_be_forgotten=True)
            case a.Overflow():
                # Guarantee 23: nothing changes. The state doesn't count the neighbor's revisions, because actions
                # identify a revision by a version that it wrote.
                pass
            case a.ClientAction():
                self.perform_client_action(action)

    def perform_client_action(self, action: a.ClientAction) -> None:
        before, after = self.before, self.after
        match action:
            case a.Job(view):
                for place in before.received_by(*view):
                    rollout = before.rollouts[place]
                    if rollout.candidate == TOO_NEW[place.key]:
                        after.departures.add(Departure(view, place, rollout.number))
            case a.IssueToken(name):
                after.worker_token = name
                after.lockout = None
            case a.RevokeToken():
                after.lockout = Lockout(before)
            case a.LateReport() if before.lockout:
                after.lockout = Lockout(before.lockout.basis, may_be_forgotten=False)
            case a.AwaitClients():
                self.require(not any(before.rejected_by(*view) for view in APPLICATIONS), "a candidate is rejected", 6)
                if action.fail_on_locked_out and not action.ignores_worker:
                    self.require(not before.lockout, "the worker is locked out", 16)
                # `check_wait` decides whether any other failure is justified.
                self.may_fail = True

    def pause_for_departures(self) -> None:
        """Applies guarantee 15. Any action can resume a rejected rollout, or expose it to the job's environment."""
        state = self.after
        pending = set()
        for place, rollout in state.rollouts.items():
            if JOB_TOKEN in rollout.ignored_tokens:
                continue
            own = {each for each in state.departures if (each.place, each.rollout_number) == (place, rollout.number)}
            if not rollout.is_paused and any(place in state.received_by(*each.view) for each in own):
                self.apply(a.Pause(place), Changes())
                rollout.pause_kinds = frozenset(["rejection"])
                rollout.is_paused_by_job = True
            if not rollout.is_paused_by_job:
                pending |= own
        state.departures = pending

    def write(self, write: a.EntryWrite | a.BulkWrite) -> None:
        before, (namespace, environment) = self.before, write.scope
        self.changes = changes = changes_of(before, write, self.require)
        self.apply(write, changes)
        self.preview = None if self.objections else self.after
        self.require(write.force or not changes.has_conflict, "a conflict was not confirmed")
        self.may_fail |= changes.may_have_conflict and not write.force
        if isinstance(write, a.Import | a.PromoteFrom | a.Revert | a.RevertTo):
            source = getattr(write, "source", None)
            self.require_permission("read", environment, source if isinstance(source, str) else environment)
        if write.planned and before.plan:
            self.check_fingerprint(before.plan)
        if not (changes.places or isinstance(write, a.ROLLOUT_ACTIONS)):
            self.require(not (changes.has_skipped or changes.has_conflict), "nothing can be reverted")
            self.may_fail |= changes.may_have_skipped or changes.may_have_conflict
            # With nothing to write, the permission may or may not be checked.
            self.may_fail |= not before.can(write.by, "propose" if write.propose else "write", environment)
        elif write.propose:
            self.propose(write)
        else:
            for permission in permissions(write, changes.edits):
                self.require_permission(permission, environment)
            self.require_permission("abort", *(place.environment for place in changes.aborts))
            for protected in before.policies_of(namespace):
                self.guard(write, protected)
            if isinstance(write, a.Txn) and write.filler:
                self.write_filler(write)
        for title, earlier in before.proposals.items():
            if supersedes(before, write, earlier):
                del self.after.proposals[title]

    def write_filler(self, write: a.Txn) -> None:
        """Filler entries are new and never change, so the state only records how many there are."""
        before, environment, revision = self.before, write.scope[1], len(self.after.revisions)
        self.after.fillers[revision] = environment, write.filler
        self.require_permission("write", environment)
        for policy in before.policies_of(FILLER):
            if environment in ("base", *PROTECTS[policy]):
                can_bypass = write.bypass and before.can(write.by, "bypass", *PROTECTS[policy])
                self.require(can_bypass, f"{policy} changes without approval", 2)
                self.needs_bypass = True
                self.bypassed.update(self.after.filler_places(revision))

    def propose(self, write: a.EntryWrite | a.BulkWrite) -> None:
        changes = self.changes
        self.require_permission("propose", write.scope[1])
        self.require(all(place[:2] == write.scope for place in changes.places), "the proposal spans environments")
        # The manual says that a proposal can only set or override a secret with `--secret`, or in an import.
        if not (
            (isinstance(write, a.Set) and write.secret) or (isinstance(write, a.Import) and declares_secrets(write))
        ):
            self.require(not any(map(is_secret, changes.edits.values())), "a secret is proposed by accident", 3)
            self.may_fail |= any(value and self.before.is_secret(place) for place, value in changes.edits.items())
        self.after = self.before.copy()
        self.after.proposals[write.propose] = Proposal(write, changes, self.before)

    def check_fingerprint(self, plan: Proposal) -> None:
        """A plan must fail if it now has other effects, and must not fail because of an unrelated entry."""
        state, basis, write = self.before, plan.basis, plan.write
        reviewed = Expectation(basis, write, is_plan=True).preview
        is_same = plan.changes.edits == self.changes.edits
        if reviewed and self.preview:
            is_same &= basis.effects(reviewed, write.by) == state.effects(self.preview, write.by)
        self.require(is_same, "the plan is stale")
        is_computed = isinstance(write, a.PromoteFrom | a.Revert | a.RevertTo)
        keys = KEYS if is_computed else [place.key for place in plan.changes.edits]
        for place in (Place(write.scope[0], environment, key) for environment in ENVIRONMENTS for key in keys):
            self.may_fail |= state.has_changed(basis, place) or has_rollout_moved(basis, state, place)
        self.may_fail |= (state.policies, state.maximums) != (basis.policies, basis.maximums)
        self.may_fail |= state.required_checks != basis.required_checks

    def apply(self, write: a.Write, changes: Changes, basis: State | None = None) -> None:
        """Changes the state, regardless of who is allowed to. `basis` is the state that a proposal's author saw."""
        state = self.after
        requested_at = len((basis or state).revisions)
        if isinstance(write, a.ROLLOUT_ACTIONS):
            self.update_rollout(write)
        if isinstance(write, a.Start):
            state.rollouts[write.place].requested_at = requested_at
        for place in changes.aborts:
            state.rollouts.pop(place, None)
        for place, value in changes.edits.items():
            self.require(value or state.stored(place), "the entry doesn't exist")
            self.require(not (value and state.violates_schema(place, value.data)), "the schema rejects the value")
            state.put(place, value, write.by, changes.origins.get(place, Origin.EDIT))
            state.requested_at[place] = requested_at
        state.commit()

    def update_rollout(self, write: a.EntryWrite) -> None:
        state, place = self.after, write.place
        stable = state.stable(place)
        number = state.rollout_updates[place] = state.rollout_updates.get(place, 0) + 1
        if isinstance(write, a.Start):
            self.require(place not in state.rollouts, "the entry already has a rollout")
            self.require(stable, "there is no stable value")
            self.require(not state.is_secret(place), "a secret is rolled out", 3)
            self.require(write.percent or write.users, "the first step reaches no one")
            self.require(write.percent < 100 or not write.guarded, "a guarded rollout has nothing to compare", 24)
            state.rollouts[place] = Rollout(number, write.value, write.percent, write.timed, write.users, write.guarded)
            state.rollouts[place].is_approved = bool(write.propose)
        if not self.require(place in state.rollouts, "there is no rollout", 6):
            return
        rollout = state.rollouts[place]
        if not isinstance(write, a.Pause | a.Abort):
            self.require(not state.violates_schema(place, rollout.candidate), "the schema rejects the value")
        if isinstance(write, a.Advance | a.Resume | a.Promote):
            self.may_fail |= not rollout.is_usable
        match write:
            case a.Advance():
                self.require(not rollout.is_paused, "the rollout is paused", 6)
                self.require(rollout.percent < 100, "the rollout is at its last step")
                rollout.percent = 100
            case a.Pause():
                rollout.pause_kinds = frozenset(["manual"])
                rollout.is_paused_by_job = False
            case a.Resume():
                self.require(rollout.is_paused, "the rollout is running")
                self.require(stable, "there is no stable value")
                self.require(write.force or not rollout.is_outdated, "the promotion would overwrite a hotfix")
                rollout.pause_kinds = frozenset()
                rollout.is_paused_by_job = rollout.is_outdated = False
                rollout.ignored_tokens |= set(write.ignore)
            case a.Promote():
                self.require(write.force or not rollout.is_paused, "the rollout is paused", 6)
                state.put(place, Value(state.rollouts.pop(place).candidate), write.by, Origin.CANARY)
                state.requested_at[place] = rollout.requested_at
            case a.Abort():
                del state.rollouts[place]

    def guard(self, write: a.EntryWrite | a.BulkWrite, policy: str) -> None:
        """Applies guarantee 2 to a direct write. `policy` is an environment that has an approval policy."""
        covered = PROTECTS[policy]
        before, (namespace, environment) = self.before, write.scope
        if isinstance(write, a.Abort | a.Pause):
            return
        # Reviewers approved the steps along with the rollout, but not skipping its timer.
        rollout = before.rollouts.get(write.place) if isinstance(write, a.Advance) else None
        if rollout and rollout.is_approved and not rollout.is_timed:
            return
        # Aborts and explicit rotations need no approval, even as a part of another write.
        exempt, protected = before.copy(), []
        for place in self.changes.aborts:
            del exempt.rollouts[place]
        is_explicit = isinstance(write, a.UNDOING) or (isinstance(write, a.Set) and write.secret)
        can_rotate = is_explicit and before.can(write.by, "write", *covered)
        for place, value in self.changes.edits.items():
            if can_rotate and is_secret(before.stored(place)) and is_secret(value):
                exempt.put(place, value, write.by)
            elif set(before.readers(place)) & set(covered):
                protected.append(place)
        is_changed = exempt.protected_values(namespace, policy) != self.after.protected_values(namespace, policy)
        if isinstance(write, a.Resume):
            if write.place not in before.rollouts or not (before.rollouts[write.place].is_outdated or write.ignore):
                return
            # The promotion would overwrite a value that the rollout's reviewers never saw, or overrule a client that
            # they expected to stop it.
            is_changed = covered[-1] in before.readers(write.place) or environment in covered
        if write.bypass and before.can(write.by, "bypass", *covered):
            self.needs_bypass |= is_changed
            for place in protected:
                self.after.origins[place] |= Origin.BYPASS
            self.bypassed.update(protected)
            if isinstance(write, a.ROLLOUT_ACTIONS):
                self.bypass_in_rollout(write, covered)
        else:
            self.require(not is_changed, f"{policy} changes without approval", 2)
            # A write can also be rejected if the environment would receive the same value, or receive it later.
            self.may_fail |= bool(protected)
            self.may_fail |= isinstance(write, a.ROLLOUT_ACTIONS) and environment in ("base", *covered)

    def bypass_in_rollout(self, write: a.EntryWrite, covered: tuple[str, ...]) -> None:
        """Records the entry that a rollout action writes, if a policy for these environments protects it."""
        place = write.place
        if isinstance(write, a.Promote):
            # Like an abort, ending the rollout needs no approval. Writing the stable value does.
            if set(self.before.readers(place)) & set(covered):
                self.bypassed.add(place)
        elif place.environment in ("base", *covered):
            self.bypassed.add(place.rollout_entry())
            if isinstance(write, a.Start):
                self.after.rollouts[place].review = Review(bypass=REASON)

    def approve(self, proposal: Proposal) -> None:
        state, basis, write, caller = self.before, proposal.basis, proposal.write, self.action.by
        changes = proposal.changes
        self.require(caller != write.by, "the author approves their own proposal", 2)
        for place in [write.place] if isinstance(write, a.ROLLOUT_ACTIONS) else changes.places:
            if place in changes.edits or isinstance(write, a.Promote):
                # An entry that was created and deleted again is still as the author saw it.
                is_absent = not (basis.stored(place) or state.stored(place) or state.was_secret(place))
                self.require(is_absent or not state.has_changed(basis, place), "the proposal is outdated")
            if place in changes.edits and isinstance(write, a.UNDOING):
                self.require(changes.aborts.issuperset(state.rollouts_over(place)), "a new rollout hides the value", 5)
            # A change to an inherited value can also outdate a proposal.
            self.may_fail |= any(state.has_changed(basis, other) for other in place.lookup_order())
            if isinstance(write, a.ROLLOUT_ACTIONS) or place in changes.aborts:
                then, now = basis.rollouts.get(place), state.rollouts.get(place)
                self.require((then and then.number) == (now and now.number), "the rollout has ended", 6)
                # Starting or ending a rollout also hides or exposes an inherited one.
                related = [place] if isinstance(write, a.Advance) else place.lookup_order()
                self.may_fail |= any(has_rollout_moved(basis, state, other) for other in related)
        self.may_fail |= caller in proposal.approvers
        self.require(caller in reviewers(state, proposal), "the caller is not a reviewer", 2)
        # The next approval removes those that have stopped counting.
        proposal.approvers &= reviewers(state, proposal)
        missing = missing_approvals(state, proposal)
        proposal.approvers.add(caller)
        proposal.checks = check_approvers(state, proposal)
        # After a policy is weakened, the proposal can already have enough approvals.
        if missing_approvals(state, proposal) == Missing():
            del self.after.proposals[write.propose]
            self.apply(write, changes, basis)
            if isinstance(write, a.Start):
                self.after.rollouts[write.place].review = Review(write.propose, write.by, frozenset(proposal.approvers))
            self.preview = None if self.objections else self.after
        elif missing_approvals(state, proposal) == missing:
            deciding = reached_policies(state, proposal) or [write.scope[1]]
            is_counted = any(state.can(caller, "approve", environment) for environment in deciding)
            self.require(is_counted, "the caller's approval doesn't count", 2)


def declares_secrets(write: a.Import) -> bool:
    """The CLI only proposes a secret with `--detect-secrets`."""
    return write.detect_secrets or write.via != "cli"


def can_abort_on_alert(state: State, caller: str, place: Place) -> bool:
    """Production decides on a rollout that it serves. Otherwise, any protected environment that serves it does."""
    readers = state.readers(place)
    protected = [environment for environment in state.policies_of(place.namespace) if environment in readers]
    deciding = ["production"] if "production" in readers else protected
    return not deciding or any(state.can(caller, "abort", at) for at in (place.environment, *deciding))


def has_copy(proposal: Proposal, place: Place) -> bool:
    write = proposal.write
    is_step = isinstance(write, a.Start | a.Advance | a.Promote) and write.place == place
    return is_step or bool(proposal.changes.edits.get(place))


def has_rollout_moved(basis: State, state: State, place: Place) -> bool:
    then, now = basis.rollouts.get(place), state.rollouts.get(place)
    # The cluster can record a pause a moment after its cause.
    is_pausing = bool(now and (now.is_paused or not now.is_usable))
    return is_pausing or then != now or basis.rollout_updates.get(place) != state.rollout_updates.get(place)


def permissions(write: a.Write, edits: Edits) -> list[str]:
    match write:
        case a.Rollback() | a.Revert() | a.RevertTo():
            return ["rollback" if value else "delete" for value in edits.values()]
        case a.Abort():
            return ["abort"]
        case a.Promote():
            return ["write", "delete"]
        case _:
            return ["write" if value else "delete" for value in edits.values()] or ["write"]
