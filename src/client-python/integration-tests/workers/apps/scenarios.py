"""Short programs that check themselves. The argument is the name of the function to run."""

from __future__ import annotations

import asyncio
import gc
import importlib
import logging
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import gevent
import pytest
from launcher import TIMEOUT, until

from llm_config import Client, InvalidArgument, LiveConfig, LiveTenants, LlmConfigError

NAMESPACE = os.environ["NAMESPACE"]
NODE_PID = int(os.environ["NODE_PID"])

# The default timeout would end a flush to a frozen node early, during the TLS handshake.
client = Client(replace(Client().options, connect_timeout=TIMEOUT))


def new_config(**options: Any) -> LiveConfig[Any]:
    return LiveConfig(client, NAMESPACE, **options)


def set_model(model: str) -> int:
    return client.set(NAMESPACE, "model", model).revision


def with_frozen_node(call: Callable[[], object]) -> object:
    """Runs a call that needs the node. The node only resumes if other greenlets can run."""
    os.kill(NODE_PID, signal.SIGSTOP)
    resume = gevent.spawn(os.kill, NODE_PID, signal.SIGCONT)
    result = call()
    assert resume.dead
    return result


def waits_do_not_block_greenlets() -> None:
    live = new_config()
    with_frozen_node(live.start)
    assert with_frozen_node(lambda: live.refresh(max_age=0, timeout=TIMEOUT))
    assert not live.wait_for_revision(live.revision + 1000, 0.01)
    with pytest.raises(gevent.Timeout), gevent.Timeout(0.01):
        live.wait_for_revision(live.revision + 1000, TIMEOUT)
    write = gevent.spawn(set_model, "large")
    assert live.wait_for_revision(live.revision + 1, TIMEOUT)
    write.get()
    with_frozen_node(live.close)


def slow_parse_does_not_block_greenlets() -> None:
    steps = []

    def parse(values: Any) -> Any:
        if values["model"] == "large":
            steps.append("parsing")
            until(lambda: "resumed" in steps, "another greenlet runs")
        return values["model"]

    with LiveTenants(client, f"tenants/*,{NAMESPACE}", parse=parse) as tenants:
        set_model("large")
        until(lambda: steps, "the background thread holds the lock")
        gevent.spawn(steps.append, "resumed")
        assert tenants.value("acme") == "large"


def callbacks_can_use_application_sockets() -> None:
    seen = []

    def read(_: object) -> None:
        assert gevent.get_hub().main_hub
        seen.append(client.get(NAMESPACE, "model").value)

    set_model("1")
    with new_config(parse=lambda values: int(values["model"]), on_change=read, on_error=read):
        set_model("invalid")
        until(lambda: seen == ["1", "invalid"], "both callbacks")


def application_connection() -> Callable[[str], str]:
    """Returns a function that makes a round trip on a socket of the calling thread."""
    near, far = socket.socketpair()

    def echo() -> None:
        while data := far.recv(100):
            far.sendall(data)

    def query(text: str) -> str:
        with lock:
            near.sendall(text.encode())
            return near.recv(100).decode()

    lock = threading.Lock()
    gevent.spawn(echo)
    return query


def log_handlers_can_use_application_sockets() -> None:
    query = application_connection()
    loggers: list[str] = []

    class DatabaseHandler(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            assert gevent.get_hub().main_hub
            loggers.append(query(record.name))

    set_model("1")
    logging.basicConfig(handlers=[DatabaseHandler()], level=logging.INFO)
    with new_config(parse=lambda values: int(values["model"])) as live:
        until(lambda: "httpx" in loggers, "a request is logged")
        set_model("invalid")
        until(lambda: "llm_config" in loggers, "the warning is logged")
        set_model("2")
        until(lambda: live.value == 2, "the next update")


def parse_can_use_application_sockets() -> None:
    query = application_connection()

    @dataclass
    class Settings:
        model: str

        def __post_init__(self) -> None:
            self.model = query(self.model).upper()

    client.set(f"{NAMESPACE}-tenants/acme", "model", "own")
    pattern = f"{NAMESPACE}-tenants/*,{NAMESPACE}"
    with (
        new_config(parse=lambda values: query(values["model"]), cache_file="cache") as live,
        LiveTenants(client, pattern, parse=Settings) as tenants,
    ):
        assert (live.value, tenants.value("acme").model) == ("small", "OWN")
        set_model("large")
        client.set(f"{NAMESPACE}-tenants/acme", "model", "new")
        client.start_rollout(NAMESPACE, "model", "candidate", steps=[99.99, 100])
        until(lambda: live.value_for("ada") == "candidate", "the candidate is served")
        until(lambda: tenants.value_for("other", "ada").model == "CANDIDATE", "tenants get it")
        assert (live.value, tenants.value("acme").model) == ("large", "NEW")
        assert (live.last_error, tenants.errors()) == (None, {})


def parse_can_refresh_and_close_its_config() -> None:
    results: list[object] = []

    def parse(values: Any) -> Any:
        if values["model"] == "large" and not results:
            results.append(tenants.refresh(max_age=0, timeout=0.01))
            tenants.close()
            results.append("closed")
        return values["model"]

    tenants = LiveTenants(client, f"tenants/*,{NAMESPACE}", parse=parse).start()
    set_model("large")
    until(lambda: results == [False, "closed"], "`close` returns early", timeout=8)


def parse_can_read_its_config() -> None:
    def parse(values: Any) -> Any:
        if values["model"] == "burst" and not revisions:
            # The second change makes the background thread parse the first one with its lock held.
            revisions.extend(client.set(tenant, "model", model).revision for model in ("a", "b"))
        if values["model"] == "a":
            assert tenants.names() == ["acme"]
        return values["model"]

    revisions: list[int] = []
    tenant = f"{NAMESPACE}-tenants/acme"
    with LiveTenants(client, f"{NAMESPACE}-tenants/*,{NAMESPACE}", parse=parse) as tenants:
        assert tenants.refresh(max_age=0, timeout=TIMEOUT)
        set_model("burst")
        until(lambda: len(revisions) == 2, "the burst is written")
        assert tenants.wait_for_revision(revisions[-1], 8)
        assert tenants.value("acme") == "b"


def greenlets_can_refresh_and_close_during_parse() -> None:
    steps = []

    def parse(values: Any) -> Any:
        if values["model"] != "small":
            steps.append(f"parsing {values['model']}")
            until(lambda: f"finish {values['model']}" in steps, "another greenlet runs")
        return values["model"]

    live = new_config(parse=parse).start()
    for model, call in ("medium", partial(live.refresh, max_age=0)), ("large", live.close):
        set_model(model)
        until(partial(steps.count, f"parsing {model}"), "`parse` waits")
        caller = gevent.spawn(call)
        gevent.spawn(steps.append, f"finish {model}")
        assert caller.get(timeout=8) is not False
        assert live.value == model


def forked_child_parses_its_own_updates() -> None:
    def parse(values: Any) -> Any:
        assert gevent.get_hub().main_hub
        return values["model"], os.getpid()

    with new_config(parse=parse) as live:
        if (child := os.fork()) == 0:
            until(lambda: live.value == ("large", os.getpid()), "the child is updated")
            os._exit(0)
        assert live.wait_for_revision(set_model("large"), TIMEOUT)
        assert os.waitpid(child, 0)[1] == 0


def parse_runs_if_sleep_is_not_patched() -> None:
    # `patch_all(time=False)` has the same effect.
    time.sleep = gevent.monkey.get_original("time", "sleep")
    with new_config(parse=dict) as live:
        assert live.wait_for_revision(set_model("large"), TIMEOUT)


def callback_can_close_config() -> None:
    closed: list[bool] = []

    def close(snapshot: Any) -> None:
        if snapshot.values["model"] == "large":
            live.close()
            closed.append(True)

    live = new_config(on_change=close).start()
    set_model("large")
    until(lambda: closed, "`close` returns before its timeout", timeout=8)


def start_raises_errors() -> None:
    with pytest.raises(InvalidArgument):
        LiveConfig(client, "not a namespace").start()


def starts_from_cache_file() -> None:
    with new_config(cache_file="cache"):
        set_model("large")
        until(lambda: "large" in Path("cache").read_text(), "the cache file is written")
    os.kill(NODE_PID, signal.SIGSTOP)
    with new_config(cache_file="cache", start_timeout=0.1) as live:
        assert live.values["model"] == "large"
        os.kill(NODE_PID, signal.SIGCONT)
        assert live.wait_for_revision(set_model("medium"), TIMEOUT)


def subprocess_does_not_disturb_config() -> None:
    # gevent's `subprocess` runs Python's fork hooks.
    with new_config() as live:
        subprocess.run(["true"], check=True)
        assert live.wait_for_revision(set_model("large"), TIMEOUT)


def background_threads_import_nothing() -> None:
    imported = set()

    class Finder:
        def find_spec(self, name: str, *_: object) -> None:
            if not gevent.get_hub().main_hub:
                imported.add(name)

    sys.meta_path.insert(0, Finder())
    configs = [new_config(cache_file=f"cache-{number}") for number in range(4)]
    gevent.joinall([gevent.spawn(live.start) for live in configs], raise_error=True)
    revision = set_model("large")
    for live in configs:
        assert live.wait_for_revision(revision, TIMEOUT)
        live.close()
    assert not imported, imported


def plain_threads_import_nothing() -> None:
    # A child that is forked during an import inherits the module's lock, and its thread hangs.
    imported = set()

    class Finder:
        def find_spec(self, name: str, *_: object) -> None:
            if threading.current_thread() is not threading.main_thread():
                imported.add(name)

    sys.meta_path.insert(0, Finder())
    with new_config(cache_file="cache") as live:
        assert live.wait_for_revision(set_model("large"), TIMEOUT)
    assert not imported, imported


def close_releases_resources() -> None:
    def count() -> int:
        gc.collect()
        return len(os.listdir("/proc/self/fd")) + len(os.listdir("/proc/self/task"))

    new_config().start().close()
    before = count()
    for _ in range(5):
        new_config(cache_file="cache").start().close()
    until(lambda: count() <= before, "files are closed and threads have exited", timeout=10)


def close_releases_hubs_and_loops() -> None:
    def count() -> int:
        gc.collect()
        kinds = gevent.hub.Hub, asyncio.AbstractEventLoop
        return sum(isinstance(each, kinds) for each in gc.get_objects())

    new_config().start().close()
    before = count()
    for _ in range(5):
        new_config(cache_file="cache").start().close()
    # greenlet only frees the state of an exited thread when another thread exits.
    until(lambda: count() <= before + 1, "hubs and loops are collected", timeout=10)


def track_and_terminate() -> None:
    live = new_config().start()
    with live.track("limit", "ada") as snapshot:
        assert snapshot.values["limit"] == 2
    # Under gevent, the signal arrives while the hub is running.
    subprocess.Popen(["sh", "-c", f"kill {os.getpid()}"])
    time.sleep(TIMEOUT)


def track_and_terminate_during_import() -> None:
    class Finder:
        """Python calls a finder with the import lock held, which blocks imports in other threads."""

        def find_spec(self, name: str, *_: object) -> None:
            if name == "slow_module":
                os.kill(os.getpid(), signal.SIGTERM)
                time.sleep(TIMEOUT)

    live = new_config().start()
    with live.track("limit", "ada") as snapshot:
        assert snapshot.values["limit"] == 2
    sys.meta_path.insert(0, Finder())
    importlib.import_module("slow_module")


def fail_to_render(freeze_node: bool = False) -> LiveConfig[Any]:
    prompt = {"model": "small", "messages": [{"role": "user", "content": "{{question}}"}]}
    client.set(NAMESPACE, "prompt/support", prompt)
    live = new_config().start()
    # After a round trip, the first report is already built and cannot include the failure.
    assert live.refresh(max_age=0, timeout=TIMEOUT)
    if freeze_node:
        os.kill(NODE_PID, signal.SIGSTOP)
    with pytest.raises(LlmConfigError):
        live.prompt("prompt/support").request()
    return live


def fail_to_render_with_frozen_node() -> LiveConfig[Any]:
    live = fail_to_render(freeze_node=True)
    Path("finished-at").write_text(str(time.monotonic()))
    return live


# A returned live config stays open until the interpreter exits.
returned = globals()[sys.argv[1]]()
