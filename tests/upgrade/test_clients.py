"""The compatibility tests that need a release's binaries. The others are in `tests/compat`."""

from pathlib import Path

import accepted
import behavior
import pytest
import roles
from launcher import Cluster
from released import Release
from server_surface import run
from snapshot import RELEASES
from target import single_node

every_release = pytest.mark.parametrize("release", [Release(commit) for commit in RELEASES], ids=RELEASES)
# The smallest roles are listed from 0.3 on, and the current CLI doesn't support a 0.2 server.
from_0_3 = pytest.mark.parametrize("release", [Release(commit) for commit in RELEASES[1:]], ids=RELEASES[1:])


@every_release
@pytest.mark.parametrize("suite", behavior.SUITES)
def test_snapshot_matches_release(
    release: Release, suite: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LLM_CONFIG_SERVER", str(release.server))
    monkeypatch.setenv("LLM_CONFIG_CLI", str(release.cli))
    assert not behavior.differences(release.commit, suite, release.tree, tmp_path)


@from_0_3
def test_roles_match_release(release: Release, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    commands = roles.working_in(release.commit)
    assert commands
    monkeypatch.setenv("LLM_CONFIG_SERVER", str(release.server))
    monkeypatch.setenv("LLM_CONFIG_CLI", str(release.cli))
    problems = []
    with roles.runner(tmp_path, single_node()) as runner:
        for command in commands:
            if error := runner.error(command):
                problems.append(f"`{command.line}` fails with `{command.grants}`: {error}")
            for grants in roles.smaller_roles(command.grants):
                if not runner.error(roles.Command(command.line, grants)):
                    problems.append(f"`{command.line}` needs only `{grants}`")
    assert not problems, "\n".join(problems)


@every_release
def test_released_cli_runs_its_manual(release: Release, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LLM_CONFIG_CLI", str(release.cli))
    differences = behavior.differences(release.commit, "manual", release.tree, tmp_path)
    accepted.check(release.commit, "released cli", differences)


@from_0_3
def test_current_cli_runs_the_manual_on_a_released_server(
    release: Release, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LLM_CONFIG_SERVER", str(release.server))
    differences = behavior.differences(release.commit, "manual", release.tree, tmp_path)
    accepted.check(release.commit, "released server", differences)


@every_release
def test_released_rust_sdk_runs_its_examples(release: Release, tmp_path: Path) -> None:
    sources = sorted(release.tree.glob("src/client/examples/*.rs"))
    assert sources
    with Cluster(tmp_path, count=1, auth=True) as cluster:
        for source in sources:
            release.compile(source, binary := tmp_path / "example")
            assert run(binary, cwd=tmp_path, LLM_CONFIG_ENDPOINTS=cluster.endpoints[0], LLM_CONFIG_TOKEN=cluster.token)
