"""Compares what dry runs, plans and histories show with the model."""

import re
from collections.abc import Callable, Iterator
from itertools import pairwise, repeat
from typing import Any

import actions as a
from state import Edits, Effects, Served, State, Value, is_secret
from world import API_KEY, ENVIRONMENTS, KEYS, MASK, PRODUCTION, PROTECTS, Place

from model import Expectation

# Each fault has a symptom and details.
Faults = Iterator[tuple[str, str]]
# Takes the preview's JSON, which is `None` after an error, and whether the action then succeeded.
Check = Callable[[Any, Expectation, bool], Faults]


def parse_rollout(entry: Any) -> tuple[Any, int, tuple[str, ...], bool]:
    users = tuple(entry.get("rollout_users", ()))
    return entry["value"]["value"], entry["value"]["share"], users, entry.get("rollout_guarded", False)


def parse_served(served: Any) -> Served:
    entry, rollout = served["entry"], served["rollout"]
    return Served(
        entry and (entry["env"], entry["version"], MASK if entry["value"] == f"{MASK} (changed)" else entry["value"]),
        rollout and parse_rollout(rollout),
    )


def parse_effects(effects: list[Any]) -> Effects:
    return {
        Place(effect["namespace"], env, effect["key"]): (parse_served(effect["before"]), parse_served(effect["after"]))
        for effect in effects
        for env in effect["environments"]
    }


def matches(shown: tuple[Served, ...], expected: tuple[Served, ...], place: Place) -> bool:
    """The CLI also masks the plaintext of a key whose name suggests a credential.

    A blank value is no credential, but is masked too if the key is a secret before the change, after it or now.
    """
    masked = tuple(served._replace(entry=served.entry and (*served.entry[:2], MASK)) for served in expected)
    masked_unless_blank = tuple(
        served._replace(entry=served.entry and (*served.entry[:2], served.entry[2] and MASK)) for served in expected
    )
    return shown == expected or (place.key == API_KEY and shown in (masked, masked_unless_blank))


def check_effects(name: str, plan: Any, expected: Expectation) -> Faults:
    before, caller, shown = expected.before, expected.action.by, parse_effects(plan["effects"])
    environments = {place.environment for place in shown} | {write["after"]["env"] for write in plan.get("writes", [])}
    if not before.can(caller, "read", *environments):
        yield f"the {name} showed an unreadable environment", str(environments)
    if after := expected.preview:
        for place in shown | before.effects(after, caller):
            pair = before.describe(place), after.describe(place)
            if not matches(shown.get(place, ()), pair, place):
                yield f"the {name} showed other effects", f"{place}: expected {pair}, found {shown.get(place)}"
    for effect in plan["effects"]:
        protected = [env for policy in before.policies_of(effect["namespace"]) for env in PROTECTS[policy]]
        if set(effect["protected_environments"]) != set(effect["environments"]) & set(protected):
            yield f"the {name} showed the wrong policy", str(effect)


def depends_on_reports(expected: Expectation) -> bool:
    """A client's report can arrive between the preview of a rollout step and the step."""
    if not isinstance(expected.action, a.Advance | a.Resume | a.Promote):
        return False
    rollout = expected.before.rollouts.get(expected.action.place)
    return bool(rollout and not rollout.is_usable)


def check_saved_plan(plan: Any, expected: Expectation, succeeded: bool) -> Faults:
    """Checks the plan of a proposal, or a plan that is applied later."""
    if succeeded:
        yield from check_effects("plan", plan, expected) if plan else [("succeeded although its plan failed", "")]
        if plan and isinstance(expected.action, a.Approve):
            yield from check_promotion_source(plan, expected.before, expected.action)


def check_promotion_source(plan: Any, state: State, approval: a.Approve) -> Faults:
    """A promotion's review has a conflict at each key that the source has changed, if the reviewer can read it."""
    proposal = state.proposals.get(approval.title)
    if not (proposal and isinstance(proposal.write, a.PromoteFrom)):
        return
    source = proposal.write.source
    stale = set()
    if state.can(approval.by, "read", source):
        edits = proposal.changes.edits.items()
        stale = {place.key for place, value in edits if state.stable(place._replace(environment=source)) != value}
    conflicts = (notice for notice in plan["notices"] if notice["kind"] == "conflict")
    shown = {notice["key"] for notice in conflicts if "since this promotion was proposed" in notice["message"]}
    if shown != stale:
        yield "the review showed the wrong stale keys", f"expected {stale}, found {plan['notices']}"


def check_secret_warnings(plan: Any, expected: Expectation) -> Faults:
    """A plan warns about a secret that it restores without validation, and about plaintext under a secret's key."""
    state, caller = expected.before, expected.action.by
    for place, value in expected.changes.edits.items():
        if not (value and place.key == API_KEY):
            continue
        topics = {notice.get("topic") for notice in plan["notices"] if notice["key"] == place.key}
        others = [env for env in ENVIRONMENTS if env != place.environment and state.can(caller, "read", env)]
        is_secret_elsewhere = any(is_secret(state.stored(place._replace(environment=env))) for env in others)
        if ("plaintext" in topics) != (is_secret_elsewhere and not value.is_secret):
            yield "the plan was wrong about a plaintext key", f"{place}: {plan['notices']}"
        is_restored = value.is_secret and isinstance(expected.action, a.UNDOING)
        needs_validation = is_restored and place.namespace in state.secret_schemas
        # An inherited `reveal` only covers the version that is served, which is never the restored one.
        if ("schema" in topics) != (needs_validation and not state.can(caller, "reveal", place.environment)):
            yield "the plan was wrong about validating a secret", f"{place}: {plan['notices']}"


def offered_values(state: State, write: a.Write, edits: Edits) -> Edits:
    """A rollout offers its candidate when it starts, and when it is promoted."""
    if isinstance(write, a.Start):
        return {write.place: Value(write.value)}
    if isinstance(write, a.Promote):
        return {write.place: Value(state.rollouts[write.place].candidate)}
    return edits


def hiding_overrides(state: State, caller: str, offered: Edits) -> set[Place]:
    """Returns the overrides that keep a write from production, edge or a protected environment."""
    overrides = set()
    for place, value in offered.items():
        for environment in {*PRODUCTION, *state.policies_of(place.namespace)}:
            override = place._replace(environment=environment)
            own = state.stored(override)
            if not own or override in offered or place not in override.lookup_order():
                continue
            if state.can(caller, "read", environment) and (own.is_secret or own != value):
                overrides.add(override)
    return overrides


def check_hidden(notices: list[Any], printed: str | None, expected: Expectation) -> Faults:
    """A write that succeeded had one notice if an override hides it, which lists exactly those overrides."""
    state, action = expected.before, expected.action
    if isinstance(action, a.Approve):
        # The review of an outdated proposal has no writes.
        if action.title in expected.after.proposals:
            return
        proposal = state.proposals[action.title]
        offered = offered_values(state, proposal.write, proposal.changes.edits)
    else:
        assert isinstance(action, a.Write)
        offered = offered_values(state, action, expected.changes.edits)
    overrides = {place[1:] for place in hiding_overrides(state, action.by, offered)}
    messages = [notice["message"] for notice in notices if notice.get("topic") == "hidden"]
    clauses = re.findall(r"(\w+) keeps its own value of (.*?), (?:and|so) ", " ".join(messages))
    listed = {(environment, key) for environment, keys in clauses for key in keys.split(", ")}
    if len(messages) != bool(overrides) or listed != overrides:
        yield "the plan was wrong about hiding overrides", f"expected {overrides}, found {notices}"
    if printed is not None and any(printed.count(message) != 1 for message in messages):
        yield "the CLI didn't mention a hiding override once", f"{messages}; {printed}"


def check_plan(plan: Any, expected: Expectation, succeeded: bool) -> Faults:
    write, is_allowed, verdict = expected.action, False, ""
    assert isinstance(write, a.Write)
    if plan:
        yield from check_effects("plan", plan, expected)
        if succeeded:
            yield from check_secret_warnings(plan, expected)
        kinds = {notice["kind"] for notice in plan["notices"]}
        is_denied = plan["missing_permission"] or (plan["needs_approval"] and not write.bypass)
        is_denied = plan["cannot_propose"] if write.propose else is_denied
        is_allowed = not (is_denied or "error" in kinds or ("conflict" in kinds and not write.force))
        verdict = str({field: value for field, value in plan.items() if field not in ("writes", "effects")})
    if is_allowed != succeeded and not depends_on_reports(expected):
        yield f"{'succeeded' if succeeded else 'failed'} although its plan said otherwise", verdict


def check_dry_run(dry_run: Any, expected: Expectation, succeeded: bool) -> Faults:
    if dry_run is None:
        if succeeded and not depends_on_reports(expected):
            yield "succeeded although its dry run failed", ""
        return
    yield from check_effects("dry run", dry_run, expected)
    # A dry run is also for callers who will propose or confirm the write.
    if not (succeeded or expected.preview):
        yield "failed although its dry run succeeded", ""
    if not succeeded or isinstance(expected.action, a.ROLLOUT_ACTIONS):
        return
    shown = {change["key"]: change for change in dry_run["changes"]}
    for place, new in expected.changes.edits.items():
        change, old = shown.pop(place.key, None), expected.before.stored(place)
        if change is None:
            is_correct = old == new
        elif place.key == API_KEY:
            is_correct = (change["action"] == "delete") == (new is None)
        else:
            is_correct = (change.get("before"), change.get("after")) == (old and old.data, new and new.data)
        if not is_correct:
            yield "the dry run showed something else", ""
    if shown.keys() - {f"rollout/{place.key}" for place in expected.changes.aborts}:
        yield "the dry run showed too much", ""


def check_history(history: Any, expected: Expectation, _succeeded: bool) -> Faults:
    """Each key must go through the same stable values as in the model, and end at what is served now."""
    state, action = expected.before, expected.action
    assert isinstance(action, a.History)
    items = history if action.via == "cli" else history["items"]
    revisions = [parse_effects(item["effects"]) for item in reversed(items)]
    if any(place[:2] != action.scope for effects in revisions for place in effects):
        yield "showed another environment", ""
    for place in (Place(*action.scope, key) for key in KEYS):
        served = [state.at(revision).describe(place) for revision in range(len(state.revisions) + 1)]
        wanted = [pair for pair in pairwise(served) if pair[0].entry != pair[1].entry]
        pairs = [effects[place] for effects in revisions if place in effects]
        shown = [pair for pair in pairs if pair[0].entry != pair[1].entry]
        is_same = len(shown) == len(wanted) and all(map(matches, shown, wanted, repeat(place)))
        if not is_same or (pairs and pairs[-1][1].rollout != state.describe(place).rollout):
            yield "showed other revisions", f"{place}: expected {wanted}, found {pairs}"
