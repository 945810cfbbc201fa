"""Tests the leader's uploads against S3 outages, denied deletes and a deposed leader, with a short interval."""

import signal
import time
from collections.abc import Callable
from functools import partial
from itertools import pairwise

from deployment import Deployment, deploy
from launcher import until
from s3 import LOCATION

# How long to watch for a request that must never be sent.
OBSERVATION_SECONDS = 10
LISTING = "GET .*list-type"
UPLOAD = "PUT "

Action = Callable[[], None]


def wait_for_uploads(site: Deployment, count: int) -> None:
    before = site.s3.backups()
    until(lambda: len(site.s3.backups() - before) >= count, f"{count} more backups")


def outage(site: Deployment, name: str, begin: Action, end: Action, request: str, field: str) -> None:
    """Starts an outage just before `request`, and expects the status to report it in `field`."""
    with site.writing():
        site.wait_until_ok()
        failed_writes = site.failed_writes
        first_write = len(site.acknowledged) - 1
        paused = site.s3.relay.pause_at(request)
        paused.wait()
        began_at = time.monotonic()
        begin()
        paused.resume.set()
        reports = until(lambda: site.status()[field], f"the status has {field}")
        print(f"{name}: reported after {time.monotonic() - began_at:.0f} s")
        assert len(site.print_status().splitlines()) > len(reports)
        assert bool(site.nodes_with("failing")) == (field == "problems")
        site.run("llm-config get app counter")
        end()
        site.wait_until_ok()
        wait_for_uploads(site, 2)
    assert site.failed_writes == failed_writes, "writes failed during the outage"
    gaps = [later - earlier for earlier, later in pairwise(site.acknowledged[first_write:])]
    print(f"{name}: uploads resumed; all {len(gaps)} writes succeeded, at most {max(gaps):.1f} s apart")


def denied_deletes(site: Deployment) -> None:
    with site.writing():
        with site.s3.deny_deletes():
            until(lambda: "AccessDenied" in str(site.status()["notes"]), "retention is denied", timeout=300)
            before = site.s3.backups()
            wait_for_uploads(site, 3)
            site.print_status()
            status = site.status()
            assert (status["state"], status["problems"]) == ("ok", []), status
            assert site.s3.backups() > before
        until(lambda: before - site.s3.backups(), "retention catches up")
        until(lambda: not site.status()["notes"], "the note is cleared")
    print("denied deletes: uploads continued, and retention caught up")


def deposed_leader(site: Deployment) -> None:
    """Needs enough backups that each upload expires one."""
    with site.writing():
        upload = site.s3.relay.pause_at(UPLOAD)
        upload.wait()
        deposed = site.cluster.leader()
        deposed.send(signal.SIGSTOP)
        older = site.s3.backups()
        wait_for_uploads(site, 5)
    until(lambda: site.status()["lag_seconds"] == 0, "the successor has uploaded every change")
    # The successor lists the bucket again only after its retention has finished.
    listing = site.s3.relay.pause_at(LISTING)
    listing.wait()
    listing.resume.set()
    kept = site.s3.backups()
    latest = site.status()["latest"]
    assert older - kept, "retention is not active"

    site.s3.relay.requests.clear()
    upload.resume.set()
    deposed.send(signal.SIGCONT)
    until(lambda: site.s3.backups() - kept, "the outdated upload arrives")
    deposed.wait_until_ready()
    time.sleep(OBSERVATION_SECONDS)
    deletes = [request for request in site.s3.relay.requests if request.startswith("DELETE ")]
    assert not deletes, deletes
    assert site.s3.backups() > kept
    download = f"llm-config backup download --from {LOCATION}"
    site.run(f"{download} latest actual; {download} {latest} expected; cmp actual expected", **site.s3.variables)
    site.wait_until_ok()
    print(f"deposed leader: deleted nothing, and `latest` is the last of {len(kept - older)} newer backups")


if __name__ == "__main__":
    with deploy(f"--off-site-location={LOCATION}", "--off-site-interval=1s") as deployment:
        s3 = deployment.s3
        denied_deletes(deployment)
        deposed_leader(deployment)
        freeze = partial(s3.send, signal.SIGSTOP)
        thaw = partial(s3.send, signal.SIGCONT)
        outage(deployment, "S3 stopped", s3.kill, s3.start, UPLOAD, "problems")
        outage(deployment, "S3 frozen", freeze, thaw, LISTING, "problems")
        # A hung upload is retried for minutes before it counts as a failure.
        outage(deployment, "S3 frozen during an upload", freeze, thaw, UPLOAD, "notes")
