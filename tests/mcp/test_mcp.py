"""Tests `llm-config mcp` with the official MCP client against a real node with authentication."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from launcher import TIMEOUT, Cluster, cli, private_file
from llm_config import Prompt

mcp = pytest.importorskip("mcp", reason="the MCP client needs Python 3.11")
pytestmark = [pytest.mark.cluster, pytest.mark.anyio]

FROM_FIRST: dict[str, Any] = {"from": 1}
GREET: dict[str, Any] = {
    "messages": [
        {"role": "system", "content": r"You work for {{shop}}. Keep \{{braces}}."},
        {"type": "placeholder", "name": "history"},
        {"role": "user", "content": "{{question}}"},
    ],
    "variables": {"shop": "name of the shop", "history": "earlier messages", "question": "text"},
    "params": {"temperature": 0.2},
}


@dataclass
class Team:
    """Runs commands in production as `root`, `agent` (the proposer) or `ben` (the approver)."""

    directory: Path
    endpoints: str

    def variables(self, name: str) -> dict[str, str]:
        return {
            "LLM_CONFIG_ENDPOINTS": self.endpoints,
            "LLM_CONFIG_TOKEN_FILE": str(self.directory / name),
            "LLM_CONFIG_FILE": str(self.directory / "no-contexts"),
        }

    def attempt(self, name: str, line: str, text: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [cli(), *line.split()],
            env=self.variables(name),
            input=text,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
        )

    def run(self, name: str, line: str, text: str = "") -> str:
        result = self.attempt(name, line, text)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def host(self, name: str, namespace: str, mode: str = "auto") -> Any:
        arguments = ["mcp", namespace, "--env", "production"]
        server = mcp.StdioServerParameters(command=str(cli()), args=arguments, env=self.variables(name))
        return mcp.Client(server, mode=mode, read_timeout_seconds=TIMEOUT)


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture(scope="module")
def team(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Team]:
    directory = tmp_path_factory.mktemp("mcp")
    # Use a single node. Each command is a separate process, so it could read stale data from a follower.
    with Cluster(directory, "--ban-failures=0", count=1, auth=True) as cluster:
        team = Team(directory, ",".join(cluster.endpoints))
        for name, action in [("agent", "propose"), ("ben", "approve")]:
            team.run("root", f"role put {name} --grant read@shop --grant {action}@shop:production")
            private_file(directory / name, team.run("root", f"token create {name} --role {name}"))
        yield team


async def call(host: Any, tool: str, *, fails: bool = False, **arguments: Any) -> str:
    result = await host.call_tool(tool, arguments)
    (content,) = result.content
    assert result.is_error == fails, content.text
    return str(content.text)


def rows(text: str) -> list[Any]:
    return [json.loads(line) for line in text.splitlines()]


def setting(key: str, value: Any, **more: Any) -> list[dict[str, Any]]:
    return [{"op": "set", "key": key, "json": json.dumps(value), **more}]


@pytest.mark.parametrize(("mode", "version"), [("auto", "2026-07-28"), ("legacy", "2025-11-25")])
async def test_prompts_render_like_sdk(team: Team, mode: str, version: str) -> None:
    base, layer = f"shop/{mode}", f"shop/{mode}-acme"
    team.run("root", f"set {base} prompt/greet - --description Greets", json.dumps(GREET))
    team.run("root", f"set {base} prompt/text - --string", "no prompt")
    bye = {"messages": [{"role": "user", "content": "Bye"}]}
    team.run("root", f"set {layer} prompt/a/bye - --env production", json.dumps(bye))
    history = [{"role": "assistant", "content": "Hello {{shop}}"}]
    values: dict[str, Any] = {"shop": "Acme", "question": "[1]", "history": history}
    async with team.host("agent", f"{layer},{base}", mode) as host:
        assert host.protocol_version == version
        other, greet = (await host.list_prompts()).prompts
        assert (other.name, greet.name, greet.description) == ("a/bye", "greet", "Greets")
        assert [(item.name, item.description, item.required) for item in greet.arguments] == [
            ("shop", "name of the shop", True),
            ("history", "earlier messages (a JSON list of messages, or [])", True),
            ("question", "text", True),
        ]
        request = Prompt(GREET).request(**values)
        rendered = await host.get_prompt("greet", values | {"history": json.dumps(history)})
        assert [item.role for item in rendered.messages] == ["user", "assistant", "user"]
        texts = [item.content.text for item in rendered.messages]
        assert texts == [item["content"] for item in request["messages"]]
        assert rows(await call(host, "render", key="prompt/greet", variables=values)) == [request]
        assert rows(await call(host, "render", key="prompt/text")) == [{"text": "no prompt"}]
        stale = setting("prompt/greet", bye, expected_version=1)
        assert "pass 0" in await call(host, "check", namespace=base, operations=stale, fails=True)
        for name, pattern in [
            ("greet", "missing value for variable shop"),
            ("text", "not a prompt"),
            ("x", "NOT_FOUND"),
        ]:
            with pytest.raises(mcp.MCPError, match=pattern) as error:
                await host.get_prompt(name)
            assert error.value.code == -32602


async def test_agent_proposes_and_human_approves(team: Team) -> None:
    key, args = "prompt/greet", "shop/bot {} --env production"
    team.run("root", "schema put shop/bot prompt/* --kind prompt")
    team.run("root", f"set {args.format(key)} - --description Greets", json.dumps(GREET))
    short = {"messages": [{"role": "user", "content": "Hi {{name}}"}], "variables": {"name": "who"}}
    operations = setting(key, short, expected_version=1)
    async with team.host("agent", "shop/bot") as host:
        assert rows(await call(host, "whoami"))[0]["name"] == "agent"
        assert rows(await call(host, "namespaces", prefix="shop/bot"))[0]["entries"] == 1
        assert rows(await call(host, "schemas"))[0]["key"] == "prompt/*"
        assert "No problems found" in await call(host, "check")
        invalid = setting(key, short | {"variables": {"nmae": "who"}})
        for error in [
            await call(host, "check", operations=invalid, fails=True),
            await call(host, "propose", why="w", operations=invalid, fails=True),
        ]:
            assert "name is not declared in variables" in error
            assert "declared but not used" in error
        elsewhere = await call(host, "propose", why="w", operations=invalid, env="base", fails=True)
        assert "PERMISSION_DENIED" in elsewhere
        assert "Hi {{name}}" in await call(host, "check", operations=operations)

        change = (await call(host, "propose", why="shorter", operations=operations)).split()[0]
        assert [item["id"] for item in rows(await call(host, "changes"))] == [change]
        assert "Hi Ada" in await call(host, "render", key=key, change=change, variables={"name": "Ada"})
        with pytest.raises(mcp.MCPError, match="unknown tool"):
            await host.call_tool("approve", {"id": change})
        approve = f"change approve {args.format(change)}"
        assert "PERMISSION_DENIED" in team.attempt("agent", approve).stderr
        assert "is waiting for 1 approval" in await call(host, "changes", id=change)
        assert rows(await call(host, "resolve"))[0]["value"] == GREET

        team.run("ben", approve)
        assert re.search("(?s)approved by ben.*no clients found", await call(host, "changes", id=change))
        (entry,) = rows(await call(host, "get", key=key))
        assert (entry["value"], entry["description"]) == (short, "Greets")
        newest, _ = rows(await call(host, "history", key=key))
        assert newest["comment"] == f"shorter ({change} by agent; approved by ben)"
        assert "Increase `limit`" in await call(host, "history", key=key, limit=1)
        assert re.search(r"\+ .*Hi ", await call(host, "difference", key=key, **FROM_FIRST))
        late = await call(host, "propose", why="again", operations=operations, fails=True)
        assert "Read the entry again" in late

        delete = [{"op": "delete", "key": key}]
        change = (await call(host, "propose", why="unused", operations=delete)).split()[0]
        team.run("ben", f"change decline {args.format(change)} --comment needed")
        assert "declined by ben: needed" in await call(host, "changes", id=change)


async def test_admin_token_cannot_reveal_or_write(team: Team) -> None:
    for text in ("hunter2", "hunter3"):
        team.run("root", "set shop/vault prompt/key - --string --secret --env production", text)
    key, before = "prompt/key", team.run("root", "resolve shop/vault --env production")
    async with team.host("root", "shop/vault") as host:
        responses = [
            await call(host, "resolve"),
            await call(host, "get", key=key, version=1),
            await call(host, "get", key=key, reveal=True, fails=True),
            await call(host, "history", key=key),
            await call(host, "difference", key=key, to=2, **FROM_FIRST),
            await call(host, "render", key=key, fails=True),
            await call(host, "check"),
            await call(host, "check", operations=[{"op": "delete", "key": key}]),
            await call(host, "propose", why="w", operations=setting(key, "x"), fails=True),
            await call(host, "propose", why="w", operations=setting("new", 1)),
            str(await host.list_prompts()),
        ]
        policy = setting("rule", {"approvals": 0, "checks": ["x"]})
        await call(host, "propose", why="w", operations=policy, namespace="shop/vault/.changes", fails=True)
    assert "hunter" not in "".join(responses)
    assert team.run("root", "resolve shop/vault --env production") == before
    assert team.run("root", "audit list --type secret.reveal --output json").strip() == "[]"


async def test_large_namespace_is_paginated(team: Team) -> None:
    prompt = {"messages": [{"role": "user", "content": "{{a}}"}], "variables": {"a": "x" * 1000}}
    entries: dict[str, Any] = {f"prompt/{n:03}": prompt for n in range(300)}
    team.run("root", "import - --namespace shop/big", json.dumps(entries | {"z": "x" * 900_000}))
    async with team.host("agent", "shop/big") as host:
        first = await host.list_prompts()
        second = await host.list_prompts(cursor=first.next_cursor)
        assert [f"prompt/{item.name}" for item in first.prompts + second.prompts] == list(entries)
        assert second.next_cursor is None
        listed, text = [], await call(host, "resolve")
        while cut := re.search(r'\n\[Truncated .* cursor "(.*)".*`prefix`.*', text):
            assert len(text) < 33_000
            listed += rows(text[: cut.start()])
            text = await call(host, "resolve", cursor=cut[1])
        listed += rows(text)
        assert [item["key"] for item in listed] == [*entries, "z"]
        assert listed[-1]["left_out"] == "value is 900002 bytes; use `get` to read it"


async def test_history_is_masked_after_value_becomes_secret(team: Team) -> None:
    args, key = "shop/past {} --env production", "key"
    write = f"set {args.format(key)} - --string"
    team.run("root", write, "hunter1")
    change = team.run("agent", f"{write} --propose w", "hunter2").strip()
    team.run("ben", f"change approve {args.format(change)}")
    assert "still readable" in team.attempt("root", f"{write} --secret", "hunter3").stderr
    assert "still readable" not in team.attempt("root", f"{write} --secret", "hunter4").stderr
    async with team.host("agent", "shop/past") as host:
        assert "deleting a secret but not setting one" in host.instructions
        for then in ["whoami", f"delete {args.format(key)}", f"{write} --secret=false"]:
            team.run("root", then, "public")
            for response in [
                await call(host, "history", key=key),
                await call(host, "get", key=key, version=1),
                await call(host, "difference", key=key, to=2, **FROM_FIRST),
                await call(host, "changes", id=change),
                await call(host, "history", key=change, namespace="shop/past/.changes", fails=True),
            ]:
                assert "hunter" not in response
        await call(host, "changes", id=change)  # This read is linearizable, so the next read sees the last write.
        assert rows(await call(host, "history", key=key))[0]["value"] == "public"


async def test_check_diff_and_warnings_for_inherited_entries(team: Team) -> None:
    team.run("root", "set shop/heir limit 100")
    team.run("root", "set shop/heir limit 7 --env staging")
    team.run("root", "schema put shop/heir limit -", '{"maximum": 10}')
    async with team.host("agent", "shop/heir") as host:
        head, problem = (await call(host, "check")).splitlines()
        assert ("Checked 1 entry" in head, json.loads(problem)["key"]) == (True, "limit")
        text = await call(host, "difference", key="limit", env_from="production", env_to="staging")
        assert text.startswith("production uses the value from shop/heir (base); staging uses the value from")
        assert text.endswith("- 100\n+ 7\n")
        await call(host, "difference", key="x", env_from="base", env_to="edge", fails=True)
        operations = setting("limit", 5)
        text = await call(host, "check", operations=operations)
        assert "override\n    - 100\n    + 5\n    (overrides the value from base" in text
        text = await call(host, "propose", why="w", operations=operations)
        assert "Warning: limit: overrides the value from base" in text
        assert "no entries" not in text
        text = await call(host, "propose", why="w", operations=operations, namespace="shop/hei")
        assert "shop/hei has no entries" in text


@pytest.mark.parametrize(("env", "version"), [("base", 0), ("production", 1)])
async def test_render_and_review_proposed_rollout(team: Team, env: str, version: int) -> None:
    namespace, key = f"shop/trial-{env}", "prompt/hi"
    args = namespace + " {} --env production"
    old, new = ({"messages": [{"role": "user", "content": text}]} for text in ("Hello", "Hi"))
    team.run("root", f"set {namespace} {key} - --env {env}", json.dumps(old))
    rollout = {"value": new, "from": version, "share": 10}
    async with team.host("agent", namespace) as host:
        stale = setting(f"rollout/{key}", rollout | {"from": 9})
        assert f"at version {version}" in await call(host, "check", operations=stale, fails=True)
        operations = setting(f"rollout/{key}", rollout)
        both = operations + setting(key, new)
        assert "pauses the entry's rollout" in await call(host, "check", operations=both)
        change = (await call(host, "propose", why="w", operations=operations)).split()[0]
        text = await call(host, "render", key=key, change=change)
        assert re.search(f"Hello.*\n.*stable value.* rollout/{key} ", text)
        assert rows(await call(host, "render", key=f"rollout/{key}", change=change)) == [new]
        shown = team.run("ben", f"change show {args.format(change)}")
        assert re.search(
            r'(?s)"share": 10.*changes to prompt/hi for users in the rollout:.*- +"content": "Hello"', shown
        )
        assert shown.count('"Hi"') == 1
        assert f"requires {key} to be" in shown
        team.run("ben", f"change approve {args.format(change)}")
        assert "pauses the entry's rollout" in await call(host, "check", operations=setting(key, new))
        assert "pauses the entry's rollout" in await call(host, "propose", why="w", operations=setting(key, new))
        assert "No problems found" in await call(host, "check")


@pytest.mark.parametrize(("ending", "state", "value"), [("promote", "promoted", 2), ("abort", "aborted", 1)])
async def test_propose_each_rollout_step(team: Team, ending: str, state: str, value: int) -> None:
    namespace = f"shop/{ending}"
    team.run("root", f"set {namespace} limit 1")
    async with team.host("agent", namespace) as host:

        async def apply(action: str, **arguments: Any) -> None:
            before = await call(host, "rollouts")
            text = await call(host, "propose_rollout", why="w", key="limit", action=action, **arguments)
            assert await call(host, "rollouts") == before
            team.run("ben", f"change approve {namespace} {text.split()[0]} --env production")

        await apply("start", json="2", steps=[5, 50], every_seconds=600, bake_seconds=60, abort_on=["a=b"])
        plan = {"value": 2, "from": 0, "share": 5, "steps": [5, 50], "every": 600, "bake": 60, "abort_on": [{"a": "b"}]}
        assert rows(await call(host, "get", key="rollout/limit"))[0]["value"] == plan
        await apply("advance", percent=20)
        (rollout,) = rows(await call(host, "rollouts"))
        assert (rollout["id"], rollout["state"], rollout["percent"]) == (1, "running", 20)
        await apply(ending)
        assert "No running or paused rollouts" in await call(host, "rollouts")
        assert rows(await call(host, "rollouts", ended=True))[0]["state"] == state
        assert rows(await call(host, "get", key="limit"))[0]["value"] == value
