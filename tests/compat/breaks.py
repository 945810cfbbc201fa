"""The only list of deliberate breaks. Any other difference from the release fails a test."""

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase

import pytest

SUITES = ("names", "manual", "permissions", "roles", "chart")

# Maps a phrase from an upgrade step in the changelog to the differences that the break causes, as the failing test
# prints them. `*` matches any text. A pattern that matches no difference fails the test. A break that no snapshot
# records has no patterns, but still needs its upgrade step.
BREAKS: dict[str, list[str]] = {
    "`founders`, `disks`, `restore.file` and `restore.token`": [
        # The schema accepts any value, so that the chart's own error can name the upgrade step.
        "names: helm values: `founders` was *, and is now `any`",
        "names: helm values: `disks` was *, and is now `any`",
        "names: helm restore: `file` was *, and is now `any`",
        "names: helm restore: `token` was *, and is now `any`",
    ],
    "named after a role": ["permissions: unbound-admin-group no longer writes *"],
    "`jwt-role-groups`": [],
    "`token create --subject`": ["names: command llm-config token create: `--subject` was removed or changed"],
    "Remove `--env`": [],
    "`--allow NAME`": [],
    "`run --only`": [],
    "`--resolve=false`": [],
    "Replace the CLI": [],
    "Regenerate gRPC clients": [],
    "`llm-config-server`": [],
}


def matches(pattern: str, text: str) -> bool:
    # `fnmatch` must only expand `*`.
    return fnmatchcase(text, re.sub(r"[?[]", r"[\g<0>]", pattern))


def check(suite: str, differences: Iterable[str]) -> None:
    """Fails unless the differences are exactly those that `BREAKS` lists for the suite."""
    assert suite in SUITES
    patterns = [pattern for listed in BREAKS.values() for pattern in listed if pattern.startswith(f"{suite}: ")]
    found = sorted(f"{suite}: {difference}" for difference in differences)
    problems = [text for text in found if not any(matches(pattern, text) for pattern in patterns)]
    for pattern in patterns:
        if not any(matches(pattern, text) for text in found):
            problems.append(f"this pattern in breaks.py matches no difference: {pattern}")
    if problems:
        pytest.fail("\n".join(["incompatible with the release:", *problems]), pytrace=False)
