"""Upgrades a 0.5 store whose change log has already overflowed."""

import json
from pathlib import Path

from company import Company
from launcher import Cluster, cli, server
from released import V0_5
from rolling import metrics, restart


def overflow(cluster: Cluster) -> None:
    """Fills the change log by size, which takes far fewer writes than filling it by count."""
    for number in range(270):
        cluster.call("PUT", "configs/busy/k", {"value": f"{number} " + "x" * 1_000_000})


def test_overflowed_store_keeps_what_it_still_had(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, count=1, auth=True)
    (node,) = cluster.nodes
    node.command[0] = str(V0_5.server)
    with cluster:
        company = Company(cluster, V0_5)

        def run(line: str, fails: bool = False) -> str:
            return company.run(line, binary=cli(), fails=fails)

        def histories() -> list[object]:
            return [cluster.call("GET", f"configs/shop/{key}/history?env=production")["items"] for key in kept]

        kept = ["model", "canary", "api-key", "rollout%2Fcanary"]
        for line in "set shop lost 1", "delete shop lost", "set shop model 1", "set shop canary 1":
            company.run(f"{line} --env production")
        overflow(cluster)
        point = json.loads(company.run("set shop model 2 --env production --output json"))["revision"]
        for line in (
            "set shop canary 2 --env staging",
            "rollout start shop canary 2 --env production --steps 50,100",
            "rollout abort shop canary --env production",
            "set shop api-key sk-old --string --secret --env production",
            "delete shop api-key --env production",
            "set shop model 3 --env production",
        ):
            company.run(line)
        before = histories()

        restart(node, server())
        run("cluster finalize --yes --skip-backup")
        assert metrics(node, "llm_config_format_active") == [9]
        overflow(cluster)

        assert histories() == before
        assert "withdrawn" in run("promote shop --from staging --to production --accept-routine", fails=True)
        run(f"revert shop --env production --to {point}")
        assert run("get shop model --env production") == "2"
        run("set shop api-key sk-new --string --env production")
        assert "sk-new" not in run("get shop api-key --env production")
        # The upgrade can't bring back what 0.5 had purged, and the revert says so.
        assert "doesn't reach back" in run("revert shop --env production --to 1", fails=True)
