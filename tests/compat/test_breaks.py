"""Checks that each deliberate break has an upgrade step, and that the list accepts nothing else."""

import re

import breaks
import pytest
from launcher import ROOT
from release import VERSION


def test_each_break_has_an_upgrade_step() -> None:
    changelog = (ROOT / "CHANGELOG.md").read_text()
    section = re.search(rf"^#+ Upgrade from {re.escape(VERSION)}$(.*?)(?=^#{{1,3}} |\Z)", changelog, re.M | re.S)
    assert section, f"the changelog has no section 'Upgrade from {VERSION}'"
    steps = " ".join(section[1].split())
    assert [phrase for phrase in breaks.BREAKS if phrase not in steps] == []


def test_each_pattern_belongs_to_a_suite() -> None:
    suites = {pattern.partition(": ")[0] for patterns in breaks.BREAKS.values() for pattern in patterns}
    assert suites <= set(breaks.SUITES)


def test_stale_patterns_and_unlisted_differences_fail(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(breaks, "BREAKS", {"A step": ["names: option[*]: removed"]})
    breaks.check("names", ["option[1]: removed"])
    with pytest.raises(pytest.fail.Exception, match="matches no difference"):
        breaks.check("names", [])
    with pytest.raises(pytest.fail.Exception, match="other: removed"):
        breaks.check("names", ["option[1]: removed", "other: removed"])
