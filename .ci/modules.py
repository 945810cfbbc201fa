"""Finds the dependencies between a crate's top-level modules, for `.ci/layers`.

`Service` methods and fields need no import, so using one also counts as a dependency on the module that defines it.
"""

import graphlib
import re
from collections.abc import Iterator
from pathlib import Path

# Maps a module and one of its dependencies to the places that create the dependency.
Dependencies = dict[tuple[str, str], set[str]]

COMMENT_OR_STRING = re.compile(r"""//[^\n]*|r#".*?"#|'\\?"'|"(?:[^"\\]|\\.)*\"""", re.DOTALL)
SHARED_FIELD = re.compile(r"\b(?:inner|shared|guards)\s*\.(?=(\w+))")
SERVICE_BLOCK = re.compile(r"^impl\b[^{]* (?:crate::)?Service \{$.*?^\}", re.DOTALL | re.MULTILINE)


def read_sources(crate: Path) -> dict[Path, str]:
    """Returns the crate's code without tests, comments and strings."""
    paths = (path.relative_to(crate) for path in crate.rglob("*.rs"))
    return {
        path: COMMENT_OR_STRING.sub("", (crate / path).read_text().split("#[cfg(test)]\nmod tests {")[0])
        for path in paths
        if "tests" not in path.parts
    }


def module_path(path: Path) -> list[str]:
    return [part for part in path.with_suffix("").parts if part != "mod"]


def imported_names(path: Path, code: str) -> Iterator[str]:
    """Yields the first segments of `crate::a`, `crate::{a, b::c}`, and `super::` paths that reach the crate root."""
    for paths in re.findall(rf"(?:crate::|(?:super::){{{len(module_path(path))}}})(\w+|\{{[^;]*\}})", code):
        yield from re.findall(r"(?:^|[{,])\s*(\w+)", re.sub(r"::\{[^{}]*\}", "", paths))


def called_methods(code: str) -> Iterator[str]:
    """Yields the methods that are called on a `Service`, including through a clone, a parameter or a field."""
    receivers = {"Service", "service", *re.findall(r"(\w+): &?(?:'\w+ )?(?:crate::)?Service\b", code)}
    scopes = [(code, receivers), *((block, {"self", "Self"}) for block in SERVICE_BLOCK.findall(code))]
    for scope, names in scopes:
        clones = re.findall(rf"let \(?(\w+)[^=;]*=\s*\(?(?:{'|'.join(names)})(?:\.clone\(\)|;)", scope)
        receiver = rf"\b(?:{'|'.join([*names, *clones])})(?:\s*\.clone\(\))?"
        yield from re.findall(rf"{receiver}(?:::|\s*\.(?=\w+(?:\(|::<)))(\w+)", scope)


def import_owners(sources: dict[Path, str], path: Path) -> dict[str, str]:
    """Maps each name that a file imports to the module that defines it."""
    owners = {}
    for module, rest in re.findall(r"\buse (?:crate::|self::)?(\w+)::([^;]*);", sources.get(path, "")):
        names = re.findall(r"(\w+)\s*(?:[,}]|$)", rest)
        if rest.endswith("*"):
            target = [module, *rest.split("::")[:-1]]
            code = "".join(code for other, code in sources.items() if module_path(other) == target)
            names = re.findall(r"^pub \w+ (\w+)", code, re.MULTILINE)
        owners.update(dict.fromkeys(names, module))
    return owners


def field_owners(sources: dict[Path, str], modules: set[str]) -> dict[str, str]:
    """Maps each field of the service's shared state to the module that defines its type."""
    owners = {}
    for path in (Path("lib.rs"), Path("shared.rs")):
        imports = import_owners(sources, path)
        for field, kind in re.findall(r"^    (?:pub\S* )?(\w+): (.*),$", sources.get(path, ""), re.MULTILINE):
            for module in modules.intersection(imports.get(name, name) for name in re.findall(r"\w+", kind)) - {"util"}:
                owners[field] = module
    return owners


def dependencies(sources: dict[Path, str]) -> Dependencies:
    # Any module can reach its own state through `Service` and `Shared`.
    modules = {module_path(path)[0] for path in sources} - {"lib", "main", "shared"}
    owners = import_owners(sources, Path("lib.rs")) | {module: module for module in modules}
    fields = field_owners(sources, modules)
    methods = {
        name: module_path(path)[0]
        for path, code in sources.items()
        for block in SERVICE_BLOCK.findall(code)
        for name in re.findall(r"\bfn (\w+)", block)
    }
    found: Dependencies = {}
    for path, code in sources.items():
        module = module_path(path)[0]
        uses = [(owners[name], name) for name in imported_names(path, code) if owners.get(name) in modules]
        uses += [(methods[name], f"{name}()") for name in called_methods(code) if name in methods]
        uses += [(fields[name], f".{name}") for name in SHARED_FIELD.findall(code) if name in fields]
        for owner, name in uses:
            if owner != module:
                found.setdefault((module, owner), set()).add(f"{path} uses {name}")
    return found


def cycle_errors(crate: Path) -> Iterator[str]:
    graph: graphlib.TopologicalSorter[str] = graphlib.TopologicalSorter()
    for module, used in dependencies(read_sources(crate)):
        graph.add(module, used)
    try:
        graph.prepare()
    except graphlib.CycleError as error:
        yield f"{crate} has a dependency cycle: {' <- '.join(error.args[1])}"


def command_order_errors(commands: Path, order: list[str]) -> Iterator[str]:
    """Checks that each of these CLI command modules only uses those that follow it."""
    for index, module in enumerate(order):
        for path, code in read_sources(commands / module).items():
            used = imported_names(module / path, code.replace("crate::commands::", "crate::"))
            yield from (f"{commands / module / path} must not use {name}" for name in used if name in order[:index])


def layer_errors(crate: Path, architecture: str) -> Iterator[str]:
    """Checks that each module only uses the modules that follow it in the "Service layers" table."""
    section = architecture.split("\n## Service layers\n")[1].split("\n## ")[0]
    order = ["lib", *re.findall(r"`(\w+)`", "".join(re.findall(r"^\|[^|]*\|([^|]*)\|", section, re.MULTILINE)))]
    sources = read_sources(crate)
    modules = {module_path(path)[0] for path in sources}
    yield from (f"add {crate / name} to the service layers in ARCHITECTURE.md" for name in modules - set(order))
    yield from (f"remove {name} from the service layers in ARCHITECTURE.md" for name in set(order) - modules)
    for (module, used), places in dependencies(sources).items():
        if module in order and used in order[: order.index(module)]:
            yield from (f"{crate}/{place}, but {used} is above {module} in ARCHITECTURE.md" for place in places)
