"""Collects the public names of a source tree and its binaries, and selects those that its manual shows."""

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import sdk_surface
import server_surface
from launcher import Cluster, cli, server
from snapshot import Line, render

# The guide, the code block language and the file extension of each SDK.
SDKS = {
    "python": ("src/client-python/README.md", "python", "py"),
    "node": ("src/client-node/README.md", "ts", "mts"),
    "rust": ("docs/sdks/rust.md", "rust", "rs"),
}
CONTRIBUTOR_PAGES = re.compile(r"docs/(decisions/|releasing|BENCHMARKS)")
# The pages that describe all SDKs.
APPLICATION_PAGES = re.compile(r"docs/(sdks/(?!rust|mcp)|guides/|concepts/|reference/(api|errors))")
# The manual's references list all names of these kinds, or link to a file that does: the OpenAPI document or values.yaml.
REFERENCED = ("command", "error", "metrics", "helm", "http")
CODE_BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```", re.M | re.S)


def collect(tree: Path, work: Path, node_package: Path, released: str = "") -> str:
    """Returns every public name. Commands and routes can be unlisted, so this probes for those in `released`."""
    source = server_surface.rust_source(tree)
    with Cluster(work, count=1) as cluster, ThreadPoolExecutor() as pool:
        (node,) = cluster.nodes
        parts = [
            server_surface.http_api(node, source, released),
            *(server_surface.commands(binary, (), released, []) for binary in (server(), cli())),
            server_surface.mcp(cli(), node),
            server_surface.grpc(tree),
            server_surface.error_codes(source),
            server_surface.metrics(tree),
            *(server_surface.environment(binary, source) for binary in (server(), cli())),
            server_surface.config_files(server(), cli(), work),
            server_surface.helm(tree),
            sdk_surface.rust(tree, work),
        ]
        return "".join([*pool.map(render, parts), sdk_surface.python(tree), sdk_surface.node(node_package)])


def manual_code(tree: Path, sdk: str | None = None) -> str:
    """Returns the code spans, code blocks and examples that are for the users of an SDK, or all spans and blocks."""
    guide, language, extension = SDKS[sdk] if sdk else ("", "", "")
    code = []
    for file in (tree / "README.md", *tree.glob("docs/**/*.md"), *tree.glob("src/client-*/README.md")):
        name = str(file.relative_to(tree))
        if CONTRIBUTOR_PAGES.match(name):
            continue
        page = file.read_text()
        code += [block for kind, block in CODE_BLOCK.findall(page) if not sdk or kind == language]
        spans = re.findall(r"`([^`]+)`", CODE_BLOCK.sub("", page))
        if not sdk or name == guide:
            code += spans
        elif APPLICATION_PAGES.match(name):
            # A single word, such as `backup`, is a command there. Rust has methods with those names too.
            code += [span for span in spans if sdk != "rust" or re.fullmatch(r"\w+_\w+|[A-Z]\w+", span)]
    if sdk:
        for directory in ("examples", "src/client*/examples"):
            code += [file.read_text() for file in tree.glob(f"{directory}/**/*.{extension}")]
    return "\n".join(code)


def shown_in_manual(tree: Path, names: str) -> Iterator[Line]:
    """Drops each name that appears in no code span, code block or example."""
    code_of = {sdk: manual_code(tree, sdk) for sdk in (*SDKS, None)}
    words_of = {sdk: set(re.findall(r"\w+", code)) for sdk, code in code_of.items()}
    for line in names.splitlines():
        subject, _, listed = line.partition(" ::")
        kind = subject.split()[0]
        facts = listed.strip().split("; ") if listed else []
        if subject.startswith("http route "):
            if re.search(rf"(?<![a-z}}]){re.escape(subject.split()[-1])}(?![\w/-])", code_of[None]):
                yield subject, facts
        elif kind in REFERENCED:
            yield subject, facts
        else:
            words = words_of[kind if kind in SDKS else None]
            named = [fact for fact in facts if is_named(fact, words)]
            name = re.findall(r"\w+", re.sub(r"(\.constructor)?( overload \d+)?$", "", subject))[-1]
            # The manual can show the fields of a result without the name of its type.
            is_type = not re.search(r"\.|::", subject)
            if name in words or (is_type and named):
                yield subject, [fact for fact in facts if fact in named or is_implied(fact)]


def is_named(fact: str, words: set[str]) -> bool:
    name = re.split("[:=]", fact)[0].split()[-1]
    return set(re.findall(r"\w+", name)) <= words and not is_implied(fact)


def is_implied(fact: str) -> bool:
    """A call depends on its required and positional arguments and on its result, even if it doesn't name them."""
    name = fact.partition(":")[0]
    return name.endswith("!") or name.startswith(("#", "->", "signature"))
