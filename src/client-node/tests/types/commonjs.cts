// Checks that a CommonJS project gets the package's types. This file is never run.

import { Client, LiveConfig } from "llm-config-client";

export async function attributes(): Promise<Record<string, string>> {
  const live = await LiveConfig.start(new Client(), "n", { fallback: {} });
  await live.refresh({ maxAgeMs: 0 });
  return live.prompt("prompt/greet", 42).attributes;
}
