#!/usr/bin/env python3
"""Records the cache files that one commit's SDKs write, and the values that those SDKs served.

    export PYTHONPATH=tests/framework/python
    tests/recorded/record_caches.py rust-source FORMAT > TREE/src/client/examples/write_cache.rs
    (cd TREE && cargo build --workspace --bins --example write_cache)
    tests/recorded/record_caches.py record FORMAT TREE BINARY_DIRECTORY

BINARY_DIRECTORY contains that build's `llm-config-manager`, `llm-config` and `write_cache`. Run the last command with
a Python that has the SDK's dependencies, such as the one from `.ci/python-environment`.
"""

import argparse
import json
import os
import re
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Any

from launcher import Cluster, run, until
from sdk_builds import node_package

HERE = Path(__file__).resolve().parent
CACHE_KEY = "a dummy key with 32 characters.."
USERS = ["ada", "ben", "cai", "dee", "eva", "finn"]
# The first format whose SDKs had each feature.
ROLLOUTS = 3
LAYERS = 4
ROLLOUT_IDS = 6
TENANTS = 6
ROLLOUT_USERS = 7
WITHHELD_SECRETS = 8
GUARDED_ROLLOUTS = 9

# The arguments of `llm-config set`.
ENTRIES = [
    ["shop", "model", '"base"'],
    ["shop", "model", '"stable"', "--env=production"],
    ["shop", "temperature", "0.7"],
    ["shop", "greeting", '"Grüße, 世界 🌍\\n"', "--env=production"],
    ["shop", "seed", "9007199254740993", "--env=production"],
    ["shop", "limits", '{"stop":["END",-1],"stream":true,"top_k":null}', "--env=production"],
    ["shop", "api-key", '"dummy-key"', "--env=production", "--secret"],
    ["shop", "password", '"dummy-password"', "--secret"],
    ["tenants/acme", "temperature", "0.2"],
    ["tenants/acme", "api-key", '"dummy-acme-key"', "--env=production", "--secret"],
    ["tenants/globex", "model", '"pinned"', "--env=production"],
]


def rust_source(format_number: int) -> str:
    """Returns write_cache.rs without the blocks that need a newer SDK."""
    block = re.compile(r"^ *// since format (\d+)\n(.*?)^ *// end since\n", re.MULTILINE | re.DOTALL)
    source = (HERE / "write_cache.rs").read_text()
    return block.sub(lambda match: match[2] if int(match[1]) <= format_number else "", source)


def kinds(format_number: int, sdk: str) -> dict[str, dict[str, Any]]:
    """Returns the live config's options for each kind of cache file."""
    users = USERS if format_number >= ROLLOUTS else []
    plain: dict[str, Any] = {
        "namespace": "shop",
        "cache_key": None,
        "reveal": False,
        "secrets": None,
        "tenants": [],
        "users": users,
    }
    layers = {"namespace": "tenants/acme,shop"} if format_number >= LAYERS else {}
    # The last tenant has no entries.
    tenants = {"namespace": "tenants/*,shop", "tenants": ["acme", "globex", "initech"]}
    revealed = {"cache_key": CACHE_KEY, "reveal": True}
    withheld = revealed | {"secrets": ["api-key"]}

    result = {"plain": plain, "revealed": plain | layers | revealed}
    if format_number >= TENANTS:
        result |= {"tenants": plain | tenants, "tenants-revealed": plain | tenants | revealed}
    if format_number >= WITHHELD_SECRETS:
        result |= {"withheld": plain | layers | withheld, "tenants-withheld": plain | tenants | withheld}
    if sdk == "python":
        # This SDK saves the server's response at startup, but serializes the values itself after a watch event.
        result["updated"] = plain | layers | revealed | {"update": True}
    return result


def store_entries(format_number: int, binaries: Path, cluster: Cluster) -> None:
    node = cluster.nodes[0]

    def cli(*arguments: str) -> None:
        run(
            binaries / "llm-config",
            *arguments,
            LLM_CONFIG_FILE=str(cluster.directory / "no-contexts"),
            LLM_CONFIG_TOKEN=cluster.token,
            LLM_CONFIG_ENDPOINTS=f"{node.host}:{node.ports.grpc}",
        )

    for entry in ENTRIES:
        cli("set", *entry)
    if format_number >= ROLLOUTS:
        candidate = cluster.directory / "candidate.json"
        candidate.write_text('"candidate"')
        options = ["--env=production", "--steps=10,50,100" if format_number >= ROLLOUT_IDS else "--steps=50,100"]
        # The percentage alone doesn't select this user.
        options += ["--user=cai"] if format_number >= ROLLOUT_USERS else []
        options += ["--guarded", "--every=1h"] if format_number >= GUARDED_ROLLOUTS else []
        cli("rollout", "start", "shop", "model", str(candidate), *options)
    if format_number >= ROLLOUT_IDS:
        # After a step, the entry's version differs from the rollout's ID.
        cli("rollout", "advance", "shop", "model", "--env=production")


def record(format_number: int, tree: Path, binaries: Path, work: Path) -> None:
    commands: dict[str, list[str | Path]] = {
        "rust": [binaries / "write_cache"],
        "python": [sys.executable, "-B", HERE / "write_cache.py"],
    }
    if (tree / "src/client-node").exists():
        node_package(tree, work)
        commands["node"] = ["node", shutil.copy(HERE / "write_cache.mjs", work)]

    output = work / "cache"
    output.mkdir()
    os.environ["LLM_CONFIG_SERVER"] = str(binaries / "llm-config-manager")
    with Cluster(work, count=1, auth=True) as cluster:
        node = cluster.nodes[0]
        if format_number >= ROLLOUTS:
            until(lambda: f"format format={format_number}" in node.log.read_text(), "the format is active")
        store_entries(format_number, binaries, cluster)

        for sdk, command in commands.items():
            endpoint = f"{node.host}:{node.ports.grpc}" if sdk == "rust" else node.url
            recordings = []
            for kind, options in kinds(format_number, sdk).items():
                file = output / f"{sdk}-{kind}.cache"
                argument = json.dumps(options | {"endpoint": endpoint, "token": cluster.token, "file": str(file)})
                served = json.loads(run(*command, argument, PYTHONPATH=str(tree / "src/client-python")))
                assert file.exists(), f"{file.name} was not written"
                if options["users"] and not options["tenants"]:
                    assert set(served["models"].values()) == {"stable", "candidate"}, "the users must get both values"
                recordings.append(json.dumps({"file": file.name, **options, "served": served}, ensure_ascii=False))
            (output / f"{sdk}.json").write_text("[\n" + ",\n".join(recordings) + "\n]\n", encoding="utf-8")
    shutil.copytree(output, HERE / f"format-{format_number}/cache", dirs_exist_ok=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("rust-source").add_argument("format", type=int)
    recorder = commands.add_parser("record")
    recorder.add_argument("format", type=int)
    recorder.add_argument("tree", type=Path)
    recorder.add_argument("binaries", type=Path)
    arguments = parser.parse_args()
    if arguments.command == "rust-source":
        print(rust_source(arguments.format), end="")
        return
    with tempfile.TemporaryDirectory() as work:
        record(arguments.format, arguments.tree.resolve(), arguments.binaries.resolve(), Path(work))


if __name__ == "__main__":
    main()
