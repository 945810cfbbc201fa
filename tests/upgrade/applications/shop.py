"""The Python version of the application that `released.Application` describes."""

import json
import sys
from contextlib import suppress
from typing import Any

from llm_config import Client, LiveConfig


def write(key: str, value: str, version: str) -> int:
    written = client.set("shop", key, int(value), env="production", expected_version=int(version))
    assert client.get("shop", key, env="production").value == int(value)
    return written.version


def serve(key: str, user: str) -> dict[str, Any]:
    with suppress(LookupError), live.track([key], user) as snapshot:
        values = dict(snapshot.values)
        if values[key] == values.get("retired"):
            raise LookupError("the model is retired")
    return values


with Client(timeout=60) as client, LiveConfig(client, "shop", env="production") as live:
    for line in sys.stdin:
        command, key, *arguments = line.split()
        result = write(key, *arguments) if command == "write" else [serve(key, user) for user in arguments]
        print(json.dumps(result), flush=True)
