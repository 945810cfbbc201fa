"""Restores backups while applications with the released SDKs are running."""

import pytest
import released
from company import Company
from launcher import cli, server, until
from rolling import check_states_match, restart


@pytest.mark.parametrize("release", [released.V0_3, released.V0_4, released.V0_5], ids=lambda release: release.commit)
def test_released_sdks_follow_restores(company: Company, release: released.Release) -> None:
    cluster, run, directory = company.cluster, company.run, company.cluster.directory
    run("set shop model 1")
    run("set lab api-key --secret --string kept")
    run("backup create released.backup")
    released.build_applications(directory, release)
    with released.applications(directory, cluster, cluster.token) as applications:

        def wait_for(value: int) -> None:
            expected = {"user": {"model": value}}
            until(lambda: all(app.values_for(["user"]) == expected for app in applications), f"the model is {value}")

        def lose_a_write(backup: str) -> None:
            run("set shop model 2")
            wait_for(2)
            cluster.kill()
            for node in cluster.nodes:
                node.command[0] = str(server())
                node.restore(directory / backup)
            cluster.start()
            wait_for(1)

        # The cluster isn't finalized, so the release must compute the same state after the jump.
        lose_a_write("released.backup")
        restart(cluster.nodes[0], release.server)
        run("set shop model 1")
        check_states_match(cluster, cluster.nodes[1])
        restart(cluster.nodes[0], server())
        run("cluster finalize --yes", binary=cli())

        # Both restores have the same cluster ID.
        run("backup create finalized.backup", binary=cli())
        for _ in range(2):
            lose_a_write("finalized.backup")

    run("set lab api-key --secret --string new")
    run("rollback lab api-key 1")
    assert "kept" in run("get lab api-key --reveal")
