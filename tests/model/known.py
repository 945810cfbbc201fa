"""Violations that the product still has, each with its minimal sequence and the issue that will fix it.

A run fails if one of them no longer reproduces, so a fix must delete its entry. Each function must match only its own
fault, so that it can't hide another one.
"""

from collections.abc import Callable
from dataclasses import dataclass

from actions import Action
from checker import Violation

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


def known(*sequence: Action, issue: int) -> Callable[[Matcher], None]:
    return lambda matcher: KNOWN.append(KnownFailure(matcher, list(sequence), issue))
