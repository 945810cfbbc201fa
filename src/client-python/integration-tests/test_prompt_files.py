"""Tests examples/convert_prompt.py, and runs the recipes in docs/guides/prompt-files.md."""

from __future__ import annotations

import json
import os
import re
import runpy
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from jinja2 import UndefinedError
from jinja2.exceptions import SecurityError
from launcher import ROOT, Cluster, cli, until

from llm_config import Client, LiveConfig

SCRIPT = ROOT / "examples/convert_prompt.py"
PAGE = (ROOT / "docs/guides/prompt-files.md").read_text()
Convert = Callable[[str, str], tuple[Any, str]]


def chat(*contents: str, **fields: Any) -> dict[str, Any]:
    """Builds a prompt from strings such as `user: Hi`."""
    pairs = (content.split(": ", 1) for content in contents)
    return {**fields, "messages": [{"role": role, "content": text} for role, text in pairs]}


PROMPTY = """\
---
name: Support
model:
  api: chat
  configuration: {type: azure_openai, azure_deployment: small, api_key: canary}
  parameters:
    temperature: 1e-1
    stop: [no, 2026-01-31]
    response_format: {type: json_object}
    tools: ${file:tools.json}
inputs:
  shop: {type: string, default: Acme}
---
Help at {{ shop }} for ${{price}}.{# user:
a comment #}

# User:
  Say "user: {{q}}"

assistant:
"""
GITHUB = """\
name: Support
model: openai/small
modelParameters: {maxTokens: 50, topP: 0.5, beams: 2}
responseFormat: json_schema
jsonSchema: |-
  {"name": "reply", "schema": {"type": "object"}}
messages:
  - role: system
    content: >-
      Be
      brief.
  - {role: User, content: "{{input}}"}
testData: [{input: Hi}]
"""
DOTPROMPT = """\
# A license.
#

---
model: googleai/flash
config: {maxOutputTokens: 50, topK: 4, stopSequences: [END], safetySettings: []}
tools: [find]
input: {default: {shop: Acme}}
output:
  format: json
  schema: {type: object, properties: {}}
---
{{role "system"}}
Help at {{{shop}}}.{{! short }}
{{!-- {{#if a}} --}}
Keep \\{{shop}}.
{{ role 'model' }}Hello{{history}}{{role "user"}}{{q}}
"""
COPILOT = """\
---
description: Review
model: Large (preview)
tools: [search]
---

Review ${selection} in ${input:language:For example, Go} with [the rules](../rules.md).
```
${HOME} ${{ secrets.KEY }}
```"""
OUTPUT = {"name": "output", "schema": {"type": "object", "properties": {}}}
REPLY = {"name": "reply", "schema": {"type": "object"}}

#: A file's name and contents, the expected prompt, and each expected warning.
CONVERSIONS: list[tuple[str, str, Any, list[str]]] = [
    (
        "a.prompty",
        PROMPTY,
        chat(
            "system: Help at {{ shop }} for ${{price}}.",
            'user:   Say "user: {{q}}"',
            model="small",
            params={
                "temperature": 0.1,
                "stop": ["no", "2026-01-31"],
                "response_format": {"type": "json_object"},
            },
        ),
        [
            "left out: model.configuration.type, model.configuration.api_key, "
            "model.parameters.tools, inputs.shop"
        ],
    ),
    (
        "a.prompty",
        "---\nmodel: {id: m, options: {maxOutputTokens: 5}}\ntemplate: mustache\n---\n{{{a.b}}}",
        chat("system: {{a.b}}", model="m", params={"max_tokens": 5}),
        ['line 5: "a.b" is one variable', "left out: template"],
    ),
    (
        "a.prompty",
        "---\nmodel: ${env:MODEL}\n---\nuser:\nHi",
        chat("user: Hi"),
        ["left out: model"],
    ),
    (
        "a.prompt.yml",
        GITHUB,
        chat(
            "system: Be brief.",
            "user: {{input}}",
            model="openai/small",
            params={
                "max_tokens": 50,
                "top_p": 0.5,
                "response_format": {"type": "json_schema", "json_schema": REPLY},
            },
        ),
        ["left out: modelParameters.beams"],
    ),
    (
        "a.prompt",
        DOTPROMPT,
        {
            "model": "googleai/flash",
            "params": {
                "max_tokens": 50,
                "top_k": 4,
                "stop": ["END"],
                "response_format": {"type": "json_schema", "json_schema": OUTPUT},
            },
            "messages": [
                {"role": "system", "content": "Help at {{shop}}.\nKeep \\{{shop\\}}."},
                {"role": "assistant", "content": "Hello"},
                {"type": "placeholder", "name": "history"},
                {"role": "user", "content": "{{q}}"},
            ],
        },
        ["left out: config.safetySettings, tools, input.default"],
    ),
    (
        "a.prompt",
        "---\noutput: {format: json, schema: {type: string}}\n---\nHi",
        chat("user: Hi"),
        ["add {{history}}", "left out: output.format, output.schema"],
    ),
    ("a.prompt", "# Title\nHi", chat("user: # Title\nHi"), ["add {{history}}"]),
    (
        "a.prompt",
        '{{role "system"}}Be kind.{{role "user"}}{{q}}',
        chat("system: Be kind.", "user: {{q}}"),
        ["add {{history}} before the last user message"],
    ),
    ("a.prompt", '{{role "system"}}Be kind.', chat("system: Be kind."), ["{{history}} at the end"]),
    (
        "a.prompt.md",
        COPILOT,
        "Review {{selection}} in {{language}} with [the rules](../rules.md).\n"
        "```\n${HOME} $\\{{ secrets.KEY \\}}\n```",
        [
            "line 7: ${selection} is now a variable",
            "line 7: the file or tool",
            "line 9: ${...} in code",
            "line 9: {{...}} in code",
            "left out: model, tools",
        ],
    ),
    ("a.md", "---\ntitle: A\n---\nExample:\nUser:\n{{{q}}}", "Example:\nUser:\n{{{q}}}", []),
    (
        "a.md",
        "```js\nlog(`Hi ${url}`, {{a}})\n```\n{{b}}",
        "```js\nlog(`Hi ${url}`, {{a}})\n```\n{{b}}",
        ["line 2: ${...} in code", "line 2: {{a}} in code is a variable"],
    ),
    (
        "a.md",
        "Review $ARGUMENTS\n~~~\nf'{{{key}}}'\n~~~",
        "Review {{ARGUMENTS}}\n~~~\nf'{\\{{key\\}}}'\n~~~",
        ["line 1: $ARGUMENTS is now a variable", "line 3: {{...}} in code"],
    ),
    ("a.md", "---\n---\nsystem:\nA\nuser:\nB", chat("system: A", "user: B"), []),
    (
        "a.md",
        "---\nmodel: m\ntop_p: 1\nsystem: A\n---\nHi",
        chat("user: Hi", model="m", params={"top_p": 1}),
        ["left out: system", "its text is a user message"],
    ),
]


@pytest.fixture
def convert(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Convert:
    def run(name: str, contents: str) -> tuple[Any, str]:
        (tmp_path / name).write_bytes(contents.encode())
        monkeypatch.setattr("sys.argv", ["convert_prompt.py", str(tmp_path / name)])
        runpy.run_path(str(SCRIPT), run_name="__main__")
        output = capsys.readouterr()
        return json.loads(output.out), output.err

    return run


@pytest.mark.parametrize(("name", "contents", "expected", "warnings"), CONVERSIONS)
def test_conversion(
    convert: Convert, name: str, contents: str, expected: Any, warnings: list[str]
) -> None:
    for variant in contents, "\ufeff" + contents.replace("\n", "\r\n"), contents.rstrip():
        prompt, stderr = convert(name, variant)
        assert prompt == expected
        for line, warning in zip(stderr.splitlines(), warnings, strict=True):
            assert line.endswith(warning) if "left out:" in warning else warning in line


def test_converted_text_renders(convert: Convert) -> None:
    with LiveConfig({"p": convert("a.prompt.md", COPILOT)[0]}, "n") as live:
        text = live.prompt("p").text(selection="x", language="Go")
    assert text.startswith("Review x in Go")
    assert text.endswith("\n${HOME} ${{ secrets.KEY }}\n```")


@pytest.mark.parametrize(
    ("name", "syntax"),
    [
        ("a.prompty", "{% if a %}"),
        ("a.prompty", "{{ a | upper }}"),
        ("a.prompty", "{{ a[0] }}"),
        ("a.prompty", "{{{a}}}"),
        ("a.prompty", "![photo]({{url}})"),
        ("a.prompty", 'user[name="ada"]:'),
        ("a.prompty", "function:"),
        ("a.prompty", "${env:SHOP}"),
        ("a.prompt", "{{#each items}}"),
        ("a.prompt", "{{> footer}}"),
        ("a.prompt", "{{media url=photo}}"),
        ("a.prompt", "{{json a}}"),
        ("a.prompt", "{{@state.a}}"),
        ("a.prompt", "{{this}}"),
        ("a.prompt", '{{role "tool"}}'),
        ("a.prompt.md", "${PROJECT}"),
        ("a.md", "{# note #}"),
        ("a.prompt.yaml", "{{#if a}}"),
    ],
)
def test_unsupported_syntax(convert: Convert, name: str, syntax: str) -> None:
    contents = f"---\nname: a\n---\n{{{{a}}}}\n{syntax}\n"
    if name.endswith(".yaml"):
        contents = f"messages:\n- role: user\n  content: |\n    {{{{a}}}}\n    {syntax}\n"
    with pytest.raises(SystemExit, match=r'line 5: unsupported syntax: .*\n.*"Use Jinja"'):
        convert(name, contents)


@pytest.mark.parametrize(
    ("name", "contents", "error"),
    [
        ("a.prompty", "---\nname: a\nHi", "line 1: front matter must be YAML"),
        ("a.md", "+++\na = 1\n+++\nHi", "line 1: front matter must be YAML"),
        ("a.md", "---\nA heading\n---\nHi", "line 1: expected a YAML mapping"),
        ("a.md", "---\nmodel: a\nmodel: b\n---\nHi", "line 3: duplicate key"),
        ("a.md", "---\nname: a\nb: c: d\n---\nHi", "line 3: mapping values"),
        ("a.md", "---\nname: a\n---", "no messages"),
        ("a.prompty", "---\ninputs:\n  a: {kind: image}\n---\n{{a}}", "line 3: image inputs"),
        ("a.prompt.yml", "messages:\n- {role: user, content: [a]}", "line 2: a message must"),
        ("a.prompt.yml", "messages:\n- role: user\n  content: {{a}}", "line 3: found unhashable"),
        ("a.prompt.yml", "responseFormat: json_schema\njsonSchema: a", "line 2: jsonSchema"),
        ("a.json", "{}", "usage: "),
    ],
)
def test_invalid_file(convert: Convert, name: str, contents: str, error: str) -> None:
    with pytest.raises(SystemExit, match=error):
        convert(name, contents)


def blocks(heading: str) -> dict[str, str]:
    """Returns the code blocks of a section by language."""
    section = PAGE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return dict(re.findall(r"```(\w+)\n(.*?)```", section, re.S))


@pytest.fixture
def client(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    """Starts a node, and prepares the environment for the guide's commands."""
    with Cluster(tmp_path, count=1) as cluster:
        path = [cli().parent, Path(sys.executable).parent, os.environ["PATH"]]
        monkeypatch.setenv("PATH", os.pathsep.join(map(str, path)))
        monkeypatch.setenv("LLM_CONFIG_ENDPOINTS", cluster.endpoints[0])
        monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
        monkeypatch.delenv("LLM_CONFIG_TOKEN", raising=False)
        monkeypatch.chdir(tmp_path)
        shell("llm-config schema put shop/assistant 'prompt/*' --kind any-prompt")
        with Client() as client:
            yield client


def shell(script: str) -> str:
    done = subprocess.run(["bash", "-eo", "pipefail", "-c", script], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stderr


def test_conversion_recipe(client: Client) -> None:
    recipe = blocks("Convert a file")
    shutil.copy(SCRIPT, ".")
    Path("support.prompty").write_text(recipe["yaml"])
    assert recipe["text"] in shell(recipe["sh"])
    with LiveConfig(client, "shop/assistant") as live:
        request = live.prompt("prompt/support").request(shop="Acme", question="Hi")
    messages = "system: You help customers of Acme.", "user: Hi"
    assert request == chat(*messages, model="gpt-4o-mini", temperature=0.2)

    # The prompt schema accepts every converted prompt.
    for name, contents, expected, _ in CONVERSIONS:
        Path(name).write_text(contents)
        shell(recipe["sh"].replace("support.prompty", name))
        assert client.get("shop/assistant", "prompt/support").value == expected


def test_jinja_recipe(client: Client) -> None:
    recipe, entry = blocks("Use Jinja"), ("shop/assistant", "template/reply")
    shell(recipe["sh"])
    scope: dict[str, Any] = {}
    exec(recipe["python"], scope)
    try:
        assert scope["text"] == "Offer a refund.\n\n- Returns are free.\n"
        with pytest.raises(UndefinedError):
            scope["compiled"](scope["source"]).render(premium=True)
        with pytest.raises(SecurityError):
            scope["compiled"]("{{ ''.__class__ }}").render()
        client.start_rollout(*entry, "{{ renamed }}", steps=[100])
        until(lambda: client.get_rollout(*entry).state == "paused", "the rollout to pause")
        assert scope["live"].values_for("ada")["template/reply"] == scope["source"]
    finally:
        scope["live"].close()


def test_header_with_a_variable_is_text(convert: Convert) -> None:
    text = "---\nNOW: {{ now }}\n---\nHi\n"
    prompt, warnings = convert("a.md", text)
    assert prompt == chat(f"user: {text}")
    assert "line 2: the header has a variable" in warnings
