"""Runs the cases shared with the Node SDK. See tests/sdk-cases/README.md for the format."""

from __future__ import annotations

import contextlib
import contextvars
import gzip
import itertools
import json
import logging
import math
import re
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import field, make_dataclass
from datetime import datetime
from functools import partial, reduce
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import launcher
import pytest
from proxy import Proxy
from pydantic import Field, create_model

from llm_config import LiveConfig, LiveTenants, Prompt, Txn, __version__
from llm_config._nodes import DISCOVERY_OFF_INTERVAL
from llm_config._schedule import Schedule

from . import fake
from .fake import Cluster, Reply, Request
from .test_prompt import Filled, FilledModel, fill
from .test_view import Model, Settings

TOKEN = re.compile(r'"(?:\\.|[^"\\])*"|[\w.*/-]+:|.')
STEP = re.compile(r"(?:(until) |repeat (\d+) )?([\w.]+)(.*?)(?: -> (.*))?")
PARSERS: dict[str, Any] = {
    "settings": Settings,
    "tuned": make_dataclass("Tuned", [("model", str), ("temperature", float, 1.0)]),
    "empty": lambda values: 1 / (not values),
    "exclusive": lambda values: 1 / ((values["a"], values["b"]) != (2, 2)) and values,
    "pydantic": Model,
    "function": lambda values: Settings(values["model"] + ""),
    "dict": dict,
    "prompt": fill,
    "dataclass with a prompt": Filled,
    "pydantic with a prompt": FilledModel,
    "pydantic with a key": create_model("Keyed", key=(str, Field(alias="api-key"))),
    "dataclass with a key": make_dataclass(
        "Keyed", [("key", str, field(metadata={"key": "api-key"}))]
    ),
}


def load_cases() -> Iterator[Any]:
    for file in sorted((launcher.ROOT / "tests/sdk-cases").glob("*.txt")):
        text = re.sub(
            r"(?m)^((?:python|node|rust|,)+): (.*)|^# .*",
            lambda line: line[2] if "python" in (line[1] or "") else "",
            re.sub(r"\n +", " ", file.read_text()),
        )
        for case in text.split("\n## ")[1:]:
            name, *lines = filter(None, case.splitlines())
            marks = [pytest.mark.cluster] if "\nreal_node" in case else []
            rows = [line[5:].split(" | ") for line in lines if line.startswith("with ")]
            for row in rows or [[]]:
                steps = [line for line in lines if not line.startswith("with ")]
                for number, column in enumerate(row, 1):
                    steps = [step.replace(f"${number}", column) for step in steps]
                yield pytest.param(steps, id=f"{file.stem}: {name}", marks=marks)


def parse(text: str) -> tuple[list[Any], dict[str, Any]]:
    """Splits `1, "a", name: {key: 2}` into positional and named values."""
    document, depth, has_names = "[", 0, False
    for token in TOKEN.findall(text):
        depth += (token in "[{") - (token in "]}")
        if token.endswith(":") and token != ":":
            if depth == 0 and not has_names:
                document, has_names = document + "{", True
            token = f'"{token[:-1]}":'
        document += token
    values = json.loads(document + ("}]" if has_names else "]"))
    return (values[:-1], values[-1]) if has_names else (values, {})


def select(value: Any, path: list[str]) -> Any:
    if not path or value is None:
        return value
    name, *rest = path
    if name in ("*", "unique"):
        items = [select(item, rest) for item in value]
        return items if name == "*" else sorted(set(items))
    if name == "length":
        return len(value)
    if name == "class" and not isinstance(value, Exception):
        return None
    if isinstance(value, Exception) and name in ("class", "message"):
        return type(value).__name__ if name == "class" else str(value)
    if isinstance(value, (list, tuple)):
        return select(value[int(name)], rest) if int(name) < len(value) else None
    value = value.get(name) if isinstance(value, Mapping) else getattr(value, name)
    return select(value() if name == "json" else value, rest)


def matches(expected: Any, actual: Any, bound: dict[str, Any]) -> bool:
    actual = actual.isoformat() if isinstance(actual, datetime) else actual
    match expected:
        case dict() if isinstance(actual, Mapping) and actual.keys() == expected.keys():
            return all(matches(expected[key], actual[key], bound) for key in expected)
        case list() if isinstance(actual, (list, tuple)) and len(actual) == len(expected):
            return all(map(partial(matches, bound=bound), expected, actual))
        case str() if actual is None:
            return False
        case str() if expected.startswith("~"):
            text = actual.decode() if isinstance(actual, bytes) else actual
            return re.search(expected[1:], text) is not None
        case str() if expected.startswith("?"):
            return bool(bound.setdefault(expected, actual) == actual)
        case str() if expected.startswith("!"):
            return bool(bound[f"?{expected[1:]}"] != actual)
        case str() if expected.startswith((">= ", "< ")):
            return bool((actual < float(expected[2:])) == expected.startswith("<"))
    return bool(expected == actual) and isinstance(expected, bool) == isinstance(actual, bool)


def sse(event: Any) -> str:
    """Encodes `KIND REVISION [KEY [ID]]` or `error CODE [retryable]`. An object is sent as JSON.

    The kind `report` is a bookmark that requests a report.
    """
    if isinstance(event, dict):
        return json.dumps(event)
    kind, revision, *rest = event.split()
    if kind == "error":
        return f"event: error\ndata: {json.dumps({'code': revision, 'retryable': bool(rest)})}\n\n"
    if kind == "report":
        return fake.bookmark(int(revision), request_report=True).decode()
    data: dict[str, Any] = {"revision": int(revision)}
    if rest:
        data |= {"namespace": "n", "key": rest[0], "env": "base", "value": 1, "version": 1}
        data["deleted"] = kind == "delete"
    event_id = rest[1] if rest[1:] else revision
    head = "" if event_id == "none" else f"id: {event_id}\n"
    return f"{head}event: {kind}\ndata: {json.dumps(data)}\n\n"


class Case:
    """Runs one case. The public attributes are the commands that a step can use."""

    client: Any
    live: Any
    _real_options: dict[str, Any]

    def __init__(self, request: pytest.FixtureRequest, stack: contextlib.ExitStack) -> None:
        self._fixture, self._stack = request.getfixturevalue, stack
        self._nodes: Cluster = self._fixture("nodes")
        self._directory: Path = self._fixture("tmp_path")
        self._fixture("caplog").set_level(logging.INFO)
        self._bound = {"?sdk": f"python {__version__}"}
        self._context = contextvars.Context()
        # These cases write immediately, but a write only has a fallback if the watch delivers it.
        self._needs_watch = "replaced-prompts" in request.node.name
        self._is_balanced = request.node.callspec.params["nodes"] == "threads"
        self._faults: list[tuple[dict[str, Any], Callable[[Request], Reply]]] = []
        self._nodes.script(self._respond)
        self._nodes.report_script = self._respond
        self.txn, self.changes, self.errors = Txn(), list[Any](), list[Exception]()
        self.change, self.compact = self._nodes.change, self._nodes.compact
        self.start, self.restore = self._nodes.start, self._nodes.restore
        self.reads, self.writes = self._nodes.reads, self._nodes.writes
        self.heal, self.forget_requests = self._faults.clear, self._nodes.requests.clear
        self.disconnect = self._nodes.disconnect
        self.put_secrets = partial(self.put, secret=True)
        self.undo = partial(self.put, is_undo=True)
        self.schedule = Schedule()
        self.connect()

    def run(self, step: str) -> None:
        match = STEP.fullmatch(step)
        assert match, step
        until, repeat, command, arguments, expected = match.groups()
        # Shorter than the report interval, so that a periodic report cannot satisfy the step.
        deadline = time.monotonic() + (25 if until else 0)
        arguments = re.sub(r"\?\w+", lambda name: str(self._bound.get(name[0], name[0])), arguments)
        for number in range(1, int(repeat or 1) + 1):
            filled = arguments.replace("$i", str(number))
            while mismatch := self._attempt(command, filled, expected or ""):
                assert time.monotonic() < deadline, f"{step}\ngot {mismatch}"
                time.sleep(0.01)

    def _attempt(self, command: str, arguments: str, expected: str) -> str:
        (args, options), (whole, paths) = parse(arguments), parse(expected)
        if command in ("client.commit", "client.propose"):
            args.insert(0, self.txn)
        options |= {key: self._directory / options[key] for key in options if key.endswith("_file")}
        if command == "typed_prompt":
            # The command stands for a new request, which has its own context.
            self._context = contextvars.Context()
        # A fault's `afterwards` step runs in a node's thread, while another step is running.
        is_main = threading.current_thread() is threading.main_thread()
        context = self._context if is_main else contextvars.Context()
        return context.run(self._compare, command, args, options, whole, paths)

    def _compare(self, command: str, args: Any, options: Any, whole: Any, paths: Any) -> str:
        result: Any = reduce(getattr, command.split("."), self)
        try:
            result = result(*args, **options) if callable(result) else result
        except Exception as error:
            if "class" not in paths:
                raise
            result = error
        actual = [result] if whole else {path: select(result, path.split(".")) for path in paths}
        actual = self._as_expected(actual)
        return "" if matches(whole or paths, actual, self._bound) else repr(actual)

    def _as_expected(self, actual: Any) -> Any:
        """Converts a result to the names and revisions that the case uses."""
        return actual

    # SDK commands

    def connect(self, nodes: int = 3, **options: Any) -> None:
        self.client = self._nodes.connect(nodes, **options)

    def known_nodes(self) -> list[dict[str, int]]:
        addresses = self.client._core.nodes.addresses()
        return [{"id": self._nodes.endpoints.index(address) + 1} for address in addresses]

    def paginate(self, namespace: str, **options: Any) -> None:
        items = self.client.paginate(self.client.list, namespace, **options)
        self.next_items = lambda count: list(itertools.islice(items, count))

    def watch(self, namespace: str, **options: Any) -> None:
        self._watch = self._stack.enter_context(self.client.watch(namespace, **options))

    def next(self, count: int) -> list[str]:
        events = itertools.islice(self._watch, count)
        return [f"{e.kind} {e.revision} {e.entry.key if e.entry else ''}".strip() for e in events]

    def follow(self, namespace: str, **options: Any) -> Any:
        return self._start(partial(self.client.live, namespace), **options)

    def follow_values(self, values: dict[str, Any], **options: Any) -> Any:
        return self._start(partial(LiveConfig, values, "n"), **options)

    def follow_tenants(self, pattern: str, **options: Any) -> Any:
        return self._start(
            lambda on_change, **rest: self.client.tenants(pattern, **rest), **options
        )

    def follow_tenant_values(self, values: dict[str, Any], **options: Any) -> Any:
        return self._start(
            lambda on_change, **rest: LiveTenants(values, "t/*,n", **rest), **options
        )

    def rejected_tenants(self) -> list[str]:
        return sorted(self.live.errors())

    def _start(
        self,
        create: Any,
        parse: str = "",
        fail_in: str = "",
        prompt_field: str = "",
        **options: Any,
    ) -> Any:
        def on_change(state: Any) -> None:
            self.changes.append(state)
            if fail_in and state.values["k"]:
                raise ValueError(state.values["k"])

        if "cache_key" in options:
            options["cache_key"] = options["cache_key"].encode()
        options |= {"on_change": on_change, "on_error": self.errors.append}
        target = PARSERS[parse] if parse else None
        if prompt_field:
            prompt = "prompt", Prompt, field(metadata={"key": prompt_field})
            target = make_dataclass("Typed", [prompt], frozen=True)
        live = create(parse=target, **options)
        parser = live._parser
        parser.parse = self._parse = Mock(wraps=parser.parse)
        self.live = self._stack.enter_context(live)
        if self._needs_watch:
            assert live.refresh(max_age=0, timeout=fake.TIMEOUT)
        return live

    def parses(self) -> int:
        count = self._parse.call_count
        self._parse.reset_mock()
        return count

    def close(self) -> Any:
        self.live.close()
        return self.live

    def wait_for_revision(self, revision: int, timeout: float) -> Any:
        return self.live.wait_for_revision(revision, timeout)

    def sync(self) -> Any:
        assert self.wait_for_revision(self._nodes.revision, 30), self.live.last_error
        return self.live

    def variant(self, user: str | None, key: str) -> Any:
        return self.sync().snapshot_for(user).variant(key)

    def prompt(self, *arguments: Any) -> Any:
        self._prompt = self.live.prompt(*arguments)
        return self._prompt

    def typed_prompt(self, *arguments: Any) -> Any:
        *tenant, _, user = arguments
        if user is not None:
            value = self.live.value_for(*tenant, user)
        else:
            value = self.live.value(*tenant) if tenant else self.live.value
        self._prompt = value.prompt
        return self._prompt

    def track(self, *arguments: Any, fails: bool = False, reads: bool = True) -> dict[str, Any]:
        keys = arguments[-2]
        expectation: Any = pytest.raises(TimeoutError) if fails else contextlib.nullcontext()
        with expectation, self.live.track(*arguments) as snapshot:
            variant = snapshot.variant(keys if isinstance(keys, str) else keys[0])
            if reads:
                _ = snapshot.values
            if fails:
                raise TimeoutError
        return {"variant": variant}

    def render(self, variables: dict[str, Any]) -> dict[str, Any]:
        prompt = self._prompt
        text = prompt.request(**variables)["messages"][0]["content"]
        assert prompt.attributes["feature_flag.result.variant"] == prompt.variant
        assert prompt.attributes["gen_ai.prompt.version"] == prompt.variant
        return {"text": text, "variant": prompt.variant, "model": prompt.model}

    def render_text(self, variables: dict[str, Any]) -> dict[str, Any]:
        return {"text": self._prompt.text(**variables), "variant": self._prompt.variant}

    def render_parts(self, variables: dict[str, Any]) -> dict[str, Any]:
        return {**self._prompt.parts(**variables)._asdict(), "variant": self._prompt.variant}

    def log(self) -> list[str]:
        records = [record for record in self._fixture("caplog").records if record.name != "httpx"]
        return [{"INFO": "info: ", "WARNING": ""}[r.levelname] + r.getMessage() for r in records]

    def write_file(self, name: str, text: str) -> None:
        (self._directory / name).write_text(text)

    def read_file(self, name: str) -> str:
        return (self._directory / name).read_text("latin1")

    def cached(self) -> Any:
        file = self._directory / "cache"
        return json.loads(file.read_text().split("\n", 2)[2]) if file.exists() else None

    def saved(self) -> None:
        self.put("n", {"k": 0}, {"k": 1})
        self.follow("n", cache_file=self._directory / "cache").close()
        assert [file.stat().st_mode & 0o777 for file in self._directory.iterdir()] == [0o600]
        self.connect()
        self.forget_requests()

    def report_quickly(self) -> None:
        self._fixture("fast_reports")
        self._nodes.guarded_interval_ms = 1000

    def due(self) -> float:
        return self.schedule.due

    def ask_for_revision(self, revision: int) -> None:
        self.schedule.requested_revision = revision

    # Cluster commands

    def real_node(self, auth: bool = False) -> None:
        # Only one client type pays for the startup of three nodes.
        count = 3 if self._is_balanced else 1
        real = self._stack.enter_context(launcher.Cluster(self._directory, count=count, auth=auth))
        self._real = real
        self._real_options = {"endpoints": real.endpoints, "timeout": 60}
        if self._is_balanced:
            self._connect_through(self._stack.enter_context(Proxy(real.endpoints)))
        self.connect(**self._real_options, token=real.token or None)
        path = "clients?env=production&consistency=linearizable&namespace="
        self.clients = lambda namespace="n": real.call("GET", path + namespace)["items"]
        self.locked_out = lambda: real.call("GET", path + "n").get("locked_out", [])

    def _connect_through(self, proxy: Proxy) -> None:
        # Discovery would let the client bypass the proxy.
        options = {"timeout": 60, "discovery_interval": DISCOVERY_OFF_INTERVAL}
        self._real_options = {"endpoints": [proxy.address], **options}

    def connect_as(self, role: str) -> None:
        token = self.cli("token", "create", role, "--role", role)["stdout"].strip()
        self.connect(**self._real_options, token=token)

    def cli(self, *arguments: str) -> dict[str, Any]:
        env = {
            "LLM_CONFIG_ENDPOINTS": self._real.endpoints[0],
            "XDG_CONFIG_HOME": str(self._directory),
        }
        if self._real.token:
            env["LLM_CONFIG_TOKEN"] = self._real.token
        command = [str(launcher.cli()), "--timeout=60", *arguments]
        done = subprocess.run(command, env=env, capture_output=True, text=True)
        return {"exit_code": done.returncode, "stdout": done.stdout, "stderr": done.stderr}

    def nodes(self, **settings: Any) -> Cluster:
        assert settings.keys() <= vars(self._nodes).keys()
        vars(self._nodes).update(settings)
        return self._nodes

    def members(self, *ids: int) -> None:
        nodes = self._nodes.nodes
        self._nodes.members = [nodes[n - 1] if n <= len(nodes) else self._nodes.add(n) for n in ids]

    def stop(self, *ids: int) -> None:
        for node_id in ids or (1, 2, 3):
            self._nodes.nodes[node_id - 1].stop()

    def put(self, scope: str, *revisions: dict[str, Any], **fields: bool) -> None:
        namespace, _, env = scope.partition(":")
        scope_fields = {"namespace": namespace, "env": env or "base", **fields}
        with self._nodes.changed:
            for values in revisions:
                ops = [
                    {**scope_fields, "key": key, "value": value} for key, value in values.items()
                ]
                self.change(*({k: v for k, v in op.items() if v is not None} for op in ops))

    def erase(self, scope: str, key: str) -> None:
        namespace, _, env = scope.partition(":")
        self._nodes.erase((namespace, key, env or "base"))

    def burst(self, first: int, last: int) -> None:
        with self._nodes.changed:
            for value, scope in itertools.product(range(first, last + 1), ("n", "n:staging")):
                self.put(scope, {"k": value})

    def requests(self, path: str = "") -> list[Request]:
        requests = [request for request in self._nodes.requests if path in request.path]
        # Cases wait for a load before they write, so the response must not include the write.
        return [
            each for each in requests if each.has_reply or path not in ("/resolve/", "/tenants/")
        ]

    def reports(self, path: str = "") -> list[Request]:
        return [request for request in self._nodes.reports if path in request.path]

    def report(self) -> Any:
        return next(
            (request.json() for request in self.reports()[::-1] if request.method == "PUT"), None
        )

    def outcomes(self, key: str | None = None) -> dict[str, int]:
        accepted = [each for each in self.reports() if each.method == "PUT" and each.is_accepted]
        items = [item for request in accepted for item in request.json().get("outcomes", ())]
        names = "stable_uses", "stable_failures", "candidate_uses", "candidate_failures"
        return {name: sum(i[name] for i in items if key in (None, i["key"])) for name in names}

    # Faults

    def _respond(self, request: Request) -> Reply | None:
        attributes = {"path": request.path, "method": request.method, "node": str(request.node)}
        attributes["authorization"] = request.headers.get("authorization", "")
        attributes["body"] = request.body.decode()
        for fault, respond in list(self._faults):
            if (
                fault.get("times") != 0
                and ("/clients/" in request.path) == (fault.get("path") == "/clients/")
                and all(re.search(fault.get(name, ""), value) for name, value in attributes.items())
            ):
                fault["times"] = fault.get("times", math.inf) - 1
                if fault["times"] == 0 and "afterwards" in fault:
                    self.run(fault["afterwards"])
                if fault.get("apply"):
                    self._serve(request)
                time.sleep(fault.get("delay", 0))
                reply = respond(request)
                reply.headers.update(fault.get("headers", {}))
                return reply
        return None

    def _serve(self, request: Request) -> Reply:
        return self._nodes.handle(self._nodes.nodes[request.node - 1], request)

    def serve(self, **fault: Any) -> None:
        self._faults.append((fault, self._serve))

    def cut(self, **fault: Any) -> None:
        self._faults.append((fault, lambda _: fake.cut()))

    def hang(self, **fault: Any) -> None:
        self._faults.append((fault, lambda _: fake.silence()))

    def reject(self, code: str, status: int, **fault: Any) -> None:
        self._faults.append(
            (fault, lambda _: fake.problem(code, status, **fault.get("fields", {})))
        )

    def reply(self, status: int, body: Any, /, **fault: Any) -> None:
        data, headers = (body if isinstance(body, str) else json.dumps(body)).encode(), {}
        if fault.get("gzip"):
            data, headers = gzip.compress(data), {"content-encoding": "gzip"}
        self._faults.append((fault, lambda _: Reply(status, None, headers, data)))

    def stream(self, *events: Any, then: str = "hang", **fault: Any) -> None:
        data = "".join(map(sse, events)).encode()
        data = data[: len(data) - fault.get("missing_bytes", 0)]
        size = fault.get("piece_bytes", len(data))

        def send(request: Request, connection: socket.socket) -> None:
            connection.sendall(fake.stream_head(self._nodes.nodes[request.node - 1]))
            for offset in range(0, len(data), size):
                connection.sendall(fake.chunked(data[offset : offset + size]))
                time.sleep(fault.get("duration", 0) * size / len(data) + 0.001)
            if then == "end":
                connection.sendall(b"0\r\n\r\n")
            if then == "hang":
                fake.silent(connection)

        fault.setdefault("path", "/watch")
        self._faults.append((fault, lambda request: Reply(raw=partial(send, request))))


@pytest.mark.usefixtures("nodes")
@pytest.mark.parametrize("steps", list(load_cases()))
def test_case(request: pytest.FixtureRequest, steps: list[str]) -> None:
    with contextlib.ExitStack() as stack:
        case = Case(request, stack)
        for step in steps:
            case.run(step)
    assert "/clients/" not in request.getfixturevalue("caplog").text, "httpx must not log reports"
    assert "Exception in callback" not in request.getfixturevalue("caplog").text
