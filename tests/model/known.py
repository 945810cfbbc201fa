"""Violations that the product still has, each with its minimal sequence and the issue that will fix it.

A run fails if one of them no longer reproduces, so a fix must delete its entry. Each function must match only its own
fault, so that it can't hide another one.
"""

from collections.abc import Callable
from dataclasses import dataclass

from actions import Action, Backup, Restore, Set, Start, Wait
from checker import Violation
from observe import expected_store
from world import LIMIT, PROMPT, UNUSABLE, Place, prompt

from model import Expectation

Matcher = Callable[[Violation, Expectation], object]


@dataclass
class KnownFailure:
    matcher: Matcher
    sequence: list[Action]
    issue: int

    @property
    def summary(self) -> str:
        return f"{self.matcher.__name__.replace('_', ' ')} (issue {self.issue})"

    def matches(self, violation: Violation) -> bool:
        return bool(self.matcher(violation, violation.expectation))


KNOWN: list[KnownFailure] = []
limit, greeting = (Place("shop", "base", key) for key in (LIMIT, PROMPT))


def known(*sequence: Action, issue: int) -> Callable[[Matcher], None]:
    return lambda matcher: KNOWN.append(KnownFailure(matcher, list(sequence), issue))


def has_lost_a_value(violation: Violation) -> bool:
    before = expected_store(violation.expectation.before)
    return any(fact[0] == "value" and fact in before and not found for fact, (_, found) in violation.facts.items())


@known(Set(greeting, prompt("{{question}}")), Start(greeting, UNUSABLE[PROMPT], 100, True), Wait(), issue=78)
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
    issue=78,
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


@known(Set(limit, 1), Backup(), Restore(), Set(limit, 2), Restore(), issue=79)
def applications_miss_the_second_restore_of_a_backup(violation: Violation, expected: Expectation) -> object:
    restores = [
        action for action in (*violation.earlier_actions, expected.action) if isinstance(action, Backup | Restore)
    ]
    is_repeated = [type(action) for action in restores[-2:]] == [Restore, Restore]
    return is_repeated and violation.symptom == "application serves the wrong value"
