"""Runs the programs that check their own results: a release's SDK examples, and those in `applications`."""

import shutil
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from accepted import Failure
from launcher import Cluster
from server_surface import run

APPLICATIONS = Path(__file__).with_name("applications")


def credentials(cluster: Cluster) -> dict[str, str]:
    return {"LLM_CONFIG_ENDPOINTS": ",".join(cluster.endpoints), "LLM_CONFIG_TOKEN": cluster.token}


def sources(tree: Path) -> list[Path]:
    found = [*tree.glob("src/client/examples/*.rs"), *tree.glob("src/client-python/examples/*.py")]
    assert {source.suffix for source in found} == {".rs", ".py"}
    # LiteLLM is too large for this test environment, and evaluate.py needs proposals to evaluate.
    return [source for source in found if "\nfrom litellm" not in source.read_text() and source.name != "evaluate.py"]


def failures(tree: Path, sdk_tree: Path, build: Callable[[Path], Path], cluster: Cluster, work: Path) -> list[Failure]:
    """Runs the examples in `tree`. Python's SDK comes from `sdk_tree`, and `build` returns a Rust example's binary."""
    variables = credentials(cluster) | {"PYTHONPATH": str(sdk_tree / "src/client-python")}

    def run_example(source: Path) -> Failure | None:
        command: list[str | Path] = [build(source)] if source.suffix == ".rs" else [sys.executable, source]
        try:
            assert run(*command, cwd=work, **variables).strip(), "printed nothing"
        except AssertionError as error:
            return Failure(source.name, str(error))
        return None

    with ThreadPoolExecutor(4) as pool:
        return [failure for failure in pool.map(run_example, sources(tree)) if failure]


def check_watch(sdk_tree: Path, node_package: Path, cluster: Cluster, work: Path, prefix: str) -> None:
    """Changes and watches the entry `model`, which must exist in `PREFIX-python` and `PREFIX-node`."""
    directory = shutil.copytree(APPLICATIONS, work / prefix)
    (directory / "node_modules").symlink_to(node_package.parent)
    variables = credentials(cluster) | {"PYTHONPATH": str(sdk_tree / "src/client-python")}
    assert run(sys.executable, "watch.py", f"{prefix}-python", cwd=directory, **variables) == "new\n"
    assert run("node", "watch.mjs", f"{prefix}-node", cwd=directory, **variables) == "new\n"
