"""Records the snapshots. LLM_CONFIG_SERVER and LLM_CONFIG_CLI must point to the release's binaries."""

from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp

import manual
import names
import permissions
import release
import roles
from issuer import issuer_options
from launcher import Cluster, cli
from sdk_builds import node_package
from snapshot import Line, path, render


def save(suite: str, lines: Iterable[Line]) -> None:
    path(suite).write_text(f"# Recorded from {release.COMMIT} by `tests/compat/run --record`.\n{render(lines)}")


def record(scratch: Path) -> None:
    def directory() -> Path:
        return Path(mkdtemp(dir=scratch))

    tree = release.checkout(directory())
    save("names", names.shown_in_manual(tree, names.collect(tree, directory(), node_package(tree, directory()))))
    save("manual", manual.observe(tree, directory()))
    save("permissions", (line for line in permissions.observe(directory()) if line[1]))

    work = directory()
    with Cluster(work, *issuer_options(work), count=1, auth=True) as cluster:
        roles.Runner(cluster, cli()).check_roles_are_smallest()


if __name__ == "__main__":
    with TemporaryDirectory() as scratch:
        record(Path(scratch))
