"""Prints `key-0` at startup and after each change, until stdin closes. Usage: live.py ADDRESS NAMESPACE"""

import json
import sys

from llm_config import Client, LiveConfig, Snapshot


def report(snapshot: Snapshot[object]) -> None:
    print(json.dumps(snapshot.values["key-0"]), flush=True)


with LiveConfig(Client(sys.argv[1]), sys.argv[2], on_change=report):
    sys.stdin.read()
