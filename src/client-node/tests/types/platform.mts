// The types of the platform fit those of the package. This is compiled with the DOM's, which Node's follow.

import { Client, LiveConfig } from "llm-config-client";

const client = new Client("127.0.0.1:8080");
await client.get("n", "k", { signal: new AbortController().signal });
await LiveConfig.start(client, "n", { logger: console, cacheFile: "cache", cacheKey: new Uint8Array(32) });
