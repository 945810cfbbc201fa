"""Guarantee 23: another namespace's writes remove nothing from a namespace's past."""

import json
from subprocess import CompletedProcess
from typing import Any
from urllib.error import HTTPError

import actions as a
from deployment import Deployment
from observe import Facts, differences
from properties import Faults
from state import State


def read_past(deployment: Deployment, state: State, scopes: dict[str, tuple[str, str]]) -> Facts:
    """Returns the entries' histories, the ended rollouts and the closed proposals. `scopes` is as in `commands`."""

    def read(path: str) -> Any:
        try:
            document = deployment.call("GET", path)
        except HTTPError as error:
            return f"status {error.code}"
        # A page also has the cluster's revision.
        return document.get("items", document)

    facts: Facts = {}
    for place in state.history:
        path = f"configs/{place.namespace}/{place.key}/history?env={place.environment}&limit=1000"
        facts[("an entry's history", *place)] = read(path)
    # The cluster can pause a running rollout at any time.
    for place in sorted(state.rollout_updates.keys() - state.rollouts.keys()):
        path = f"configs/{place.namespace}/rollout%2F{place.key}/history?env={place.environment}&limit=1000"
        facts[("an ended rollout's history", *place)] = read(path)
        facts[("an ended rollout", *place)] = read(f"rollouts/{place.namespace}/{place.key}?env={place.environment}")
    for title, (namespace, environment) in scopes.items():
        if title not in state.proposals:
            path = f"changes/{namespace}/{deployment.proposal_ids[title]}?env={environment}"
            facts["a closed proposal", title] = read(path)
    return facts


def check_past(before: Facts, after: Facts) -> Faults:
    for (kind, *name), (old, new) in differences(before, after).items():
        yield 23, f"changed {kind}", f"{' '.join(name)}: expected {old!s:.300}, found {new!s:.300}"


def is_incomplete(history: a.History, response: CompletedProcess[str]) -> bool:
    """Returns whether an environment's history claims to have gaps. No sequence reaches the limits of a history."""
    if history.via == "cli":
        return "history was removed" in response.stderr
    return bool(json.loads(response.stdout).get("incomplete"))
