"""Extracts the exports and signatures of the Rust, Python and Node SDKs."""

import filecmp
import html
import importlib
import inspect
import json
import re
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from launcher import server
from server_surface import grpc, run
from snapshot import Line, output, render


def rust_libraries(binary: str = "examples/quick_start") -> list[str]:
    """Returns the rustc options that Cargo used to link a binary, to avoid recompiling dependencies.

    A target directory can contain many builds of a crate, so this uses Cargo's fingerprints to find the right ones.
    """
    build = server().parent
    file, hint = build / binary, "run `cargo build --workspace --bins --examples`"
    assert file.exists(), f"{file} is missing: {hint}"
    links = build.glob(f"*/{file.name.replace('-', '_')}-*")
    unit = next(path for path in links if filecmp.cmp(path, file)).name.rpartition("-")[2]
    record = json.loads(next(build.glob(f".fingerprint/*-{unit}/*-{file.name}.json")).read_text())
    options = ["--edition=2024", "--cap-lints=allow", f"-Ldependency={build / 'deps'}"]
    for _, name, _, fingerprint in record["deps"]:
        expected = fingerprint.to_bytes(8, "little").hex()
        units = [path.parent.name for path in build.glob(f".fingerprint/*/lib-{name}") if path.read_text() == expected]
        assert units, f"{file} is older than its dependency {name}: {hint}"
        options.append(f"--extern={name}={build}/deps/lib{name}-{units[0].rpartition('-')[2]}.rlib")
    return options


def rust(tree: Path, work: Path) -> Iterator[Line]:
    """Parses rustdoc's HTML output, which includes macro-generated methods and re-exported types."""

    def code(pattern: str, page: str) -> list[str]:
        texts = (
            html.unescape(re.sub("<.*?>", "", raw.replace("<div", " <div"))) for raw in re.findall(pattern, page, re.S)
        )
        return [re.sub(r",? ?(?=\))|(?<=\() |,$|^pub ", "", " ".join(raw.split())).replace("; ", ";") for raw in texts]

    # Skip the messages in `v1`. They are slow to render and covered by the gRPC lines and `rust_requests`.
    root = shutil.copytree(tree / "src/client", work / "client") / "lib.rs"
    root.write_text(root.read_text().replace("pub use llm_config_proto", "#[doc(no_inline)] pub use llm_config_proto"))
    run("rustdoc", root, "--crate-name=sdk", "-o", work, *rust_libraries(), cwd=tree, CARGO_PKG_VERSION="0")
    yield "rust re-exports", re.findall(r'id="reexport\.(\w+)"', (work / "sdk/index.html").read_text())
    for file in sorted((work / "sdk").rglob("*.*.html")):
        page = file.read_text().partition('id="blanket-implementations"')[0]
        if not (declaration := code(r'class="rust item-decl"><code>(.*?)</code>', page)):
            continue
        name = "::".join((*file.relative_to(work / "sdk").parent.parts, file.name.split(".")[1]))
        # A new field or variant breaks struct literals and exhaustive matches.
        closed = "!" * (not re.search(r"non_exhaustive|private fields", declaration[0]))
        facts = re.findall(r"(?:struct|enum) [^{(]*[^{( ]", declaration[0])[:1] or declaration
        for member in code(
            r'id="(?:structfield|variant)\.\w+".*?(?:<code|<h3 class="code-header")>(.*?)</(?:code|h3)>', page
        ):
            facts.append(re.sub(r"^(\w+)(:? ?)", rf"\1{closed}: ", member).removesuffix(": "))
        for variant, part in re.findall(r'id="variant\.(\w+)\.field\.\w+"(.*?</code>)', page):
            facts.append(f"{variant}.{code('<code>(.*)</code>', part)[0]}".replace(": ", f"{closed}: ", 1))
        # Skip negative impls, unstable traits, and a conversion from a private type.
        for header in code(r'class="impl".*?<h3 class="code-header">(.*?)</h3>', page):
            if " for " in header and not re.search(r"!|Freeze|UnwindSafe|UnsafeUnpin|Structural|<Stored>", header):
                facts.append(re.sub(r"^impl(<.*?>)? | for \w+(<[^>]*>)?", "", header).replace(": ", ":"))
        facts += code(r'class="associatedtype trait-impl".*?<h4 class="code-header">(.*?)</h4>', page)
        yield f"rust {name}", facts
        for signature in code(r'class="(?:method|associatedconstant)".*?<h4 class="code-header">(.*?)</h4>', page):
            member = re.findall(r"(?:fn|const) (?!fn )(\w+)", signature)[0]
            yield f"rust {name}::{member}", [f"signature: {signature.removeprefix('const ')}"]


def frozen_requests(tree: Path) -> set[str]:
    return {line for line in (tree / "proto/frozen.txt").read_text().splitlines() if not line.startswith("#")}


def is_extensible(tree: Path, request: str) -> bool:
    if (tree / "proto/frozen.txt").exists():
        return request not in frozen_requests(tree)
    # Up to 0.5, the build script listed the extensible requests instead.
    script = tree / "proto/build.rs"
    listed = re.search(r"const EXTENSIBLE\b.*?=(.*?);", script.read_text(), re.S) if script.exists() else None
    return listed is not None and f'"{request}"' in listed[1]


def rust_requests(tree: Path) -> Iterator[Line]:
    """Yields the fields of the `v1` structs that callers build. A new field breaks their struct literals.

    Extensible requests have no literals. They get another subject, so that making a released request extensible is
    reported as a removal.
    """
    definitions = {
        subject.partition(".v1.")[2]: list(facts) for subject, facts in grpc(tree) if " enum " not in subject
    }
    pending = set(re.findall(r"\((?:stream )?(\w+)\) returns", str(definitions)))
    requests: set[str] = set()
    while pending:
        requests.add(name := pending.pop())
        for kind in re.findall(r"[A-Z][\w.]*", " ".join(definitions[name])):
            scopes = (f"{name}.{kind}", f"{name.rpartition('.')[0]}.{kind}", kind)
            pending |= set([scoped for scoped in scopes if scoped in definitions][:1]) - requests
    for name in sorted(requests):
        # All members of a `oneof` share one field.
        fields = (fact.partition(" in ")[2] or fact.split()[1].rstrip(":") for fact in definitions[name])
        if is_extensible(tree, name):
            yield f"rust non_exhaustive v1::{name}", list(dict.fromkeys(fields))
        else:
            yield f"rust v1::{name}", [f"{field}!" for field in dict.fromkeys(fields)]


def python_attributes(owner: type) -> dict[str, Any]:
    return {name: getattr(kind, "__forward_arg__", kind) for name, kind in inspect.get_annotations(owner).items()}


def python_signature(function: Any) -> Iterator[str]:
    signature = inspect.signature(function)
    parameters = [param for param in signature.parameters.values() if not re.match("self$|cls$|_", param.name)]
    for number, param in enumerate(parameters, 1):
        if unpacked := re.fullmatch(r"Unpack\[(\w+)\]", param.annotation):
            keywords = python_attributes(function.__globals__[unpacked[1]])
            yield from (f"{name}: {kind}" for name, kind in keywords.items())
        elif param.kind in (param.VAR_POSITIONAL, param.VAR_KEYWORD):
            yield f"{'*' if param.kind == param.VAR_POSITIONAL else '**'}: {param.annotation}"
        else:
            position = "" if param.kind == param.KEYWORD_ONLY else f"#{number} "
            default = f"={param.default!r}" if isinstance(param.default, str | int | float) else ""
            yield f"{position}{param.name}{'!' * (param.default is param.empty)}: {param.annotation}"
            yield from [param.name + default] * bool(default)
    if signature.return_annotation not in (signature.empty, None) and function.__name__ != "__init__":
        yield f"-> {'await ' * inspect.iscoroutinefunction(function)}{signature.return_annotation}"


def python_exports() -> Iterator[Line]:
    package = importlib.import_module("llm_config")
    for name in package.__all__:
        if not inspect.isclass(value := getattr(package, name)):
            yield f"python {name}", python_signature(value) if callable(value) else []
            continue
        # Members inherited from an exported base class are listed under that class.
        bases = [cls for cls in value.__mro__[1:] if cls.__name__ in package.__all__ or cls in (Exception, ValueError)]
        members: dict[str, Any] = {}
        attributes: dict[str, str] = {}
        for owner in reversed(value.__mro__):
            if owner.__module__.startswith("llm_config") and owner not in bases:
                members |= vars(owner)
                attributes |= dict.fromkeys(re.findall(r"self\.(\w+)(?::.*)? = ", inspect.getsource(owner)), "")
                attributes |= python_attributes(owner)
        attributes |= {
            key: attr.fget.__annotations__["return"] for key, attr in members.items() if isinstance(attr, property)
        }
        facts = [f"is {base.__name__}" for base in bases]
        facts += [output(f".{key}", kind).removesuffix(": ") for key, kind in attributes.items() if key[0] != "_"]
        facts += sorted(key for key in members if re.fullmatch("__(a?(enter|iter|next)|len|getitem)__", key))
        yield f"python {name}", [*facts, *(python_signature(value.__init__) if "__init__" in members else ())]
        for key in members:
            if key[0] != "_" and inspect.isroutine(method := getattr(value, key)):
                yield f"python {name}.{key}", python_signature(method)


def python(tree: Path) -> str:
    """Imports the Python SDK from `tree` in a subprocess and returns its snapshot lines."""
    return run(sys.executable, "-B", __file__, PYTHONPATH=":".join([str(tree / "src/client-python"), *sys.path]))


def node_package(tree: Path, work: Path) -> Path:
    """Builds the Node SDK and installs it in `work/node_modules`."""
    package = work / "node_modules/llm-config-client"
    run("tsc", "--project", tree / "src/client-node", "--outDir", package / "dist")
    shutil.copy(tree / "src/client-node/package.json", package)
    return package


def node(package: Path) -> str:
    compiler = Path(shutil.which("tsc") or "tsc").resolve().parents[1]
    return run("node", Path(__file__).with_name("node_surface.cjs"), compiler, package / "dist/index.d.ts")


if __name__ == "__main__":
    print(render(python_exports()), end="")
