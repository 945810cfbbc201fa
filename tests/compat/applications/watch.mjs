// Watches from the revision after an entry's last write, as the 0.3 README does, and prints the first change.

import { Client } from "llm-config-client";

const namespace = process.argv[2];
const client = new Client(process.env.LLM_CONFIG_ENDPOINTS, { token: process.env.LLM_CONFIG_TOKEN });
const entry = await client.get(namespace, "model");
await client.set(namespace, "model", "new", { expectedVersion: entry.version });
for await (const event of client.watch(namespace, { fromRevision: entry.revision + 1 })) {
  console.log(event.entry.value);
  break;
}
await client.close();
