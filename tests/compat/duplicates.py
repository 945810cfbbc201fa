"""Finds the released SDK tests that the current tree still has, so that `make test` doesn't run them twice.

A test is a duplicate if its own code, the code around the tests in its file, and all helpers and data of its suite are
unchanged. This applies only to the current SDK. No other suite runs a released SDK against the current server.
"""

import ast
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

CASES = "tests/sdk-cases/*.txt"
DATA = ["tests/sdk-cases/*.json", "src/values/*.json"]


class Source(NamedTuple):
    """A file, split into the code of each test and everything else."""

    tests: dict[str, str]
    support: list[str]


def split(file: Path) -> Source:
    source = Source({}, [])
    if not file.exists():
        return source
    text = file.read_text()
    match file.suffix:
        case ".py":
            parts = [ast.unparse(statement) for statement in ast.parse(text).body]
            declaration = r"(?:@.*\n)*(?:async )?def (test_\w+)"
        case ".js":
            parts = re.split(r"\n(?=[a-z/])", text)
            declaration = r'test\(\s*"(.*?)",'
        case ".rs":
            parts = re.split(r"\n\n(?=\S)", text)
            declaration = r"(?:[#/].*\n)*#\[(?:tokio::)?test\b.*\n(?:#.*\n)*(?:async )?fn (\w+)"
        case ".txt":
            parts = re.split(r"\n(?=## )", text)
            declaration = r"## (.*)"
        case _:
            return Source({}, [text])
    for part in parts:
        if test := re.match(declaration, part):
            source.tests[test[1]] = source.tests.get(test[1], "") + part.strip() + "\n"
        else:
            source.support.append(part.strip())
    return source


def unchanged_tests(released: Path, current: Path) -> set[str]:
    before = split(released)
    after = split(current)
    if before.support != after.support:
        return set()
    return {name for name, code in before.tests.items() if after.tests.get(name) == code}


def keep_cases(tree: Path, is_kept: Callable[[Path, str, str], bool]) -> int:
    """Removes shared cases from a checkout, and returns how many remain. `is_kept` takes the file, name and steps."""
    count = 0
    for file in tree.glob(CASES):
        source = split(file)
        kept = [steps for name, steps in source.tests.items() if is_kept(file, name, steps)]
        file.write_text("\n".join([*source.support, "", *kept]))
        count += len(kept)
    return count


@dataclass(frozen=True)
class Suite:
    """The layout of an SDK's tests, as patterns relative to the tree."""

    test_files: str
    helpers: list[str]
    # The file that runs the shared cases.
    case_runner: str
    # A regular expression that captures the stem of an imported test file.
    imports: str

    def has_same_helpers(self, released: Path, current: Path) -> bool:
        files = {file for pattern in (*self.helpers, *DATA) for file in released.glob(pattern)}
        test_files = set(released.glob(self.test_files))
        imported = {stem for file in files | test_files for stem in re.findall(self.imports, file.read_text())}
        # Rust's `main.rs` decides which test files are compiled.
        imported.add("main")
        helpers = (files - test_files) | {file for file in test_files if file.stem in imported}
        return all(split(file).support == split(current / file.relative_to(released)).support for file in helpers)

    def select(self, released: Path, current: Path) -> dict[Path, set[str]]:
        """Returns the files that must run, with the tests to skip in each. Removes duplicate cases from `released`."""
        runner = released / self.case_runner
        files = sorted({*released.glob(self.test_files), *released.glob(self.case_runner)})
        if not self.has_same_helpers(released, current):
            return {file: set() for file in files}

        def counterpart(file: Path) -> Path:
            return current / file.relative_to(released)

        def is_changed_case(file: Path, name: str, _steps: str) -> bool:
            return name not in unchanged_tests(file, counterpart(file))

        selected: dict[Path, set[str]] = {}
        for file in files:
            source = split(file)
            skipped = unchanged_tests(file, counterpart(file))
            # Support code can declare tests too, for example in a loop.
            is_duplicate = source.support == split(counterpart(file)).support and skipped == source.tests.keys()
            if file == runner:
                if not is_duplicate or keep_cases(released, is_changed_case) > 0:
                    selected[file] = set()
            elif not is_duplicate:
                selected[file] = skipped
        return selected


PYTHON = Suite(
    test_files="src/client-python/tests/test_*.py",
    helpers=["src/client-python/tests/*.py", "src/client-python/pyproject.toml", "tests/framework/python/launcher.py"],
    case_runner="src/client-python/tests/test_cases.py",
    imports=r"from \.(\w+) import",
)
NODE = Suite(
    test_files="src/client-node/tests/*.test.js",
    helpers=["src/client-node/tests/*.js", "tests/framework/node/*.mjs"],
    case_runner="src/client-node/tests/cases.test.js",
    imports=r'from "\./(\S+)\.js"',
)
RUST = Suite(
    test_files="src/client/tests/it/*.rs",
    helpers=["src/client/tests/it/**/*.rs", "src/net/tests/authority/*.rs"],
    case_runner="src/client/tests/it/cases/mod.rs",
    imports=r"crate::(\w+)",
)
