"""Increments a counter with each released client, and checks that no acknowledged write is lost."""

import json
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event
from typing import NamedTuple

from company import Company
from launcher import until
from released import Application

# Takes a key, a value and the expected version, and returns the new version.
Write = Callable[[str, int, int], int]
# The pause leaves CPU time for the nodes that a test starts.
PAUSE_SECONDS = 0.03


class Acknowledged(NamedTuple):
    value: int
    version: int


class Load:
    """Each write expects the version of the previous one, so a lost or repeated write fails the next write."""

    def __init__(self, company: Company, applications: list[Application]) -> None:
        self._company = company
        self._applications = applications
        self._writes: dict[str, Write] = {f"counter-{app.sdk}": app.write for app in applications}
        self._writes["counter-cli"] = self._write_with_cli
        self._writers: list[Future[None]] = []
        self.counters = dict.fromkeys(self._writes, Acknowledged(0, 0))

    def _write_with_cli(self, key: str, value: int, version: int) -> int:
        options = f"--expected-version {version} --env production --timeout 60 --output json"
        return int(json.loads(self._company.run(f"set shop {key} {value} {options}"))["version"])

    def _increment(self, key: str, stop: Event) -> None:
        while not stop.wait(PAUSE_SECONDS):
            value, version = self.counters[key]
            self.counters[key] = Acknowledged(value + 1, self._writes[key](key, value + 1, version))

    @contextmanager
    def running(self) -> Iterator[None]:
        """Writes continuously. On exit, checks that every node has each counter's last write."""
        stop = Event()
        with ThreadPoolExecutor(len(self.counters)) as pool:
            self._writers = [pool.submit(self._increment, key, stop) for key in self.counters]
            try:
                yield
            finally:
                stop.set()
        for writer in self._writers:
            writer.result()
        for node in self._company.cluster.nodes:
            for key, acknowledged in self.counters.items():
                entry = self._company.get(node, f"configs/shop/{key}")
                assert (entry["value"], entry["version"]) == acknowledged, f"{key} on node {node.number}"

    def wait_for_progress(self) -> None:
        """Waits until every application's live config has ten more writes from each client."""
        expected = {key: counter.value + 10 for key, counter in self.counters.items()}

        def has_progressed() -> bool:
            for writer in self._writers:
                assert not writer.done(), writer.exception()
            served = [application.values() for application in self._applications]
            return all(values.get(key, 0) >= value for values in served for key, value in expected.items())

        until(has_progressed, "every client writes, and every application receives the writes")
