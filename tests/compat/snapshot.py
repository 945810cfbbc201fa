"""Parses and compares API snapshots. Only additive changes are considered compatible.

Each line is `SUBJECT :: FACT; FACT; ...`, and each fact is `NAME` or `NAME: TYPE | TYPE | ...`.
A name ends in `!` if it is a required input, or in `?` if it is an output that may be absent or null.
Adding a subject, fact or alternative type is compatible, unless it adds a `!` fact to an existing subject.
Removing a `!` or `?` marker is also compatible.
"""

import re
from collections.abc import Iterable, Iterator
from pathlib import Path

Line = tuple[str, Iterable[str]]
SNAPSHOTS = Path(__file__).with_name("snapshots")
V0_2 = "9e52a908"
V0_3 = "9a9eae1d"
V0_4 = "3cb22cb2"
V0_5 = "ce19740c"
# The commit of each release, oldest first.
RELEASES = [V0_2, V0_3, V0_4, V0_5]


def path(commit: str, suite: str) -> Path:
    return SNAPSHOTS / f"{commit}.{suite}.txt"


def render(lines: Iterable[Line]) -> str:
    return "".join(f"{subject} :: {'; '.join(facts)}".rstrip() + "\n" for subject, facts in lines)


def output(name: str, kind: str) -> str:
    """Returns the fact for an output field. Making it nullable is a breaking change, but adding an enum value isn't."""
    kinds = [part for part in kind.split(" | ") if part not in ("null", "None")] or [kind]
    nullable = len(kinds) < len(kind.split(" | ")) and not name.endswith("?")
    return f"{name}{'?' * nullable}: {' | '.join(kinds)}"


def parse(text: str) -> dict[str, dict[str, tuple[str, set[str]]]]:
    """Maps each subject and fact name to its marker and types."""
    subjects: dict[str, dict[str, tuple[str, set[str]]]] = {}
    for subject, facts in re.findall(r"^(.+?) ::(?: (.*))?$", text, re.M):
        known = subjects.setdefault(subject, {})
        for fact in filter(None, facts.split("; ")):
            marked, _, kinds = fact.partition(": ")
            name = marked.rstrip("!?")
            _, earlier = known.get(name, ("", set()))
            known[name] = marked[len(name) :], earlier | set(filter(None, kinds.split(" | ")))
    return subjects


def breaks(released: str, current: str) -> Iterator[str]:
    subjects = parse(current)
    for subject, old in parse(released).items():
        if (new := subjects.get(subject)) is None:
            yield f"{subject}: removed"
            continue
        for name in sorted(old.keys() - new.keys()):
            yield f"{subject}: `{name}` was removed or changed"
        for name, (mark, kinds) in new.items():
            # TypeScript accepts every use of `any`.
            if subject.startswith("node ") and kinds == {"any"} and mark != "!":
                continue
            old_mark, old_kinds = old.get(name, ("?" if mark == "?" else "", set()))
            if mark not in ("", old_mark):
                yield f"{subject}: `{name}` is now {'required' if mark == '!' else 'optional or nullable'}"
            # A query parameter that accepts any string still accepts each value of its former enum.
            if subject.startswith("http ") and name.startswith("query ") and "string" in kinds:
                old_kinds = {kind for kind in old_kinds if not kind.startswith('"')}
            if lost := old_kinds - kinds:
                yield f"{subject}: `{name}` was `{' | '.join(sorted(lost))}`, and is now `{' | '.join(sorted(kinds))}`"
