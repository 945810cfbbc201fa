"""For each line of user names on stdin, prints the values that the Python SDK serves to those users."""

import json
import sys

from llm_config import Client, LiveConfig

with Client(sys.argv[1].split(",")) as client, LiveConfig(client, "shop", env="production") as live:
    for line in sys.stdin:
        print(json.dumps([dict(live.values_for(user)) for user in line.split()]), flush=True)
