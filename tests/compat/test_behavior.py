"""Checks that the release's commands have the same effects, and need the same permissions."""

import re
from collections.abc import Iterable
from pathlib import Path

import breaks
import manual
import permissions
import roles
from issuer import issuer_options
from launcher import Cluster, cli
from snapshot import Line, path, render


def facts(text: str) -> set[tuple[str, str]]:
    # The scheduler records a pause as a new version up to a second after its cause.
    text = re.sub(r"( rollout/\S+) v\d+ ", r"\1 ", text)
    lines = (line.partition(" ::") for line in text.splitlines())
    return {(subject, fact.strip()) for subject, _, listed in lines for fact in listed.split("; ") if fact}


def differences(suite: str, observed: Iterable[Line]) -> list[str]:
    """Additions count as differences too, because a caller must not gain access."""
    released = facts(path(suite).read_text())
    current = facts(render(observed))
    lost = [f"{subject} no longer {fact}" for subject, fact in released - current]
    gained = [f"{subject} now {fact}" for subject, fact in current - released]
    return lost + gained


def test_manual(released_tree: Path, tmp_path: Path) -> None:
    found = []
    for difference in differences("manual", manual.observe(released_tree, tmp_path)):
        # An exit code doesn't say why a command failed.
        has_failed = re.search(r" now exits with [1-9]\d*$", difference)
        found.append(f"{difference}: {manual.stderr(tmp_path, difference)}" if has_failed else difference)
    breaks.check("manual", found)


def test_permissions(tmp_path: Path) -> None:
    breaks.check("permissions", differences("permissions", permissions.observe(tmp_path)))


def test_smallest_roles(tmp_path: Path) -> None:
    with Cluster(tmp_path, *issuer_options(tmp_path), count=1, auth=True) as cluster:
        failures = roles.Runner(cluster, cli()).failures()
    breaks.check("roles", [f"`{line}` fails with `{grants}`: {error}" for (line, grants), error in failures.items()])
