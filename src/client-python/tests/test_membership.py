"""Clients follow the cluster while its machines are replaced."""

from __future__ import annotations

import json
import math
import socket
import threading
import time
from typing import Any

import pytest

from llm_config import NotSent
from llm_config._nodes import LEARNED_MAX, Nodes

from . import fake
from .fake import TIMEOUT, Cluster, Node, Reply, Request, until


class Machines:
    """Adds membership signals and dead learners to a fake cluster."""

    def __init__(self, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
        self.cluster = cluster
        self.dead: list[Node] = []
        self.streams: list[socket.socket] = []
        #: Member list responses are delayed while this is clear.
        self.may_respond = threading.Event()
        self.may_respond.set()
        self.lists_built = 0
        stream = cluster._stream

        def record(*args: Any) -> None:
            self.streams.append(args[-1])
            stream(*args)

        monkeypatch.setattr(cluster, "_stream", record)
        cluster.bookmark_seconds = 10 * TIMEOUT
        cluster.script(self._respond)
        cluster.put("n", "k", 0)

    def _respond(self, request: Request) -> Reply | None:
        if any(node.id == request.node for node in self.dead):
            return fake.silence()
        if request.segments != ["cluster"]:
            return None
        members = [
            {"id": node.id, "http": node.address}
            | ({"role": "learner", "reachable": False} if node in self.dead else {})
            for node in self.cluster.members
        ]
        self.lists_built += 1
        self.may_respond.wait(TIMEOUT)
        return Reply(200, {"members": members, "leader_id": self.cluster.leader})

    def join(self) -> Node:
        node = self.cluster.add(len(self.cluster.nodes) + 1)
        self.cluster.members.append(node)
        return node

    def signal(self) -> None:
        # The watch drops a bookmark with an old revision, but must still act on its signal.
        data = json.dumps({"revision": 0, "members_changed": True})
        self.streams[-1].sendall(fake.chunked(f"event: bookmark\ndata: {data}\n\n".encode()))

    def connect(self, count: int = 3, **options: Any) -> Any:
        return self.cluster.connect(count, watch_silence=10 * TIMEOUT, **options)

    def deliver(self, live: Any, namespace: str = "n") -> None:
        assert live.wait_for_revision(self.cluster.put(namespace, "k", 1), TIMEOUT)

    def asked(self, resource: str) -> list[int]:
        return [each.node for each in self.cluster.requests if each.segments == [resource]]


@pytest.fixture
def machines(nodes: Cluster, monkeypatch: pytest.MonkeyPatch) -> Machines:
    return Machines(nodes, monkeypatch)


def learns(client: Any, node: Node) -> None:
    until(lambda: node.address in client._core.nodes.addresses(), "discovery")


@pytest.mark.parametrize(("kind", "pattern"), [("live", "t/a"), ("tenants", "t/*,n")])
def test_follows_replacement_of_every_machine(
    nodes: Cluster, machines: Machines, kind: str, pattern: str
) -> None:
    client = machines.connect()
    with getattr(client, kind)(pattern) as live:
        machines.deliver(live, "t/a")
        for old in list(nodes.nodes):
            new = machines.join()
            machines.signal()
            learns(client, new)
            old.stop()
            machines.dead.append(old)
            nodes.leader = new.id
            assert live.wait_for_revision(client.set("t/a", "k", new.id).revision, TIMEOUT)


def test_watch_asks_signaling_node_without_delaying_events(
    nodes: Cluster, machines: Machines, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("llm_config._core.DISCOVERY_TIMEOUT", TIMEOUT)
    client = machines.connect(attempt_timeout=TIMEOUT, timeout=10 * TIMEOUT)
    with client.watch("n", from_revision=1) as watch:
        next(watch)
        client.get("n", "k")
        new = machines.join()
        machines.may_respond.clear()
        machines.signal()
        assert nodes.put("n", "k", 1) == next(watch).revision
        until(lambda: machines.lists_built == 2, "the request")
        assert nodes.put("n", "k", 2) == next(watch).revision
        assert not nodes.requests[-1].has_reply
        machines.may_respond.set()
        learns(client, new)
        assert machines.asked("cluster")[1:] == machines.asked("watch")


def test_signals_during_discovery_are_merged_but_not_lost(machines: Machines) -> None:
    client = machines.connect()
    with client.live("n") as live:
        machines.deliver(live)
        machines.may_respond.clear()
        machines.signal()
        until(lambda: machines.lists_built == 2, "the request")
        new = machines.join()
        for _ in range(50):
            machines.signal()
        machines.deliver(live)
        machines.may_respond.set()
        learns(client, new)
        assert machines.lists_built < 25


def test_bookmark_triggers_periodic_discovery(nodes: Cluster, machines: Machines) -> None:
    nodes.bookmark_seconds = 0.05
    client = machines.connect(discovery_interval=0.2)
    with client.live("n") as live:
        machines.deliver(live)
        learns(client, machines.join())


def test_watch_failover_triggers_discovery(nodes: Cluster, machines: Machines) -> None:
    client = machines.connect(1)
    with client.live("n") as live:
        machines.deliver(live)
        new = machines.join()
        nodes.nodes[0].stop()
        learns(client, new)


def test_call_failover_triggers_discovery(nodes: Cluster, machines: Machines) -> None:
    client = machines.connect(1)
    client.get("n", "k")
    new = machines.join()
    nodes.nodes[0].stop()
    until(lambda: client.get("n", "k") and new.address in client._core.nodes.addresses(), "node 4")
    with client.live("n") as live:
        machines.deliver(live)


def test_writer_asks_old_leader_for_new_leader(nodes: Cluster, machines: Machines) -> None:
    client = machines.connect()
    client.set("n", "k", 1)
    machines.dead += nodes.nodes[1:]
    nodes.leader = machines.join().id
    nodes.requests.clear()
    client.set("n", "k", 2)
    client.set("n", "k", 3)
    assert [request.node for request in nodes.requests] == [1, 1, 4]


def test_discovery_is_rate_limited_during_outage(nodes: Cluster, machines: Machines) -> None:
    nodes.leader = None
    started_at = time.monotonic()
    with pytest.raises(NotSent):
        machines.connect().set("n", "k", 1, timeout=2)
    assert machines.lists_built <= 1 + time.monotonic() - started_at


def test_dead_endpoints_are_only_a_fallback(nodes: Cluster, machines: Machines) -> None:
    client = machines.connect()
    with client.live("n") as live:
        machines.deliver(live)
        survivor = nodes.nodes[machines.asked("watch")[0] - 1]
        machines.dead += [node for node in nodes.nodes if node is not survivor]
        new = machines.join()
        machines.signal()
        learns(client, new)
    nodes.requests.clear()
    nodes.reports.clear()
    for _ in range(4):
        with client.live("n"):
            until(lambda: nodes.reports and nodes.reports[-1].method == "PUT", "a report")
    assert {each.node for each in nodes.requests + nodes.reports} <= {survivor.id, new.id}
    machines.dead.clear()
    survivor.stop()
    new.stop()
    assert client.get("n", "k").value == 1


@pytest.mark.parametrize("is_denied", [True, False])
def test_no_early_discovery_if_denied_or_turned_off(is_denied: bool) -> None:
    nodes = Nodes(["a:1"], False, 60 if is_denied else 86_400)
    nodes.discovered([(1, "a:1")], 1)
    if is_denied:
        nodes.discovery_denied()
    nodes.members_changed(nodes.pick(False))
    nodes.attempt_failed()
    assert nodes.next_discovery() is None
    assert nodes.start_discovery(False) is None


def test_dead_learners_do_not_crowd_out_live_members() -> None:
    nodes = Nodes(["n0:1"], False, 60)
    members = [(n, f"n{n}:1") for n in range(41)]
    nodes.discovered(members[:40], None)
    nodes.discovered(members, None, dead_ids=range(40))
    assert len(nodes.all()) == 1 + LEARNED_MAX
    assert {nodes.pick(False).address for _ in range(20)} == {"n40:1"}
    nodes.discovered(members[40:], None)
    assert nodes.addresses() == ["n0:1", "n40:1"]
    assert nodes.pick(False).address == "n40:1"


def test_late_response_does_not_replace_newer_list() -> None:
    nodes = Nodes(["a:1"], False, 60)
    nodes.discovered([(3, "new:1")], None, sent_at=2)
    nodes.discovered([(2, "old:1")], None, sent_at=1)
    assert nodes.addresses() == ["a:1", "new:1"]


@pytest.mark.parametrize("is_proxy", [True, False])
def test_unlisted_endpoint_is_avoided_only_if_members_are_reachable(is_proxy: bool) -> None:
    nodes = Nodes(["name:1"], False, 60)
    endpoint = nodes.pick(False)
    nodes.responded(endpoint, 1, 2)
    members = [(1, "a:1"), (2, "b:1")]
    nodes.discovered(members, 2)
    if not is_proxy:
        nodes.responded(nodes.pick(True), 2, 2)
    nodes.silent(endpoint)
    nodes.attempt_failed()
    assert (nodes.start_discovery(False) is None) == is_proxy
    nodes.discovered(members, 2, dead_ids=[1])
    endpoint.suspect_until = 0
    assert (nodes.pick(False) is endpoint) == is_proxy


def test_proxy_that_closed_a_watch_still_gets_other_clients_requests() -> None:
    nodes = Nodes(["proxy:1"], False, 60)
    proxy = nodes.pick(False)
    nodes.responded(proxy, 1, 2)
    nodes.discovered([(1, "a:1"), (2, "b:1")], 2)
    nodes.silent(proxy)
    proxy.suspect_until = math.inf
    assert nodes.pick(False, own_failures=set()) is proxy
    assert nodes.pick(False, own_failures={proxy}) is not proxy
