"""Extracts the exports and signatures of the Rust, Python and Node SDKs."""

import html
import importlib
import inspect
import re
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from launcher import run
from sdk_builds import rust_libraries
from snapshot import Line, output, render


def rust(tree: Path, work: Path) -> Iterator[Line]:
    """Parses rustdoc's HTML output, which includes macro-generated methods and re-exported types."""

    def code(pattern: str, page: str) -> list[str]:
        texts = (
            html.unescape(re.sub("<.*?>", "", raw.replace("<div", " <div"))) for raw in re.findall(pattern, page, re.S)
        )
        return [re.sub(r",? ?(?=\))|(?<=\() |,$|^pub ", "", " ".join(raw.split())).replace("; ", ";") for raw in texts]

    # Skip the messages in `v1`. They are slow to render, and the manual shows none of them.
    root = shutil.copytree(tree / "src/client", work / "client") / "lib.rs"
    root.write_text(root.read_text().replace("pub use llm_config_proto", "#[doc(no_inline)] pub use llm_config_proto"))
    run("rustdoc", root, "--crate-name=sdk", "-o", work, *rust_libraries(), cwd=tree, CARGO_PKG_VERSION="0")
    yield "rust re-exports", re.findall(r'id="reexport\.(\w+)"', (work / "sdk/index.html").read_text())
    for file in sorted((work / "sdk").rglob("*.*.html")):
        page = file.read_text().partition('id="blanket-implementations"')[0]
        if 'class="rust item-decl"' not in page:
            continue
        name = "::".join((*file.relative_to(work / "sdk").parent.parts, file.name.split(".")[1]))
        members = code(
            r'id="(?:structfield|variant)\.\w+".*?(?:<code|<h3 class="code-header")>(.*?)</(?:code|h3)>', page
        )
        facts = [re.sub(r"^(\w+):? ?", r"\1: ", member).removesuffix(": ") for member in members]
        yield f"rust {name}", facts
        for signature in code(r'class="(?:method|associatedconstant)".*?<h4 class="code-header">(.*?)</h4>', page):
            member = re.findall(r"(?:fn|const) (?!fn )(\w+)", signature)[0]
            yield f"rust {name}::{member}", [f"signature: {signature.removeprefix('const ')}"]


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
        yield f"python {name}", facts
        if "__init__" in members:
            yield f"python {name}.constructor", python_signature(value.__init__)
        for key in members:
            if key[0] != "_" and inspect.isroutine(method := getattr(value, key)):
                yield f"python {name}.{key}", python_signature(method)


def python(tree: Path) -> str:
    """Imports the Python SDK from `tree` in a subprocess and returns its snapshot lines."""
    lines = run(sys.executable, "-B", __file__, PYTHONPATH=":".join([str(tree / "src/client-python"), *sys.path]))
    # Each value of a `Literal` is an alternative type, however the annotation groups them.
    return re.sub(r"Literal\[(.*?)\]", lambda literal: literal[1].replace(", ", " | "), lines)


def node(package: Path) -> str:
    compiler = Path(shutil.which("tsc") or "tsc").resolve().parents[1]
    return run("node", Path(__file__).with_name("node_surface.cjs"), compiler, package / "dist/index.d.ts")


if __name__ == "__main__":
    print(render(python_exports()), end="")
