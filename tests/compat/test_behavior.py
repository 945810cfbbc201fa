"""Checks that released commands have the same effects, and need no more permissions."""

from pathlib import Path

import accepted
import behavior
import pytest
import roles
from target import single_node


@pytest.mark.parametrize("suite", behavior.SUITES)
def test_commands(commit: str, suite: str, released_tree: Path, tmp_path: Path) -> None:
    accepted.check(commit, suite, behavior.differences(commit, suite, released_tree, tmp_path))


@pytest.mark.parametrize("since", roles.COMMANDS)
def test_smallest_roles(since: str, tmp_path: Path) -> None:
    accepted.check(since, "roles", roles.differences(roles.introduced_in(since), tmp_path, single_node()))
