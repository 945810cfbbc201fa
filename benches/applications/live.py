"""Prints a user's `key-0` at startup and after each change, until stdin closes. Usage: live.py ADDRESS NAMESPACE"""

import json
import sys

from llm_config import Client, LiveConfig


def report(_: object) -> None:
    print(json.dumps(live.values_for("user")["key-0"]), flush=True)


live: LiveConfig[object] = LiveConfig(Client(sys.argv[1]), sys.argv[2], env="production", on_change=report)
with live:
    sys.stdin.read()
