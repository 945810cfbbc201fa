"""Upgrades three nodes, one at a time, while the 0.2 CLI writes and its SDKs watch."""

import json

import released
from company import EDITOR, VIEWER, Company
from issuer import jwt
from launcher import server, until
from load import COUNTERS, check_counters, writers
from rolling import check_states_match, restart, wait_for_new_format

USERS = [f"user-{number}" for number in range(200)]


def test_upgrade_under_load_loses_nothing(company: Company) -> None:
    cluster, run = company.cluster, company.run
    (cluster.directory / "new.json").write_text('"new"')
    for line in (
        "set lab key 1",
        "set lab key 1 --env production",
        "set vault api-key sk-before-the-upgrade --string --secret",
        'set shop model "old" --env production',
        "rollout start shop model new.json --steps 50,100 --env production",
        "token create ben --subject ben@example.com --role viewer",
    ):
        run(line)
    proposal = run("set shop limit 1 --env production --propose why", jwt("carol"))
    token = run("token create app --role viewer")
    released.build_applications(cluster.directory)
    counts = dict.fromkeys(COUNTERS, 0)

    with released.applications(cluster.directory, cluster, token) as applications:

        def models() -> list[list[str]]:
            return [[values["model"] for values in app.values_for(USERS).values()] for app in applications]

        before = models()
        assert set(before[0]) == {"old", "new"}
        with writers(company, counts) as wait_for_writes:
            wait_for_writes()
            leader = cluster.leader()
            for node in sorted(cluster.nodes, key=lambda node: node is not leader):
                restart(node, server())
                wait_for_writes()
                assert models() == before
                assert "sk-before-the-upgrade" in run("get vault api-key --reveal")
                company.check_access({jwt("ada"): EDITOR, jwt("ben"): VIEWER})
            wait_for_new_format(cluster)
            wait_for_writes()

        check_counters(company, counts)
        run(f"change approve shop {proposal} --env production", jwt("ada"))
        run("rollout promote shop model --env production")
        expected = counts | {"limit": 1, "model": "new"}
        until(
            lambda: all(app.values_for(USERS) == dict.fromkeys(USERS, expected) for app in applications),
            f"the released SDKs serve {json.dumps(expected)}",
        )
    check_states_match(cluster, leader)
