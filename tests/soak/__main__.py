"""Runs the soak test. Exits with 0 if it passed, 1 if it failed, and 3 if it was too short to judge leveling."""

import argparse
import logging
import math
import os
import random
import signal
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from . import applications
from .changes import LAYERS, Changes
from .cluster import SoakCluster
from .faults import Injector
from .ledger import WRITES_PER_SECOND, Ledger
from .leveling import trends
from .maintenance import Maintenance
from .prometheus import Prometheus
from .samples import Sampler
from .schedule import Schedule
from .summary import Verdict, summarize


def positive_number(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise argparse.ArgumentTypeError(f"expected a positive number, found {text}")
    return float(text)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/soak/run", description=__doc__)
    out = Path(os.environ["CARGO_TARGET_DIR"], "soak-runs", time.strftime("%Y%m%d-%H%M%S"))
    add = parser.add_argument
    add("--minutes", type=positive_number, default=60, help="duration of the load (default: 60)")
    add("--fault-seconds", type=positive_number, default=170, help="interval between faults (default: 170)")
    add("--seed", type=int, default=random.randrange(1 << 32), help="seed for the faults (default: random)")
    add("--out", type=Path, default=out, help=f"new directory for samples, logs and data (default: in {out.parent})")
    add(
        "--rust-application",
        type=Path,
        help="prebuilt sdks/live.rs; required if the server is not in a Cargo target directory",
    )
    options = parser.parse_args()
    options.out = options.out.resolve()
    if options.out.exists():
        parser.error(f"{options.out} already exists; pass a new directory to --out")
    return options


def soak(options: argparse.Namespace, stack: ExitStack) -> tuple[Verdict, list[str]]:
    commands = applications.build(options.out, options.rust_application)
    cluster = stack.enter_context(SoakCluster(options.out))
    prometheus = Prometheus(cluster)
    prometheus.start()
    stack.callback(prometheus.stop)
    ledger, changes = Ledger(cluster), Changes(cluster)
    maintenance = Maintenance(cluster, ledger)
    clients = stack.enter_context(applications.running(commands, cluster, LAYERS))
    sampler = Sampler(cluster, clients)
    prometheus.wait_until_monitoring()

    logging.info("running the load for %g minutes", options.minutes)
    schedule = Schedule()
    injector = Injector(cluster, schedule, options.seed, options.fault_seconds)
    schedule.run(
        options.minutes * 60,
        [
            (1 / WRITES_PER_SECOND, ledger.write),
            (1, lambda: changes.step(clients)),
            (5, lambda: sampler.sample(schedule.elapsed())),
            (5, lambda: prometheus.poll(schedule.elapsed())),
            (40, maintenance.run),
            (options.fault_seconds, injector.inject),
        ],
    )
    seconds = schedule.elapsed()
    if not schedule.failures:
        with schedule.recording_failure():
            changes.step(clients)
            maintenance.run()
            cluster.kill()
            maintenance.verify_scheduled_backups()

    usage = list(trends(sampler.samples, seconds, cluster.steady_node.data.name))
    verdict, tables = summarize(usage, prometheus.alerts, injector.history, schedule.failures)
    return verdict, [
        f"{seconds / 60:.1f} minutes with seed {options.seed}: {ledger.writes} acknowledged writes, "
        f"{len(injector.history)} faults, {maintenance.backups} verified backups",
        "Changes: " + ", ".join(f"{count} {kind}" for kind, count in changes.counts.items()),
        "Slowest convergence: " + ", ".join(f"{name} {delay:.1f} s" for name, delay in changes.slowest_seconds.items()),
        "",
        *tables,
    ]


def main() -> int:
    options = parse_options()
    options.out.mkdir(parents=True)
    handlers: list[logging.Handler] = [logging.StreamHandler(), logging.FileHandler(options.out / "soak.log")]
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s", datefmt="%H:%M:%S", handlers=handlers)
    logging.getLogger("httpx").setLevel(logging.WARNING)
    logging.info("using seed %d; writing samples and logs to %s", options.seed, options.out)
    # Treat these signals like Ctrl-C, so that the child processes are stopped. `nohup` still applies.
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)
    with ExitStack() as stack:
        verdict, lines = soak(options, stack)
    summary = "\n".join(lines)
    (options.out / "summary.txt").write_text(f"{summary}\n")
    print(f"\n{summary}")
    return verdict


if __name__ == "__main__":
    sys.exit(main())
