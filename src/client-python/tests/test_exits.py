"""Tests for what a process reports when it ends. Each test runs a script in a new interpreter."""

from __future__ import annotations

import signal
import subprocess
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from .fake import TIMEOUT, Cluster, silence
from .test_track import candidate_counts, start_guarded_rollout

PRELUDE = """
import asyncio, multiprocessing, os, signal, sys, threading, time, trio
from concurrent.futures import ProcessPoolExecutor
from llm_config import AsyncClient, AsyncLiveConfig, Client, LiveConfig, LiveTenants

def new():
    return LiveConfig(Client(sys.argv[1]), "n")

def new_async():
    return AsyncLiveConfig(AsyncClient(sys.argv[1]), "n")

def use(live, *tenant):
    with live.track(*tenant, "k", "ada") as snapshot:
        _ = snapshot.values
        return live

def terminate():
    os.kill(os.getpid(), signal.SIGTERM)

def wait_until(condition):
    while not condition():
        time.sleep(0.005)

async def run_async(end):
    live = use(await new_async().start())
    end()
    return live
"""

Run = Callable[[str], "subprocess.CompletedProcess[str]"]


@pytest.fixture
def run(cluster: Cluster, tmp_path: Path) -> Run:
    def run(script: str) -> subprocess.CompletedProcess[str]:
        file = tmp_path / "script.py"
        file.write_text(PRELUDE + textwrap.dedent(script))
        command = [sys.executable, str(file), cluster.endpoints[0]]
        return subprocess.run(command, capture_output=True, text=True, timeout=2 * TIMEOUT)

    return run


def endings(cluster: Cluster) -> list[tuple[Any, bool]]:
    """Returns each client's last `exit`, and whether it has deregistered afterward."""
    clients: dict[str, tuple[Any, bool]] = {}
    for report in cluster.reports:
        if report.method == "PUT":
            clients[report.path] = report.json().get("exit"), False
        else:
            clients[report.path] = clients[report.path][0], True
    return list(clients.values())


@pytest.mark.parametrize(
    ("script", "code", "exit_kind"),
    [
        ("live = use(new().start())", 0, "expected"),
        ("use(new().start())", 0, "expected"),
        ("live = use(new().start()); 1 / 0", 1, "crash"),
        ("with new() as live: use(live); 1 / 0", 1, "crash"),
        ("with new() as live: use(live); sys.exit(0)", 0, "expected"),
        ("live = use(new().start()); raise KeyboardInterrupt", -signal.SIGINT, "expected"),
        ("live = use(new().start()); terminate()", -signal.SIGTERM, "expected"),
        (
            "live = use(LiveTenants(Client(sys.argv[1]), 't/*,n').start(), 'x'); terminate()",
            -signal.SIGTERM,
            "expected",
        ),
        ("asyncio.run(run_async(int))", 0, "expected"),
        ("asyncio.run(run_async(lambda: 1 / 0))", 1, "crash"),
        ("asyncio.run(run_async(terminate))", -signal.SIGTERM, "expected"),
        ("trio.run(run_async, int)", 0, "expected"),
        ("trio.run(run_async, terminate)", -signal.SIGTERM, "expected"),
        ("live = asyncio.new_event_loop().run_until_complete(run_async(int))", 0, "expected"),
        ("asyncio.new_event_loop().run_until_complete(run_async(lambda: 1 / 0))", 1, "crash"),
    ],
)
def test_ending(cluster: Cluster, run: Run, script: str, code: int, exit_kind: str) -> None:
    start_guarded_rollout(cluster)
    done = run(script)
    assert done.returncode == code, done.stderr
    assert endings(cluster) == [(exit_kind, True)]
    assert candidate_counts(cluster) == (1, 0)


@pytest.mark.parametrize(
    "setup",
    [
        "signal.signal(signal.SIGTERM, handle); live = use(new().start())",
        "live = new().start(); signal.signal(signal.SIGTERM, handle); use(live)",
        "live = new().start(); previous = signal.signal(signal.SIGTERM, handle); use(live)",
    ],
)
def test_application_handler_runs_once_and_decides(cluster: Cluster, run: Run, setup: str) -> None:
    start_guarded_rollout(cluster)
    cluster.guarded_interval_ms = 1000
    done = run(f"""
        previous = None

        def handle(*arguments):
            print("handled", flush=True)
            if callable(previous):
                previous(*arguments)

        {setup}
        terminate()
        attempts = live._report_attempts
        wait_until(lambda: live._report_attempts > attempts + 1)
        os._exit(0)
    """)
    assert (done.returncode, done.stdout, done.stderr) == (0, "handled\n", "")
    assert endings(cluster) == [("expected", False)]


@pytest.mark.parametrize(
    ("is_guarded", "setup"),
    [
        (False, ""),
        (True, "signal.signal(signal.SIGTERM, signal.SIG_IGN)"),
        (True, "import faulthandler; faulthandler.register(signal.SIGTERM)"),
    ],
)
def test_handler_is_not_installed(cluster: Cluster, run: Run, is_guarded: bool, setup: str) -> None:
    if is_guarded:
        start_guarded_rollout(cluster)
    done = run(f"""
        {setup}
        live = use(new().start())
        assert not callable(signal.getsignal(signal.SIGTERM))
    """)
    assert done.returncode == 0, done.stderr


def test_sigterm_does_not_wait_for_an_unresponsive_node(cluster: Cluster, run: Run) -> None:
    start_guarded_rollout(cluster)
    cluster.report_script = lambda report: silence() if b"expected" in report.body else None
    done = run("live = new().start(); signal.alarm(10); terminate()")
    assert done.returncode == -signal.SIGTERM


def test_close_during_sigterm_does_not_register_again(cluster: Cluster, run: Run) -> None:
    start_guarded_rollout(cluster)
    done = run("""
        live = use(new().start())
        kill = os.kill

        def close_and_kill(*arguments):
            live.close()
            kill(*arguments)

        # The handler calls `os.kill` after it has deregistered.
        os.kill = close_and_kill
        kill(os.getpid(), signal.SIGTERM)
    """)
    assert done.returncode == -signal.SIGTERM, done.stderr
    methods = [report.method for report in cluster.reports]
    assert methods[methods.index("DELETE") :] == ["DELETE"]
    assert endings(cluster) == [("expected", True)]
    assert candidate_counts(cluster) == (1, 0)


def test_child_can_be_terminated_immediately(cluster: Cluster, run: Run) -> None:
    start_guarded_rollout(cluster)
    done = run("""
        live = new().start()
        for _ in range(20):
            child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[600])
            child.start()
            child.terminate()
            child.join()
            assert child.exitcode == -signal.SIGTERM
    """)
    assert done.returncode == 0, done.stderr


CHILDREN = """
    def work(end=int):
        global live
        live = globals().get("live") or new().start()
        attempts = {attempts}
        use(live)
        wait_until(lambda: live._report_attempts > attempts)
        end()

    def crash():
        1 / 0

    if __name__ == "__main__":
        context = multiprocessing.get_context("{method}")
        live = new().start()
        wait_until(lambda: live._report_attempts)
"""


def children_script(method: str, main: str) -> str:
    # A forked child inherits the parent's number of reports.
    script = CHILDREN.format(method=method, attempts=int(method == "fork"))
    return textwrap.dedent(script) + textwrap.indent(textwrap.dedent(main), "    ")


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_executor_children_deregister(cluster: Cluster, run: Run, method: str) -> None:
    cluster.put("n", "k", 1)
    main = "with ProcessPoolExecutor(1, context) as pool: pool.submit(work).result()"
    done = run(children_script(method, main))
    assert (done.returncode, done.stderr) == (0, "")
    assert endings(cluster) == [(None, True)] * 2


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_terminated_pool_worker_reports_its_exit(cluster: Cluster, run: Run, method: str) -> None:
    start_guarded_rollout(cluster)
    main = """
        with context.Pool(1) as pool:
            pool.apply(work)
            pool.apply_async(time.sleep, [600])
    """
    done = run(children_script(method, main))
    assert done.returncode == 0, done.stderr
    assert endings(cluster) == [("expected", True)] * 2
    assert candidate_counts(cluster) == (1, 0)


def test_child_process_reports_its_crash(cluster: Cluster, run: Run) -> None:
    start_guarded_rollout(cluster)
    run(children_script("fork", "context.Process(target=work, args=[crash]).start()"))
    # Later versions of Python handle the exception before they run any exit hook.
    exit_kinds = ["crash"] if sys.version_info < (3, 12) else ["crash", "expected"]
    assert endings(cluster)[1] in [(exit_kind, True) for exit_kind in exit_kinds]


def test_pool_worker_is_not_listed_before_its_first_read(cluster: Cluster, run: Run) -> None:
    cluster.put("n", "k", 1)
    done = run("""
        def wait_for_watch():
            wait_until(lambda: live._updater._loop.process == os.getpid())
            wait_until(lambda: live._updater._syncing_since is None)

        live = new().start()
        wait_until(lambda: live._report_attempts)
        with multiprocessing.get_context("fork").Pool(1) as pool:
            pool.apply(wait_for_watch)
    """)
    assert done.returncode == 0, done.stderr
    assert endings(cluster) == [(None, True)]


def test_threads_of_a_child_get_updates_until_they_end(cluster: Cluster, run: Run) -> None:
    cluster.put("n", "k", 1)
    done = run("""
        def outlive_function():
            threading.main_thread().join()
            print(live.wait_for_revision(Client(sys.argv[1]).set("n", "k", 2).revision, 20), flush=True)

        live = new().start()
        start_thread = lambda: threading.Thread(target=outlive_function).start()
        child = multiprocessing.get_context("fork").Process(target=start_thread)
        child.start()
        child.join()
    """)
    assert (done.stdout, done.stderr) == ("True\n", "")
    assert all(has_left for _, has_left in endings(cluster))
