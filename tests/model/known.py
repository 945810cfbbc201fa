"""Violations that the product still has, each with its minimal sequence and the issue that will fix it.

A run fails if one of them no longer reproduces, so a fix must delete its entry. Each function must match only its own
fault, so that it can't hide another one.
"""

from collections.abc import Callable
from dataclasses import dataclass

from actions import Action, Backup, Restore, Set
from checker import Violation
from world import LIMIT, Place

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
limit = Place("shop", "base", LIMIT)


def known(*sequence: Action, issue: int) -> Callable[[Matcher], None]:
    return lambda matcher: KNOWN.append(KnownFailure(matcher, list(sequence), issue))


@known(Set(limit, 1), Backup(), Restore(), Set(limit, 2), Restore(), issue=79)
def applications_miss_the_second_restore_of_a_backup(violation: Violation, expected: Expectation) -> object:
    restores = [
        action for action in (*violation.earlier_actions, expected.action) if isinstance(action, Backup | Restore)
    ]
    is_repeated = [type(action) for action in restores[-2:]] == [Restore, Restore]
    return is_repeated and violation.symptom == "application serves the wrong value"
