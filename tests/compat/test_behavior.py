"""Checks that released commands have the same effects, and that the checks ignore nothing but wording."""

from pathlib import Path

import accepted
import behavior
import pytest
import wording
from snapshot import RELEASES


@pytest.mark.parametrize("suite", behavior.SUITES)
def test_commands(commit: str, suite: str, released_tree: Path, tmp_path: Path) -> None:
    accepted.check(commit, suite, behavior.differences(commit, suite, released_tree, tmp_path))


def test_accepted_differences_belong_to_a_suite() -> None:
    suites = ["names", *behavior.SUITES, "released cli", "current rust"]
    suites += [f"{sdk} {language}" for sdk in ("current", "released") for language in ("python", "node")]
    used = {line.partition(":")[0] for lines in accepted.ACCEPTED.values() for line in lines}
    assert used <= {f"{commit} {suite}" for commit in RELEASES for suite in suites}


def test_stale_and_unlisted_differences_fail(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accepted, "ACCEPTED", {"A wrong result.": ["release suite: test[*]"]})
    accepted.check("release", "suite", {"test[1]": ""})
    for differences in ({}, {"test[1]": "", "other": ""}):
        with pytest.raises(pytest.fail.Exception):
            accepted.check("release", "suite", differences)


def test_only_new_messages_count_as_reworded(tmp_path: Path) -> None:
    for tree, message in ("old", "{key} is absent"), ("new", "cannot find {key}"):
        (tmp_path / tree / "src").mkdir(parents=True)
        (tmp_path / tree / "src/lib.rs").write_text(f'// "a {tree} comment"\nfail("{message}", "access denied");')
    phrases = wording.new_phrases(tmp_path / "old", tmp_path / "new")
    assert wording.is_reworded("NOT_FOUND: cannot find model", "NOT_FOUND: model is absent", phrases)
    for actual in ("INTERNAL: cannot find model", "NOT_FOUND: access denied", "NOT_FOUND: a new comment"):
        assert not wording.is_reworded(actual, "NOT_FOUND: model is absent", phrases)
