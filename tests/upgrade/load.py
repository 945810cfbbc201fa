"""Writes counters with the released CLI, and checks that no write is lost."""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

from company import Company
from launcher import until

COUNTERS = [f"counter-{number}" for number in range(4)]


@contextmanager
def writers(company: Company, counts: dict[str, int]) -> Iterator[Callable[[], None]]:
    """Increments each counter continuously. Yields a function that waits for 20 more writes to each."""
    stop = Event()

    def write(key: str) -> None:
        while not stop.is_set():
            company.run(f"set shop {key} {counts[key] + 1} --env production")
            counts[key] += 1

    def wait_for_writes() -> None:
        before = dict(counts)

        def has_progressed() -> bool:
            for writer in running:
                assert not writer.done(), writer.exception()
            return all(counts[key] >= before[key] + 20 for key in counts)

        until(has_progressed, "every writer makes progress")

    with ThreadPoolExecutor(len(counts)) as pool:
        running = [pool.submit(write, key) for key in counts]
        try:
            yield wait_for_writes
        finally:
            stop.set()
    for writer in running:
        writer.result()


def check_counters(company: Company, counts: dict[str, int]) -> None:
    # The version equals the value only if every acknowledged write was applied exactly once.
    for node in company.cluster.nodes:
        for key, count in counts.items():
            entry = company.get(node, f"configs/shop/{key}")
            assert (entry["value"], entry["version"]) == (count, count), f"{key} on node {node.number}"
