"""Sends the same random requests to two stores that differ only in what the callers can't read."""

import argparse
import json
import re
import shlex
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import routes
from accepted import ACCEPTED, undocumented
from choices import Hints
from launcher import Cluster
from runner import Difference, Result, Runner
from scenarios import SCENARIOS, Scenario
from steps import Step, Steps
from stores import two_stores

STEPS = 260
# If a route has no successful request after the default seed, short sequences that favor such routes follow.
EXTRA_STEPS = 80
EXTRA_SEEDS = 4
REPLAYS_MAX = 80
EXCERPT_CHARS = 400


@dataclass(frozen=True)
class Sequence:
    scenario: Scenario
    seed: int
    step_count: int
    favored_routes: list[str]

    def run(self, keep_going: bool) -> Result:
        hints = Hints()
        steps = Steps(self.scenario, self.seed, hints, self.favored_routes).generate(self.step_count)
        with two_stores(self.scenario) as stores:
            return Runner(self.scenario, stores, hints).run(steps, keep_going)

    def __str__(self) -> str:
        """Returns the options that run this sequence."""
        options = ["--scenario", self.scenario.name, "--seed", str(self.seed)]
        if self.step_count != STEPS:
            options += ["--steps", str(self.step_count)]
        for route in self.favored_routes:
            options += ["--favor", route]
        return shlex.join(options)


@dataclass(frozen=True)
class Failure:
    sequence: Sequence
    difference: Difference
    # The earlier steps that changed a store.
    writes: list[Step]


def replay(failure: Failure, writes: list[Step]) -> Failure | None:
    """Returns the failure again if these writes are enough to cause it."""
    last = failure.difference.step
    scenario = failure.sequence.scenario
    with two_stores(scenario) as stores:
        result = Runner(scenario, stores, Hints()).run([*writes, last], keep_going=True)
    for difference in result.differences:
        if difference.step == last and difference.kind == failure.difference.kind:
            return Failure(failure.sequence, difference, writes)
    return None


def shrink(failure: Failure) -> Failure:
    """Removes ever smaller runs of writes, as long as the same kind of difference remains."""
    size, replays = len(failure.writes), 0
    while size > 1:
        size = (min(size, len(failure.writes)) + 1) // 2
        # Later writes depend on earlier ones, so remove them first.
        end = len(failure.writes)
        while end > 0 and replays < REPLAYS_MAX:
            start = max(end - size, 0)
            failure = replay(failure, failure.writes[:start] + failure.writes[end:]) or failure
            replays += 1
            end = start
    return failure


def excerpt(value: Any) -> str:
    text = json.dumps(value, ensure_ascii=False)
    return text if len(text) <= EXCERPT_CHARS else text[:EXCERPT_CHARS] + "…"


def print_summary(failure: Failure) -> None:
    print(f"\nFAILED with {failure.sequence}: {failure.difference.kind}")
    print(failure.difference.step)
    for path, one, other in failure.difference.details[:4]:
        print(f"    {path}\n      A  {excerpt(one)}\n      B  {excerpt(other)}", flush=True)


def print_reproduction(failure: Failure) -> None:
    print("\nRequests, of which A and B go to one store each:", *failure.writes, failure.difference.step, sep="\n")
    for name, response in zip("AB", failure.difference.responses, strict=True):
        if "html" in response.get("headers", {}).get("content-type", ""):
            response = {**response, "body": "".join(response["body"])}
        print(f"\nResponse of store {name}:\n{json.dumps(response, ensure_ascii=False)}", flush=True)


def listing_problems() -> Iterator[str]:
    with TemporaryDirectory() as directory, Cluster(Path(directory), count=1) as cluster:
        openapi = json.loads(cluster.nodes[0].request("GET", "/openapi.json"))
    yield from routes.listing_problems(openapi)
    for title in undocumented():
        yield f'"{title}" is not listed under "What is not protected" in docs/concepts/security.md'


class Run:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.total = Result()
        self.failure_counts: Counter[str] = Counter()

    @property
    def is_stopped(self) -> bool:
        return bool(self.failure_counts) and not self.options.keep_going

    def run_seeds(self, seeds: Iterable[int]) -> None:
        for seed in seeds:
            for name in self.options.scenario or SCENARIOS:
                if not self.is_stopped:
                    self.run(Sequence(SCENARIOS[name], seed, self.options.steps, self.options.favor))

    def run(self, sequence: Sequence) -> None:
        started = time.monotonic()
        result = sequence.run(self.options.keep_going)
        self.total.requested += result.requested
        self.total.succeeded += result.succeeded
        self.total.accepted += result.accepted
        counts = f"{result.requested.total()} comparisons, {len(result.writes)} writes"
        print(f"{sequence}: {counts}, {time.monotonic() - started:.1f} s", flush=True)
        for difference in result.differences:
            label = f"{sequence.scenario.name}: {difference.kind}"
            if not re.search(self.options.only, label):
                continue
            self.failure_counts[label] += 1
            if self.failure_counts[label] == 1:
                writes = [step for step in result.writes if step.number < difference.step.number]
                self.report(Failure(sequence, difference, writes))

    def report(self, failure: Failure) -> None:
        print_summary(failure)
        if self.options.shrink or not self.options.keep_going:
            print_reproduction(shrink(failure))

    def unexercised(self) -> list[str]:
        """Lists the routes and the accepted differences that the run hasn't reached."""
        problems = [
            f"no request to {route} succeeded; improve its generator"
            for route in routes.unexercised(self.total.succeeded)
        ]
        for accepted in ACCEPTED:
            if accepted.is_common and not self.total.accepted[accepted.title]:
                problems.append(f'no difference matched "{accepted.title}"; if it is fixed, remove it from accepted.py')
        return problems


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/isolation/run", description=__doc__)
    parser.add_argument(
        "--scenario", action="append", choices=SCENARIOS, help="run only this scenario; can be repeated"
    )
    parser.add_argument("--seed", type=int, help="the first seed (default: 1)")
    parser.add_argument("--seeds", type=int, default=1, help="the number of seeds (default: 1)")
    parser.add_argument(
        "--steps", type=int, default=STEPS, help="the random steps for each seed (default: %(default)s)"
    )
    parser.add_argument(
        "--favor", action="append", default=[], metavar="ROUTE", help="repeat this route until it succeeds"
    )
    parser.add_argument("--keep-going", action="store_true", help="report each kind of difference once")
    parser.add_argument("--shrink", action="store_true", help="with --keep-going, also print the shortest request logs")
    parser.add_argument("--only", default="", metavar="REGEX", help="with --keep-going, report only the matching kinds")
    parser.add_argument("--no-coverage", action="store_true", help="don't check that every route is covered")
    return parser.parse_args()


def main() -> int:
    options = parse_options()
    problems = [] if options.no_coverage else list(listing_problems())
    first_seed = 1 if options.seed is None else options.seed
    end_seed = first_seed + options.seeds
    run = Run(options)
    run.run_seeds(range(first_seed, end_seed))

    is_full_run = not options.scenario and options.seed is None and options.steps == STEPS
    if is_full_run and not options.no_coverage and not run.is_stopped:
        # Any change to a generator or the server shifts the random sequences, which must not fail the test.
        for seed, scenario in product(range(end_seed, end_seed + EXTRA_SEEDS), SCENARIOS.values()):
            if run.unexercised() and not run.is_stopped:
                run.run(Sequence(scenario, seed, EXTRA_STEPS, routes.unexercised(run.total.succeeded)))
        if not run.is_stopped:
            problems += run.unexercised()

    print(f"\n{run.total.requested.total()} comparisons on {len(run.total.requested)} routes")
    for title, count in run.total.accepted.items():
        print(f"{count:5} accepted  {title}")
    for label, count in sorted(run.failure_counts.items()):
        print(f"{count:5} FAILED    {label}")
    for problem in problems:
        print(f"error: {problem}", file=sys.stderr)
    return int(bool(problems or run.failure_counts))


if __name__ == "__main__":
    sys.exit(main())
