"""For each line of user names on stdin, prints the values that the Python SDK serves to those users."""

import json
import sys

from llm_config import Client, LiveConfig

with Client() as client, LiveConfig(client, sys.argv[1], env="production", reveal=True) as live:
    for line in sys.stdin:
        print(json.dumps([dict(live.values_for(user)) for user in line.split()]), flush=True)
