// Evaluates each line of stdin, a JSON string with a JavaScript expression, and prints its result or its error as JSON.

import { createInterface } from "node:readline";
import { runInThisContext } from "node:vm";
import * as sdk from "llm-config-client";

Object.assign(globalThis, sdk);
for await (const line of createInterface({ input: process.stdin })) {
  try {
    const result = await runInThisContext(`(async () => (${JSON.parse(line)}))()`);
    console.log(JSON.stringify({ result: result ?? null }));
  } catch (error) {
    console.log(JSON.stringify({ error: `${error.name}: ${error.message}` }));
  }
}
