"""The only list of released tests that are retried. They depend on timing, and a released test can't be fixed."""

import warnings
from collections.abc import Callable

from accepted import matches

# Maps each test that ran to its error, which is empty if the test passed.
Results = dict[str, str]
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
        retried = [name for name, error in results.items() if error and is_listed(commit, suite, name)]
        if not retried:
            break
        warnings.warn(f"{commit} {suite}: retrying timing tests: {retried}", stacklevel=1)
        for name, error in run_files(retried).items():
            # A test that isn't listed must pass on every attempt.
            is_unlisted_failure = bool(error) and not is_listed(commit, suite, name)
            if name in retried or is_unlisted_failure:
                results[name] = error
    return results
