"""What a suite of CLI commands runs against. `tests/upgrade` passes mixed clusters and released CLIs."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from launcher import Cluster, cli


class Target(NamedTuple):
    # Takes the directory, the server options and `auth`, like `Cluster`.
    cluster: Callable[..., Cluster]
    cli: Path


def single_node() -> Target:
    return Target(partial(Cluster, count=1), cli())
