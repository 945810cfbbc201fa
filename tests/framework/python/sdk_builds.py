"""Prepares the Rust and Node SDKs for the applications that a test builds."""

import filecmp
import json
import shutil
from pathlib import Path

from launcher import run, server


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


def node_package(tree: Path, work: Path) -> Path:
    """Builds the Node SDK and installs it in `work/node_modules`."""
    package = work / "node_modules/llm-config-client"
    run("tsc", "--project", tree / "src/client-node", "--outDir", package / "dist")
    shutil.copy(tree / "src/client-node/package.json", package)
    return package
