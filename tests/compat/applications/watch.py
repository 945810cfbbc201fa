"""Watches from the revision after an entry's last write, as the 0.3 README does, and prints the first change."""

import os
import sys

from llm_config import Client

namespace = sys.argv[1]
with Client(os.environ["LLM_CONFIG_ENDPOINTS"].split(","), token=os.environ["LLM_CONFIG_TOKEN"]) as client:
    entry = client.get(namespace, "model")
    client.set(namespace, "model", "new", expected_version=entry.version)
    with client.watch(namespace, from_revision=entry.revision + 1) as watch:
        changed = next(watch).entry
        assert changed is not None
        print(changed.value)
