"""Extracts the public API of the binaries, the HTTP and gRPC APIs, and the Helm chart."""

import http.client
import itertools
import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from launcher import TIMEOUT, Node, clean_environment, private_file, run
from snapshot import Line, output, parse


def rust_source(tree: Path) -> str:
    """Concatenates all non-test Rust sources, so that the result doesn't depend on file locations."""
    files = sorted((tree / "src").rglob("*.rs"))
    return "\n".join(file.read_text() for file in files if "tests" not in file.relative_to(tree).parts)


def request(node: Node, port: int, method: str, path: str) -> tuple[http.client.HTTPResponse, bytes]:
    with closing(http.client.HTTPConnection(node.host, port, timeout=TIMEOUT)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        return response, response.read()


def type_of(schema: Any) -> str:
    if "$ref" in schema:
        return str(schema["$ref"].rpartition("/")[2])
    if "enum" in schema:
        return " | ".join(map(json.dumps, schema["enum"]))
    if alternatives := schema.get("oneOf") or schema.get("anyOf") or schema.get("allOf"):
        return " | ".join(dict.fromkeys(map(type_of, alternatives)))
    kinds = schema.get("type", "any")
    inner = schema.get("items") or schema.get("additionalProperties")
    suffix = f"<{type_of(inner).replace(' | ', '|')}>" if isinstance(inner, dict) else ""
    suffix += f"({schema['format']})" if "format" in schema else ""
    return " | ".join(kind + suffix * (kind != "null") for kind in (kinds if isinstance(kinds, list) else [kinds]))


def fields(schema: Any, is_input: bool, prefix: str = "") -> Iterator[str]:
    """Yields the properties of a JSON Schema, using dotted names for nested objects."""
    for name, field in schema.get("properties", {}).items():
        required = name in schema.get("required", ())
        if is_input:
            yield f"{prefix}{name}{'!' * required}: {type_of(field)}"
        else:
            yield output(prefix + name + "?" * (not required), type_of(field))
        yield from fields(field, is_input, f"{prefix}{name}.")
    for key in ("allOf", "oneOf", "anyOf", "items", "additionalProperties"):
        for part in parts if isinstance(parts := schema.get(key), list) else [parts]:
            if isinstance(part, dict):
                yield from fields(part, is_input, prefix)


def openapi(document: Any) -> Iterator[Line]:
    schemas = document["components"]["schemas"]
    used: set[tuple[str, bool]] = set()

    def use(part: Any, is_input: bool) -> None:
        for name in re.findall(r'"#/components/schemas/([^"]+)"', json.dumps(part)):
            if (name, is_input) not in used:
                used.add((name, is_input))
                use(schemas[name], is_input)

    def content(name: str, message: Any, is_input: bool) -> Iterator[str]:
        use(message, is_input)
        yield from (f"{name} header {header}" for header in message.get("headers", ()))
        bodies = {media: body.get("schema", {}) for media, body in message.get("content", {}).items()}
        kinds = " | ".join(f"{media} {type_of(body)}".removeprefix("application/") for media, body in bodies.items())
        # Any operation can return a problem document, so it is only recorded once.
        if not kinds.startswith("problem+json"):
            yield f"{name}{'!' * message.get('required', False)}: {kinds}".removesuffix(": ")
        for body in bodies.values():
            yield from fields(body, is_input, f"{name}.")

    for path, operations in sorted(document["paths"].items()):
        for method, operation in operations.items():
            facts = [f"id: {operation['operationId']}"]
            for arg in operation.get("parameters", ()):
                use(arg, True)
                facts.append(f"{arg['in']} {arg['name']}{'!' * arg.get('required', False)}: {type_of(arg['schema'])}")
            if "requestBody" in operation:
                facts += content("body", operation["requestBody"], True)
            for status, response in operation["responses"].items():
                facts += content(status, response, False)
            yield f"http {method.upper()} {path}", facts
    used |= {(name, False) for name in schemas if (name, True) not in used}
    for name, is_input in sorted(used):
        own = [] if "properties" in schemas[name] else [f"type: {type_of(schemas[name])}"]
        yield f"http {'request' if is_input else 'response'} {name}", [*own, *fields(schemas[name], is_input)]


def json_fields(value: Any, prefix: str = "") -> Iterator[str]:
    for name, field in value.items():
        if isinstance(field, dict):
            yield from json_fields(field, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}: {type(field).__name__}"


def http_api(node: Node, source: str, released: str) -> Iterator[Line]:
    document = json.loads(request(node, node.ports.http, "GET", "/openapi.json")[1])
    yield from openapi(document)
    # Probe for undocumented routes. The response to an unsupported method lists the allowed
    # methods.
    candidates = {"/docs/", *re.findall(r'"(/(?!api/)[\w/{}.-]*)"', source)}
    candidates |= set(re.findall(r"^http route \w+ (\S+) ::", released, re.M))
    for listener, port in ("main", node.ports.http), ("metrics", node.ports.metrics):
        for path in sorted(candidates - document["paths"].keys()):
            response, _ = request(node, port, "TRACE", re.sub("[{}]", "", path))
            if allowed := response.getheader("allow"):
                yield f"http route {listener} {path}", sorted(set(re.findall(r"\w+", allowed)) - {"HEAD"})
    for port, path in (node.ports.http, "/health"), (node.ports.metrics, "/targets"):
        body = json.loads(request(node, port, "GET", path)[1])
        yield f"http response {path}", json_fields(body[0] if isinstance(body, list) else body)


def grpc(tree: Path) -> Iterator[Line]:
    for file in sorted((tree / "proto/llmconfig/v1").glob("*.proto")):
        for service, body in re.findall(r"^service (\w+) \{(.*?)^\}", file.read_text(), re.M | re.S):
            yield f"grpc {service}", re.findall(r"^ +rpc (\w+)", body, re.M)


def mcp(cli: Path, node: Node) -> Iterator[Line]:
    client = {"protocolVersion": "2024-11-05", "capabilities": {}, "clientInfo": {"name": "test", "version": "0"}}
    messages: list[dict[str, Any]] = [
        {"id": 1, "method": "initialize", "params": client},
        {"method": "notifications/initialized"},
        {"id": 2, "method": "tools/list"},
    ]
    requests = "".join(json.dumps({"jsonrpc": "2.0", **message}) + "\n" for message in messages)
    env = clean_environment() | {"LLM_CONFIG_ENDPOINTS": node.address, "LLM_CONFIG_FILE": str(node.data / "none")}
    printed = subprocess.check_output([cli, "mcp", "shop"], input=requests, env=env, text=True, timeout=TIMEOUT)
    responses = {response["id"]: response for response in map(json.loads, printed.splitlines())}
    for tool in responses[2]["result"]["tools"]:
        yield f"mcp {tool['name']}", fields(tool["inputSchema"], True)


def arguments(page: str, usage: str) -> Iterator[str]:
    """Parses the argument syntax in clap's `--help` output, ignoring descriptions and headings."""
    entry = r"^  (?:(?:(-\w), |    )(--[\w-]+)|(?=[<\[]))((?: ?[<\[]\S+)*)(?=  |$)(.*(?:\n(?! {0,6}\S).*)*)"
    positions = itertools.count(1)
    for short, flag, value, text in re.findall(entry, page, re.M):
        listed = re.search(r"\[possible values: (.*?)\]", " ".join(text.split()))
        described = re.findall(r"^ +- ([\w-]+)", text.partition("Possible values:")[2], re.M)
        kinds = listed[1].split(", ") if listed else described or [" ".join("value" for _ in value.split()) or "switch"]
        kinds += ["switch"] * bool(flag and value.lstrip().startswith("[")) + ["many"] * value.endswith("...")
        required = f" {flag} " in f"{usage} " if flag else value.startswith("<")
        yield f"{flag or f'#{next(positions)}'}{'!' * required}: {' | '.join(kinds)}"
        yield from [f"{short}: {flag}"] * bool(short)


def with_unlisted_formats(fact: str, command: list[str | Path]) -> str:
    """Help can omit the formats that `--format` accepts, but the error for an invalid one lists them."""
    if fact != "--format: value":
        return fact
    invalid = [*command, "--format=?", "--help"]
    error = subprocess.run(invalid, env=clean_environment(), capture_output=True, text=True).stderr
    listed = re.search(r"\[possible values: (.*?)\]", error)
    return f"--format: {listed[1].replace(', ', ' | ')}" if listed else fact


def commands(binary: Path, path: tuple[str, ...], released: str, inherited: list[str]) -> Iterator[Line]:
    name = " ".join((binary.name, *path))
    page = subprocess.run([binary, *path, "--help"], env=clean_environment(), capture_output=True, text=True).stdout
    if not (usage := re.search(rf"^(?:\S+ +|  ){name}( [-<\[].*)?$", page, re.M)):
        return
    facts = [with_unlisted_formats(fact, [binary, *path]) for fact in arguments(page, usage[0])]
    if not path:
        # List the released global options once. Each subcommand only records whether it accepts all
        # of them.
        old = parse(released).get(f"command {name}")
        inherited = [fact for fact in facts if "--version" not in fact and (not old or fact.partition(":")[0] in old)]
    elif set(inherited) <= set(facts):
        facts = [*(fact for fact in facts if fact not in inherited), "global options"]
    yield f"command {name}", facts
    known = re.findall(rf"^command {name} ([\w-]+) ::", released, re.M)
    for child in sorted({*known, *re.findall(r"^  ([a-z][\w-]*)(?:  |$)", page, re.M)} - {"help"}):
        yield from commands(binary, (*path, child), released, inherited)


def environment(binary: Path, source: str) -> Iterator[Line]:
    """Yields the environment variables that appear both as string literals in the source and in the binary."""
    compiled = b" ".join(re.findall(rb"LLM_CONFIG_[A-Z_]+", binary.read_bytes())).decode()
    names = set(re.findall(r'"(LLM_CONFIG_(?!TEST_)[A-Z_]+)"', source))
    yield f"environment {binary.name}", sorted(name for name in names if name in compiled)


def config_files(server: Path, cli: Path, work: Path) -> Iterator[Line]:
    printed = run(server, "serve", "--node-id=1", "--print-config")
    yield "config llm-config-manager", re.findall(r"^([\w-]+):", printed, re.M)
    # The CLI rejects unknown keys, so a key is supported if a file containing it loads
    # successfully.
    file = work / "contexts.yaml"
    accepted: list[str] = []
    for key in sorted({"token", "environment", *re.findall(r"--([\w-]+)", run(cli, "context", "set", "--help"))}):
        context: dict[str, Any] = {key.replace("-", "_"): [] if key == "endpoints" else None}
        private_file(file, json.dumps({"current": "a", "contexts": {"a": context}}))
        with suppress(AssertionError):
            run(cli, "context", "list", LLM_CONFIG_FILE=str(file))
            accepted += context
    yield "config llm-config context", accepted


def error_codes(source: str) -> Iterator[Line]:
    for name, status, code, retryable in re.findall(r"^ +([A-Z_]+) ([A-Z_]+) ([A-Z]\w+) (true|false) ", source, re.M):
        yield f"error {name}", [f"http: {status}", f"grpc: {code}", f"retryable: {retryable}"]


def metrics(tree: Path) -> Iterator[Line]:
    """Reads the metrics catalog, since an idle node omits many metrics. A server test keeps the catalog up to date."""
    catalog = (tree / "docs/reference/metrics.md").read_text()
    groups: dict[str, list[str]] = {}
    for name, kind, labels in sorted(re.findall(r"^\| `(\w+)` +\| (\w+) +\|(.*?)\|", catalog, re.M)):
        facts = groups.setdefault(re.findall(r"llm_config(?:_raft)?|[^_]+", name)[0], [])
        facts += [f"{name}: {kind}", *(f"{name}{{{label}}}" for label in re.findall(r"\w+", labels))]
    return ((f"metrics {group}", facts) for group, facts in groups.items())


def helm(tree: Path) -> Iterator[Line]:
    schema = json.loads((tree / "cluster/helm/llm-config-manager/values.schema.json").read_text())
    nested = {name: value for name, value in schema["properties"].items() if "properties" in value}

    def values(part: Any) -> list[str]:
        # Helm validates the values together with the chart's defaults, so users needn't set a required one.
        return [fact.replace("!:", ":") for fact in fields(part, True)]

    yield "helm values", [fact for fact in values(schema) if fact.partition(".")[0] not in nested]
    for name, value in (nested | schema.get("definitions", {})).items():
        yield f"helm {name}", values(value) or [f"type: {type_of(value)}"]
