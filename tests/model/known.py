"""Violations that the product still has, each with its minimal sequence.

A run fails if one of them no longer reproduces, so a fix must delete its entry. Each function must match only its own
fault, so that it can't hide another one.
"""

from collections.abc import Callable
from dataclasses import dataclass

from actions import Action, Alert, Approve, Backup, Decline, Delete, Protect, Restore, Rollback, Set, Start, Wait
from checker import Violation
from observe import expected_store
from state import Edits
from world import API_KEY, LIMIT, PRODUCTION, PROMPT, UNUSABLE, Place, prompt

from model import Expectation

Matcher = Callable[[Violation, Expectation], object]


@dataclass
class KnownFailure:
    matcher: Matcher
    sequence: list[Action]

    @property
    def summary(self) -> str:
        return self.matcher.__name__.replace("_", " ")

    def matches(self, violation: Violation) -> bool:
        return bool(self.matcher(violation, violation.expectation))


KNOWN: list[KnownFailure] = []
limit, greeting, api_key = (Place("shop", "base", key) for key in (LIMIT, PROMPT, API_KEY))
override = Place("acme", "base", LIMIT)


def known(*sequence: Action) -> Callable[[Matcher], None]:
    return lambda matcher: KNOWN.append(KnownFailure(matcher, list(sequence)))


def production(place: Place) -> Place:
    return place._replace(environment="production")


def is_limited_to(violation: Violation, kinds: tuple[str, ...], places: list[Place]) -> bool:
    return bool(violation.facts) and all(fact[0] in kinds and fact[1:] in places for fact in violation.facts)


def is_unchanged(violation: Violation, kind: str) -> bool:
    before = expected_store(violation.expectation.before)
    return all(found == before.get(fact) for fact, (_, found) in violation.facts.items() if fact[0] == kind)


def has_lost_a_value(violation: Violation) -> bool:
    before = expected_store(violation.expectation.before)
    return any(fact[0] == "value" and fact in before and not found for fact, (_, found) in violation.facts.items())


def written(expected: Expectation) -> tuple[Action, Edits]:
    """Returns the write that an action performs or decides on."""
    action = expected.action
    proposal = expected.before.proposals.get(action.title) if isinstance(action, Approve | Decline) else None
    return (proposal.write, proposal.edits) if proposal else (action, expected.edits)


def decides_in_protected_base(expected: Expectation) -> bool:
    namespace, environment = getattr(written(expected)[0], "scope", ("", ""))
    is_decision = isinstance(expected.action, Approve | Decline)
    return is_decision and environment == "base" and namespace in expected.before.policies


@known(Protect("shop", 1), Set(limit, 1, propose="P1"), Approve("P1", by="contractor"))
def approval_in_base_counts_for_production(violation: Violation, expected: Expectation) -> object:
    proposal = expected.after.proposals.get(getattr(expected.action, "title", ""))
    if not (proposal and decides_in_protected_base(expected)):
        return False
    approvers = proposal.approvers - expected.before.blocked
    is_enough = "contractor" in approvers and len(approvers) >= expected.before.policies[proposal.write.scope[0]]
    return is_enough and (violation.symptom == "left the wrong proposal" or "SCHEMA_VIOLATION" in violation.details)


@known(Protect("shop", 1), Set(limit, 1, propose="P1"), Approve("P1", by="ben"))
def production_reviewer_cannot_decide_in_base(violation: Violation, expected: Expectation) -> object:
    is_denied = violation.symptom == "was rejected" and "is missing a permission: approve" in violation.details
    return decides_in_protected_base(expected) and expected.action.by == "ben" and is_denied


@known(Set(api_key, "value.001", True), Protect("shop", 1), Set(api_key, "value.002", by="contractor"))
def any_write_to_a_secret_counts_as_a_rotation(violation: Violation, expected: Expectation) -> object:
    before = expected.before
    protected = [place for place in expected.edits if set(before.readers(place)) & set(PRODUCTION)]
    values = [value for place in protected for value in (before.stored(place), expected.edits[place])]
    symptoms = ("succeeded although production changes without approval", "the bypass was not audited")
    is_overwrite = values and all(value and value.is_secret for value in values)
    return violation.symptom in symptoms and is_overwrite and not isinstance(expected.action, Rollback)


@known(Set(api_key, "value.001", True), Set(production(api_key), "value.002"))
def override_of_a_secret_is_plaintext(violation: Violation, expected: Expectation) -> object:
    overrides = [
        place for place in expected.edits if not expected.before.stored(place) and expected.before.stable(place)
    ]
    return is_limited_to(violation, ("secrecy",), overrides) and getattr(expected.action, "secret", None) is None


@known(Set(limit, 1), Start(limit, 2), Rollback(limit, 1))
def rollback_leaves_the_candidate_in_service(violation: Violation, expected: Expectation) -> object:
    write = written(expected)[0]
    hiding = expected.before.rollouts_over(write.place) if isinstance(write, Rollback) else []
    is_paused = all(
        ("pause", *place) in violation.facts for place in hiding if expected.before.rollouts[place].is_usable
    )
    return is_limited_to(violation, ("rollout", "pause"), hiding) and is_unchanged(violation, "rollout") and is_paused


@known(Set(limit, 1), Rollback(limit, 1, by="oncall", preview=True))
def dry_run_of_a_rollback_requires_write(violation: Violation, expected: Expectation) -> object:
    is_denied = (
        violation.symptom == "succeeded although its dry run failed" and "permission: write" in violation.details
    )
    return isinstance(expected.action, Rollback) and is_denied


@known(Set(limit, 1), Start(limit, 2), Alert(("shop", "production"), by="alertmanager"))
def alert_misses_an_inherited_rollout(violation: Violation, expected: Expectation) -> object:
    alert, aborted = expected.action, expected.before.rollouts.keys() - expected.after.rollouts.keys()
    inherited = [place for place in aborted if isinstance(alert, Alert) and place[:2] != alert.scope]
    is_untouched = is_unchanged(violation, "rollout") and is_unchanged(violation, "pause")
    return is_limited_to(violation, ("rollout", "pause"), inherited) and is_untouched


@known(Set(greeting, prompt("{{question}}")), Start(greeting, UNUSABLE[PROMPT], 100, True), Wait())
def timer_ships_a_prompt_that_fails_to_render(violation: Violation, expected: Expectation) -> object:
    running = [(place, rollout) for place, rollout in expected.before.rollouts.items() if not rollout.is_paused]
    has_moved = any(("rollout", *place) in violation.facts and not rollout.is_usable for place, rollout in running)
    is_prompt = all(fact[-1] == PROMPT for fact in violation.facts)
    return isinstance(expected.action, Wait) and has_moved and is_prompt and not has_lost_a_value(violation)


@known(
    Set(limit, 1),
    Start(limit, UNUSABLE[LIMIT]),
    Set(greeting, prompt("1")),
    Start(greeting, prompt("2"), 100, True),
    Wait(),
)
def rejection_pauses_another_rollout(violation: Violation, expected: Expectation) -> object:
    paused = [fact for fact, (_, found) in violation.facts.items() if fact[0] == "pause" and found]
    candidates = [rollout.candidate for rollout in expected.before.rollouts.values()]
    if isinstance(expected.action, Wait) and UNUSABLE[LIMIT] in candidates:
        # A paused rollout also misses its step. The previous failure can occur in the same round.
        keys = {fact[-1] for fact in paused} | ({PROMPT} if UNUSABLE[PROMPT] in candidates else set())
        return paused and all(fact[-1] in keys for fact in violation.facts) and not has_lost_a_value(violation)
    # An outdated report pauses whichever rollout of that key the application receives next.
    starts = [action.value for action in violation.earlier_actions if isinstance(action, Start)]
    return (
        UNUSABLE[LIMIT] in starts and paused and all(fact in paused and fact[-1] == LIMIT for fact in violation.facts)
    )


@known(Set(limit, 1), Backup(), Restore(), Set(limit, 2), Restore())
def applications_miss_the_second_restore_of_a_backup(violation: Violation, expected: Expectation) -> object:
    restores = [
        action for action in (*violation.earlier_actions, expected.action) if isinstance(action, Backup | Restore)
    ]
    is_repeated = [type(action) for action in restores[-2:]] == [Restore, Restore]
    return is_repeated and violation.symptom == "application serves the wrong value"


@known(Set(production(limit), 1), Set(override, 2), Start(override, 3), Delete(override))
def environment_outranks_the_layer_of_a_rollout(violation: Violation, expected: Expectation) -> object:
    state = expected.after
    orphans = {(place.namespace, place.key) for place in state.rollouts if not state.stable(place)}
    is_served = violation.symptom == "OpenFeature serves the wrong value"
    return is_served and all(fact[1] == "acme" and ("acme", fact[3]) in orphans for fact in violation.facts)
