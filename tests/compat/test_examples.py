"""Runs the release's examples and SDK guides, unmodified, with the current SDKs and server.

examples/walk/assistant.py is skipped because it uses fixed ports. chat.py and evaluate.py cover the same SDK calls.
"""

import filecmp
import json
import re
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

import httpx
import pytest
from launcher import ROOT, Cluster, Process, clean_environment, free_ports, private_file, run, server, until
from llm_config import Client, Txn
from names import CODE_BLOCK
from sdk_builds import rust_libraries

# What both SDK guides print for their rendered prompt and their watch.
GUIDE_OUTPUT = ["production@1", "Greet Ada.", "temperature 0.3", "VERSION_CONFLICT"]


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("cluster"), count=1, auth=True) as started:
        yield started


def credentials(cluster: Cluster) -> dict[str, str]:
    return {"LLM_CONFIG_ENDPOINTS": ",".join(cluster.endpoints), "LLM_CONFIG_TOKEN": cluster.token}


def code_of(page: Path, language: str) -> str:
    return "\n".join(block for kind, block in CODE_BLOCK.findall(page.read_text()) if kind == language)


def test_python_guide(released_tree: Path, cluster: Cluster, tmp_path: Path) -> None:
    code = code_of(released_tree / "src/client-python/README.md", "python")
    (tmp_path / "guide.py").write_text(f"{code}\ntest_rollout()")
    printed = run(sys.executable, "guide.py", cwd=tmp_path, **credentials(cluster))
    assert [text for text in GUIDE_OUTPUT if text not in printed] == []


def test_node_guide(released_tree: Path, node_package: Path, cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "node_modules").symlink_to(node_package.parent)
    (tmp_path / "guide.mts").write_text(code_of(released_tree / "src/client-node/README.md", "ts"))
    (tmp_path / "assert.d.ts").write_text('declare module "node:assert/strict";')
    options = ["--strict", "--target", "es2022", "--module", "node16", "--skipDefaultLibCheck"]
    run("tsc", *options, "guide.mts", "assert.d.ts", cwd=tmp_path)
    printed = run("node", "guide.mjs", cwd=tmp_path, **credentials(cluster))
    assert [text for text in GUIDE_OUTPUT if text not in printed] == []


@pytest.mark.parametrize("name", ["quick_start", "offline_start"])
def test_python_example(name: str, released_tree: Path, cluster: Cluster, tmp_path: Path) -> None:
    """The examples check their own results. LiteLLM is too large for this environment, so its example doesn't run."""
    example = released_tree / f"src/client-python/examples/{name}.py"
    assert run(sys.executable, example, cwd=tmp_path, **credentials(cluster))


def rust_example(tree: Path, source: Path, work: Path) -> Path:
    """Builds an example with the current SDK. Reuses Cargo's build if the source hasn't changed since the release."""
    files = [file.relative_to(tree) for file in (source, *source.parent.glob("*/*.rs"))]
    is_unchanged = all((ROOT / file).exists() and filecmp.cmp(ROOT / file, tree / file) for file in files)
    binary = server().with_name("examples") / source.stem
    if not (is_unchanged and binary.exists()):
        binary = work / source.stem
        run("rustc", source, "-o", binary, *rust_libraries(), cwd=ROOT)
    return binary


def test_rust_examples(released_tree: Path, cluster: Cluster, tmp_path: Path) -> None:
    sources = sorted(released_tree.glob("src/client/examples/*.rs"))
    assert sources
    for source in sources:
        assert run(rust_example(released_tree, source, tmp_path), cwd=tmp_path, **credentials(cluster))


def test_evaluation(released_tree: Path, cluster: Cluster, tmp_path: Path) -> None:
    cluster.call("PUT", "auth/roles/evals", {"grants": [{"actions": ["read", "approve"]}]})
    token = cluster.call("POST", "auth/tokens", {"name": "evals", "roles": ["evals"]})["token"]
    with Client(cluster.endpoints, token=cluster.token) as client:
        client.set("evaluated/.changes", "rule", {"approvals": 1, "checks": ["evals"]})
        short, wordy = Txn(), Txn()
        short.success.set("evaluated", "prompt/short", "Be brief.")
        wordy.success.set("evaluated", "prompt/wordy", "word " * 250)
        first, second = (client.propose(txn, "test").id for txn in (short, wordy))
        example = released_tree / "src/client-python/examples/evaluate.py"
        options = ["--once", f"--token-file={private_file(tmp_path / 'token', token)}"]
        printed = run(sys.executable, example, "evaluated", *options, cwd=tmp_path, **credentials(cluster))
        assert set(printed.splitlines()) == {f"{first} approved: score 1.00", f"{second} declined: score 0.50"}
        assert [approval.name for approval in client.change("evaluated", first).approvals] == ["evals"]
        assert client.change("evaluated", second).state == "declined"


class EchoModel(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        messages = json.loads(self.rfile.read(int(self.headers["content-length"])))["messages"]
        # The Chat Completions API requires a role in every message.
        self.send_response(200 if all("role" in item for item in messages) else 400)
        self.end_headers()
        message = {"content": " ".join(item["content"] for item in messages)}
        self.wfile.write(json.dumps({"choices": [{"message": message}]}).encode())


@pytest.mark.parametrize("name", ["chat.py", "chat.mts"])
def test_chat_service(name: str, released_tree: Path, node_package: Path, cluster: Cluster, tmp_path: Path) -> None:
    examples = shutil.copytree(released_tree / "examples", tmp_path / "examples")
    command = [sys.executable, str(examples / name)]
    if name == "chat.mts":
        (examples / "node_modules").symlink_to(node_package.parent)
        run("tsc", "--skipDefaultLibCheck", cwd=examples)
        command = ["node", str(examples / "dist/chat.mjs")]

    def set_prompt(text: str) -> dict[str, str]:
        messages = [{"role": "system", "content": text}, {"role": "user", "content": "{{question}}"}]
        prompt = {"model": "chat", "messages": messages}
        version = client.set("shop/assistant", "prompt/chat", prompt, env="production").version
        return {"answer": f"{text} Hi", "variant": f"production@{version}"}

    def chat() -> Any:
        return httpx.post(
            f"http://{host}:{port}", json={"user": "ada", "question": "Hi"}, trust_env=False, timeout=60
        ).json()

    host = cluster.nodes[0].host
    with (
        Client(cluster.endpoints, token=cluster.token) as client,
        HTTPServer((host, 0), EchoModel) as model,
        ExitStack() as stack,
    ):
        Thread(target=model.serve_forever).start()
        stack.callback(model.shutdown)
        (port,) = free_ports(1, host)
        variables = {
            "HOST": host,
            "PORT": str(port),
            "NO_PROXY": host,
            "OPENAI_BASE_URL": f"http://{host}:{model.server_port}/v1",
        }
        service = Process(
            command, tmp_path / "log", cwd=tmp_path, env=clean_environment() | credentials(cluster) | variables
        )
        expected = set_prompt("Be brief.")
        service.start()
        stack.callback(service.kill)
        until(lambda: not service.runs() or "listening" in service.log.read_text(), f"{name} is listening")
        assert re.search("listening.*cluster", service.log.read_text())
        assert chat() == expected
        expected = set_prompt("Be kind.")
        until(lambda: chat() == expected, f"{name} uses the new prompt")
