"""Test data: a long multilingual prompt, 300 real models, 50 versions, many namespaces and several rollouts."""

import json
from functools import partial
from typing import Any

from launcher import ROOT

from .nodes import Nodes

WORD = "w" * 500
RULES = [
    "Reply in the customer's language, and mention {{shop}} only once.",
    "أجب بلغة العميل، وكن لطيفا دائما.",
    "请用客户的语言回答。不要编造订单号。",
]


def prompt(system: str, temperature: float = 0.2) -> dict[str, Any]:
    return {
        "messages": [
            {"role": "system", "content": system},
            {"type": "placeholder", "name": "history"},
            {"role": "user", "content": "{{question}}"},
        ],
        "variables": {"shop": "Store name.", "history": "Conversation history.", "question": "Customer question."},
        "model": "chat",
        "params": {"temperature": temperature},
    }


def greeting(tone: str, days: int) -> str:
    rules = (
        f"- Be kind, and be {tone}.\n- Never invent an order number.\n- Offer a refund within {days} days of delivery."
    )
    return f"You are a support agent for {{{{shop}}}}.\n\nRules:\n{rules}\n\n{RULES[1]}\n{RULES[2]}"


def fill_refunds(nodes: Nodes, author: str, approver: str) -> None:
    """Adds a long prompt that differs between environments only in the middle, and has a running rollout."""

    def refunds(days: int) -> dict[str, Any]:
        rules = [f"Rule {number}: Explain each charge from {{{{shop}}}} in plain words." for number in range(1, 41)]
        rules[20] = f"Rule 21: Offer a refund within {days} days of delivery."
        return prompt("\n".join(rules))

    put = partial(nodes.put, namespace="refunds", token=author)
    for env, days in (("base", 30), ("staging", 90), ("production", 30)):
        put("prompt/refund", refunds(days), env=env)
    edit = {"op": "set", "key": "prompt/refund", "value": refunds(60)}
    body = {"comment": "extend the refund period", "operations": [edit]}
    proposal = nodes.call("POST", "changes/refunds?env=production", body, author)
    nodes.call("POST", f"changes/refunds/{proposal['id']}?env=production", {"decision": "approve"}, approver)
    rollout = {"value": refunds(90), "from": 2, "share": 10, "steps": [10, 100], "every": 3600}
    put("rollout/prompt/refund", rollout, env="production")
    put("model", "gpt-4o")
    put("model ", "gpt-4o-mini")


def fill(nodes: Nodes) -> None:
    ada, ben = (nodes.new_token(name)["token"] for name in ("ada", "ben"))
    nodes.put("old", {"temperature": 7})
    schema = {"properties": {"temperature": {"type": "number", "maximum": 2}}}
    nodes.call("PUT", "schemas/shop%2Fassistant/old", {"schema": schema})
    for kind in ("prompt", "model", "router"):
        body = {"schema": json.loads((ROOT / f"src/values/{kind}.json").read_text())}
        nodes.call("PUT", f"schemas/shop%2Fassistant/{kind}%2F*", body)
    models = json.loads((ROOT / "tests/process/data/llm-models-sample.json").read_text())
    models = dict(list(models.items())[:300])
    sets = [{"op": "set", "namespace": "models", "key": key, "value": value} for key, value in models.items()]
    nodes.call("POST", "txn", {"success": sets})
    nodes.put("prices", models, "gateway")
    deployments = [
        {"litellm_params": {"model": f"{provider}/gpt-4o", "rpm": 600, "api_key": f"os.environ/{provider.upper()}_KEY"}}
        for provider in ("openai", "azure")
    ]
    nodes.put("model/chat", deployments, description="Used by all prompts.")
    lines = [f"{index + 1}. {RULES[index % 3]}" for index in range(300)]
    for version in range(1, 51):
        if version > 1:
            lines[version * 5] = (
                lines[version * 5].replace("once", "twice").replace("لطيفا", "موجزا").replace("订单", "电话")
            )
        text = "\n" + "\n".join(lines) + "\n\tThank you.\n"
        nodes.put(
            "prompt/support", prompt(text), token=(ada, ben)[version % 2], comment=f"reword rule {version * 5 + 1}"
        )
    for name in ("billing", "search", "shop/reviews", "support/triage", "translate", "voice"):
        nodes.put("default-model", "gpt-4o-mini", name, env="production", comment="cheaper")
    for value in (WORD, {WORD: WORD + "\u202e"}):
        nodes.put(WORD, value, "words", comment=WORD, description=WORD, tags=[WORD[:60]])
    nodes.put(
        f"rollout/{WORD}", {"value": WORD, "from": 2, "share": 5, "abort_on": [{"a": WORD}]}, "words", comment=WORD
    )
    nodes.put("api-key", "sk-0123456789", secret=True)
    nodes.put("long", "a long line " * 87_000)
    nodes.put("streaming", True)
    nodes.put("limits", {"rpm": 600, "tpm": 90_000, "burst": False}, tags=["quota"])
    nodes.put("limits", {"rpm": 900, "tpm": 90_000, "burst": True}, env="staging")
    nodes.put("gone", 1)
    nodes.call("DELETE", "configs/shop%2Fassistant/gone")
    nodes.put("prompt/greet", prompt(greeting("thorough", 14), 0.7), token=ben, comment="initial version")
    nodes.put("prompt/greet", prompt(greeting("brief", 30)), token=ada, comment="shorter responses, new refund policy")
    nodes.put("prompt/greet", prompt(greeting("precise", 30)), token=ada, env="staging")
    fill_refunds(nodes, ada, nodes.new_token("cleo", "admin")["token"])
    rollout = {
        "from": 1,
        "share": 10,
        "steps": [1, 10, 50, 100],
        "every": 3600,
        "abort_on": [{"alertname": "LlmErrors"}],
    }
    for key in ("max-tokens", "timeout"):
        nodes.put(key, 512, env="production")
        nodes.put(
            f"rollout/{key}", rollout | {"value": 1024}, token=ada, env="production", comment="responses are truncated"
        )
    nodes.put("top-p", 0.9, env="production")
    guarded = {"value": 0.8, "every_seconds": 3600, "guarded": True}
    nodes.call("POST", "rollouts/shop%2Fassistant/top-p/start?env=production", guarded)
    for number, problem in enumerate((None, None, f"max-tokens: {WORD}")):
        report = {"name": f"chat/pod-{number}", "sdk": "node 0.2.0", "cluster": "", "revision": 1, "problem": problem}
        nodes.call("PUT", f"clients/shop%2Fassistant/{number}?env=production", report)
    nodes.put("timeout", 600, token=ben, env="production", comment="hotfix")


def remove_clients(nodes: Nodes) -> None:
    """Removes the sample reports, which would otherwise expire at an arbitrary point in a scenario."""
    for number in range(3):
        nodes.call("DELETE", f"clients/shop%2Fassistant/{number}?env=production")
