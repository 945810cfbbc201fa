"""Chooses random actions. Most choices are plausible, so that sequences reach interesting states."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, TypeVar

import actions as a
from approvals import required_checks
from checker import Checker, Violation
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from interfaces import can_plan
from observe import VIEWS
from releases import FULL_SERIES
from state import State, is_secret
from world import (
    API_KEY,
    APPLICATIONS,
    CHECKS,
    ENVIRONMENTS,
    FILLER,
    GRANTS,
    JOB_TOKEN,
    KEYS,
    LIMIT,
    MASK,
    MONITORS,
    NAMESPACES,
    PEOPLE,
    PLACES,
    PROMPT,
    PROTECTS,
    REBOUND,
    TOKEN_USER,
    TOO_NEW,
    UNUSABLE,
    USERS,
    WORKER,
    Place,
    prompt,
)

from model import Expectation

T = TypeVar("T")
STEPS = 40
# Every sequence has a backup, a restart and a restore. The last two come late, because they rule out `Wait`.
BACKUP_STEPS = range(15, 28)
OUTAGE_STEPS = range(28, 36)
# The neighbor overflows the change log after one in this many actions. It does so more often after a removal.
OVERFLOW_ODDS = 60
OVERFLOW_ODDS_AFTER_REMOVAL = 5
CALLERS = [caller for caller in GRANTS if caller not in (*MONITORS, *CHECKS)]
NAMED_USERS = [user for user in USERS if user]
INTERFACES = ("cli", "http", "console")
PLANNABLE = (a.Set, a.Delete, a.Txn, a.Rollback, a.PromoteFrom, a.Revert, a.RevertTo)


def has_removed(action: a.Action, before: State, after: State) -> bool:
    """Returns whether an action undid a write, ended a rollout or deleted an entry."""
    is_undone = isinstance(action, a.UNDOING) and len(after.revisions) > len(before.revisions)
    is_ended = any(place not in after.rollouts for place in before.rollouts)
    is_deleted = any(before.stored(place) and not after.stored(place) for place in before.history)
    return is_undone or is_ended or is_deleted


class Machine(RuleBasedStateMachine):
    def __init__(self, report: Callable[[Checker, Violation], None]) -> None:
        super().__init__()
        self.report, self.is_started = report, False
        self.values = self.proposals = self.steps = 0

    def teardown(self) -> None:
        if self.is_started:
            self.checker.close()

    @property
    def state(self) -> State:
        return self.checker.state

    def pick(self, options: Sequence[T]) -> T:
        """Hypothesis shrinks toward the first option."""
        return self.data.draw(st.sampled_from(options))

    def one_in(self, count: int) -> bool:
        return self.pick(range(count)) == count - 1

    def scope(self) -> tuple[str, str]:
        return self.pick(["shop"] * 4 + ["acme"]), self.pick(["base", "production", "base", *PROTECTS, *ENVIRONMENTS])

    def place(self, keys: Sequence[str] = KEYS, likely: Sequence[Place] = ()) -> Place:
        likely = [place for place in likely if place.key in keys]
        return self.pick(likely) if likely and not self.one_in(8) else Place(*self.scope(), self.pick(keys))

    def value(self, key: str) -> Any:
        """Returns a value that no other action uses. A schema rejects some of the limits."""
        self.values += 1
        if key == LIMIT:
            return self.values + 1000 * self.one_in(5)
        return prompt(f"{self.values}: {{{{question}}}}") if key == PROMPT else f"value.{self.values:03}"

    def new_or_earlier_value(self, key: str) -> Any:
        """Sometimes returns a value that was used before, as a stale file or a shell history would."""
        state = self.state
        stored = [value for place in state.history if place.key == key for value in state.versions(place)]
        earlier = [value.data for value in stored if value]
        earlier += [
            start.value for start in self.checker.actions if isinstance(start, a.Start) and start.place.key == key
        ]
        earlier = [data for data in earlier if data not in ("", MASK, *UNUSABLE.values(), *TOO_NEW.values())]
        return self.pick(earlier) if earlier and self.one_in(4) else self.value(key)

    def is_guarded(self) -> bool:
        return self.one_in(3)

    def tokens_to_ignore(self) -> tuple[str, ...]:
        """Never returns the applications' token, because a user who overrules them ships an unusable value."""
        if self.one_in(2):
            return ()
        return self.pick([(JOB_TOKEN,), ("ci",), ("worker", JOB_TOKEN)])

    def run(self, action: a.Action) -> None:
        """Checks an action, and sometimes lets the neighbor act before the next one."""
        before = self.state
        self.check(action)
        odds = OVERFLOW_ODDS_AFTER_REMOVAL if has_removed(action, before, self.state) else OVERFLOW_ODDS
        # A change log of the full size is slow to overflow, so a sequence does that only once.
        if self.one_in(odds) and not self.checker.deployment.has_full_size_log:
            self.check(a.Overflow())

    def check(self, action: a.Action) -> None:
        for violation in self.checker.step(action):
            self.report(self.checker, violation)

    def perform(self, *variants: a.Action, callers: Sequence[str] = CALLERS) -> None:
        """Runs a variant as some caller. One in four attempts ignores whether the model allows it."""
        options = [replace(action, by=caller) for action in variants for caller in callers]
        if not self.one_in(4):
            options = [action for action in options if not Expectation(self.state, action).objections]
        if not options:
            return
        action = replace(self.pick(options), via=self.pick(INTERFACES))
        if isinstance(action, PLANNABLE) and can_plan(action) and self.one_in(8):
            self.plan_and_apply(replace(action, preview=False))
        else:
            self.run(action)
        if isinstance(action, (a.Import, *a.UNDOING)) and not action.propose and self.one_in(4):
            self.run(replace(action, via=self.pick(INTERFACES), preview=False))

    def plan_and_apply(self, write: a.EntryWrite | a.BulkWrite) -> None:
        """Lets someone else act between a plan and its application, often on the same key."""
        places = sorted(Expectation(self.state, write).changes.places)
        self.run(a.Plan(write, by=write.by))
        if places and self.one_in(2):
            place = self.pick(places)._replace(environment=self.pick([write.scope[1], self.scope()[1]]))
            value = self.value(place.key)
            others = [a.Set(place, value), a.Delete(place), *[a.Start(place, value)] * (place.key != API_KEY)]
            self.run(replace(self.pick(others), bypass=True))
        else:
            self.pick([self.edit, self.start_rollout, self.administer])()
        self.run(replace(write, planned=True))

    def write(self, write: a.EntryWrite | a.BulkWrite) -> None:
        if not self.checker.is_possible(write):
            return
        write.preview = self.one_in(3)
        can_propose = not isinstance(write, a.Resume)
        if can_propose and self.one_in(2 if self.state.policies_of(write.scope[0]) else 5):
            self.perform(replace(write, propose=self.title()))
        else:
            self.perform(write, write, replace(write, bypass=True))

    def title(self) -> str:
        self.proposals += 1
        return f"P{self.proposals}"

    @initialize(data=st.data())
    def set_up(self, data: st.DataObject) -> None:
        self.data = data
        # Every seed begins with the same trivial sequence, in which all choices are the first option.
        if not self.pick(range(100)):
            return
        self.checker, self.is_started = Checker(), True
        self.scheduled: list[tuple[int, a.Action]] = [
            (self.pick(BACKUP_STEPS), a.Backup()),
            (self.pick(OUTAGE_STEPS), a.Restore()),
            (self.pick(OUTAGE_STEPS), a.Restart()),
        ]
        overrides = [Place("shop", env, key) for env in ENVIRONMENTS[1:] for key in KEYS if self.one_in(4)]
        for place in [*(Place("shop", "base", key) for key in KEYS), *overrides, self.place()]:
            self.run(a.Set(place, self.value(place.key), place.key == API_KEY or None))
        for environment in PROTECTS:
            if approvals := self.pick([0, 1, 1, 2] if environment == "production" else [0, 0, 1, 2]):
                self.run(a.Protect("shop", approvals, environment=environment))
        if not self.one_in(3):
            self.run(a.SecretSchema("shop", via=self.pick(INTERFACES)))

    @rule()
    def act(self) -> None:
        """This is the only rule, because Hypothesis disables random rules and has no weights for them."""
        if not self.is_started or self.checker.has_diverged:
            return
        state = self.state
        options = [self.edit, self.use_secret, self.start_rollout, self.administer] * 3
        options += [self.import_file, self.import_file, self.roll_back]
        options += [self.promote, self.promote, *[self.revert] * 4, self.read_history, self.erase]
        options += [self.import_dotenv, self.import_dotenv, *[self.incident] * 3]
        options += [self.update_rollout, self.update_rollout, self.alert_or_wait] * 2 * bool(state.rollouts)
        options += [self.decide] * 4 * bool(state.proposals) + [self.restart_or_restore] * bool(state.backup)
        options += [self.unblock] * 2 * bool(state.blocked)
        options += [self.rerun_pipeline, self.repeat_and_roll_back, self.redeploy_and_revert]
        options += [self.write_large_transaction, self.ship_releases, self.hotfix, self.hotfix]
        options += [self.review_with_checks]
        options += [self.reapply_access, self.rebind]
        options += [self.run_job, self.canary_with_jobs, self.lock_out]
        self.pick(options)()
        self.steps += 1
        for step, action in self.scheduled:
            if step == self.steps:
                self.run(action)
        # Hypothesis counts `set_up` as a step.
        if self.steps == STEPS - 1:
            self.continue_rollout()

    def continue_rollout(self) -> None:
        """Ends a sequence with a rollout's later steps, which are rare because undos abort most rollouts early."""
        if places := [place for place, rollout in self.state.rollouts.items() if rollout.is_usable]:
            place = self.pick(places)
            for step in (
                a.Pause(place),
                a.Resume(place, force=True, bypass=True, ignore=self.tokens_to_ignore()),
                a.Advance(place, bypass=True),
            ):
                self.run(replace(step, via=self.pick(INTERFACES)))

    def edit(self) -> None:
        kind = self.pick([a.Set, a.Set, a.Delete, a.Txn])
        if kind is a.Set:
            place = self.place([LIMIT, PROMPT])
            self.write(a.Set(place, self.new_or_earlier_value(place.key)))
        elif kind is a.Delete:
            self.write(a.Delete(self.place(likely=list(self.state.history))))
        else:
            keys = dict.fromkeys([self.pick([LIMIT, PROMPT]), self.pick(KEYS)])
            self.write(
                a.Txn(self.scope(), {key: None if self.one_in(5) else self.new_or_earlier_value(key) for key in keys})
            )

    def write_large_transaction(self) -> None:
        """An audit record lists 128 entries, so the modeled entries come just before or after the end of a record."""
        if not self.state.policies_of(FILLER) and self.one_in(3):
            self.run(a.Protect(FILLER, 1))
        keys = dict.fromkeys([self.pick([LIMIT, PROMPT]), self.pick(KEYS)])
        write = a.Txn(self.scope(), {key: self.value(key) for key in keys}, filler=self.pick([128, 127, 256]))
        self.perform(write, replace(write, bypass=True))

    def roll_back(self) -> None:
        place = self.place(likely=[*self.state.history, *self.state.rollouts])
        version = self.pick(range(1, len(self.state.versions(place)) + 1) or [1])
        self.write(a.Rollback(place, None if self.one_in(2) else version))

    def repeat_and_roll_back(self) -> None:
        """Writes a value again, as a retried job, a colleague or a later deploy does, and then rolls the entry back."""
        place = self.place([LIMIT, PROMPT])
        write = a.Set(place, self.value(place.key))
        if not self.one_in(4):
            self.push_through(write)
        elif stored := self.state.stored(place):
            write.value = stored.data
        for _ in range(self.pick([1, 1, 2])):
            if self.one_in(3):
                self.run(a.Wait())
            if self.one_in(3):
                self.write(replace(write))
            else:
                self.push_through(write)
        self.pick([self.push_through, self.push_through, self.write])(a.Rollback(place, None))

    def promote(self) -> None:
        scope = self.scope()
        source = self.pick([environment for environment in ("staging", *ENVIRONMENTS) if environment != scope[1]])
        keys = tuple(key for key in KEYS if self.one_in(4))
        write = a.PromoteFrom(scope, source, keys, self.one_in(2), force=self.one_in(2))
        write.accept_routine = self.one_in(2)
        write.exclude = (self.pick(KEYS),) * self.one_in(4)
        self.write(write)

    def rerun_pipeline(self) -> None:
        """Proposes a promotion, changes its source, and then proposes it again or reviews the stale proposal."""
        source = Place("shop", "staging", self.pick([LIMIT, PROMPT]))
        write = a.PromoteFrom(("shop", "production"), "staging", by="ci", accept_routine=True, force=True)
        title = self.title()
        self.run(a.Set(source, self.value(source.key)))
        self.run(replace(write, propose=title, accept_routine=not self.one_in(4)))
        self.run(self.pick([a.Set(source, self.value(source.key)), a.Rollback(source, None)]))
        if self.one_in(3):
            self.run(a.Approve(title, by=self.pick(["ada", "ben"])))
            return
        variations = [
            replace(write, by="ada"),
            replace(write, source="development"),
            replace(write, accept_routine=False),
            replace(write, exclude=(source.key,)),
            replace(write, keys=(LIMIT,)),
        ]
        rerun = self.pick(variations) if self.one_in(2) else write
        self.run(replace(rerun, propose=self.title(), via=self.pick(INTERFACES)))

    def ship_releases(self) -> None:
        """Takes consecutive values of one key through staging to production, and never passes `--yes`."""
        place = Place(self.pick(NAMESPACES), "production", self.pick([LIMIT, PROMPT]))
        if self.one_in(3):
            self.ship(a.Set(place._replace(environment="base"), self.valid_value(place.key)))
        for _ in range(self.pick([2, 3, FULL_SERIES])):
            self.release(place)
            if self.one_in(10):
                self.interrupt_releases()

    def valid_value(self, key: str) -> Any:
        value = self.value(key)
        return value % 1000 if key == LIMIT else value

    def release(self, place: Place) -> None:
        staging, value = place._replace(environment="staging"), self.valid_value(place.key)
        kind = self.pick([a.PromoteFrom, a.Start, a.Start, a.Import])
        if kind is a.Import:
            for scope in self.data.draw(st.permutations([staging[:2], place[:2]])):
                self.ship(a.Import(scope, {place.key: value}))
            return
        self.ship(a.Set(staging, value))
        next_change = a.Set(staging, self.valid_value(place.key)) if self.one_in(2) else None
        if kind is a.PromoteFrom or not self.state.stable(place):
            self.ship(a.PromoteFrom(place[:2], "staging", (place.key,), accept_routine=True), next_change)
            return
        is_timed = self.checker.is_possible(a.Wait()) and self.one_in(3)
        self.ship(a.Start(place, value, 100 if is_timed else 50, is_timed), next_change)
        if is_timed:
            self.run(a.Wait())
        else:
            self.promote_canary(place)

    def promote_canary(self, place: Place) -> None:
        """The start may have failed because of an earlier rollout, whose value can be unusable."""
        if place in self.state.rollouts and self.state.rollouts[place].is_usable:
            self.ship(a.Promote(place))

    def ship(self, write: a.EntryWrite | a.BulkWrite, meanwhile: a.Action | None = None) -> None:
        """Writes directly or through a review. `meanwhile` follows the write, but precedes its approval."""
        write = replace(write, via=self.pick(INTERFACES))
        is_protected = bool(self.state.policies_of(write.scope[0])) and write.scope[1] != "staging"
        title = self.title() if self.one_in(2 if is_protected else 6) else ""
        self.run(replace(write, by="ci", propose=title) if title else replace(write, bypass=is_protected))
        if meanwhile:
            self.run(meanwhile)
        self.approve(title)

    def interrupt_releases(self) -> None:
        """Only a sequence that has had its restart or restore gets another, because they rule out `Wait`."""
        if self.checker.has_performed(a.Restart, a.Restore):
            self.run(a.Backup())
            self.restart_or_restore()
        elif not self.checker.deployment.has_full_size_log:
            self.check(a.Overflow())

    def hotfix(self) -> None:
        """Bypasses a policy, lets staging adopt or try the fix, and then changes the key in the usual ways."""
        if ("shop", "production") not in self.state.policies:
            self.run(a.Protect("shop", 1))
        place = Place("shop", self.pick(["production", "production", "base", "edge"]), self.pick([LIMIT, PROMPT]))
        staging, value = place._replace(environment="staging"), self.valid_value(place.key)
        fixes: list[a.EntryWrite | a.BulkWrite] = [a.Set(place, value), a.Import(place[:2], {place.key: value})]
        fixes += [a.Delete(place)] * bool(self.state.stored(place))
        self.run(replace(self.pick(fixes), bypass=True, via=self.pick(INTERFACES)))
        if self.one_in(2):
            self.run(a.Set(staging, value))
            if self.one_in(2):
                self.run(self.undo_of(staging))
        for _ in range(self.pick([1, 1, 2])):
            target = self.pick([place, place, place._replace(environment="production")])
            self.replace_value(target)
            if self.state.versions(target) and self.one_in(2):
                self.ship(self.undo_of(target))

    def replace_value(self, place: Place) -> None:
        value = self.valid_value(place.key)
        writes: list[a.EntryWrite | a.BulkWrite] = [
            a.Set(place, value),
            a.PromoteFrom(place[:2], "staging", (place.key,), accept_routine=True, force=self.one_in(2)),
            a.Import(place[:2], self.state.export(*place[:2]) | {place.key: value}, self.one_in(2)),
            a.Txn(place[:2], {place.key: value}),
            a.Start(place, value, 100, timed=True),
            a.Delete(place),
            *([self.undo_of(place)] if self.state.versions(place) else []),
        ]
        write = self.pick(writes)
        if isinstance(write, a.PromoteFrom):
            self.run(a.Set(place._replace(environment="staging"), value))
        self.ship(write)
        if isinstance(write, a.Start) and self.one_in(2):
            self.run(a.Wait())
        elif isinstance(write, a.Start):
            self.promote_canary(place)

    def revert(self) -> None:
        state = self.state
        points: list[tuple[Place, int | None]] = [(place, None) for place in state.rollouts]
        points += [(place, index + 1) for place, versions in state.history.items() for index in range(len(versions))]
        points.sort(key=lambda point: -state.revision_of(*point))
        place, version = self.pick(points if self.one_in(3) else points[:5])
        revert_to = a.RevertTo(self.scope(), place, version, (self.pick(KEYS),) * self.one_in(4))
        revert_to.restore_rotated = self.one_in(6)
        reverts: list[a.EntryWrite | a.BulkWrite] = [a.Revert(place, version), revert_to]
        self.write(replace(self.pick(reverts), force=self.one_in(2)))

    def redeploy_and_revert(self) -> None:
        """Deploys a file with a secret, and returns to the point before. Without `reveal`, every import writes it."""
        secrets = [place for place in PLACES if is_secret(self.state.stable(place))]
        place = self.place([API_KEY], secrets)
        point = self.latest_point(self.state)
        if not point:
            return
        served = self.state.stable(place)
        file = {API_KEY: served.data if served and not self.one_in(3) else self.value(API_KEY)}
        # The environment either gets its own secret, or keeps inheriting one.
        scope = self.pick([place, self.state.path(place)[-1]])[:2]
        deploy = a.Import(scope, file, detect_secrets=True, by="ada", via=self.pick(INTERFACES))
        if Expectation(self.state, deploy).objections:
            self.push_through(replace(deploy, by="admin", source={API_KEY: self.value(API_KEY)}))
        else:
            self.run(deploy)
        if not self.one_in(3):
            self.push_through(a.Set(place._replace(key=LIMIT), self.value(LIMIT)))
        if self.one_in(4):
            self.push_through(self.pick([a.Delete(Place(*scope, API_KEY)), a.Rollback(Place(*scope, API_KEY), None)]))
        revert = a.RevertTo(place[:2], *point, force=self.one_in(3))
        revert.restore_rotated = self.one_in(6)
        if revert.force and self.one_in(2):
            revert.bypass = True
            self.run(a.Plan(revert))
            self.run(replace(revert, planned=True))
        else:
            self.pick([self.push_through, self.push_through, self.write])(revert)

    def latest_point(self, state: State) -> tuple[Place, int] | None:
        """Returns the version that was written last in the current state or an earlier one."""
        points = [(place, len(versions)) for place, versions in state.history.items() if versions]
        return max(points, key=lambda point: self.state.revision_of(*point), default=None)

    def incident(self) -> None:
        """Keeps changing and undoing one entry. Independent choices rarely return to the same entry often enough."""
        place = self.place()
        for step in range(self.pick([3, 4, 5])):
            if step and self.state.versions(place) and self.one_in(2):
                self.push_through(self.undo_of(place))
            else:
                self.change(self.pick(place.lookup_order()[:2]) if step else place)

    def change(self, place: Place) -> None:
        """Changes an entry by a release, a hotfix, a rotation or a canary."""
        value = self.new_or_earlier_value(place.key)
        kind = self.pick(
            [a.Set, a.Set, a.Set, a.Delete]
            + [a.PromoteFrom, a.PromoteFrom, a.PromoteFrom, a.Start] * (place.key != API_KEY)
        )
        if kind is a.PromoteFrom:
            source = place._replace(environment="development" if place.environment == "staging" else "staging")
            if self.state.stable(source) == self.state.stable(place):
                self.run(a.Set(source, value))
            write = a.PromoteFrom(place[:2], source.environment, (place.key,), accept_routine=True)
            self.push_through(replace(write, force=self.one_in(4)))
        elif kind is a.Start:
            self.push_through(a.Start(place, value, guarded=self.is_guarded()))
            if place in self.state.rollouts and self.state.rollouts[place].is_usable:
                self.push_through(self.pick([a.Abort(place), a.Promote(place)]))
        elif kind is a.Delete and self.state.stored(place):
            self.push_through(a.Delete(place))
        else:
            self.push_through(a.Set(place, value, place.key == API_KEY or None))

    def undo_of(self, place: Place) -> a.EntryWrite | a.BulkWrite:
        """Returns one of the ways to undo the entry's latest version."""
        state, latest = self.state, len(self.state.versions(place))
        options: list[a.EntryWrite | a.BulkWrite] = [a.Revert(place, latest), a.Rollback(place, None)]
        if point := self.latest_point(state.before_latest(place)):
            options.append(a.RevertTo(place[:2], *point))
        return self.pick(options)

    def push_through(self, write: a.EntryWrite | a.BulkWrite) -> None:
        """Gets a write past the approval policies, and sometimes repeats an undo."""
        write = replace(write, via=self.pick(INTERFACES))
        if self.one_in(6):
            title = self.title()
            self.run(replace(write, by="ci", propose=title))
            self.approve(title)
            return
        for _ in range(2 if isinstance(write, a.UNDOING) and self.one_in(3) else 1):
            self.run(replace(write, bypass=True))

    def approve(self, title: str) -> None:
        """Collects the approvals that a proposal needs, if it is pending."""
        proposal = self.state.proposals.get(title)
        checks = sorted(required_checks(self.state, proposal)) if proposal else []
        for reviewer in ("admin", "ada", *checks):
            if title in self.state.proposals:
                self.run(a.Approve(title, by=reviewer))

    def read_history(self) -> None:
        self.perform(a.History(self.scope()))

    def erase(self) -> None:
        edited = [place for place, versions in self.state.history.items() if len(versions) > 1]
        self.perform(a.Erase(self.place(likely=[*edited, *self.state.rollout_updates])), callers=["admin", "ada"])
        if self.one_in(2):
            self.pick([self.roll_back, self.revert, self.read_history])()

    def use_secret(self) -> None:
        kind = self.pick([a.Set, a.Set, a.Set, a.Reveal, a.Reveal, a.Browse])
        place = self.place([API_KEY], [] if kind is a.Set else list(self.state.history))
        if kind is a.Set:
            self.write(a.Set(place, self.new_or_earlier_value(API_KEY), self.pick([True, True, True, None, False])))
        elif kind is a.Reveal:
            self.perform(a.Reveal(place), callers=[self.pick(["admin", "ben", "contractor", "contractor", "ada"])])
        else:
            self.perform(a.Browse(place), callers=["admin"])

    def import_file(self) -> None:
        scope, key = self.scope(), self.pick([LIMIT, PROMPT, *KEYS])
        pending = [proposal.write for proposal in self.state.proposals.values() if isinstance(proposal.write, a.Import)]
        earlier = self.pick(pending) if pending and not self.one_in(3) else None
        scope = earlier.scope if earlier else scope
        edited = self.state.export(*scope) | {key: self.value(key)}
        sources: list[dict[str, Any] | str] = [scope[1], self.scope()[1], edited, {key: edited[key]}]
        write = a.Import(scope, self.pick(sources), self.one_in(2))
        if earlier:
            self.perform(replace(write, propose=self.title()), callers=[earlier.by, earlier.by, "ci"])
        else:
            self.write(write)

    def import_dotenv(self) -> None:
        """The file's credential is new, stale, unchanged, masked, or blank as in a template."""
        # A team often sets up an environment from a file, while that environment still inherits the credential.
        inheriting = [place for place in PLACES if self.state.stable(place) and not self.state.stored(place)]
        scope = self.place([API_KEY], [] if self.one_in(3) else inheriting)[:2]
        served = self.state.stable(Place(*scope, API_KEY))
        credential = self.new_or_earlier_value(API_KEY)
        file = {API_KEY: self.pick(["", "", credential, credential, served.data if served else credential, MASK])}
        file |= {key: self.new_or_earlier_value(key) for key in (LIMIT, PROMPT) if self.one_in(2)}
        write = a.Import(scope, file, self.one_in(5), dotenv=True, detect_secrets=self.one_in(2))
        write.allow_empty = file[API_KEY] == "" and self.one_in(4)
        self.pick([self.write, self.push_through])(write)

    def start_rollout(self) -> None:
        place = self.place([LIMIT, PROMPT])
        start = a.Start(place, self.new_or_earlier_value(place.key), self.pick([50, 50, 100]), self.one_in(2))
        start.guarded = self.is_guarded()
        if self.one_in(2):
            start = replace(start, percent=self.pick([0, 0, 50]), users=(self.pick(NAMED_USERS),))
        if place[:2] in APPLICATIONS and self.one_in(4):
            self.perform(replace(start, value=UNUSABLE[place.key], timed=True, bypass=True))
        else:
            self.write(start)

    def update_rollout(self) -> None:
        place = self.place([LIMIT, PROMPT], list(self.state.rollouts))
        rollout = self.state.rollouts.get(place)
        # A user who knowingly ships an unusable value has no guarantees.
        if rollout and not rollout.is_usable:
            self.write(a.Abort(place))
        elif rollout and rollout.is_paused and self.one_in(2):
            self.write(a.Resume(place, force=self.one_in(2), ignore=self.tokens_to_ignore()))
        elif not self.one_in(3):
            steps = [a.Advance(place), a.Advance(place), a.Promote(place), a.Promote(place, force=True)]
            self.write(self.pick([*steps, a.Abort(place)]))
        elif self.one_in(2):
            self.write(a.Set(place, self.value(place.key)))
        else:
            self.perform(a.Pause(place, preview=self.one_in(3)))

    def alert_or_wait(self) -> None:
        if any(rollout.is_timed for rollout in self.state.rollouts.values()) and self.one_in(2):
            self.run(a.Wait())
        else:
            alert = a.Alert(self.scope(), self.pick(["Errors", "Errors", "Other"]))
            self.perform(alert, callers=["oncall", *MONITORS])

    def run_job(self) -> None:
        self.run(a.Job(self.scope(), self.pick(NAMED_USERS)))

    def canary_with_jobs(self) -> None:
        """Rolls out a value that only the jobs reject, and runs them between pauses and resumptions."""
        place = self.place([LIMIT, PROMPT])
        self.push_through(a.Start(place, TOO_NEW[place.key], timed=self.one_in(2), guarded=self.is_guarded()))
        views = [view for view in VIEWS if place in self.state.received_by(*view)]
        if not views:
            return
        resume = a.Resume(place, force=True, bypass=True, ignore=self.tokens_to_ignore())
        if self.one_in(3):
            self.run(a.Pause(place))
        self.run(a.Job(self.pick(views), self.pick(NAMED_USERS)))
        if self.one_in(2):
            job = a.Job(self.pick(views), self.pick(NAMED_USERS))
            self.run(self.pick([job, job, resume, a.Pause(place), a.Wait(), a.AwaitClients()]))
        if not self.one_in(4):
            self.run(replace(resume, via=self.pick(INTERFACES)))
        if resume.ignore:
            self.run(a.Job(self.pick(views), self.pick(NAMED_USERS)))

    def lock_out(self) -> None:
        """Revokes the worker's token, and replaces it now or the next time."""
        if not self.state.lockout:
            self.run(a.IssueToken("worker"))
            self.run(a.RevokeToken())
        if self.one_in(2):
            self.change(Place(*WORKER, self.pick(KEYS)))
        if self.one_in(2):
            self.run(a.LateReport())
        if self.one_in(2):
            strict = a.AwaitClients(fail_on_locked_out=True)
            ignoring = [replace(strict, ignore="name"), replace(strict, ignore="id"), replace(strict, ignore="other")]
            self.run(self.pick([strict, a.AwaitClients(), *ignoring]))
        if not self.one_in(3):
            self.run(a.IssueToken(self.pick(["worker", "replacement"])))

    def decide(self) -> None:
        title = self.pick(list(self.checker.proposal_scopes if self.one_in(10) else self.state.proposals))
        callers = [*CALLERS, *CHECKS]
        self.perform(a.Decline(title) if self.one_in(6) else a.Approve(title), callers=callers)
        if title in self.state.proposals and self.one_in(2):
            self.perform(a.Approve(title), callers=callers)

    def review_with_checks(self) -> None:
        """Lists a service or a person as a check, and changes that between the approvals of a proposal."""
        name, title = self.pick([TOKEN_USER, *CHECKS]), self.title()
        namespace = self.pick(NAMESPACES)
        policy = a.Protect(namespace, self.pick([1, 2]), bypass=True, environment=self.pick(list(PROTECTS)))
        place = Place(self.pick([namespace, *NAMESPACES]), self.pick(["base", *PROTECTS]), LIMIT)
        self.run(replace(policy, checks=(name,), via=self.pick(INTERFACES)))
        self.run(a.Set(place, self.value(LIMIT), by="ci", propose=title))
        steps = [policy, a.ForgetCheck(name), a.Approve(title, by=name), a.Approve(title, by="ada")]
        for step in self.data.draw(st.permutations(steps)):
            if isinstance(step, a.ForgetCheck):
                self.perform(step, callers=["admin", "ada"])
            else:
                self.run(replace(step, via=self.pick(INTERFACES)))

    def administer(self) -> None:
        namespace, kind = self.scope()[0], self.pick([a.Protect, a.Schema, a.Block, a.Backup])
        if kind is a.Protect:
            policy = a.Protect(namespace, self.pick([1, 2, 0]), environment=self.pick(list(PROTECTS)))
            self.perform(policy, replace(policy, bypass=True))
        elif kind is a.Schema:
            self.perform(a.Schema(namespace, None if namespace in self.state.maximums else 1000))
        elif kind is a.Block:
            user = self.pick(PEOPLE)
            self.perform(a.Unblock(user) if user in self.state.blocked else a.Block(user))
        else:
            self.perform(a.Backup())

    def unblock(self) -> None:
        self.perform(a.Unblock(self.pick(sorted(self.state.blocked))))

    def reapply_access(self) -> None:
        """Puts unchanged schemas, policies, a role and a binding while a secret proposal awaits its last approval."""
        title = self.title()
        self.run(a.Set(Place("shop", "production", API_KEY), self.value(API_KEY), True, by="ci", propose=title))
        if self.state.policies.get(("shop", "production")) == 2:
            self.run(a.Approve(title, by="ada"))
        state = self.state
        puts: list[a.Action] = [a.SecretSchema(namespace) for namespace in sorted(state.secret_schemas)]
        puts += [a.Schema(namespace, maximum) for namespace, maximum in state.maximums.items()]
        for (namespace, environment), count in state.policies.items():
            checks = tuple(sorted(state.required_checks[namespace, environment]))
            puts.append(a.Protect(namespace, count, environment=environment, checks=checks))
        puts += [a.PutRole(self.pick(["ada", "ben", "ci"])), a.PutBinding("ada", "ada" in state.viewers)]
        for put in puts:
            self.perform(put)
        self.run(a.Approve(title))

    def rebind(self) -> None:
        """Takes away a person's permissions or returns them, which also decides whether their approvals count."""
        user = self.pick(sorted(self.state.viewers) or REBOUND)
        self.perform(a.PutBinding(user, user not in self.state.viewers))
        if self.state.proposals:
            self.decide()

    def restart_or_restore(self) -> None:
        self.run(self.pick([a.Restart(), a.Restore()]))
