"""A chat service that exports Prometheus response counts by prompt variant."""

from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from os import environ as env
from threading import Lock
from urllib.parse import parse_qsl, urlsplit

import httpx
from llm_config import Client, LiveConfig, Prompt

GATEWAY = "http://127.0.0.1:4000/v1"
HEADERS = {"authorization": f"Bearer {env['LITELLM_MASTER_KEY']}"}

responses: Counter[str] = Counter()
lock = Lock()


def chat(user: str, question: str) -> tuple[int, str]:
    snapshot = live.snapshot_for(user)
    try:
        reply = gateway.post("/chat/completions", json=snapshot.value.request(question=question))
        status, text = 200, reply.raise_for_status().json()["choices"][0]["message"]["content"]
    except httpx.HTTPError as error:
        status, text = 502, str(error)
    # Strip the number, because `--abort-on variant=rollout` is set before the rollout has an ID.
    variant = str(snapshot.variant("prompt/chat")).partition("@")[0]
    with lock:
        responses[f'assistant_answers_total{{variant="{variant}",status="{status}"}}'] += 1
    return status, text


def metrics() -> tuple[int, str]:
    with lock:
        return 200, "\n".join(f"{series} {count}" for series, count in responses.items())


class Handler(BaseHTTPRequestHandler):
    timeout = 10

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        query = dict(parse_qsl(url.query))
        if url.path == "/metrics":
            status, text = metrics()
        else:
            status, text = chat(query.get("user", ""), query.get("question", ""))
        self.send_response(status)
        self.send_header("content-type", "text/plain; version=0.0.4; charset=utf-8")
        self.end_headers()
        self.wfile.write(f"{text}\n".encode())


with (
    httpx.Client(base_url=GATEWAY, headers=HEADERS, timeout=60, trust_env=False) as gateway,
    Client(env["LLM_CONFIG_ENDPOINTS"], token_file=env["LLM_CONFIG_TOKEN_FILE"]) as client,
    LiveConfig(
        client,
        "shop/assistant",
        env="production",
        parse=lambda values: Prompt(values["prompt/chat"]),
    ) as live,
):
    ThreadingHTTPServer(("127.0.0.1", 3000), Handler).serve_forever()
