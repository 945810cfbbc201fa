"""Upgrades three nodes, one at a time, and checks that no caller gains or loses access."""

import released
from company import EDITOR, PRODUCTION_ONLY, REJECTED, VIEWER, Company, access
from issuer import jwt
from launcher import cli, server, until
from rolling import check_states_match, restart, wait_for_new_format


def test_access_survives_upgrade_failover_and_restore(company: Company) -> None:
    cluster, run = company.cluster, company.run
    for line in ("lab key 1", "lab key 1 --env production", "shop inherited 1"):
        run(f"set {line}")
    run('set shop/.changes rule {"approvals":2} --env production')
    run("token create ben --subject ben@example.com --role viewer")
    run("token create eve --subject eve@example.com --role viewer --expires-in 1s")
    old_app = run("token create old-app --role viewer --environments production")
    proposal = run("set shop limit 1 --env production --propose why", jwt("carol"))
    approve = f"change approve shop {proposal} --env production"
    run(approve, jwt("ada"))
    until(lambda: access(cluster.leader(), jwt("eve")) == REJECTED, "the subject token expires")
    ada = jwt("ada")
    expected = {ada: EDITOR, jwt("ben"): VIEWER, jwt("eve"): REJECTED, old_app: PRODUCTION_ONLY}
    company.check_access(expected)

    protect = "policy set shop --env production --approvals 2"
    first, second, last = cluster.nodes
    for node in (first, second):
        restart(node, server())
        company.check_access(expected)
        check_states_match(cluster, node)
    while cluster.leader() is last:
        restart(last, released.V0_2.server)
    for line in (protect, "binding create team --group Team --role editor"):
        error = run(f"{line} --timeout 2 --endpoints {cluster.leader().address}", binary=cli(), fails=True)
        assert "upgrade" in error
    restart(last, server())
    wait_for_new_format(cluster)
    company.check_access(expected)
    expected |= {jwt("ben", has_email=False): VIEWER, jwt("eve", has_email=False): REJECTED}
    company.check_access(expected)

    # The rule is still advisory, and the proposal keeps its author and its first approval.
    run("set shop direct 1 --env production", ada)
    assert "their own proposal" in run(approve, jwt("carol", has_email=False), fails=True)
    run(approve, jwt("dan"))
    assert company.get(first, "configs/shop/limit")["value"] == 1

    app = run("token create app --role viewer --environments production")
    company.check_access({app: VIEWER})
    released.build_applications(cluster.directory)
    with released.applications(cluster.directory, cluster, app) as applications:

        def inherited() -> set[int]:
            return {application.values_for(["user"])["user"]["inherited"] for application in applications}

        assert inherited() == {1}
        run("set shop inherited 2")
        until(lambda: inherited() == {2}, "the released SDKs receive the inherited value")

    for line in (protect, "binding create team --group Team --role editor", "user block --subject id-carol"):
        run(line, binary=cli())
    expected |= {ada: REJECTED, jwt("ada", "Team"): EDITOR, jwt("carol", "Team"): REJECTED, app: VIEWER}
    company.check_access(expected)
    company.check_protection(2)
    check_states_match(cluster, last)

    cluster.leader().kill()
    company.check_access(expected)
    company.check_protection(3)

    run("backup create store.backup", binary=cli())
    cluster.kill()
    for node in cluster.nodes:
        node.restore(cluster.directory / "store.backup")
    cluster.start()
    company.check_access(expected)
    company.check_protection(4)
