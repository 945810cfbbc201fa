"""Checks that the compatibility tests can fail: they accept, retry and skip only what they should."""

import json
from pathlib import Path

import accepted
import behavior
import pytest
import sdk_surface
import timing
import wording
from accepted import Failure
from snapshot import RELEASES, SNAPSHOTS, V0_2, breaks, render
from test_sdks import check, node_tests, read_results, rust_results
from timing import Result


def test_every_recorded_release_is_tested() -> None:
    assert {file.name.partition(".")[0] for file in SNAPSHOTS.iterdir()} == set(RELEASES)


def test_accepted_differences_belong_to_a_suite() -> None:
    """Most entries are for earlier releases, whose suites only run in the slow tier."""
    test_suites = ["current rust", "roles"]
    test_suites += [f"examples on a {state} cluster" for state in ("new", "restored")]
    test_suites += [f"{sdk} {language}" for sdk in ("current", "released") for language in ("python", "node")]
    comparisons = ["names", *behavior.SUITES, "released cli", "released server", "mixed cluster", "chart"]
    for entry in (entry for entries in accepted.ACCEPTED.values() for entry in entries):
        commit, suite = accepted.name_of(entry).partition(":")[0].split(" ", 1)
        assert commit in RELEASES, entry
        assert suite in test_suites + comparisons, entry
        if suite in test_suites:
            assert isinstance(entry, Failure), f"use `Failure` to name the expected error: {entry}"


def test_stale_and_unlisted_differences_fail(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accepted, "ACCEPTED", {"A wrong result.": ["release suite: test[*]"]})
    accepted.check("release", "suite", ["test[1]"])
    for differences in ([], ["test[1]", "other"]):
        with pytest.raises(pytest.fail.Exception):
            accepted.check("release", "suite", differences)


def check_records(directory: Path, *records: tuple[str, str | None]) -> None:
    """Checks a suite whose plugin reported these names and errors."""
    file = directory / "results"
    file.write_text("".join(f"{json.dumps(record)}\n" for record in records))
    check("release", "suite", lambda _retried: read_results(file))


def test_accepted_test_that_fails_for_another_reason_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    entry = Failure("release suite: test", "list_rollouts*got []")
    monkeypatch.setattr(accepted, "ACCEPTED", {"A wrong result.": [entry]})
    expected = ("test", "AssertionError: list_rollouts -> [1]\ngot []\n")
    other = ("test", "Segmentation fault on the first step")
    check_records(tmp_path, expected)
    # The rows of a shared case can have one name, and so do a test and its teardown.
    for records in ([other], [expected, other]):
        with pytest.raises(pytest.fail.Exception, match="Segmentation fault"):
            check_records(tmp_path, *records)


@pytest.mark.parametrize(
    "entry", ["release suite: test", Failure("release suite: test", ""), Failure("release suite: test", "*")]
)
def test_entry_without_an_error_accepts_no_failure(entry: accepted.Difference, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accepted, "ACCEPTED", {"A wrong result.": [entry]})
    with pytest.raises((pytest.fail.Exception, AssertionError), match=r"this entry of accepted\.py"):
        accepted.check("release", "suite", [Failure("test", "any error")])


def test_released_test_that_skips_itself_skips_its_suite(tmp_path: Path) -> None:
    with pytest.raises(pytest.skip.Exception, match="test_mcp"):
        check_records(tmp_path, ("test_get", ""), ("test_mcp", None))


def test_each_rust_case_has_its_own_error() -> None:
    output = """
test cases::shared_cases ... FAILED
test tls::rotation ... ignored, requires root
---- cases::shared_cases stdout ----
thread 'calls: "first"' (7) panicked at commands.rs:88:17:
got []
thread 'calls: second' (8) panicked at commands.rs:84:17:
timed out
thread 'cases::shared_cases' (6) panicked at mod.rs:57:5:
these cases failed: [
    "calls: \\"first\\"",
    "calls: second",
]
failures:
"""
    assert rust_results(output) == {
        "cases::shared_cases": Result(),
        'cases::shared_cases calls: "first"': Result(
            ["""thread 'calls: "first"' (7) panicked at commands.rs:88:17:\ngot []\n"""]
        ),
        "cases::shared_cases calls: second": Result(
            ["thread 'calls: second' (8) panicked at commands.rs:84:17:\ntimed out\n"]
        ),
        "tls::rotation": Result(is_skipped=True),
    }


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


@pytest.mark.filterwarnings("ignore:.*retrying a timing test")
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
        return {"timed": Result(), "other": Result()} | {name: Result(["error"]) for name in next(attempts)}

    results = timing.run_with_retries("release", "suite", run_files)
    assert [name for name, result in results.items() if result.errors] == expected
    assert next(attempts, None) is None


@pytest.mark.filterwarnings("ignore:.*retrying a timing test")
def test_retry_keeps_the_errors_of_other_tests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(timing, "TIMING_TESTS", {"A reason.": ["release suite: timed"]})
    first = {"timed": Result(["timeout"]), "other": Result(["crash"])}
    attempts = iter([first, {"timed": Result(), "other": Result(["accepted"])}])
    results = timing.run_with_retries("release", "suite", lambda _retried: next(attempts))
    assert results["other"].errors == ["crash", "accepted"]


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
