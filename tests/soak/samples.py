"""Samples the resource usage of the nodes and the applications, and appends it to samples.csv."""

import csv
import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from .applications import Application
from .cluster import SoakCluster

MIB = 1 << 20


class Sample(NamedTuple):
    seconds: int
    process: str
    pid: int
    cpu_seconds: float
    memory_mib: float
    descriptors: int
    disk_mib: float | None


def disk_mib(directory: Path) -> float:
    """Returns the allocated size of a directory. Snapshots consist of hard links, so each inode counts once."""
    blocks = {}
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):
                status = Path(parent, name).stat()
                blocks[status.st_ino] = status.st_blocks
    return round(sum(blocks.values()) * 512 / MIB, 2)


def measure(seconds: float, name: str, pid: int, data: Path | None = None) -> Sample:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    user_ticks, system_ticks, resident_pages = (int(fields[index]) for index in (11, 12, 21))
    return Sample(
        seconds=round(seconds),
        process=name,
        pid=pid,
        cpu_seconds=(user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK"),
        memory_mib=round(resident_pages * os.sysconf("SC_PAGE_SIZE") / MIB, 2),
        descriptors=len(os.listdir(f"/proc/{pid}/fd")),
        disk_mib=disk_mib(data) if data else None,
    )


class Sampler:
    def __init__(self, cluster: SoakCluster, applications: Sequence[Application]) -> None:
        self._cluster, self._applications = cluster, applications
        self.samples: list[Sample] = []
        self._append([Sample._fields])

    def sample(self, seconds: float) -> None:
        samples = []
        with self._cluster.fault_lock:
            for node in self._cluster.healthy_nodes():
                assert node.runs(), f"node {node.number} exited; see {node.log.name}"
                samples.append(measure(seconds, node.data.name, node.pid, node.data))
        samples += [measure(seconds, application.name, application.process.pid) for application in self._applications]
        self.samples += samples
        self._append(samples)

    def _append(self, rows: Iterable[Sequence[object]]) -> None:
        with (self._cluster.directory / "samples.csv").open("a", newline="") as file:
            csv.writer(file, lineterminator="\n").writerows(rows)
