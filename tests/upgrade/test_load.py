"""Upgrades three nodes, one at a time, while the last release's CLI writes and its SDKs watch."""

import json
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

import released
from company import EDITOR, VIEWER, Company, jwt
from launcher import server, until
from rolling import check_states_match, restart, wait_for_new_format

USERS = [f"user-{number}" for number in range(200)]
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


def test_upgrade_under_load_loses_nothing(company: Company) -> None:
    cluster, run = company.cluster, company.run
    (cluster.directory / "new.json").write_text('"new"')
    for line in (
        "set lab key 1",
        "set lab key 1 --env production",
        "set vault api-key sk-before-the-upgrade --string --secret",
        'set shop model "old" --env production',
        "rollout start shop model new.json --steps 50,100 --env production",
        "token create ben --subject ben@example.com --role viewer",
    ):
        run(line)
    proposal = run("set shop limit 1 --env production --propose why", jwt("carol"))
    token = run("token create app --role viewer")
    released.build_applications(cluster.directory)
    counts = dict.fromkeys(COUNTERS, 0)

    with released.applications(cluster.directory, cluster, token) as applications:

        def models() -> list[list[str]]:
            return [[values["model"] for values in app.values_for(USERS).values()] for app in applications]

        before = models()
        assert set(before[0]) == {"old", "new"}
        with writers(company, counts) as wait_for_writes:
            wait_for_writes()
            leader = cluster.leader()
            for node in sorted(cluster.nodes, key=lambda node: node is not leader):
                restart(node, server())
                wait_for_writes()
                assert models() == before
                assert "sk-before-the-upgrade" in run("get vault api-key --reveal")
                company.check_access({jwt("ada"): EDITOR, jwt("ben"): VIEWER})
            wait_for_new_format(cluster)
            wait_for_writes()

        # The version equals the value only if every acknowledged write was applied exactly once.
        for node in cluster.nodes:
            for key, count in counts.items():
                entry = company.get(node, f"configs/shop/{key}")
                assert (entry["value"], entry["version"]) == (count, count), f"{key} on node {node.number}"
        run(f"change approve shop {proposal} --env production", jwt("ada"))
        run("rollout promote shop model --env production")
        expected = counts | {"limit": 1, "model": "new"}
        until(
            lambda: all(app.values_for(USERS) == dict.fromkeys(USERS, expected) for app in applications),
            f"the released SDKs serve {json.dumps(expected)}",
        )
    check_states_match(cluster, leader)
