"""Checks that the compatibility tests can fail: they accept, retry and skip only what they should."""

from pathlib import Path

import accepted
import behavior
import duplicates
import pytest
import sdk_surface
import timing
import wording
from snapshot import RELEASES, SNAPSHOTS, V0_2, breaks, render
from test_sdks import node_tests


def test_every_recorded_release_is_tested() -> None:
    assert {file.name.partition(".")[0] for file in SNAPSHOTS.iterdir()} == set(RELEASES)


def test_accepted_differences_belong_to_a_suite() -> None:
    suites = ["names", *behavior.SUITES, "released cli", "current rust", "roles", "chart"]
    suites += [f"examples on a {state} cluster" for state in ("new", "restored")]
    suites += [f"{sdk} {language}" for sdk in ("current", "released") for language in ("python", "node")]
    used = {line.partition(":")[0] for lines in accepted.ACCEPTED.values() for line in lines}
    assert used <= {f"{commit} {suite}" for commit in RELEASES for suite in suites}


def test_stale_and_unlisted_differences_fail(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accepted, "ACCEPTED", {"A wrong result.": ["release suite: test[*]"]})
    accepted.check("release", "suite", {"test[1]": ""})
    for differences in ({}, {"test[1]": "", "other": ""}):
        with pytest.raises(pytest.fail.Exception):
            accepted.check("release", "suite", differences)


def test_node_tests_of_private_modules_are_skipped() -> None:
    source = """import { Nodes } from "../dist/nodes.js";
function start() { return new Nodes(); }
test("private", () => start());
test("public", () => {});
for (const kind of kinds) test(`private ${kind}`, () => start());
for (const kind of kinds) test(`public ${kind}`, () => {});
"""
    assert node_tests(source, "current") == {"private": False, "public": True, "private ${kind}": False}


def test_only_new_messages_count_as_reworded(tmp_path: Path) -> None:
    for tree, message in ("old", "{key} is absent"), ("new", "cannot find {key}"):
        (tmp_path / tree / "src").mkdir(parents=True)
        (tmp_path / tree / "src/lib.rs").write_text(f'// "a {tree} comment"\nfail("{message}", "access denied");')
    phrases = wording.new_phrases(tmp_path / "old", tmp_path / "new")
    assert wording.is_reworded("NOT_FOUND: cannot find model", "NOT_FOUND: model is absent", phrases)
    for actual in ("INTERNAL: cannot find model", "NOT_FOUND: access denied", "NOT_FOUND: a new comment"):
        assert not wording.is_reworded(actual, "NOT_FOUND: model is absent", phrases)


def test_later_releases_accept_only_listed_wording(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert [commit for commit in RELEASES if not wording.is_exact(commit)] == [V0_2]
    monkeypatch.setattr(wording, "REWORDED", {("release", "test.py"): [("is absent", "was not found")]})
    (tmp_path / "test.py").write_text("model is absent; Be brief.")
    wording.expect_new_wording("other", tmp_path)
    wording.expect_new_wording("release", tmp_path)
    assert (tmp_path / "test.py").read_text() == "model was not found; Be brief."
    with pytest.raises(AssertionError, match="remove the pair"):
        wording.expect_new_wording("release", tmp_path)


@pytest.mark.filterwarnings("ignore:.*retrying timing tests")
@pytest.mark.parametrize(
    ("failures_per_attempt", "expected"),
    [
        ([["other"]], ["other"]),
        ([["timed"], []], []),
        ([["timed"], ["timed"], ["timed"]], ["timed"]),
        ([["timed", "other"], []], ["other"]),
        ([["timed"], ["other"]], ["other"]),
    ],
)
def test_only_timing_tests_are_retried(
    failures_per_attempt: list[list[str]], expected: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(timing, "TIMING_TESTS", {"A reason.": ["release suite: timed"]})
    attempts = iter(failures_per_attempt)

    def run_files(_retried: list[str]) -> timing.Results:
        return {"timed": "", "other": ""} | dict.fromkeys(next(attempts), "error")

    results = timing.run_with_retries("release", "suite", run_files)
    assert [name for name, error in results.items() if error] == expected
    assert next(attempts, None) is None


FILES = {
    "src/client-python/tests/fake.py": "PORT = 1",
    "src/client-python/tests/test_calls.py": "LIMIT = 1\ndef test_get(): get()\ndef test_set(): put()",
    "src/client-python/tests/test_cases.py": "from .test_view import MODEL\ndef test_case(): run_steps()",
    "src/client-python/tests/test_view.py": "MODEL = 1\ndef test_view(): pass",
    "src/values/vectors.json": "[1]",
    "tests/sdk-cases/calls.txt": "# Calls\n\n## first\nget -> 1\n\n## second\nget -> 2\n",
}
ALL_TESTS = "test_get test_set test_case test_view first second"


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("put()", "put()\ndef test_new(): pass", ""),
        ("put()", "put(2)", "test_set"),
        ("def test_set(): put()", "", "test_set"),
        ("def test_set", "@skip\ndef test_set", "test_set"),
        ("LIMIT = 1", "LIMIT = 2", "test_get test_set"),
        ("get -> 2", "get -> 3", "test_case second"),
        ("# Calls", "python: skip", "test_case first second"),
        ("run_steps()", "pass", "test_case first second"),
        ("PORT = 1", "PORT = 2", ALL_TESTS),
        ("MODEL = 1", "MODEL = 2", ALL_TESTS),
        ("[1]", "[2]", ALL_TESTS),
    ],
)
def test_only_unchanged_tests_are_duplicates(before: str, after: str, expected: str, tmp_path: Path) -> None:
    released = tmp_path / "released"
    current = tmp_path / "current"
    for name, text in FILES.items():
        for file, content in (released / name, text), (current / name, text.replace(before, after)):
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(content)
    selected = duplicates.PYTHON.select(released, current)
    tests = [name for file in selected for name in duplicates.split(file).tests if name not in selected[file]]
    cases = duplicates.split(released / "tests/sdk-cases/calls.txt").tests
    assert [*tests, *cases] == expected.split()


def test_only_extensible_requests_can_gain_fields(tmp_path: Path) -> None:
    protos = tmp_path / "proto/llmconfig/v1"
    protos.mkdir(parents=True)

    def surface(extensible: str, fields: str) -> str:
        (tmp_path / "proto/build.rs").write_text(f'const EXTENSIBLE: [&str; 1] = ["{extensible}"];')
        service = "package llmconfig.v1; service Api { rpc Call(Get) returns (Get); }"
        (protos / "api.proto").write_text(f"{service} message Get {{ {fields} }}")
        return render(sdk_surface.rust_requests(tmp_path))

    one, two = "bool a = 1;", "bool a = 1; bool b = 2;"
    assert not list(breaks(surface("Get", one), surface("Get", two)))
    assert list(breaks(surface("Get", two), surface("Get", one)))
    assert list(breaks(surface("Other", one), surface("Other", two)))
    assert list(breaks(surface("Other", one), surface("Get", one)))
