"""Sends each line of standard input through a LiteLLM Router that follows a namespace.

    pip install litellm
    llm-config import config.yaml --format litellm --namespace gateway
    echo Hello | LLM_CONFIG_ENDPOINTS=127.0.0.1:8080 python litellm_router.py

The configuration must have a model named `chat`.
"""

import json
import sys
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from litellm import Router

from llm_config import Client, LiveConfig


def parse_router(values: Mapping[str, Any]) -> Router:
    """Returns the Router for the `model/*` and `router_settings` entries."""
    models = [
        {"model_name": key.removeprefix("model/"), **deployment}
        for key in values
        if key.startswith("model/")
        for deployment in values[key]
    ]
    return build_router(json.dumps({**values.get("router_settings", {}), "model_list": models}))


# A Router tracks cooldowns and rate limits, so reuse it after unrelated changes. Each rollout of a
# model needs another Router.
@lru_cache(maxsize=16)
def build_router(arguments: str) -> Router:
    return Router(**json.loads(arguments))


if __name__ == "__main__":
    with LiveConfig(Client(), "gateway", env="production", parse=parse_router) as gateway:
        for line in sys.stdin:
            reply = gateway.value.completion("chat", [{"role": "user", "content": line.strip()}])
            print(reply.choices[0].message.content)
