// The Node application of the `replace-all` faults. See `mod.rs` for its arguments and output.

import { setTimeout as sleep } from "node:timers/promises";
import { Client, LiveConfig } from "../../src/client-node/dist/index.js";

const [endpoints, namespace] = process.argv.slice(2);
const env = "production";
const client = new Client(endpoints, { token: process.env.LLM_CONFIG_TOKEN });
const live = await LiveConfig.start(client, namespace, { env });
for (let number = 0; ; number++) {
  if ("stop" in live.values) {
    console.error(`sees ${Object.keys(live.values).length}`);
  } else {
    await client.set(namespace, `node-${number}`, number, { env });
    console.error(`wrote node-${number} ${Math.round(performance.now())}`);
  }
  await sleep(100);
}
