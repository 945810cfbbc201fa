"""Compares the product with a reference model over random sequences of actions. See README.md."""

import argparse
import itertools
import random
import re
import subprocess
import sys
import time
import warnings
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass

import actions as a
import hypothesis
from checker import COUNTS, Checker, Violation, replay
from deployment import SHELL
from examples import EXAMPLES, Rejected
from hypothesis.errors import Flaky
from hypothesis.internal.conjecture import engine
from hypothesis.stateful import run_state_machine_as_test
from known import KNOWN, KnownFailure
from machine import STEPS, Machine
from properties import CASES

# Each attempt starts a node, so the default of five minutes is mostly waiting.
engine.MAX_SHRINKING_SECONDS = 60  # type: ignore[misc, unused-ignore]
# The SDK uses `random` for its delays, on other threads.
warnings.filterwarnings("ignore", "Do not use the `random` module")

# Even a short run fails unless these actions succeeded. Every complete sequence has them.
ALWAYS_REQUIRED = (a.Restart.__name__, a.Restore.__name__)

Counts = Counter[tuple[str, str, bool]]


class Violated(Exception):
    pass


@dataclass
class Failure:
    seed: int
    violation: Violation
    actions: list[a.Action]
    transcript: list[str]


class Search:
    def __init__(self, known: list[KnownFailure], keeps_going: bool, pattern: str) -> None:
        self.known, self.keeps_going = known, keeps_going
        self.pattern = pattern
        self.known_counts: Counter[str] = Counter()
        self.counts_before_shrinking: Counts = Counter()
        self.ended_early: set[int] = set()
        # The shortest sequence for each kind of violation.
        self.failures: dict[str, Failure] = {}

    def known_as(self, violation: Violation) -> str | None:
        return next((known.summary for known in self.known if known.matches(violation)), None)

    def run(self, seed: int) -> None:
        def report(checker: Checker, violation: Violation) -> None:
            if checker.has_diverged:
                self.ended_early.add(seed)
            if summary := self.known_as(violation):
                self.known_counts[summary] += 1
                return
            if not re.search(self.pattern, violation.title):
                return
            shortest = self.failures.get(violation.title)
            if shortest is None:
                print(f"seed {seed} violates {violation.title}", flush=True)
            if shortest is None or len(checker.actions) <= len(shortest.actions):
                self.failures[violation.title] = Failure(seed, violation, [*checker.actions], [*checker.transcript])
            if not self.keeps_going:
                self.counts_before_shrinking = self.counts_before_shrinking or COUNTS.copy()
                raise Violated

        settings = hypothesis.settings(
            # The trivial sequence and a random one. Further sequences would mostly be variations of that one.
            max_examples=2,
            stateful_step_count=STEPS,
            deadline=None,
            database=None,
            phases=[hypothesis.Phase.generate, hypothesis.Phase.shrink],
            suppress_health_check=list(hypothesis.HealthCheck),
            report_multiple_bugs=False,
            verbosity=hypothesis.Verbosity.quiet,
        )
        try:
            with suppress(Violated):
                run_state_machine_as_test(hypothesis.seed(seed)(lambda: Machine(report)), settings=settings)  # type: ignore[no-untyped-call]
        except Flaky:
            if not self.failures:
                raise
            print("the failure depends on timing, and doesn't reproduce every time")

    def minimize(self, failure: Failure) -> Failure:
        """Removes every action that the violation doesn't need. Hypothesis may have run out of time."""
        size = len(failure.actions) // 2
        while size:
            length = len(failure.actions)
            for end in range(length - 1, 0, -size):
                if end >= len(failure.actions):
                    continue
                checker, violations = replay(failure.actions[: max(end - size, 0)] + failure.actions[end:])
                for violation in violations:
                    if violation.title == failure.violation.title and not self.known_as(violation):
                        failure = Failure(failure.seed, violation, checker.actions, checker.transcript)
            size = size // 2 or int(len(failure.actions) < length)
        return failure


def describe(failure: Failure) -> str:
    commands, sequence = "\n".join(failure.transcript), ", ".join(map(str, failure.actions))
    return (
        f"\nFAILED with seed {failure.seed}: {failure.violation.title}\n{failure.violation.details}\n\n"
        f"Run `make model MODEL_ARGS=--shell`, and paste:\n\n{commands}\n\nFor known.py: [{sequence}]"
    )


def check_known_failures() -> list[str]:
    errors = []
    # These sequences mostly wait for timers and reports.
    with ThreadPoolExecutor(3) as pool:
        results = list(pool.map(replay, (known.sequence for known in KNOWN)))
    for known, (_, violations) in zip(KNOWN, results, strict=True):
        if not any(map(known.matches, violations)):
            errors.append(f"known failure no longer reproduces; delete it from known.py: {known.summary}")
        errors += [f"{known.summary}: also violates {other.title}" for other in violations if not known.matches(other)]
    return errors


def check_example(name: str) -> list[str]:
    errors = []
    with Checker() as checker:
        for step in EXAMPLES[name]:
            action = step.action if isinstance(step, Rejected) else step
            start = len(checker.transcript)
            violations = checker.step(action)
            errors += [f'the example "{name}" violates {found.title}\n{found.details}' for found in violations]
            commands = checker.transcript[start:]
            has_failed = any(command.endswith("# fails") for command in commands)
            if not errors and (not commands or has_failed != isinstance(step, Rejected)):
                result = "failed" if has_failed else "succeeded" if commands else "was skipped"
                errors.append(f'in the example "{name}", {action} {result}')
    return errors


def check_examples() -> list[str]:
    with ThreadPoolExecutor(3) as pool:
        return [error for errors in pool.map(check_example, EXAMPLES) for error in errors]


def print_counts(counts: Counts) -> list[str]:
    """Prints the results of each action, and returns the actions that never succeeded."""
    kinds = [kind for kind in vars(a).values() if isinstance(kind, type) and issubclass(kind, a.Action)]
    print(f"\n{'ACTION':12} SUCCEEDED  REJECTED  SUCCEEDED BY INTERFACE")
    idle = []
    for name in (kind.__name__ for kind in kinds if not kind.__subclasses__()):
        interfaces = sorted({interface for action, interface, _ in counts if action == name})
        succeeded, rejected = (sum(counts[name, via, result] for via in interfaces) for result in (True, False))
        print(
            f"{name:12} {succeeded:9} {rejected:9} ",
            ", ".join(f"{via} {counts[name, via, True]}" for via in interfaces),
        )
        if not succeeded:
            idle.append(name)
    return idle


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/model/run", description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(10**9), help="first seed (default: random)")
    parser.add_argument("--sequences", type=int, default=10, help="number of seeds to try (default: %(default)s)")
    parser.add_argument(
        "--minutes", type=float, default=0, help="keep trying seeds, and require every action to succeed"
    )
    parser.add_argument("--keep-going", action="store_true", help="report every kind of violation, not just the first")
    parser.add_argument("--only", metavar="REGEX", default="", help="report only the violations whose title matches")
    parser.add_argument("--no-shrink", action="store_true", help="with --keep-going, print the sequences as they ran")
    parser.add_argument("--no-known", action="store_true", help="report the known failures too, and skip the examples")
    parser.add_argument("--shell", action="store_true", help="start a node, and a shell for a sequence's commands")
    parser.add_argument("--replay", metavar="LIST", help="check one sequence, written as in known.py")
    options = parser.parse_args()
    if options.shell:
        with Checker() as checker:
            deployment = checker.deployment
            return subprocess.call(["bash", "--rcfile", SHELL], cwd=deployment.directory, env=deployment.variables)

    if options.replay:
        checker, violations = replay(eval(options.replay, dict(vars(a))))
        print(*checker.transcript, *(f"FAILED: {found.title}\n{found.details}" for found in violations), sep="\n")
        return int(bool(violations))

    errors = [] if options.no_known else check_known_failures() + check_examples()
    COUNTS.clear()
    CASES.clear()
    search = Search([] if options.no_known else KNOWN, options.keep_going, options.only)
    deadline = time.monotonic() + options.minutes * 60
    print(f"starting with seed {options.seed}", flush=True)
    for count in itertools.count(1):
        search.run(options.seed + count - 1)
        if (search.failures and not options.keep_going) or (count >= options.sequences and time.monotonic() > deadline):
            break
    counts = search.counts_before_shrinking or COUNTS
    print(f"ran {count} sequences with {counts.total()} actions; {len(search.ended_early)} ended at a violation")
    idle = print_counts(counts)
    if CASES and not search.counts_before_shrinking:
        print(f"\n{'CASE':50} SUCCEEDED", *(f"{case:50} {CASES[case]:9}" for case in sorted(CASES)), sep="\n")
    if not options.minutes:
        idle = [name for name in idle if name in ALWAYS_REQUIRED]
    if idle and not search.failures:
        errors.append(f"never succeeded: {', '.join(idle)}")
    for summary, count in search.known_counts.most_common():
        print(f"known failure, seen {count} times: {summary}")
    for failure in search.failures.values():
        print(describe(failure if options.no_shrink else search.minimize(failure)), flush=True)
    for error in errors:
        print(f"error: {error}")
    return int(bool(errors or search.failures))


if __name__ == "__main__":
    sys.exit(main())
