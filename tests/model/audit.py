"""Guarantees 19 to 21: the audit log finds every change, and the record of a review is accurate."""

from collections import Counter
from collections.abc import Iterator
from itertools import takewhile
from typing import Any
from urllib.parse import urlencode

import actions as a
from deployment import Deployment
from properties import Faults
from state import Review, State
from world import FILLER, PLACES, Place, display_name

from model import Expectation

WRITE_TYPES = ("config.set", "config.delete", "config.rollback", "config.txn")
SCHEMA_TYPES = ("schema.put", "schema.delete")


def search(deployment: Deployment, **filters: str | int) -> Iterator[Any]:
    """Returns the matching records, newest first. Each page is fetched when it is needed."""
    filters = {"limit": 1000, **filters}
    while True:
        page = deployment.call("GET", f"audit?{urlencode(filters)}")
        yield from page["items"]
        if not page["next_cursor"]:
            return
        filters["cursor"] = page["next_cursor"]


def last_record(deployment: Deployment) -> int:
    return int(next(search(deployment, limit=1))["sequence"])


def targets(records: list[Any], *types: str) -> list[tuple[Place, int]]:
    """Returns the entries and versions that the records of these types list."""
    listed = (target for record in records if record["type"] in types for target in record["targets"])
    return [(Place(target["namespace"], target["env"], target["key"]), target["version"]) for target in listed]


def summarize(places: set[Place]) -> str:
    names = sorted(" ".join(place) for place in places)
    return ", ".join(names[:3]) + f" and {len(names) - 3} more" * (len(names) > 3) or "none"


def check(deployment: Deployment, expected: Expectation, last_earlier_record: int) -> Faults:
    """Checks an action that succeeded."""
    before, after, action = expected.before, expected.after, expected.action
    # Other actions are only checked where they changed something, because each search takes a request.
    earlier = State() if isinstance(action, a.Restart | a.Restore) else before
    keys = {(place.namespace, place.key) for place in after.history if after.has_changed(earlier, place)}
    keys |= {change[:2] for change in after.schema_changes[len(earlier.schema_changes) :]}
    for namespace, key in sorted(keys):
        yield from check_search(deployment, after, namespace, key)
    for place in PLACES:
        if place in after.rollout_updates and earlier.rollouts.get(place) != after.rollouts.get(place):
            yield from check_rollout_search(deployment, place)
    for revision in after.fillers.keys() - earlier.fillers.keys():
        yield from check_filler_search(deployment, after.filler_places(revision))
    if isinstance(action, a.Write | a.Approve | a.Alert | a.Wait):
        yield from check_bypass(deployment, expected.bypassed, last_earlier_record)
    if isinstance(action, a.Wait):
        for place in sorted(before.rollouts.keys() - after.rollouts.keys()):
            yield from check_timed_promotion(deployment, place, before.rollouts[place].review)


def check_search(deployment: Deployment, state: State, namespace: str, key: str) -> Faults:
    """A search finds each version of the key in each environment exactly once, and each change of its schema."""
    records = list(search(deployment, namespace=namespace, key=key))
    written = Counter(
        (place.environment, state.number(place, position))
        for place, versions in state.history.items()
        if (place.namespace, place.key) == (namespace, key)
        for position in range(1, len(versions) + 1)
    )
    found = Counter(
        (place.environment, version)
        for place, version in targets(records, *WRITE_TYPES)
        if (place.namespace, place.key) == (namespace, key)
    )
    if found != written:
        details = f"{namespace} {key}: missing {list(written - found)}, unexpected {list(found - written)}"
        yield 19, "a search finds the wrong writes", details
    changes = [change[2] for change in state.schema_changes if change[:2] == (namespace, key)]
    listed = [record["type"] for record in reversed(records) if record["type"] in SCHEMA_TYPES]
    if listed != changes:
        yield 19, "a search finds the wrong schema changes", f"{namespace} {key}: expected {changes}, found {listed}"


def check_rollout_search(deployment: Deployment, place: Place) -> Faults:
    """The model doesn't number a rollout's versions, because the cluster can add a pause. Its history lists them."""
    entry = place.rollout_entry()
    path = f"configs/{place.namespace}/rollout%2F{place.key}/history?env={place.environment}&limit=1000"
    written = {(entry, item["version"]) for item in deployment.items(path)}
    records = list(search(deployment, namespace=entry.namespace, key=entry.key))
    if missing := written.difference(targets(records, *WRITE_TYPES)):
        yield 19, "a search misses a rollout's write", str(sorted(missing))


def check_filler_search(deployment: Deployment, places: list[Place]) -> Faults:
    """The namespace's records list every entry. Searches by key cover both ends, and the end of the first record."""
    listed = {place for place, _ in targets(list(search(deployment, namespace=FILLER)), *WRITE_TYPES)}
    missing = set(places) - listed
    for place in {places[0], *places[127:129], places[-1]}:
        records = list(search(deployment, namespace=FILLER, key=place.key))
        if place not in dict(targets(records, *WRITE_TYPES)):
            missing.add(place)
    if missing:
        yield 19, "a search misses a part of a large transaction", summarize(missing)


def check_bypass(deployment: Deployment, bypassed: set[Place], last_earlier_record: int) -> Faults:
    """The action's `policy.bypass` records list the entries that needed the bypass, and no others."""
    newest_first = search(deployment, type="policy.bypass", limit=1)
    records = list(takewhile(lambda record: record["sequence"] > last_earlier_record, newest_first))
    listed = {place for place, _ in targets(records, "policy.bypass")}
    if listed != bypassed:
        details = f"missing: {summarize(bypassed - listed)}; unexpected: {summarize(listed - bypassed)}"
        yield 20, "the bypass lists the wrong entries", details


def check_timed_promotion(deployment: Deployment, place: Place, review: Review | None) -> Faults:
    """The histories of the entry and of its environment show the review of the rollout's start."""
    expected = review and {
        "proposal": review.title and deployment.proposal_ids[review.title],
        "proposed_by": review.author and display_name(review.author),
        "approved_by": sorted(map(display_name, review.approvers)),
        "bypass": review.bypass,
    }
    version = deployment.items(f"configs/{place.namespace}/{place.key}/history?env={place.environment}&limit=1")[0]
    revisions = deployment.items(f"revisions/{place.namespace}?env={place.environment}&limit=20")
    revision = next(item for item in revisions if item["revision"] == version["revision"])
    for name, item in ("version", version), ("revision", revision):
        found = item.get("review") and item["review"] | {"approved_by": sorted(item["review"]["approved_by"])}
        if found != expected:
            yield 21, f"the promoted {name} has the wrong review", f"{place}: expected {expected}, found {found}"
    # The API reports the writer, as it does for a proposal. The CLI's `BY` column shows the proposal's author.
    author = display_name(review.author) if review and review.author else "system"
    table = deployment.run(f"cli admin history {place.namespace} {place.key} --env {place.environment}").stdout
    header, newest, *_ = table.splitlines()
    if (shown := newest[header.index(" BY ") :].split()[0]) != author:
        yield 21, "the promotion has the wrong author", f"{place}: expected {author}, found {shown}"
