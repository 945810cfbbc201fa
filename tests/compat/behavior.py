"""Compares what the binaries do with what a release's binaries did when its snapshots were recorded."""

import re
from collections.abc import Callable, Iterator
from pathlib import Path

import manual
import permissions
from snapshot import Line, path, render

# Each suite takes the release's source tree and an empty directory.
SUITES: dict[str, Callable[[Path, Path], Iterator[Line]]] = {
    "manual": manual.observe,
    "permissions": permissions.observe,
}


def facts(text: str) -> set[tuple[str, str]]:
    # The scheduler records a pause as a new version up to a second after its cause.
    text = re.sub(r"( rollout/\S+) v\d+ ", r"\1 ", text)
    lines = (line.partition(" ::") for line in text.splitlines())
    return {(subject, fact.strip()) for subject, _, listed in lines for fact in listed.split("; ") if fact}


def differences(commit: str, suite: str, tree: Path, work: Path) -> dict[str, str]:
    """Additions count as differences too, because a caller must not gain access."""
    released, current = facts(path(commit, suite).read_text()), facts(render(SUITES[suite](tree, work)))
    changes = (("no longer", released - current), ("now", current - released))
    return dict.fromkeys(
        sorted(f"{subject} {change} {fact}" for change, found in changes for subject, fact in found), ""
    )
