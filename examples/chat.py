"""A chat service whose prompt can be updated at runtime."""

import json
import logging
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from os import environ as env
from signal import SIGTERM, signal
from threading import Thread
from typing import Any

import httpx
from llm_config import Client, LiveConfig, Prompt

MODEL_URL = env.get("OPENAI_BASE_URL", "http://127.0.0.1:4000/v1")
MODEL_KEY = env.get("OPENAI_API_KEY", "none")
HOST = env.get("HOST", "127.0.0.1")
PORT = int(env.get("PORT", 3000))


def parse(values: Any) -> object:
    # Reject prompts that require other variables.
    return Prompt(values["prompt/chat"]).request(question="")


def complete(request: dict[str, Any]) -> Any:
    reply = httpx.post(
        f"{MODEL_URL}/chat/completions",
        headers={
            "authorization": f"Bearer {MODEL_KEY}",
            "content-type": "application/json",
        },
        content=json.dumps(request),
        timeout=60,
    )
    reply.raise_for_status()
    return reply.json()["choices"][0]["message"]["content"]


def chat(body: dict[str, Any]) -> tuple[int, object]:
    user, question = body.get("user"), body.get("question")
    if not isinstance(user, str) or not isinstance(question, str):
        return 400, {"error": "user and question are required"}
    # Applies this user's rollouts. Never blocks.
    prompt = live.prompt("prompt/chat", user)
    try:
        answer = complete(prompt.request(question=question))
        return 200, {"answer": answer, "variant": prompt.variant}
    except Exception as error:
        logging.error(error)
        return 502, {"error": "model request failed"}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = {}
        with suppress(TypeError, ValueError):
            if 0 < (size := int(self.headers["content-length"])) <= 65_536:
                body = dict(json.loads(self.rfile.read(size)))
        status, result = chat(body)
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(result).encode())


client = Client()
live = LiveConfig(
    client, "shop/assistant", env="production",
    parse=parse,
    # Allows startup while the cluster is unreachable.
    cache_file=env.get("CACHE_FILE", "chat.cache"),
).start()

server = ThreadingHTTPServer((HOST, PORT), Handler)
server.daemon_threads, Handler.timeout = False, 10
signal(SIGTERM, lambda *_: Thread(target=server.shutdown).start())
print(f"listening (config source: {live.source})", flush=True)
# Drains in-flight requests on shutdown.
with server:
    server.serve_forever()
live.close()
client.close()
