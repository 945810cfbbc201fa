// For each line of user names on stdin, prints the values that the Node SDK serves to those users.

import { createInterface } from "node:readline";
import { Client, LiveConfig } from "llm-config-client";

const client = new Client(process.argv[2], { token: process.env.TOKEN });
const live = await LiveConfig.start(client, "shop", { env: "production" });
for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(line.split(" ").map((user) => live.valuesFor(user))));
}
