"""Restores backups while applications with the released SDKs are running."""

from pathlib import Path

from company import Company
from launcher import cli, server, until
from released import RELEASED, applications
from rolling import check_states_match, restart


def test_released_sdks_follow_restores(company: Company, released_sdks: Path) -> None:
    cluster, run, directory = company.cluster, company.run, company.cluster.directory
    run("set shop model 1")
    run("set lab api-key --secret --string kept")
    run("backup create released.backup")
    with applications(released_sdks, cluster, cluster.token) as started:

        def wait_for(value: int) -> None:
            until(lambda: all(app.values() == {"model": value} for app in started), f"the model is {value}")

        def lose_a_write(backup: str) -> None:
            run("set shop model 2")
            wait_for(2)
            cluster.kill()
            for node in cluster.nodes:
                node.command[0] = str(server())
                node.restore(directory / backup)
            cluster.start()
            wait_for(1)

        # The release must compute the same state after the revision has jumped.
        lose_a_write("released.backup")
        restart(cluster.nodes[0], RELEASED.server)
        run("set shop model 1")
        check_states_match(cluster, cluster.nodes[1])
        restart(cluster.nodes[0], server())

        # Both restores have the same cluster ID.
        run("backup create upgraded.backup", binary=cli())
        for _ in range(2):
            lose_a_write("upgraded.backup")

    run("set lab api-key --secret --string new")
    run("rollback lab api-key 1", binary=cli())
    assert "kept" in run("get lab api-key --reveal")
