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


def path(suite: str) -> Path:
    return SNAPSHOTS / f"{suite}.txt"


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


def incompatibilities(released: str, current: str) -> Iterator[str]:
    subjects = parse(current)
    for subject, old in parse(released).items():
        if (new := subjects.get(subject)) is None:
            yield f"{subject}: removed"
            continue
        for name in sorted(old.keys() - new.keys()):
            yield f"{subject}: `{name}` was removed or changed"
        for name, (mark, kinds) in new.items():
            old_mark, old_kinds = old.get(name, ("?" if mark == "?" else "", set()))
            if mark not in ("", old_mark):
                yield f"{subject}: `{name}` is now {'required' if mark == '!' else 'optional or nullable'}"
            if lost := old_kinds - kinds:
                yield f"{subject}: `{name}` was `{' | '.join(sorted(lost))}`, and is now `{' | '.join(sorted(kinds))}`"
