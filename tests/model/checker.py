"""Performs a sequence of actions, and checks the guarantees after each one."""

import json
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from subprocess import CompletedProcess
from typing import Any
from urllib.error import HTTPError

import actions as a
import audit
import clients
import guards
import neighbor
import observe
import previews
import repeats
from approvals import uncounted_approvers
from changes import file_of
from deployment import Deployment
from interfaces import can_plan, commands, numbered, plan, review, show_proposal
from properties import Attempt, Properties, check_false_conflicts, may_conflict
from state import State
from world import API_KEY, ENVIRONMENTS, PRODUCTION, TOO_NEW

from model import Expectation, declares_secrets

# Counts each kind of action by interface and by whether it succeeded.
COUNTS: Counter[tuple[str, str, bool]] = Counter()
# Every restore jumps past this revision.
SKIPPED_REVISION = 10**15


@dataclass
class Violation:
    guarantee: int
    symptom: str
    details: str
    expectation: Expectation
    earlier_actions: list[a.Action]
    facts: observe.Differences

    @property
    def title(self) -> str:
        return f"guarantee {self.guarantee}: {type(self.expectation.action).__name__}: {self.symptom}"


class Checker(ExitStack):
    def __init__(self) -> None:
        super().__init__()
        with ExitStack() as stack:
            self.deployment = Deployment(stack)
            self.push(stack.pop_all())
        self.state = State()
        self.properties = Properties(self.deployment)
        self.actions: list[a.Action] = []
        self.transcript: list[str] = []
        self.output = self.errors = ""
        # Whether each API key was a secret when it was first written. A copy of a plaintext is already public.
        self.secrecy: dict[str, bool] = {}
        self.proposal_scopes: dict[str, tuple[str, str]] = {}
        # The oldest revision in the backup from which a watch could start.
        self.backup_watch_start = 1
        # Once the product's state differs from the model's, later checks mean nothing.
        self.has_diverged = False

    def has_performed(self, *kinds: type[a.Action]) -> bool:
        return any(isinstance(action, kinds) for action in self.actions)

    def is_possible(self, action: a.Action) -> bool:
        match action:
            case a.Plan(write):
                return self.is_possible(write)
            case a.Write(planned=True):
                saved = self.state.plan and self.state.plan.write
                return bool(
                    saved and saved == replace(action, planned=False, via=saved.via) and self.is_possible(saved)
                )
            case a.Txn() if action.filler:
                # The model doesn't predict what a preview, a review or a revert does with filler entries.
                return not (action.preview or action.propose)
            case a.Revert(place, version) if self.state.revision_of(place, version) in self.state.fillers:
                return False
            case a.Revert(place, version) | a.RevertTo(_, place, version):
                return self.state.revision_of(place, version) not in {0, *self.state.unordered}
            case a.Approve(title) | a.Decline(title):
                return title in self.proposal_scopes
            case a.Browse(place):
                return self.state.stored(place) is not None
            case a.Restore():
                return self.state.backup is not None
            case a.SecretSchema(namespace) if namespace not in self.state.secret_schemas:
                # The model doesn't predict which proposals and plans a secret's new schema outdates.
                return not (self.state.proposals or self.state.plan)
            case a.Job(view):
                # A user who ships a value that the jobs have rejected has no guarantees.
                return all(value.data not in TOO_NEW.values() for value in self.state.layered(*view, None).values())
            case a.IssueToken():
                return not self.state.worker_token or self.state.lockout is not None
            case a.RevokeToken():
                return bool(self.state.worker_token) and self.state.lockout is None
            case a.LateReport():
                return self.state.lockout is not None
            case a.AwaitClients() if action.ignore and not self.state.worker_token:
                return False
            case a.Wait() | a.AwaitClients():
                # After a restart, both wait for client reports for 30 seconds of real time.
                return not self.has_performed(a.Restart, a.Restore)
        return True

    def step(self, action: a.Action) -> list[Violation]:
        if self.has_diverged or not self.is_possible(action):
            return []
        offered = commands(action, self.state, self.proposal_scopes)
        if not offered:
            return []
        if action.via not in offered:
            action = replace(action, via=next(iter(offered)))
        if isinstance(action, a.Import) and action.propose and API_KEY in file_of(self.state, action):
            offered = {
                via: command
                for via, command in offered.items()
                if declares_secrets(replace(action, via=via)) == declares_secrets(action)
            }
        self.actions.append(action)
        self.expected, self.output, self.errors = Expectation(self.state, action), "", ""
        write = action.write if isinstance(action, a.Plan) else action
        for place, value in self.expected.changes.edits.items():
            if value and value.data and place.key == API_KEY:
                self.secrecy.setdefault(value.data, value.is_secret)
                # A user who enters an earlier secret as plaintext publishes it.
                if isinstance(write, a.Set | a.Txn | a.Import) and not value.is_secret:
                    self.secrecy[value.data] = False
        violations = list(self.perform(action, offered))
        return violations if self.has_diverged else [*violations, *self.check_secrets(action)]

    def run(self, command: str) -> CompletedProcess[str]:
        result = self.deployment.run(command)
        self.transcript.append(command + "  # fails" * bool(result.returncode))
        self.output += result.stdout + result.stderr
        self.errors += (result.stderr + result.stdout) * bool(result.returncode)
        return result

    def run_action(self, command: str) -> CompletedProcess[str]:
        """Retries once if the cluster may have paused an unusable rollout between a command's plan and its write."""
        result = self.run(command)
        aborted = (rollout for place, rollout in self.state.rollouts.items() if place in self.expected.changes.aborts)
        if "VERSION_CONFLICT" in result.stdout + result.stderr and any(not rollout.is_usable for rollout in aborted):
            return self.run(command)
        return result

    def violation(self, guarantee: int, symptom: str, details: str = "") -> Violation:
        main = re.sub(r"(?s)<!DOCTYPE.*?<main[^>]*>|</main>.*?</html>", "", self.errors or self.output)
        text = re.sub(r"<[^>]*>", " ", main)
        return Violation(
            guarantee, symptom, details or " ".join(text.split())[:600], self.expected, self.actions[:-1], {}
        )

    def diverge(self, guarantee: int, symptom: str, facts: observe.Differences) -> Violation:
        self.has_diverged = True
        lines = (f"{' '.join(map(str, fact))}: expected {pair[0]}, found {pair[1]}" for fact, pair in facts.items())
        return replace(self.violation(guarantee, symptom, "\n".join(lines)), facts=facts)

    def preview(self, action: a.Action) -> dict[previews.Check, CompletedProcess[str]]:
        """Runs the previews of an action, and returns each output with the function that checks it."""
        wanted: dict[previews.Check, str] = {}
        if isinstance(action, a.EntryWrite | a.BulkWrite) and action.preview:
            if plain := commands(replace(action, propose="", bypass=False), self.state, {}).get("cli"):
                wanted[previews.check_dry_run] = f"{plain} --dry-run --output json"
            if can_plan(action) and not (
                isinstance(action, a.Import) and action.propose and not declares_secrets(action)
            ):
                wanted[previews.check_plan] = plan(a.with_implied_options(numbered(action, self.state)))
        if isinstance(action, a.Approve):
            wanted[previews.check_saved_plan] = review(action, self.proposal_scopes[action.title])
        return {check: self.run(command) for check, command in wanted.items()}

    def prepare(self, action: a.Action, shown: dict[previews.Check, CompletedProcess[str]]) -> Attempt:
        """Collects what the properties need to know before an action."""
        action = a.with_implied_options(numbered(action, self.state))
        planned = shown.get(previews.check_plan) or shown.get(previews.check_saved_plan)
        if not planned and isinstance(action, a.EntryWrite | a.BulkWrite) and can_plan(action):
            planned = self.deployment.run(plan(action))
            self.output += planned.stdout
        document = json.loads(planned.stdout) if planned and not planned.returncode else None
        attempt = self.properties.prepare(action, document)
        has_notice = attempt.notices_about("override") or attempt.notices_about("hidden")
        if isinstance(action, a.Approve) and action.via == "cli" and has_notice:
            # A reviewer sees the notices before the approval, and not after it.
            shown_proposal = self.run(show_proposal(action))
            attempt.printed = shown_proposal.stdout + shown_proposal.stderr
        # The model doesn't know which values are withdrawn. The properties check that such a write is rejected.
        preview, kept = self.expected.preview, self.expected.changes.kept_secrets
        if preview and may_conflict(attempt, observe.expected_snapshot(preview), kept):
            self.expected.may_fail = True
        return attempt

    def perform(self, action: a.Action, offered: dict[str, str]) -> Iterator[Violation]:
        expected, shown = self.expected, self.preview(action)
        if shown and isinstance(action, a.Write):
            yield from self.check_store(self.state, "a preview changed")
        reviewed = self.resolved(action.title, is_preview=True) if isinstance(action, a.Approve) else None
        bypasses = self.bypass_records() if expected.needs_bypass else None
        last_record = audit.last_record(self.deployment)
        last_revision = self.deployment.latest_revision() if isinstance(action, a.Restore) else None
        attempt = self.prepare(action, shown)
        yield from (self.violation(*fault) for fault in check_false_conflicts(attempt))
        if attempt.notices is not None and attempt.skipped_secrets().keys() != expected.changes.kept_secrets:
            yield self.violation(4, "the plan skipped the wrong secrets", str(attempt.notices))
        if incomplete := attempt.notices_about("incomplete"):
            yield self.violation(23, "the plan says that history was removed", str(incomplete))
        past = self.read_past() if isinstance(action, a.Overflow) else None

        traces = repeats.traces(self.deployment) if repeats.is_repeat(self.state, action) else None
        response = self.run_action(offered.pop(action.via))
        if traces and (changed := observe.differences(traces, repeats.traces(self.deployment))):
            yield self.violation(18, "an unchanged put left a trace", str(changed))
        if action.via == "cli" and not response.returncode:
            attempt.stderr = response.stderr
            if isinstance(action, a.Write):
                attempt.printed = response.stdout + response.stderr
        if last_revision is not None:
            yield from self.check_jump(last_revision)
        if past is not None:
            yield from (self.violation(*fault) for fault in neighbor.check_past(past, self.read_past()))
        succeeded = response.returncode == 0
        if succeeded and isinstance(action, a.History) and neighbor.is_incomplete(action, response):
            yield self.violation(23, "says that history was removed")
        if succeeded and isinstance(action, a.Plan | a.History):
            shown[previews.check_saved_plan if isinstance(action, a.Plan) else previews.check_history] = response
        if "OUTCOME_UNKNOWN" in self.output:
            succeeded = not self.store_differences(expected.after)
            expected.may_fail, offered = True, {}
        COUNTS[type(action).__name__, action.via, succeeded] += 1
        # A failure changes nothing, so the other interfaces can be tried in the same state.
        for interface, command in offered.items():
            if not succeeded and (succeeded := self.run(command).returncode == 0):
                yield self.violation(7, f"failed in {action.via}, but succeeded in {interface}")

        if succeeded:
            yield from (self.violation(*fault) for fault in self.properties.check_success(attempt))
        if re.search(r"\bINTERNAL\b|panicked|returned error: 500|^Usage:", self.output, re.MULTILINE):
            yield self.violation(4, "crashed or was not understood")
        if succeeded and expected.objections:
            objection, guarantee = next(iter(expected.objections.items()))
            self.has_diverged = bool(self.store_differences(expected.after))
            yield self.violation(guarantee, f"succeeded although {objection}")
        elif not (succeeded or expected.objections or expected.may_fail):
            yield self.violation(4, "was rejected")
        if succeeded:
            self.state = expected.after
            self.proposal_scopes |= {title: proposal.write.scope for title, proposal in self.state.proposals.items()}
            if isinstance(action, a.Backup):
                # Continue from the previous start. After a restore, a rejection only reports the jump.
                oldest = self.deployment.oldest_watchable_revision(self.backup_watch_start)
                self.backup_watch_start = max(self.backup_watch_start, oldest)
            if self.may_trigger_pause(action):
                self.deployment.await_scheduler()
        if not self.has_diverged:
            yield from self.check_store(self.state, "left the wrong" if succeeded else "failed, but changed")
        if self.has_diverged:
            return

        for check, output in shown.items() if "OUTCOME_UNKNOWN" not in self.output else ():
            document = None if output.returncode else json.loads(output.stdout)
            yield from (self.violation(4, *fault) for fault in check(document, expected, succeeded))
        if isinstance(action, a.AwaitClients):
            yield from (self.violation(*fault) for fault in clients.check_wait(self.deployment, expected, response))
        if succeeded:
            # These actions only read.
            if not isinstance(action, a.Reveal | a.Browse | a.Backup | a.Plan | a.History | a.AwaitClients):
                yield from self.check_served()
                yield from self.check_workloads(action)
                if not self.has_diverged:
                    yield from (self.violation(*fault) for fault in guards.check(self.deployment, self.state, action))
                if found := observe.list_differences(self.deployment, self.state):
                    yield self.violation(10, f"an environment lists the wrong {next(iter(found))[0]}", str(found))
            if expected.needs_bypass and not expected.objections and self.bypass_records() == bypasses:
                yield self.violation(2, "the bypass was not audited")
            if not expected.objections:
                yield from (self.violation(*fault) for fault in audit.check(self.deployment, expected, last_record))
                yield from self.check_approvals(attempt)
                if attempt.notices is not None:
                    faults = previews.check_hidden(attempt.notices, attempt.printed, expected)
                    yield from (self.violation(29, *fault) for fault in faults)
            if isinstance(action, a.Erase) and (left := observe.old_values(self.deployment, action.place)):
                yield self.violation(9, "left old values", str(left))
            if isinstance(action, a.Approve) and action.title not in self.state.proposals:
                result = self.resolved(action.title)
                if reviewed != result:
                    yield self.violation(4, "the review showed something else", f"showed {reviewed}, found {result}")

    def may_trigger_pause(self, action: a.Action) -> bool:
        """Returns whether the scheduler could react to an action by pausing a rollout, rightly or wrongly."""
        before = self.expected.before
        match action:
            case a.Job() | a.RevokeToken() | a.LateReport():
                return any(map(before.is_running, before.rollouts))
            case a.Resume(place) if place in before.rollouts:
                return before.rollouts[place].candidate in TOO_NEW.values()
        return before.departures != self.state.departures

    def check_workloads(self, action: a.Action) -> Iterator[Violation]:
        faults = list(clients.check_worker(self.deployment, self.state))
        faults += clients.check_partner(self.deployment, self.state, self.has_performed(a.Restore))
        if isinstance(action, a.Job):
            faults += clients.check_job(self.deployment, self.state, action)
        if isinstance(action, a.IssueToken | a.RevokeToken | a.LateReport):
            faults += clients.check_lockouts(self.deployment, self.state)
        self.has_diverged |= bool(faults)
        yield from (self.violation(*fault) for fault in faults)

    def check_approvals(self, attempt: Attempt) -> Iterator[Violation]:
        if found := observe.approval_differences(self.deployment, self.state):
            yield self.violation(22, f"a proposal has the wrong {next(iter(found))[0]}", str(found))
        action = attempt.action
        if isinstance(action, a.Approve) and action.title in self.state.proposals and attempt.stderr is not None:
            is_uncounted = action.by in uncounted_approvers(self.state, self.state.proposals[action.title])
            if is_uncounted and f"doesn't count: {action.by}" not in attempt.stderr:
                yield self.violation(22, "the CLI didn't say that the approval doesn't count")

    def check_jump(self, last_revision: int) -> Iterator[Violation]:
        """The jump depends on the clock, so the model checks it and then predicts all later versions from it."""
        state, jump = self.expected.after, self.deployment.oldest_watchable_revision(SKIPPED_REVISION) - 1
        if last_revision < jump < 2**53:
            state.jumps += ((jump, {place: len(versions) for place, versions in state.history.items()}),)
        else:
            yield self.violation(8, "reuses revisions", f"watches resume after {jump}, but {last_revision} was issued")
        if self.deployment.oldest_watchable_revision(self.backup_watch_start) > jump > 0:
            yield self.violation(8, "rejects a watch from a revision in the backup")

    def read_past(self) -> observe.Facts:
        return neighbor.read_past(self.deployment, self.state, self.proposal_scopes)

    def store_differences(self, state: State) -> observe.Differences:
        return observe.differences(observe.expected_store(state), observe.actual_store(self.deployment))

    def check_store(self, state: State, symptom: str) -> Iterator[Violation]:
        if not (found := self.store_differences(state)):
            return
        kinds = {fact[0] for fact in found}
        match self.expected.action:
            case a.Overflow():
                guarantee = 23
            case _ if kinds == {"secrecy"}:
                guarantee = 3
            case _ if kinds == {"guard"}:
                guarantee = 24
            case _ if kinds == {"ignored tokens"}:
                guarantee = 25
            case a.Approve(title) if title in state.proposals:
                guarantee = 2
            case a.Rollback() | a.Revert() | a.RevertTo():
                guarantee = 5
            case a.Import((_, environment), source) if source == environment:
                guarantee = 5
            case a.Alert() | a.Wait():
                guarantee = 6
            case a.RevokeToken() | a.LateReport():
                guarantee = 16
            case a.Job() | a.Resume() if kinds == {"pause"} and self.has_performed(a.Job):
                guarantee = 15
            case _:
                guarantee = 4
        kind = next((kind for kind in ("proposal", "value", "rollout") if kind in kinds), min(kinds))
        yield self.diverge(guarantee, f"{symptom} {kind}", found)

    def check_served(self) -> Iterator[Violation]:
        reads = observe.actual_reads(self.deployment, self.state)
        found = observe.differences(observe.expected_reads(self.state), reads)
        found = found or observe.application_differences(self.deployment, self.state, self.has_performed(a.Restore))
        rejected = {"-".join(view): self.state.rejected_by(*view) for view in self.deployment.applications}
        if found:
            symptom = f"{next(iter(found))[0]} serves the wrong value"
            yield self.diverge(1, symptom, found)
        elif self.deployment.await_reports({name: places for name, places in rejected.items() if places}):
            yield from self.check_store(self.state, "a client report left the wrong")

    def check_secrets(self, action: a.Action) -> Iterator[Violation]:
        texts = {"the output": self.output, **self.deployment.records()}
        if isinstance(action, a.Reveal) and not self.transcript[-1].endswith("# fails"):
            # `perform` has checked that the caller is allowed to see this value.
            value = self.state.stored(action.place)
            if value and value.data not in self.output:
                yield self.violation(4, "showed the wrong value")
            texts["the output"] = self.output.replace(value.data if value else "", "")
        if isinstance(action, a.Set):
            # After an error, a console form keeps what the user has just typed into it.
            texts["the output"] = self.output.replace(f'whole-text" value="{action.value}"', "")
        if isinstance(action, a.Import):
            texts["the output"] = re.sub(
                r'<textarea[^>]* name="document"[^<]*|name="(kept:)?document" value="[^"]*"', "", self.output
            )
        for name, text in texts.items():
            if leaked := {key for key, is_secret in self.secrecy.items() if is_secret and key in text}:
                self.secrecy |= dict.fromkeys(leaked, False)
                yield self.violation(3, f"a secret appears in {name}", ", ".join(leaked))

    def resolved(self, title: str, is_preview: bool = False) -> list[Any] | None:
        """Returns the values in a proposal's environment and the environments that inherit from it."""
        namespace, environment = self.proposal_scopes[title]
        heirs = {"base": ENVIRONMENTS, "production": PRODUCTION}.get(environment, [environment])
        option = f"&change={self.deployment.proposal_ids[title]}" * is_preview
        with suppress(HTTPError):
            return [self.deployment.call("GET", f"resolve/{namespace}?env={env}{option}")["values"] for env in heirs]
        return None

    def bypass_records(self) -> list[Any]:
        return self.deployment.items("audit?type=policy.bypass&limit=1")


def replay(actions: list[a.Action]) -> tuple[Checker, list[Violation]]:
    with Checker() as checker:
        return checker, [violation for action in actions for violation in checker.step(action)]
