"""The Python application of the `replace-all` faults. See `mod.rs` for its arguments and output."""

import itertools
import os
import sys
import time

from llm_config import Client, LiveConfig


def main(endpoints: str, namespace: str) -> None:
    client = Client(endpoints.split(","), token=os.environ["LLM_CONFIG_TOKEN"])
    with client, LiveConfig(client, namespace, env="production") as live:
        started_at = time.monotonic()
        for number in itertools.count():
            if "stop" in live.values:
                print(f"sees {len(live.values)}", file=sys.stderr)
            else:
                client.set(namespace, f"python-{number}", number, env="production")
                print(f"wrote python-{number} {(time.monotonic() - started_at) * 1000:.0f}", file=sys.stderr)
            time.sleep(0.1)


if __name__ == "__main__":
    main(*sys.argv[1:])
