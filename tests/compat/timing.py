"""The only list of released tests that are retried. They depend on timing, and a released test can't be fixed."""

import warnings
from collections.abc import Callable
from dataclasses import dataclass, field

from accepted import matches


@dataclass
class Result:
    """The outcome of the tests that have one name. Each row of a shared case can fail, and so can a teardown."""

    errors: list[str] = field(default_factory=list)
    is_skipped: bool = False


Results = dict[str, Result]
RETRIES_MAX = 2

# Maps each reason to its tests, in the format of `accepted.py`.
TIMING_TESTS: dict[str, list[str]] = {
    "A healthy fake node must respond within a timeout of less than a second.": [
        "* current *: *values from a stale node keep their age*",
        "* current *: *an outage is reported once and the values remain available*",
        "* current *: *a write whose response is lost is retried and applied once*",
        "* current *: *a call fails with NotSent if no node is reachable*",
        "* current *: *a slow response can exceed the attempt timeout, but not the call timeout*",
        "* current *: *reads avoid the node whose stream went silent*",
        "* current *: *unresponsive nodes are skipped*",
    ],
    "A closing client has only two seconds to report its problem and deregister.": [
        "* released *: *a short job pauses a canary with a renamed variable at its first step*",
    ],
    "The test collects garbage once, and the live config's thread must not be handling an event at that moment.": [
        "* current python: test_unreferenced_live_config_stops",
        "9e52a908 current python: test_one_that_*_refers_to_ends",
    ],
}


def is_listed(commit: str, suite: str, name: str) -> bool:
    return any(matches(line, f"{commit} {suite}: {name}") for lines in TIMING_TESTS.values() for line in lines)


def run_with_retries(commit: str, suite: str, run_files: Callable[[list[str]], Results]) -> Results:
    """`run_files` runs the files that contain the listed tests, or all files if the list is empty.

    The tests of a file can share a cluster. A retry repeats the whole file, so that a failure that depends on the state
    from earlier tests occurs again.
    """
    results = run_files([])
    for _ in range(RETRIES_MAX):
        retried = [name for name, result in results.items() if result.errors and is_listed(commit, suite, name)]
        if not retried:
            break
        for name in retried:
            errors = "\n".join(results[name].errors)
            warnings.warn(f"{commit} {suite}: retrying a timing test: {name}\n{errors}", stacklevel=1)
        for name, result in run_files(retried).items():
            if name in retried:
                results[name] = result
            elif not is_listed(commit, suite, name):
                # A test that isn't listed must pass, or fail in the accepted way, on every attempt.
                results.setdefault(name, Result()).errors += result.errors
    return results
