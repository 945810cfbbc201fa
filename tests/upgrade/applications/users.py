"""For each line of user names on stdin, prints the values that the Python SDK serves to those users."""

import json
import os
import sys

from llm_config import Client, LiveConfig

client = Client(sys.argv[1].split(","), token=os.environ.get("TOKEN"))
with client, LiveConfig(client, "shop", env="production") as live:
    for line in sys.stdin:
        print(json.dumps([dict(live.values_for(user)) for user in line.split()]), flush=True)
