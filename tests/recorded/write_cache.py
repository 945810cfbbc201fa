"""Writes one cache file with the Python SDK, and prints the values that the SDK served as JSON.

`record_caches.py` runs this script with the SDK of a release, and passes the options as a JSON argument.
"""

import json
import sys
from typing import Any

import llm_config


def served(live: Any, users: list[str], *tenant: str) -> dict[str, Any]:
    result = {"values": dict(live.snapshot(*tenant).values if tenant else live.values)}
    if users:
        result["models"] = {user: live.value_for(*tenant, user)["model"] for user in users}
    if users and hasattr(live, "snapshot_for"):
        result["variants"] = {user: live.snapshot_for(*tenant, user).variant("model") for user in users}
    return result


def main() -> None:
    options = json.loads(sys.argv[1])
    arguments = {"env": "production", "cache_file": options["file"], "reveal": options["reveal"]}
    if options["cache_key"]:
        arguments["cache_key"] = options["cache_key"].encode()
    if options["secrets"]:
        arguments["secrets"] = options["secrets"]
    start = llm_config.LiveTenants if options["tenants"] else llm_config.LiveConfig

    with (
        llm_config.Client(options["endpoint"], token=options["token"]) as client,
        start(client, options["namespace"], **arguments) as live,
    ):
        if options.get("update"):
            written = client.set("shop", "updated", True)
            assert live.wait_for_revision(written.revision, 30)
        if options["tenants"]:
            result = {tenant: served(live, options["users"], tenant) for tenant in options["tenants"]}
        else:
            result = served(live, options["users"])
    print(json.dumps(result, default=dict))


if __name__ == "__main__":
    main()
