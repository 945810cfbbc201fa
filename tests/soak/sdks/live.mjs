// For each line of user names on stdin, prints the values that the Node SDK serves to those users.

import { createInterface } from "node:readline";
import { Client, LiveConfig } from "llm-config-client";

// V8 rarely runs a full collection under a light load, so garbage would look like a leak.
setInterval(globalThis.gc, 30_000).unref();

const live = await LiveConfig.start(new Client(), process.argv[2], { env: "production", reveal: true });
for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(line.split(" ").map((user) => live.valuesFor(user))));
}
