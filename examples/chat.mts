// A chat service whose prompt changes while it runs.

import { once } from "node:events";
import { createServer } from "node:http";
import type { IncomingMessage, ServerResponse } from "node:http";
import process, { env } from "node:process";
import { json } from "node:stream/consumers";

import { Client, LiveConfig, Prompt } from "llm-config-client";
import type { ChatRequest, Values } from "llm-config-client";

const ENDPOINTS = env.LLM_CONFIG_ENDPOINTS ?? "127.0.0.1:8080";
const MODEL_URL = env.OPENAI_BASE_URL ?? "http://127.0.0.1:4000/v1";
const MODEL_KEY = env.OPENAI_API_KEY ?? "none";
const HOST = env.HOST ?? "127.0.0.1";
const PORT = Number(env.PORT ?? 3000);

function parse(values: Values): Prompt {
  const prompt = new Prompt(values["prompt/chat"]);
  // A prompt that needs other variables is left out.
  prompt.request({ question: "" });
  return prompt;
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
  if (!reply.ok) throw new Error(`the model answered ${reply.status}`);
  return Object(await reply.json()).choices[0].message.content;
}

async function chat(body: unknown): Promise<[number, object]> {
  const { user, question } = Object(body);
  if (typeof user !== "string" || typeof question !== "string")
    return [400, { error: "send JSON with a user and a question" }];
  // With the rollouts that reach this user. It never waits.
  const snapshot = live.snapshotFor(user);
  try {
    const answer = await complete(snapshot.value.request({ question }));
    return [200, { answer, variant: snapshot.variant("prompt/chat") }];
  } catch (error) {
    console.error(error);
    return [502, { error: "the model gave no answer" }];
  }
}

async function handle(from: IncomingMessage, to: ServerResponse) {
  let body: unknown;
  const size = Number(from.headers["content-length"]);
  if (size <= 65_536)
    body = await json(from).catch(() => null);
  const [status, result] = await chat(body);
  to.statusCode = status;
  to.setHeader("content-type", "application/json");
  to.setHeader("connection", "close");
  to.end(JSON.stringify(result));
}

const client = new Client(ENDPOINTS, { token: env.LLM_CONFIG_TOKEN });
const live = await LiveConfig.start(client, "shop/assistant", {
  env: "production",
  parse,
  // With this file, it starts while every node is down.
  cacheFile: env.CACHE_FILE ?? "chat.cache",
});

const server = createServer(handle).listen(PORT, HOST);
await once(server, "listening");
process.on("SIGTERM", () => server.close());
console.log(`listening, with values from the ${live.source}`);
// Requests that are under way are answered first.
await once(server, "close");
await live.close();
client.close();
