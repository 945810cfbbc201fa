"""Runs the code in docs/sdks/integrations.md with the real libraries and a real node."""

from __future__ import annotations

import asyncio
import io
import json
import os
import re
import runpy
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from launcher import ROOT, TIMEOUT, Cluster, cli, until
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from llm_config import Client, ParseError

PAGE = (ROOT / "docs/sdks/integrations.md").read_text()
EXAMPLES = dict(re.findall(r"\n## (.*?)\n.*?```python\n(.*?)```", PAGE, re.S))

SCHEMA = {
    "type": "object",
    "properties": {"reasoning": {"type": "string"}, "conclusion": {"type": "string"}},
}
ARGUMENTS = {"type": "object", "properties": {}, "additionalProperties": False}
FUNCTION = {"name": "find_order", "strict": True, "parameters": ARGUMENTS}
PARAMS = {
    "temperature": 0.2,
    "tools": [{"type": "function", "function": FUNCTION}],
    "response_format": {"type": "json_schema", "json_schema": {"name": "reply", "schema": SCHEMA}},
}
MESSAGES = [
    {"role": "system", "content": "You work at {{shop}}."},
    {"type": "placeholder", "name": "history"},
    {"role": "user", "content": "{{question}}"},
]
ATTRIBUTES = {
    "gen_ai.prompt.name": "support",
    "gen_ai.prompt.version": "rollout@1",
    "feature_flag.key": "prompt/support",
    "feature_flag.result.variant": "rollout@1",
    "feature_flag.set.id": "shop/assistant",
    "feature_flag.provider.name": "llm-config",
}


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    with Cluster(tmp_path_factory.mktemp("node"), count=1, auth=True) as cluster:
        os.environ.update(LLM_CONFIG_ENDPOINTS=cluster.endpoints[0], LLM_CONFIG_TOKEN=cluster.token)
        with Client() as client:
            client.set("shop/assistant", "prompt/support", {"messages": MESSAGES})
            candidate = {"model": "chat", "params": PARAMS, "messages": MESSAGES}
            client.start_rollout("shop/assistant", "prompt/support", candidate, steps=[100])
            yield client


class Application:
    """Runs examples in one scope, and records their spans and model requests."""

    def __init__(self, requests: list[Any]) -> None:
        self.requests, self._exporter = requests, InMemorySpanExporter()
        provider = TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(self._exporter))
        self.scope: dict[str, Any] = {"tracer": provider.get_tracer("test")}

    def run(self, heading: str) -> None:
        self.requests.clear()
        self._exporter.clear()
        exec(EXAMPLES[heading], self.scope)

    def assert_sent(self, model: str, *contents: str | None) -> None:
        request = self.requests[-1]
        assert request["model"] == model
        assert [item["content"] for item in request["messages"]] == ["You work at Acme.", *contents]
        # Comparing JSON includes the key order.
        assert json.dumps({name: request[name] for name in PARAMS}) == json.dumps(PARAMS)

    def assert_traced(self) -> None:
        assert [dict(span.attributes) for span in self._exporter.get_finished_spans()] == [
            ATTRIBUTES
        ]


@pytest.fixture
def app(client: Client, model_requests: list[Any]) -> Iterator[Application]:
    app = Application(model_requests)
    app.run("Traced call")
    yield app
    for name in app.scope.keys() & {"live", "gateway"}:
        app.scope[name].close()


def test_traced_call(app: Application) -> None:
    app.assert_sent("chat", "Hi")
    app.assert_traced()


def test_tool_loop(app: Application) -> None:
    app.scope["run_tool"] = lambda function: f"{json.loads(function.arguments)['id']} shipped"
    app.run("Tool loop")
    app.assert_sent("chat", "Where is order 7?", None, "7 shipped", "{}", "Thanks!")
    call, result = app.requests[-1]["messages"][2:4]
    assert call["tool_calls"][0]["id"] == result["tool_call_id"] == "call-1"


def test_langchain(app: Application) -> None:
    app.run("LangChain")
    app.assert_sent("chat", "Hi", "Hello", "Thanks!")
    app.assert_traced()


def deployment(model: str) -> dict[str, Any]:
    params = {"api_base": os.environ["OPENAI_BASE_URL"], "api_key": "os.environ/OPENAI_API_KEY"}
    return {"litellm_params": {"model": f"openai/{model}", **params}}


def test_litellm_router(
    app: Application,
    client: Client,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    models = {"chat": "gpt-4o", "spare": "gpt-4o-mini"}
    config = {
        "model_list": [{"model_name": name, **deployment(model)} for name, model in models.items()],
        "router_settings": {"num_retries": 0, "fallbacks": [{"chat": ["spare"]}]},
    }
    file = tmp_path / "config.yaml"
    file.write_text(json.dumps(config))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    subprocess.run([cli(), "import", file, "--format=litellm", "--namespace=gateway"], check=True)

    app.run("LiteLLM Router")
    app.assert_sent("gpt-4o", "Hi")
    app.assert_traced()

    monkeypatch.setattr("sys.stdin", io.StringIO("Hello\n"))
    runpy.run_module("litellm_router", run_name="__main__")
    assert capsys.readouterr().out.endswith("{}\n")

    gateway = app.scope["gateway"]

    def router_after(key: str, value: Any) -> Any:
        assert gateway.wait_for_revision(client.set("gateway", key, value).revision, TIMEOUT)
        return gateway.value

    assert gateway.value is router_after("unrelated", 1)
    router = router_after("model/chat", [deployment("broken")])
    router.completion("chat", [{"role": "user", "content": "Hi"}])
    assert [request["model"] for request in app.requests[-2:]] == ["broken", "gpt-4o-mini"]

    client.set("gateway", "model/chat", [{"litellm_params": {}}])
    assert isinstance(until(lambda: gateway.last_error, "the rejection"), ParseError)
    assert gateway.value is router


def test_schemas_accept_the_names_that_litellm_routes(
    client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """LiteLLM routes aliases, deployments and wildcards, and `*` is its default fallback."""
    from litellm import Router

    def model(name: str, reply: str, **params: Any) -> dict[str, Any]:
        params = {"model": "openai/gpt-4o", "mock_response": reply, **params}
        return {"model_name": name, "litellm_params": params}

    models = [
        model("chat", "litellm.RateLimitError", rpm="60", tpm=None),
        model("spare", "spare", model="openai/gpt-4o-mini", max_budget=5, budget_duration="1w"),
        model("claude-*", "wildcard"),
    ]
    settings: dict[str, Any] = {
        "num_retries": 0,
        "model_group_alias": {"fast": "spare"},
        "fallbacks": [{"*": [{"model": "fast", "temperature": 0}]}],
    }
    file = tmp_path / "config.yaml"
    file.write_text(json.dumps({"model_list": models, "router_settings": settings}))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    for key, kind in ("model/*", "model"), ("router_settings", "router"), ("prompt/*", "prompt"):
        subprocess.run([cli(), "schema", "put", "routes", key, "--kind", kind], check=True)
    subprocess.run([cli(), "import", "routes", file, "--format=litellm"], check=True)

    # A router with a budget starts a background task, which needs an event loop.
    async def create_router() -> Router:
        return Router(model_list=models, **settings)

    router = asyncio.run(create_router())
    messages = [{"role": "user", "content": "Hi"}]
    for name, reply in {
        "chat": "spare",
        "fast": "spare",
        "openai/gpt-4o-mini": "spare",
        "claude-x": "wildcard",
    }.items():
        client.set("routes", "prompt/p", {"model": name, "messages": messages})
        assert router.completion(name, messages).choices[0].message.content == reply
