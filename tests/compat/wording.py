"""Lets a release's tests accept messages that were reworded after the release.

From 0.3 on, every string is compared exactly, and `REWORDED` lists the expected texts that changed.

Version 0.3 reworded nearly every message, so the tests of 0.2 use a heuristic. A string is reworded if it contains a
phrase from a string literal that 0.2 didn't have. It then satisfies any expected text with the same error codes.
Assertions that a string is absent stay exact, because they guard against leaked secrets.
"""

import re
from pathlib import Path

from snapshot import V0_2, V0_3, V0_4

MASK_HINTS = [
    ("pass reveal=True to read them", "list those you need in secrets=[...]"),
    ("pass reveal: true to read them", "list those you need in secrets: [...]"),
]
# Maps a release and one of its test files to pairs of old and new wording, spelled as in that file.
REWORDED: dict[tuple[str, str], list[tuple[str, str]]] = {
    (V0_3, "tests/sdk-cases/live.txt"): MASK_HINTS,
    (V0_4, "tests/sdk-cases/live.txt"): MASK_HINTS,
}

# The directory and the file pattern for each language.
SOURCES = [("src/client-python/llm_config", "*.py"), ("src/client-node/src", "*.ts"), ("src", "*.rs")]
TOKEN = re.compile(r'''""".*?"""|/\*\*.*?\*/|(?://|# )[^\n]*|'[\\ ]?"[\]}]*'|("(?:\\.|[^"\\])*"|`[^`]*`)''', re.S)


def is_exact(commit: str) -> bool:
    return commit != V0_2


def expect_new_wording(commit: str, tree: Path) -> None:
    """Applies `REWORDED` to a temporary checkout of a release."""
    for (release, name), pairs in REWORDED.items():
        if release != commit:
            continue
        text = (tree / name).read_text()
        for old, new in pairs:
            assert old in text, f"{name} of {commit} doesn't contain {old!r}; remove the pair from wording.py"
            text = text.replace(old, new)
        (tree / name).write_text(text)


def literals(directory: Path, pattern: str) -> str:
    """Returns the string literals outside of tests and comments, one per line."""
    files = (file for file in directory.rglob(pattern) if "tests" not in str(file.relative_to(directory)))
    sources = (file.read_text().partition("mod tests {")[0] for file in files)
    return "\n".join(literal for source in sources for literal in TOKEN.findall(source))


def new_phrases(released: Path, current: Path) -> list[str]:
    def phrases(directory: Path, pattern: str) -> set[str]:
        runs = re.findall(r"[A-Za-z ]{8,}", literals(directory, pattern))
        # In Rust, a single word is usually a field name, which would also match test data.
        return {run for run in runs if " " in (run.strip() if pattern == "*.rs" else run) and run.strip()}

    added = (phrases(current / path, pattern) - phrases(released / path, pattern) for path, pattern in SOURCES)
    return sorted(set().union(*added))


def is_reworded(actual: object, expected: object, phrases: list[str]) -> bool:
    if not isinstance(actual, str) or not isinstance(expected, str):
        return False
    has_codes = all(code in actual for code in re.findall(r"[A-Z_]{5,}", expected))
    return has_codes and any(phrase in actual for phrase in phrases)
