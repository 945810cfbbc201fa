"""Describes the model's state and the product's state as facts that can be compared."""

import time
from collections.abc import Callable
from contextlib import suppress
from itertools import product
from typing import Any
from urllib.error import HTTPError

import actions as a
from approvals import missing_approvals, uncounted_approvers
from deployment import Deployment
from llm_config import LlmConfigError, Prompt
from state import State, Value
from timeline import Observed, Snapshot, encode
from workloads import values_for
from world import (
    API_KEY,
    ENVIRONMENTS,
    LAYERS,
    LIMIT,
    LOOKUP_ORDER,
    MASK,
    NAMESPACES,
    PLACES,
    PROMPT,
    SECRET_SCHEMA,
    UNUSABLE,
    USERS,
    VARIABLES,
    Place,
)

# The first part of a key is the kind of fact.
Facts = dict[tuple[Any, ...], Any]
# The expected and the actual value of each fact that differs.
Differences = dict[tuple[Any, ...], tuple[Any, Any]]
VIEWS = [(namespace, environment) for namespace in NAMESPACES for environment in ENVIRONMENTS]
DELIVERY_TIMEOUT = 10


def expected_store(state: State) -> Facts:
    facts: Facts = {}
    for place in PLACES:
        if value := state.stored(place):
            facts[("value", *place)] = value.data, state.number(place)
            facts[("secrecy", *place)] = value.is_secret or None
    for place, rollout in state.rollouts.items():
        facts[("rollout", *place)] = rollout.describe()
        facts[("pause", *place)] = (rollout.is_usable and not state.is_running(place)) or None
        facts[("guard", *place.rollout_entry())] = rollout.is_guarded or None
        facts[("ignored tokens", *place)] = sorted(rollout.ignored_tokens) or None
    for title, proposal in state.proposals.items():
        facts["proposal", title] = True
        facts["guard", title] = (isinstance(proposal.write, a.Start) and proposal.write.guarded) or None
    facts |= {("policy", *scope): approvals for scope, approvals in state.policies.items()}
    facts |= {("checks", *scope): sorted(checks) or None for scope, checks in state.required_checks.items()}
    facts |= {("schema", namespace, LIMIT): {"maximum": maximum} for namespace, maximum in state.maximums.items()}
    facts |= {("schema", namespace, API_KEY): SECRET_SCHEMA for namespace in state.secret_schemas}
    facts |= {("viewer", user): True for user in state.viewers}
    return facts


def actual_store(deployment: Deployment) -> Facts:
    facts: Facts = {}
    for namespace, environment in VIEWS:
        for entry in deployment.items(f"configs/{namespace}?env={environment}"):
            place = Place(namespace, environment, entry["key"])
            facts[("guard", *place)] = entry.get("rollout_guarded")
            if entry["secret"]:
                entry = deployment.call("GET", f"configs/{namespace}/{place.key}?env={environment}&reveal=true")
                facts[("secrecy", *place)] = True
            if not place.key.startswith("rollout/"):
                facts[("value", *place)] = entry["value"], entry["version"]
    for rollout in deployment.items("rollouts"):
        place = Place(rollout["namespace"], rollout["environment"], rollout["key"])
        users = tuple(rollout.get("users", ()))
        facts[("rollout", *place)] = rollout["value"], rollout["percent"], users, rollout.get("guarded", False)
        facts[("ignored tokens", *place)] = rollout.get("ignored_tokens")
        # An application's report can pause the rollout of an unusable value at any time.
        facts[("pause", *place)] = (rollout["value"] not in UNUSABLE.values() and rollout["state"] == "paused") or None
    for proposal in deployment.pending_proposals():
        facts["proposal", proposal["comment"]] = True
        facts["guard", proposal["comment"]] = proposal.get("rollout_guarded")
    for policy in deployment.items("policies"):
        facts["policy", policy["namespace"], policy["env"]] = policy["approvals"]
        facts["checks", policy["namespace"], policy["env"]] = sorted(policy["checks"]) or None
    for namespace in NAMESPACES:
        for item in deployment.items(f"schemas/{namespace}"):
            facts["schema", namespace, item["key"]] = item["schema"]
    for binding in deployment.items("auth/bindings"):
        if binding["roles"] == ["viewer"]:
            facts["viewer", binding["subject"]] = True
    return facts


def list_differences(deployment: Deployment, state: State) -> Differences:
    """Compares each environment's lists of rollouts and proposals, with and without the inherited ones."""
    expected: Facts = {}
    actual: Facts = {}
    for environment, option in product(ENVIRONMENTS, ["", "&include_inherited=true"]):
        query = f"env={environment}&limit=1000{option}"
        sources = LOOKUP_ORDER[environment] if option else [environment]
        if state.rollouts:
            reaching = {at for place in PLACES if place.environment == environment for at in state.rollouts_at(place)}
            expected["rollouts", query] = {place for place in reaching if place.environment in sources}
            items = deployment.items(f"rollouts?{query}")
            actual["rollouts", query] = {Place(item["namespace"], item["environment"], item["key"]) for item in items}
        if state.proposals:
            proposals = state.proposals.items()
            expected["proposals", query] = {title for title, item in proposals if item.write.scope[1] in sources}
            actual["proposals", query] = {item["comment"] for item in deployment.items(f"changes?{query}")}
    return differences(expected, actual)


def approval_differences(deployment: Deployment, state: State) -> Differences:
    """Compares what each pending proposal is waiting for, and which of its approvals have a warning."""
    expected: Facts = {}
    actual: Facts = {}
    for title, proposal in state.proposals.items():
        people, checks = missing_approvals(state, proposal)
        approvals = {0: [], 1: ["1 approval"]}.get(people, [f"{people} approvals"])
        expected["requirements", title] = {*checks, *approvals}
        expected["warnings", title] = uncounted_approvers(state, proposal)
    for item in deployment.pending_proposals() if state.proposals else ():
        actual["requirements", item["comment"]] = set(item["waits_for"])
        actual["warnings", item["comment"]] = {each["name"] for each in item["approvals"] if each.get("warning")}
    return differences(expected, actual)


def expected_reads(state: State) -> Facts:
    facts: Facts = {}
    for view in VIEWS:
        for key, value in state.layered(*view, None).items():
            facts[("resolve", *view, key)] = MASK if value.is_secret else value.data
        for place in state.received_by(*view):
            facts[("guard", *view, place.key)] = state.rollouts[place].is_guarded or None
        for user in filter(None, USERS):
            for key, value in state.layered(*view, user).items():
                facts[("OpenFeature", *view, key, user)] = None if value.is_secret else value.data
    return facts


def expected_snapshot(state: State) -> Snapshot:
    snapshot = {}
    for place in PLACES:
        value = state.stable(place) or Value(None)
        rollout = state.describe(place).rollout
        snapshot[place] = Observed(encode(value.data, value.is_secret), rollout and encode(rollout[0]), value.is_secret)
    return snapshot


def actual_reads(deployment: Deployment, state: State) -> Facts:
    facts: Facts = {}
    for view in VIEWS:
        layers, environment = ",".join(LAYERS[view[0]]), view[1]
        response = deployment.call("GET", f"resolve/{layers}?env={environment}")
        values = response["values"]
        # The response also lists the rollouts that an override hides from applications.
        for place in state.received_by(*view):
            facts[("guard", *view, place.key)] = f"rollout/{place.key}" in response.get("guarded_rollouts", ()) or None
        facts |= {("resolve", *view, key): value for key, value in values.items() if not key.startswith("rollout/")}
        for user in filter(None, USERS):
            path = f"openfeature/{layers}/{environment}/ofrep/v1/evaluate/flags"
            flags = deployment.call("POST", path, {"context": {"targetingKey": user}})["flags"]
            facts |= {("OpenFeature", *view, flag["key"], user): flag.get("value") for flag in flags}
    return facts


def old_values(deployment: Deployment, place: Place) -> list[Any]:
    """Returns the values that are still readable in an entry's old versions, ended rollouts and closed proposals."""

    def history(namespace: str, key: str) -> list[Any]:
        with suppress(HTTPError):
            versions = deployment.items(f"configs/{namespace}/{key}/history?env={place.environment}&limit=1000")
            return [version["value"] for version in versions[1:] if not version.get("deleted")]
        return []

    values = history(place.namespace, place.key)
    values += [rollout["value"] for rollout in history(place.namespace, f"rollout%2F{place.key}")]
    for identifier in deployment.proposal_ids.values():
        versions = history(f"{place.namespace}%2F.changes", identifier)
        for edit in (edit for version in versions for edit in version["operations"]):
            if edit["key"] in (place.key, f"rollout/{place.key}") and (value := edit.get("value")):
                values += [value if edit["key"] == place.key else value["value"], edit.get("secret") or MASK]
    return [value for value in values if value != MASK]


def differences(expected: Facts, actual: Facts) -> Differences:
    pairs = {fact: (expected.get(fact), actual.get(fact)) for fact in expected | actual}
    return {fact: pair for fact, pair in pairs.items() if pair[0] != pair[1]}


def eventually(compare: Callable[[], Differences], timeout: float = DELIVERY_TIMEOUT) -> Differences:
    """Waits until nothing differs, and returns the differences that remain after the timeout."""
    deadline = time.monotonic() + timeout
    while (found := compare()) and time.monotonic() < deadline:
        time.sleep(0.01)
    return found


def application_differences(deployment: Deployment, state: State, was_restored: bool) -> Differences:
    """Waits for the applications to serve the expected values, and lets each user make a request."""

    def compare() -> Differences:
        expected: Facts = {}
        actual: Facts = {}
        for view, live in deployment.applications.items():
            stable = state.layered(*view, None)
            # An application keeps its values if a restore leaves it with none.
            for user in USERS if stable or not was_restored else ():
                for key, value in state.layered(*view, user).items():
                    is_rejected = value == Value(UNUSABLE[LIMIT])
                    expected[("application", *view, key, user)] = (stable[key] if is_rejected else value).data
                values = values_for(live, user)
                actual |= {("application", *view, key, user): value for key, value in values.items()}
                if served := state.layered(*view, user).get(PROMPT):
                    usable = stable.get(PROMPT) if served == Value(UNUSABLE[PROMPT]) else served
                    with suppress(LlmConfigError):
                        expected[("request", *view, user)] = usable and Prompt(usable.data).request(**VARIABLES)
                    with suppress(LlmConfigError):
                        actual[("request", *view, user)] = live.prompt(PROMPT, user).request(**VARIABLES)
        return differences(expected, actual)

    return eventually(compare)
