"""Checks the guarantees that hold whatever rules the product uses to choose its writes.

The model can share a wrong rule with the product. These properties can't, because they only compare what users asked
for and were told with what the product was observed to serve.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any
from urllib.error import HTTPError

import actions as a
from deployment import Deployment
from hotfixes import Hotfix, Hotfixes, own_version
from releases import FULL_SERIES, Series, check_next_release, is_ready
from timeline import ABSENT, Snapshot, Timeline, encode, take_snapshot
from world import API_KEY, KEYS, LIMIT, NAMESPACES, PROMPT, REASON, Place, is_granted

# Each fault has a guarantee, a symptom and details.
Faults = Iterator[tuple[int, str, str]]
# The commands that print the warnings of their plan.
WARNING_COMMANDS = (a.Set, a.Txn, a.Import, a.Start, a.PromoteFrom, *a.UNDOING)
BLANK = (encode(""), encode("", is_secret=True))
RETRY_WINDOW = timedelta(minutes=10)
# Counts the successful actions in the situations that only a particular series of actions creates.
CASES: Counter[str] = Counter()


@dataclass
class Attempt:
    """An action, with what was observed before it ran."""

    action: a.Action
    basis: Timeline
    # The notices of the action's plan, if it has one.
    notices: list[Any] | None
    has_writes: bool
    # What an undo asks to serve again.
    targets: Snapshot = field(default_factory=dict)
    # Whether the action undoes one write, which was not an undo itself.
    undoes_edit: bool = False
    # For a rollback without a version, the consecutive versions that have the entry's latest value, newest first.
    equal_versions: list[Any] = field(default_factory=list)
    # What the CLI printed, if it performed the action.
    stderr: str | None = None
    # Both outputs of a write through the CLI or, for an approval, of `change show`.
    printed: str | None = None
    # Whether the user passed a bypass, and no plan said that the write needs no approval.
    is_bypassed: bool = False
    # The hotfixes that were known before the action.
    hotfixes: Hotfixes = field(default_factory=Hotfixes)

    def notices_about(self, topic: str) -> list[Any]:
        return [notice for notice in self.notices or () if notice.get("topic") == topic]

    def withdrawn_notices(self) -> list[Any]:
        """Returns the notices about withdrawn values that return."""
        return [notice for notice in self.notices_about("withdrawn") if notice["kind"] != "skipped"]

    def skipped_secrets(self) -> dict[Place, str]:
        """Returns the secrets that the plan says it leaves as they are, each with its message."""
        if not isinstance(self.action, a.EntryWrite | a.BulkWrite):
            return {}
        notices = (notice for notice in self.notices_about("withdrawn") if notice["kind"] == "skipped")
        return {Place(*self.action.scope, notice["key"]): notice["message"] for notice in notices}

    def seems_rotated(self, place: Place) -> bool:
        """An undo doesn't decrypt secrets, so it can't know that a later version has the same content."""
        target, served = self.targets[place], self.basis.served
        heirs = (at for at in served if place in at.lookup_order() and served[at].source == served[place].source)
        return target.is_secret and any(self.basis.was_replaced(heir, target) for heir in heirs)


class Properties:
    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.timeline = Timeline()
        self.hotfixes = Hotfixes()
        self.series = {Place(name, "production", key): Series() for name in NAMESPACES for key in (LIMIT, PROMPT)}
        self.backup = self.timeline, self.hotfixes, self.series
        self.proposals: dict[str, Attempt] = {}
        self.last_success: a.Action | None = None

    def prepare(self, action: a.Action, plan: Any) -> Attempt:
        """`action` must have version numbers instead of positions."""
        attempt = Attempt(action, self.timeline, plan and plan["notices"], has_writes=bool(plan and plan["writes"]))
        attempt.hotfixes = self.hotfixes
        if isinstance(action, a.Write) and action.bypass and not action.propose:
            attempt.is_bypassed = not plan or plan["needs_approval"]
        if not isinstance(action, a.UNDOING):
            return attempt
        version = action.version or ("latest" if isinstance(action, a.Rollback) else "start")
        try:
            revision = int(self.deployment.revision(*action.place, str(version)))
        except (HTTPError, ValueError):
            # The entry or the version doesn't exist.
            return attempt
        if version == "latest":
            attempt.equal_versions = self.equal_versions(action.place)
            if are_retries(attempt.equal_versions):
                revision = attempt.equal_versions[-1]["revision"]
        before = self.timeline.before(revision)
        after = self.timeline.after(revision)
        places = [Place(*action.scope, key) for key in KEYS]
        match action:
            case a.Rollback(place):
                target, places = after if action.version else before, [place]
            case a.Revert():
                target, places = before, [at for at in places if before.served[at].stable != after.served[at].stable]
            case a.RevertTo():
                target, places = after, [at for at in places if at.key in (action.keys or KEYS)]
        attempt.targets = {place: target.served[place] for place in places}
        attempt.undoes_edit = target is before and not isinstance(after.cause, a.UNDOING)
        return attempt

    def equal_versions(self, place: Place) -> list[Any]:
        """Returns an entry's versions back to the one that introduced its latest plaintext value."""
        versions = []
        for version in self.deployment.history(place):
            # An erased version has no value to compare.
            if version.get("erased"):
                break
            versions.append(version)
            old = self.timeline.before(version["revision"]).served[place]
            new = self.timeline.after(version["revision"]).served[place]
            is_same_entry = old.source and new.source and old.source[0] == new.source[0] == place
            if new.is_secret or old.stable != new.stable or not is_same_entry:
                break
        return versions

    def check_success(self, attempt: Attempt) -> Faults:
        """Observes the result of an action that succeeded."""
        yield from self.check_action(attempt)
        is_outage = isinstance(attempt.action, a.Overflow | a.Restart | a.Restore)
        if is_outage or self.timeline is not attempt.basis:
            for place, series in self.series.items():
                if series.count and is_ready(place, self.timeline):
                    yield from check_next_release(self.deployment, place, series)

    def check_action(self, attempt: Attempt) -> Faults:
        action = attempt.action
        # A write that is repeated after the neighbor's writes is still a repetition.
        if isinstance(action, a.Overflow):
            return
        previous, self.last_success = self.last_success, action
        match action:
            case a.Backup():
                self.backup = self.timeline, self.hotfixes, self.series
            case a.Restore():
                self.timeline, self.hotfixes, self.series = self.backup
            case a.Erase(place):
                self.timeline = self.timeline.erase(place)
                is_restored = isinstance(self.last_write(place), a.UNDOING)
                self.hotfixes = self.hotfixes.erase(place, self.timeline.served, is_restored)
                self.series = {
                    at: Series(interrupted_at=self.timeline.revision + 1) if at.key == place.key else series
                    for at, series in self.series.items()
                }
            case a.Protect():
                self.hotfixes = self.hotfixes.protect(action)
            case a.Write(propose=title) if title:
                # A proposal only covers the values that differ now.
                served = self.timeline.served
                targets = {at: old for at, old in attempt.targets.items() if old.stable != served[at].stable}
                self.proposals[title] = replace(attempt, targets=targets)
                yield from check_skip_notices(attempt)
            case a.Approve(title):
                if all(proposal["comment"] != title for proposal in self.deployment.pending_proposals()):
                    proposed = self.proposals[title]
                    served = self.observe(proposed)
                    yield from self.check_hotfixes(attempt, proposed.action, served)
                    yield from check_author_notices(proposed, attempt, served)
                    count_cases(proposed)
                    yield from check_undo(proposed, attempt.basis.served, served)
                    yield from check_repeat_notice(proposed, served)
                    # The reviewers are told the same, although the CLI doesn't print it after an approval.
                    yield from check_repeat_notice(replace(proposed, notices=attempt.notices, stderr=None), served)
                    yield from check_notices(attempt, proposed.action, served)
            case a.Write():
                served = self.observe(attempt)
                yield from self.check_hotfixes(attempt, action, served)
                count_cases(attempt)
                yield from check_undo(attempt, attempt.basis.served, served)
                yield from check_skip_notices(attempt)
                yield from check_repeat_notice(attempt, served)
                yield from check_confirmation(attempt, served)
                yield from check_notices(attempt, action, served)
                yield from check_repetition(attempt, previous, served)
                yield from check_blank_secrets(attempt, served)
            case a.Alert():
                self.observe(attempt)
            case a.Wait():
                yield from check_timed_replacements(attempt, self.observe(attempt))

    def observe(self, request: Attempt) -> Snapshot:
        """`request` is the action itself, or the proposal that an approval has applied."""
        cause, before = request.action, self.timeline.served
        served = take_snapshot(self.deployment, before)
        self.timeline = self.timeline.extend(cause, self.deployment.latest_revision(), served)
        self.hotfixes = self.hotfixes.extend(cause, request.is_bypassed, before, served)
        extended = {at: series.extend(at, cause, request.basis, self.timeline) for at, series in self.series.items()}
        if any(self.series[at].count < series.count == FULL_SERIES for at, series in extended.items()):
            CASES["ten releases in a row"] += 1
        self.series = extended
        return served

    def last_write(self, entry: Place) -> a.Action | None:
        timeline = self.timeline
        latest = own_version(entry, timeline.served)
        while timeline.previous and own_version(entry, timeline.previous.served) == latest:
            timeline = timeline.previous
        return timeline.cause

    def check_hotfixes(self, attempt: Attempt, write: a.Action, served: Snapshot) -> Faults:
        """Whoever replaces a hotfix is told so. `attempt` is the write itself, or its last approval."""
        replaced = attempt.hotfixes.replaced(attempt.basis.served, served)
        for place, hotfix in replaced.items():
            yield from check_hotfix_notice(attempt, place, hotfix, "")
        if replaced:
            CASES[f"{type(write).__name__} replaces a hotfix"] += 1
        announced = set(replaced)
        # A hotfix pauses a rollout, and only a user who accepts that it will be overwritten can resume it.
        if isinstance(write, a.Resume) and write.force:
            announced.update(place for place in served if write.place in place.lookup_order())
        self.hotfixes = replace(self.hotfixes, announced=self.hotfixes.announced | announced)


def check_hotfix_notice(attempt: Attempt, place: Place, hotfix: Hotfix, audience: str) -> Faults:
    if not is_granted(attempt.action.by, "read", place.environment):
        return
    kind = "deletion" if hotfix[1] == ABSENT else "value"
    subject, details = f"a bypassed {kind}{audience}", f"{place} served {hotfix}"
    # The notice quotes the reason for the bypass. Only the CLI can plan some imports.
    reason = f'bypass "{REASON}"'
    notices = (notice for notice in attempt.notices_about("override") if notice["key"] == place.key)
    if attempt.notices is not None and not any(reason in notice["message"] for notice in notices):
        yield 28, f"the plan didn't mention {subject}", f"{details}; {attempt.notices}"
    elif attempt.printed is not None and reason not in attempt.printed:
        yield 28, f"the CLI didn't mention {subject}", f"{details}; {attempt.printed}"


def check_author_notices(proposed: Attempt, approval: Attempt, served: Snapshot) -> Faults:
    """A proposal's author was told about the hotfixes that were already served when they proposed it."""
    for place, hotfix in approval.hotfixes.replaced(approval.basis.served, served).items():
        is_unchanged = proposed.basis.served[place] == approval.basis.served[place]
        if is_unchanged and hotfix in proposed.hotfixes.served_at(place, proposed.basis.served):
            yield from check_hotfix_notice(proposed, place, hotfix, " to the author")


def check_timed_replacements(attempt: Attempt, served: Snapshot) -> Faults:
    for place, hotfix in attempt.hotfixes.replaced(attempt.basis.served, served).items():
        if place not in attempt.hotfixes.announced:
            yield 28, "the timer replaced a hotfix that no plan mentioned", f"{place} served {hotfix}"


def authors(versions: list[Any]) -> set[str]:
    return {version.get("review", {}).get("proposed_by") or version["updated_by"] for version in versions}


def are_retries(versions: list[Any]) -> bool:
    """Returns whether the history shows that one author wrote all of these versions within the retry window."""
    times = [datetime.strptime(version["updated_at"], "%Y-%m-%dT%H:%M:%S.%f%z") for version in versions]
    return len(authors(versions)) == 1 and max(times) - min(times) <= RETRY_WINDOW


def count_cases(attempt: Attempt) -> None:
    versions = attempt.equal_versions
    if len(versions) > 1:
        if are_retries(versions):
            CASES["rollback after a retry"] += 1
        elif len(authors(versions)) > 1:
            CASES["rollback after another author's repeat"] += 1
        else:
            CASES["rollback after a late repeat"] += 1
    action = attempt.action
    if not isinstance(action, a.RevertTo) or action.keys:
        return
    skipped = attempt.skipped_secrets()
    for place in skipped:
        current, target = attempt.basis.served[place], attempt.targets.get(place)
        CASES["revert skips a secret"] += 1
        CASES["revert skips a secret that is inherited"] += bool(current.source and current.source[0] != place)
        CASES["revert skips a secret that is unchanged"] += not target or target.stable == current.stable
        CASES["revert skips a secret, and has nothing else to do"] += not attempt.has_writes
        CASES["revert skips a secret despite force"] += action.force
    if action.restore_rotated and any(notice["key"] == API_KEY for notice in attempt.withdrawn_notices()):
        CASES["revert restores a withdrawn secret with force"] += 1


def check_repeat_notice(attempt: Attempt, served: Snapshot) -> Faults:
    """A rollback without a version says so if it skips versions or changes nothing, and never claims that falsely."""
    action = attempt.action
    if not (isinstance(action, a.Rollback) and attempt.equal_versions):
        return
    if attempt.notices is None:
        return
    place, latest = action.place, attempt.equal_versions[0]["revision"]
    old, new = attempt.basis.served[place], served[place]
    is_unchanged = old.stable == new.stable
    messages = [notice["message"] for notice in attempt.notices_about("repeat") if notice["kind"] == "warning"]
    says_kept = any("keeps its value" in message for message in messages)
    says_skipped = any("skipped" in message for message in messages)
    details = f"{place}: served {old}, and now serves {new}; {attempt.notices}"
    # An undo doesn't compare secrets. Adding or removing an override is a change, even if the value stays.
    is_rewritten = old.source and new.source and old.source != new.source and old.source[0] == new.source[0] == place
    if is_rewritten and is_unchanged and not new.is_secret and not says_kept:
        yield 11, "changed nothing without saying so", details
    is_repeat = len(attempt.equal_versions) > 1
    if is_repeat and new.stable != attempt.basis.before(latest).served[place].stable and not says_skipped:
        yield 11, "skipped versions without saying so", details
    if (says_kept and not is_unchanged) or (messages and not is_repeat):
        yield 11, "has a wrong notice about repeats", details
    if attempt.stderr is not None and any(message not in attempt.stderr for message in messages):
        yield 11, "the CLI didn't print a notice about repeats", f"{messages}; {attempt.stderr}"


def check_skip_notices(attempt: Attempt) -> Faults:
    """Only `revert --to` skips a secret, and only one that is unlisted, was replaced, and has a served successor."""
    action = attempt.action
    can_skip = isinstance(action, a.RevertTo) and not (action.keys or action.restore_rotated)
    for place, message in attempt.skipped_secrets().items():
        target = attempt.targets.get(place)
        is_replaced = target and target.is_secret and attempt.basis.was_replaced(place, target)
        if not (can_skip and is_replaced and attempt.basis.served[place].is_secret):
            yield 11, "skipped a value that it should restore", f"{place}: {target}; {attempt.notices}"
        if attempt.stderr is not None and message not in attempt.stderr:
            yield 11, "the CLI didn't mention a skipped secret", f"{place}: {attempt.stderr}"


def check_undo(attempt: Attempt, previous: Snapshot, served: Snapshot) -> Faults:
    """An unforced undo serves what was served before. A secret that its plan skipped stays, even with `force`."""
    skipped = attempt.skipped_secrets()
    for place in skipped:
        if served[place] != previous[place]:
            yield 11, "changed a skipped secret", f"{place}: served {previous[place]}, but now serves {served[place]}"
    if not isinstance(attempt.action, a.UNDOING) or attempt.action.force:
        return
    for place, target in attempt.targets.items():
        if place not in skipped and (found := served[place].stable) != target.stable:
            yield 11, "serves another value than before", f"{place}: served {target.stable}, but now serves {found}"


def is_chosen_by_product(action: a.Action, key: str, is_secret: bool) -> bool:
    """Returns whether the user neither supplied a value nor identified its version."""
    if isinstance(action, a.RevertTo):
        return is_secret and key not in action.keys
    return isinstance(action, a.PromoteFrom) or (isinstance(action, a.Rollback) and action.version is None)


def unconfirmed(attempt: Attempt, served: Snapshot) -> list[tuple[Place, str]]:
    """Returns the withdrawn values in a snapshot that the user would have had to confirm."""
    action = attempt.action
    if not isinstance(action, a.Write) or action.force:
        return []
    return [
        (place, value)
        for place, value in attempt.basis.returning(served)
        if is_chosen_by_product(action, place.key, served[place].is_secret)
        and is_granted(action.by, "read", place.environment)
    ]


def may_conflict(attempt: Attempt, served: Snapshot, kept_secrets: set[Place]) -> bool:
    """Returns whether a withdrawn value is a valid reason to reject a write that would serve this snapshot."""
    action = attempt.action
    if not isinstance(action, a.Write) or action.force:
        return False
    chosen = (place for place in attempt.targets.keys() - kept_secrets if is_chosen_by_product(action, place.key, True))
    return bool(unconfirmed(attempt, served)) or any(map(attempt.seems_rotated, chosen))


def check_confirmation(attempt: Attempt, served: Snapshot) -> Faults:
    """The product never chooses a withdrawn value on its own."""
    if found := [pair for pair in unconfirmed(attempt, served) if pair not in attempt.basis.uncertain]:
        yield 12, "restored a withdrawn value without confirmation", str(found)


def can_compare(write: a.Action, source: Place) -> bool:
    """A notice about a secret that the user supplied confirms a guess, so it requires `reveal`."""
    if isinstance(write, a.Set | a.Txn | a.Import):
        return is_granted(write.by, "reveal", source.environment)
    return True


def check_notices(attempt: Attempt, write: a.Action, served: Snapshot) -> Faults:
    """No withdrawn value returns without a notice. `attempt` is the write itself, or its last approval."""
    action = attempt.action
    for place, value in attempt.basis.returning(served):
        if (place, value) in attempt.basis.uncertain or not is_granted(action.by, "read", place.environment):
            continue
        if value == ABSENT and not is_chosen_by_product(write, place.key, is_secret=False):
            continue
        if served[place].is_secret and not can_compare(write, attempt.basis.last_source(place, value)):
            continue
        if attempt.notices is not None and all(notice["key"] != place.key for notice in attempt.withdrawn_notices()):
            yield 12, "the plan didn't mention a withdrawn value", f"{place}: {value}; {attempt.notices}"
        if attempt.stderr is None or not isinstance(action, WARNING_COMMANDS):
            continue
        if "withdrawn" not in attempt.stderr and "earlier secret" not in attempt.stderr:
            yield 12, "the CLI didn't mention a withdrawn value", f"{place}: {value}; {attempt.stderr}"


def check_false_conflicts(attempt: Attempt) -> Faults:
    """An ordinary edit withdraws nothing, so undoing one has no such conflict."""
    if not attempt.undoes_edit:
        return
    conflicts = {notice["key"] for notice in attempt.withdrawn_notices() if notice["kind"] == "conflict"}
    for place, target in attempt.targets.items():
        is_withdrawn = any(
            value == target.stable and place in at.lookup_order() for at, value in attempt.basis.withdrawn
        )
        if place.key in conflicts and not is_withdrawn and not attempt.seems_rotated(place):
            yield 12, "undoing an ordinary edit conflicts", f"{place}: {target}; {attempt.notices}"


def check_repetition(attempt: Attempt, previous: a.Action | None, served: Snapshot) -> Faults:
    """Repeating an import or an undo changes no served value, whoever repeats it and through whichever interface."""
    action = attempt.action
    if not (isinstance(action, (a.Import, *a.UNDOING)) and isinstance(previous, a.Write)):
        return
    if previous != replace(
        action, by=previous.by, via=previous.via, preview=previous.preview, planned=previous.planned
    ):
        return
    for place, old in attempt.basis.served.items():
        if (old.stable, old.candidate) != (served[place].stable, served[place].candidate):
            yield 13, "changed a value when it was repeated", f"{place}: served {old}, but now serves {served[place]}"


def check_blank_secrets(attempt: Attempt, served: Snapshot) -> Faults:
    """An import never empties a served secret, unless the user allows it."""
    if not isinstance(attempt.action, a.Import) or attempt.action.allow_empty:
        return
    for place, old in attempt.basis.served.items():
        if old.is_secret and old.stable != served[place].stable and served[place].stable in BLANK:
            yield 14, "emptied a secret", f"{place}: served {old.stable}"
