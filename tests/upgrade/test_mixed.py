"""Runs the CLI and the SDKs in the middle of a rolling upgrade, with either version as the leader."""

import json
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import cache, partial
from pathlib import Path

import accepted
import behavior
import examples
import manual
import pytest
import roles
from accepted import Failure, describe
from company import Company
from issuer import issuer_options, jwt
from launcher import Cluster, cli, until
from mixed import MixedCluster
from released import V0_4, V0_5, Current, Release, applications, build_applications
from snapshot import Line
from target import Target

CURRENT = Current()
# Maps the release of the older nodes to the clients that run against it. 0.4 is only there for the CLI's fallbacks.
CLIENTS = {V0_5: [V0_5, CURRENT], V0_4: [CURRENT]}
LEADERS = ["old-leader", "new-leader"]
every_release = pytest.mark.parametrize("release", CLIENTS, ids=lambda release: release.commit)


def mixed_cluster(release: Release, leader: str) -> Callable[..., Cluster]:
    return partial(MixedCluster, release=release, is_leader_upgraded=leader == "new-leader")


@every_release
def test_cli(release: Release, tmp_path: Path, subtests: pytest.Subtests) -> None:
    """Runs the released manual and the commands of `roles.py`, and expects the results of the release itself."""
    targets = {
        f"{leader}-{clients.commit}-cli": Target(mixed_cluster(release, leader), clients.cli)
        for clients in CLIENTS[release]
        for leader in LEADERS
    }

    def run_roles(name: str) -> list[Failure]:
        work = tmp_path / name / "roles"
        work.mkdir(parents=True)
        return roles.differences(roles.working_in(release.commit), work, targets[name])

    def run_page(name: str, page: str) -> list[Line]:
        return list(manual.observe_page(release.tree, page, tmp_path / name / page, targets[name]))

    # After a restart, `--wait` waits for up to 75 seconds for clients to report again, so overlap those waits.
    with ThreadPoolExecutor(5 * len(targets)) as pool:
        role_runs = {name: pool.submit(run_roles, name) for name in targets}
        page_runs: dict[str, list[Future[list[Line]]]] = {name: [] for name in targets}
        for page in manual.pages(release.tree):
            for name in targets:
                page_runs[name].append(pool.submit(run_page, name, page))
    for name in targets:
        with subtests.test(name):
            observed = [line for page_run in page_runs[name] for line in page_run.result()]
            differences = behavior.compare(release.commit, "manual", observed, tmp_path / name)
            differences += role_runs[name].result()
            accepted.check(release.commit, "mixed cluster", differences)


@cache
def built(release: Release, clients: Release, parent: Path) -> Path:
    """Returns a directory with the applications and the release's Rust examples, which both leaders share."""
    directory = parent / f"built-{release.commit}-{clients.commit}"
    directory.mkdir()
    build_applications(directory, clients)
    for source in examples.sources(release.tree):
        if source.suffix == ".rs":
            clients.compile(source, directory / source.stem)
    return directory


@pytest.mark.parametrize("leader", LEADERS)
@pytest.mark.parametrize(
    ("release", "clients"),
    [(release, clients) for release in CLIENTS for clients in CLIENTS[release]],
    ids=lambda release: release.commit,
)
def test_sdks(
    release: Release, clients: Release, leader: str, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    directory = built(release, clients, tmp_path_factory.getbasetemp())
    with mixed_cluster(release, leader)(tmp_path, auth=True) as cluster:
        company = Company(cluster, clients)
        for namespace in ("shop", "watch-python", "watch-node"):
            company.run(f'set {namespace} model "old"')

        failures = examples.failures(
            release.tree, clients.tree, lambda source: directory / source.stem, cluster, tmp_path
        )
        assert not failures, "\n".join(map(describe, failures))
        examples.check_watch(clients.tree, directory / "node_modules/llm-config-client", cluster, tmp_path, "watch")

        with applications(directory, cluster, company.run("token create app --role viewer")) as started:

            def wait_for(ada: str, ben: str) -> None:
                expected = {"ada": {"model": ada}, "ben": {"model": ben}}
                until(lambda: all(app.values_for(["ada", "ben"]) == expected for app in started), json.dumps(expected))

            wait_for(ada="old", ben="old")
            company.run('rollout start shop model "new" --env production --steps 0,100 --user ada')
            wait_for(ada="new", ben="old")
            company.run("rollout promote shop model --env production")
            wait_for(ada="new", ben="new")


@pytest.mark.parametrize("leader", LEADERS)
@every_release
def test_rollback_without_a_version(release: Release, leader: str, tmp_path: Path) -> None:
    """The CLI sends each command to a random node first, so it takes many attempts to cover every path."""
    with mixed_cluster(release, leader)(tmp_path, *issuer_options(tmp_path), auth=True) as cluster:
        run = partial(Company(cluster, release).run, binary=cli())

        def is_rejected(line: str, reason: str) -> bool:
            """Runs a command that can fail, but only for this reason."""
            try:
                run(line)
            except AssertionError as error:
                if reason not in str(error):
                    raise
                return True
            return False

        def plain(key: str) -> None:
            run(f"set shop {key} 1")
            run(f"set shop {key} 2")
            run(f"rollback shop {key}")
            assert run(f"get shop {key}") == "1"

        def deleted_secret(key: str) -> None:
            run(f"set shop {key} sk-good --string --secret")
            run(f"delete shop {key}")
            run(f"rollback shop {key}")
            assert run(f"get shop {key} --reveal") == '"sk-good"'
            assert "sk-good" not in run(f"get shop {key}")

        def rotated_secret(key: str) -> None:
            run(f"set shop {key} sk-good --string --secret")
            run(f"set shop {key} sk-bad --string --secret")
            if is_rejected(f"rollback shop {key}", "restores an earlier secret"):
                run(f"rollback shop {key} 1 --expected-version 2")
            else:
                assert release is V0_4, "only a 0.4 node can't tell that the secret was rotated"
            assert run(f"get shop {key} --reveal") == '"sk-good"'

        def proposed(key: str) -> None:
            run(f"set shop {key} 1")
            run(f"set shop {key} 2")
            proposal = run(f"rollback shop {key} --propose why")
            assert run(f"get shop {key}") == "2"
            run(f"change approve shop {proposal}", jwt("ada"))
            assert run(f"get shop {key}") == "1"

        def first_override(key: str) -> None:
            run(f"set shop {key} 1")
            run(f"set shop {key} 2 --env production")
            if is_rejected(f"rollback shop {key} --env production", "to undo that version, use `delete`"):
                assert release is V0_4, "only a 0.4 node can't undo a first override"
                run(f"delete shop {key} --env production --expected-version 1")
            # Production inherits the value again, instead of having a copy.
            run(f"set shop {key} 3")
            assert run(f"get shop {key} --env production --resolve") == "3"

        failures = []
        attempts_of = {plain: 50} | dict.fromkeys([deleted_secret, rotated_secret, proposed, first_override], 6)
        for check, attempts in attempts_of.items():
            errors = []
            for number in range(attempts):
                try:
                    check(f"{check.__name__}-{number}")
                except AssertionError as error:
                    errors.append(error)
            if errors:
                failures.append(f"{check.__name__}: {len(errors)} of {attempts} rollbacks failed: {errors[0]}")
        assert not failures, "\n".join(failures)
