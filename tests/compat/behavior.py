"""Compares what the binaries do with what a release's binaries did when its snapshots were recorded."""

import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import manual
import permissions
from accepted import Difference, Failure, name_of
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


def differences(commit: str, suite: str, tree: Path, work: Path) -> list[Difference]:
    return compare(commit, suite, SUITES[suite](tree, work), work)


def compare(commit: str, suite: str, observed: Iterable[Line], work: Path) -> list[Difference]:
    """Additions count as differences too, because a caller must not gain access."""
    released = facts(path(commit, suite).read_text())
    current = facts(render(observed))
    found: list[Difference] = [f"{subject} no longer {fact}" for subject, fact in released - current]
    for subject, fact in current - released:
        name = f"{subject} now {fact}"
        # An exit code doesn't say why a command failed.
        has_failed = fact.startswith("exits with ") and fact != "exits with 0"
        found.append(Failure(name, manual.stderr(work, subject)) if has_failed else name)
    return sorted(found, key=name_of)
