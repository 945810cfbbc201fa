"""Runs the CLI commands in the release's manual, and observes their exit codes, their output and the stored entries.

Each page runs in one shell, against an empty cluster. Only values are compared, never messages.
"""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

from issuer import issuer_options
from launcher import Cluster, auth_options, cli, private_file
from permissions import ENVIRONMENTS
from snapshot import Line

# Pages that need a deployment or sample data, or that list only syntax.
SKIPPED_PAGES = re.compile(
    r"docs/(reference|operations/(?!access|backup|administration))|install|quickstart|MONITORING"
)
# Commands that use another host or a system path, need a terminal or running clients, never exit, or revoke the
# test's own token.
SKIPPED_COMMANDS = re.compile(
    r"://|--endpoints|(?<![\w~.])/(etc|var|srv|usr)/|--follow|--expect |--client |\b(until|docker|sudo)\b"
    r"|llm-config (watch|edit|login|mcp|ops|baseline|token revoke bootstrap)"
)
PRINTS_VALUES = re.compile(r"llm-config (get(?!.*--output)|export|preview|run|resolve.*\| +jq)(?!.*llm-config)")
PROMPT = {"model": "chat", "messages": [{"role": "user", "content": "Hello"}]}


def commands(page: str) -> Iterator[str]:
    """Yields the commands to run. Bash decides where each command ends."""
    for block in re.findall(r"^```sh\n(.*?)^```", page, re.M | re.S):
        command = ""
        for line in block.splitlines(keepends=True):
            command += line
            syntax = subprocess.run(["bash", "-n"], input=command, text=True, capture_output=True, env={}, check=False)
            if line.endswith("\\\n") or re.search("syntax error|unexpected EOF|here-document", syntax.stderr):
                continue
            is_relevant = re.search(r"(?<![\w/-])llm-config |^(printf |echo |[A-Z_]+=\S+$)", command)
            if is_relevant and not SKIPPED_COMMANDS.search(command):
                yield command
            command = ""


def prepare(tree: Path, page: str, home: Path, cluster: Cluster) -> None:
    """Creates the files and entries that the page assumes, and a `bin` directory without any network tools."""
    recipes = tree / "cluster/test/recipes"
    shutil.copytree(tree / "examples/walk" if "examples/walk" in page else recipes, home)
    for directory in ("bin", "secrets", "output", ".local/share/bash-completion/completions"):
        (home / directory).mkdir(parents=True)
    stubs = [recipes / name for name in ("kubectl", "consul", "etcdctl")]
    for tool in (*stubs, *(Path(shutil.which(name) or name) for name in ("bash", "cat", "grep", "jq", "printenv"))):
        (home / "bin" / tool.name).symlink_to(tool)
    (home / "bin/llm-config").symlink_to(cli())
    (home / "prompt.txt").write_text("Be brief.")
    (home / "greet.json").write_text(json.dumps(PROMPT | {"model": "small"}))
    if "greet.json" in page:
        cluster.call("PUT", "configs/shop%2Fassistant/prompt%2Fgreet", {"value": PROMPT})
    if cluster.token:
        context = {"token_file": str(private_file(home / "secrets/bootstrap-token", cluster.token))}
        private_file(home / "contexts", json.dumps({"current": "admin", "contexts": {"admin": context}}))


def entries(cluster: Cluster) -> Iterator[str]:
    for namespace in (item["namespace"] for item in cluster.call("GET", "namespaces")["items"]):
        # Proposals have random IDs. Their effects are visible in the other namespaces.
        for env in ENVIRONMENTS * (not namespace.endswith("/.changes")):
            for entry in cluster.call("GET", f"configs/{quote(namespace, safe='')}?env={env}")["items"]:
                value = entry["value"]
                if entry["key"].startswith("rollout/"):
                    value = {field: value[field] for field in ("value", "share")}
                yield f"stores {namespace} {env} {entry['key']} v{entry['version']} {json.dumps(value, sort_keys=True)}"


def observe_page(tree: Path, name: str, work: Path) -> Iterator[Line]:
    page, home = (tree / name).read_text(), work / "home"
    if not (listed := list(commands(page))):
        return
    work.mkdir(parents=True)
    auth = "bootstrap-token" in page or "binding create" in page
    # Secrets need a master key even without authentication.
    options = issuer_options(work) if auth else auth_options(work, "")[1:]
    with Cluster(work, *options, count=1, auth=auth) as cluster:
        prepare(tree, page, home, cluster)
        script = "".join(
            f"{{ {command}}} >output/{number} 2>output/{number}.stderr; echo $?\n"
            for number, command in enumerate(listed)
        )
        env = {"HOME": str(home), "PATH": str(home / "bin"), "LLM_CONFIG_FILE": str(home / "contexts")}
        env["LLM_CONFIG_ENDPOINTS"] = ",".join(cluster.endpoints)
        shell = ["bash", "-o", "pipefail", "-c", script]
        codes = subprocess.check_output(shell, cwd=home, env=env, stdin=subprocess.DEVNULL, text=True).split()
        for number, (command, code) in enumerate(zip(listed, codes, strict=True)):
            line, facts = " ".join(command.split()), [f"exits with {code}"]
            if PRINTS_VALUES.match(line):
                facts.append(f"prints {(home / f'output/{number}').read_text()!r}")
            yield f"{name} #{number + 1} `{line[:80]}`", facts
        yield from ((name, [entry]) for entry in entries(cluster))


def stderr(work: Path, subject: str) -> str:
    """Returns the messages of a command that `observe` ran."""
    name, number, _ = subject.split(" ", 2)
    return (work / name / f"home/output/{int(number.removeprefix('#')) - 1}.stderr").read_text()


def pages(tree: Path) -> list[str]:
    names = ["README.md", *sorted(str(page.relative_to(tree)) for page in tree.glob("docs/**/*.md"))]
    return [name for name in names if not SKIPPED_PAGES.search(name)]


def observe(tree: Path, work: Path) -> Iterator[Line]:
    for name in pages(tree):
        yield from observe_page(tree, name, work / name)
