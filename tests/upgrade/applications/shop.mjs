// The Node version of the application that `released.Application` describes.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { Client, LiveConfig } from "llm-config-client";

const env = "production";
const client = new Client(undefined, { timeoutMs: 60_000 });
const live = await LiveConfig.start(client, "shop", { env });

async function write(key, value, version) {
  const written = await client.set("shop", key, Number(value), { env, expectedVersion: Number(version) });
  assert.equal((await client.get("shop", key, { env })).value, Number(value));
  return written.version;
}

function serve(key, user) {
  let values;
  try {
    live.track(key, user, (snapshot) => {
      values = snapshot.values;
      if (values[key] === values.retired) throw new RangeError("the model is retired");
    });
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
  }
  return values;
}

for await (const line of createInterface({ input: process.stdin })) {
  const [command, key, ...args] = line.split(" ");
  const result = command === "write" ? await write(key, ...args) : args.map((user) => serve(key, user));
  console.log(JSON.stringify(result));
}
await live.close();
