// A chat service whose prompt can be updated at runtime.

import { once } from "node:events";
import { createServer } from "node:http";
import type { IncomingMessage, ServerResponse } from "node:http";
import process, { env } from "node:process";
import { json } from "node:stream/consumers";

import { Client, LiveConfig, Prompt } from "llm-config-client";
import type { ChatRequest, Values } from "llm-config-client";

const MODEL_URL = env.OPENAI_BASE_URL ?? "http://127.0.0.1:4000/v1";
const MODEL_KEY = env.OPENAI_API_KEY ?? "none";
const HOST = env.HOST ?? "127.0.0.1";
const PORT = Number(env.PORT ?? 3000);

function parse(values: Values): unknown {
  // Reject prompts that require other variables.
  return new Prompt(values["prompt/chat"]).request({ question: "" });
}

async function complete(request: ChatRequest): Promise<string> {
  const reply = await fetch(`${MODEL_URL}/chat/completions`, {
    method: "POST",
    headers: {
      "authorization": `Bearer ${MODEL_KEY}`,
      "content-type": "application/json",
    },
    body: JSON.stringify(request),
    signal: AbortSignal.timeout(60_000),
  });
  if (!reply.ok) throw new Error(`model returned HTTP ${reply.status}`);
  return Object(await reply.json()).choices[0].message.content;
}

async function chat(body: unknown): Promise<[number, object]> {
  const { user, question } = Object(body);
  if (typeof user !== "string" || typeof question !== "string")
    return [400, { error: "user and question are required" }];
  // Applies this user's rollouts. Never blocks.
  const prompt = live.prompt("prompt/chat", user);
  try {
    const answer = await complete(prompt.request({ question }));
    return [200, { answer, variant: prompt.variant }];
  } catch (error) {
    console.error(error);
    return [502, { error: "model request failed" }];
  }
}

async function handle(req: IncomingMessage, res: ServerResponse) {
  let body: unknown;
  const size = Number(req.headers["content-length"]);
  if (size <= 65_536)
    body = await json(req).catch(() => null);
  const [status, result] = await chat(body);
  res.statusCode = status;
  res.setHeader("content-type", "application/json");
  res.setHeader("connection", "close");
  res.end(JSON.stringify(result));
}

const client = new Client();
const live = await LiveConfig.start(client, "shop/assistant", {
  env: "production",
  parse,
  // Allows startup while the cluster is unreachable.
  cacheFile: env.CACHE_FILE ?? "chat.cache",
});

const server = createServer(handle).listen(PORT, HOST);
await once(server, "listening");
process.on("SIGTERM", () => server.close());
console.log(`listening (config source: ${live.source})`);
// Drains in-flight requests on shutdown.
await once(server, "close");
await live.close();
client.close();
