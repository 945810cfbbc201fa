"""A tour of the client: writes, reads, transactions and watches.

Reads LLM_CONFIG_ENDPOINTS and LLM_CONFIG_TOKEN. `make run` starts a server on the default endpoint.
Exits with a non-zero status if a check fails.
"""

from __future__ import annotations

import os
import sys
import uuid

from llm_config import Client, LlmConfigError, Txn, VersionConflict

ENDPOINTS = os.environ.get("LLM_CONFIG_ENDPOINTS", "http://127.0.0.1:8080")


def check(condition: bool, description: str) -> None:
    if not condition:
        sys.exit(f"error: check failed: {description}")
    print(f"ok: {description}")


def main() -> None:
    namespace = f"examples/quick-start-{uuid.uuid4().hex[:8]}"
    with Client(ENDPOINTS, token=os.environ.get("LLM_CONFIG_TOKEN")) as client:
        entry = client.set(namespace, "temperature", 0.2, comment="first rollout")
        check(client.get(namespace, "temperature").value == 0.2, "reads see earlier writes")

        try:
            client.set(namespace, "temperature", 0.9, expected_version=0)
        except VersionConflict as conflict:
            check(
                conflict.current_version == entry.version, "a conflict reports the current version"
            )
        else:
            sys.exit("error: expected a version conflict")

        key = str(uuid.uuid4())
        first = client.set(namespace, "model", "claude", env="production", idempotency_key=key)
        retried = client.set(namespace, "model", "claude", env="production", idempotency_key=key)
        check(retried.version == first.version, "a retried write is applied once")

        txn = Txn().compare(namespace, "temperature", entry.version)
        txn.success.set(namespace, "temperature", 0.3).set(namespace, "top_p", 0.9)
        check(client.commit(txn).succeeded, "a transaction updates two entries atomically")

        resolved = client.resolve(namespace, env="production")
        check(
            dict(resolved.sources)
            == {"model": "production", "temperature": "base", "top_p": "base"},
            "production falls back to base",
        )

        with client.watch(namespace, from_revision=entry.revision) as watch:
            events = [next(watch) for _ in range(4)]
        check(
            [event.entry.key for event in events if event.entry is not None]
            == ["temperature", "model", "temperature", "top_p"],
            "a watch delivers every change once, in order",
        )


if __name__ == "__main__":
    try:
        main()
    except LlmConfigError as error:
        sys.exit(f"error: {error}")
