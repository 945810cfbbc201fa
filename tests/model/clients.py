"""Checks what the jobs, the worker and the partner serve, and what `clients` says about them."""

import json
from collections.abc import Callable
from subprocess import CompletedProcess
from typing import Any

import actions as a
from deployment import Deployment, has_seen_latest
from llm_config import LiveConfig, Prompt
from observe import DELIVERY_TIMEOUT, Differences, Facts, differences, eventually
from properties import Faults
from state import State, Value
from workloads import values_for
from world import API_KEY, PARTNER, PROMPT, TOO_NEW, UNUSABLE, USERS, WORKER, Place

from model import Expectation

WAIT_FAILED = 3
# A locked-out live config retries at most 16 seconds apart.
RECOVERY_TIMEOUT = 16 + DELIVERY_TIMEOUT


def check_job(deployment: Deployment, state: State, job: a.Job) -> Faults:
    """A job starts, reveals its secret, and serves the stable value instead of a candidate that it can't use."""
    stable = state.layered(*job.scope, None)
    expected = {}
    for key, value in state.layered(*job.scope, job.user).items():
        is_rejected = value.data in (UNUSABLE.get(key), TOO_NEW.get(key))
        expected[key] = stable[key].data if is_rejected else value.data
    if PROMPT in expected:
        expected[PROMPT] = Prompt(expected[PROMPT]).request(question="Hi")
    if (found := deployment.workloads.job_result) != expected:
        yield 1, "a job serves the wrong value", f"expected {expected}, found {found}"


def served_differences(live: LiveConfig[Any], values: Callable[[str | None], dict[str, Value]]) -> Differences:
    expected: Facts = {(key, user): value.data for user in USERS for key, value in values(user).items()}
    # A withheld secret must be absent, which `differences` can't distinguish from `None`.
    actual: Facts = {
        (key, user): "null" if data is None else data for user in USERS for key, data in values_for(live, user).items()
    }
    return differences(expected, actual)


def check_worker(deployment: Deployment, state: State) -> Faults:
    live = deployment.workloads.worker
    if live is None:
        return
    source = state.lockout.basis if state.lockout else state

    def compare() -> Differences:
        return served_differences(live, lambda user: source.layered(*WORKER, user))

    if found := compare() if state.lockout else eventually(compare, RECOVERY_TIMEOUT):
        yield 16, "the worker serves the wrong value", str(found)


def is_withheld_from_partner(state: State) -> bool:
    served = state.layered(*PARTNER, None).get(API_KEY)
    is_own = state.stable(Place(*PARTNER, API_KEY)) is not None
    return bool(served and served.is_secret and not is_own)


def check_partner(deployment: Deployment, state: State, was_restored: bool) -> Faults:
    live = deployment.workloads.partner
    # An application keeps its values if a restore leaves it with none.
    if live is None or (was_restored and not state.layered(*PARTNER, None)):
        return

    def values(user: str | None) -> dict[str, Value]:
        served = state.layered(*PARTNER, user)
        if is_withheld_from_partner(state):
            del served[API_KEY]
        return served

    if found := eventually(lambda: served_differences(live, values)):
        yield 17, "the partner serves the wrong value", str(found)


def lockout_differences(deployment: Deployment, state: State, listing: Any) -> Differences:
    """The worker is either locked out, or has one report, which it sent with its current token."""
    lockouts = listing.get("locked_out", ())
    expected: Facts = {("locked out",): []}
    actual: Facts = {
        ("locked out",): [(item["name"], item["principal"], item["token_id"], item["reason"]) for item in lockouts]
    }
    if state.lockout is None:
        reports = [item for item in listing["items"] if item["name"] == "worker"]
        expected["reports",] = [(state.worker_token, "")] if state.worker_token else []
        actual["reports",] = [(item["principal"], item.get("sync_error") or "") for item in reports]
    elif lockouts or not state.lockout.may_be_forgotten:
        expected["locked out",] = [("worker", state.worker_token, deployment.workloads.worker_token_id, "revoked")]
    return differences(expected, actual)


def check_lockouts(deployment: Deployment, state: State) -> Faults:
    if found := eventually(lambda: lockout_differences(deployment, state, deployment.call("GET", "clients"))):
        yield 16, "`clients` is wrong about the worker", str(found)


def check_wait(deployment: Deployment, expected: Expectation, result: CompletedProcess[str]) -> Faults:
    """Checks the exit status and the output of `clients --wait`."""
    state, action = expected.before, expected.action
    assert isinstance(action, a.AwaitClients)
    if result.returncode not in (0, WAIT_FAILED):
        yield 4, "was rejected", result.stderr
        return
    listing = json.loads(result.stdout)
    # The worker's last report expires in real time, so the model can't predict whether it is still listed.
    is_late = state.lockout and not all(map(has_seen_latest, listing["items"]))
    status = WAIT_FAILED if expected.objections or is_late else 0
    if result.returncode != status:
        yield 16 if state.worker_token else 15, f"exited with status {result.returncode}", result.stderr

    running = {item["name"] for item in listing["items"]}
    if state.lockout and action.ignores_worker:
        if "worker" in running:
            yield 16, "waited for an ignored application", result.stderr
    elif found := lockout_differences(deployment, state, listing):
        yield 16, "`clients` is wrong about the worker", str(found)
    elif state.lockout and "used by worker" not in result.stderr:
        yield 16, "didn't warn about the locked-out worker", result.stderr
    if "job" in running:
        yield 15, "lists a job that has exited as running", result.stdout

    withheld = [{"namespace": "shop", "key": API_KEY}] if is_withheld_from_partner(state) else []
    reported = [item.get("withheld_secrets", []) for item in listing["items"] if item["name"] == "partner"]
    if reported != [withheld]:
        yield 17, "lists the wrong withheld secrets", f"expected {withheld}, found {reported}"
