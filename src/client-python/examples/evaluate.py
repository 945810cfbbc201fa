"""An evaluation that approves or declines proposed prompts: the check `evals` of a rule.

    python evaluate.py shop/assistant --env production --token-file evals.token

It takes the changes that wait for it, then each new one, until it is stopped. Its token has the name of the check, and the
rights to read and to approve. Put your own evaluation in place of `score`.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
from collections.abc import Iterator
from typing import Any

from llm_config import (
    Client,
    LlmConfigError,
    NotFound,
    ParseError,
    Prompt,
    RevisionCompacted,
    SchemaViolation,
    VersionConflict,
)

SCORE_MIN = 0.8
#: A prompt of so many words scores 0.
WORDS_MAX = 500


def score(value: Any) -> float:
    """From 0 to 1. It calls no model: shorter is better, and what is empty or no prompt gets 0."""
    try:
        messages = [{"content": value}] if isinstance(value, str) else Prompt(value).messages
    except ParseError:
        return 0.0
    words = sum(len(str(message.get("content", "")).split()) for message in messages)
    return max(0.0, 1 - words / WORDS_MAX) if words else 0.0


def evaluate(client: Client, namespace: str, env: str, check: str, change_id: str) -> str | None:
    """Decides on a change, and says how. None if it does not wait for this check."""
    change = client.change(namespace, change_id, env=env)
    if change.state != "waits" or check not in change.waits_for:
        return None
    if change.outdated:
        return f"left to its author: {', '.join(change.outdated)} changed since"
    after = client.resolve(namespace, env=env, change=change.id).values
    scores = []
    # A delete counts too if it uncovers an inherited prompt.
    for key in (one.key for one in change.operations if one.key in after):
        if key.startswith("prompt/"):
            scores.append(score(after[key]))
        elif key.startswith("rollout/prompt/"):
            scores.append(score(after[key].get("value") if isinstance(after[key], dict) else None))
    approve = all(one >= SCORE_MIN for one in scores)
    comment = f"score {min(scores):.2f}" if scores else "no new prompt"
    client.decide(namespace, change.id, env=env, approve=approve, comment=comment)
    return f"{'approved' if approve else 'declined'}: {comment}"


def change_ids(client: Client, namespace: str, env: str, follow: bool) -> Iterator[str]:
    """The changes that wait, then those that are proposed or get an approval."""
    while True:
        # The watch goes on from before the listing, so that nothing falls between them.
        revision = client.changes(namespace, env=env, limit=1, consistency="linearizable").revision
        yield from (change.id for change in client.paginate(client.changes, namespace, env=env))
        if not follow:
            return
        watch = client.watch(f"{namespace}/.changes", env=env, from_revision=revision + 1)
        # After a gap it lists them again.
        with watch, contextlib.suppress(RevisionCompacted):
            for event in watch:
                if event.kind == "set" and event.entry and event.entry.key != "rule":
                    yield event.entry.key


def main() -> None:
    variable = os.environ.get
    parser = argparse.ArgumentParser(description="Approves or declines proposed prompts.")
    parser.add_argument("namespace")
    parser.add_argument("--env", default="base")
    parser.add_argument("--endpoints", default=variable("LLM_CONFIG_ENDPOINTS", "127.0.0.1:8080"))
    parser.add_argument("--token-file", default=variable("LLM_CONFIG_TOKEN_FILE"))
    parser.add_argument("--check", default="evals", help="its name in the rule")
    parser.add_argument("--once", action="store_true", help="end after the changes that wait now")
    args = parser.parse_args()
    token = None if args.token_file else variable("LLM_CONFIG_TOKEN")
    with Client(args.endpoints, token=token, token_file=args.token_file) as client:
        for change_id in change_ids(client, args.namespace, args.env, follow=not args.once):
            try:
                outcome = evaluate(client, args.namespace, args.env, args.check, change_id)
            except NotFound:
                outcome = "decided in the meantime"
            except (VersionConflict, SchemaViolation) as error:
                outcome = f"left to its author: {error.detail}"
            if outcome:
                print(f"{change_id} {outcome}", flush=True)


if __name__ == "__main__":
    try:
        main()
    except LlmConfigError as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
