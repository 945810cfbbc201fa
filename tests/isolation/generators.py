"""Generates a random request for each covered route. No generator knows about another one."""

import json
import re
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any
from urllib.parse import quote, urlencode

from choices import PLAIN_KEYS, SECRET_KEYS, STRINGS, Choices, Place, is_secret
from scenarios import OWNERS
from stores import Request

ROLLOUT_ACTIONS = ["advance", "pause", "resume", "promote", "abort"]
# Denials are left out, because a node records them in batches, at unpredictable times.
AUDIT_TYPES = ["config.set", "config.txn", "config.rollback", "schema.put", "policy.bypass"]
GUARD_PROBABILITY = 0.4


@dataclass
class Call:
    """The parts of a request. Items with the value `None` are omitted."""

    # The entry that fills in `{ns}`, `{key}`, `{id}` and `{env}` in the route.
    place: Place
    query: dict[str, Any] = field(default_factory=dict)
    body: Any = None
    headers: dict[str, str | None] = field(default_factory=dict)
    # The route's other parameters.
    path: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class Generator:
    route: str
    weight: float
    build: Callable[[Choices], Call]

    def request(self, caller: str, choices: Choices) -> Request:
        return to_request(caller, self.route, self.build(replace(choices, caller=caller)))


GENERATORS: dict[str, Generator] = {}


def covers(route: str, weight: float = 1) -> Callable[[Callable[[Choices], Call]], Callable[[Choices], Call]]:
    def register(build: Callable[[Choices], Call]) -> Callable[[Choices], Call]:
        GENERATORS[route] = Generator(route, weight, build)
        return build

    return register


def present(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: present(item) for name, item in value.items() if item is not None}
    if isinstance(value, list):
        return [present(item) for item in value]
    return value


def to_request(caller: str, route: str, call: Call) -> Request:
    place = call.place
    parameters = {"ns": place.namespace, "key": place.key, "id": place.key, "env": place.environment, **call.path}
    url = re.sub(r"\{\*?(\w+)\}", lambda name: quote(str(parameters[name[1]]), safe=""), route.split()[1])
    if query := present(call.query):
        url += "?" + urlencode({name: "true" if value is True else value for name, value in query.items()})
    return Request(caller, route, url, present(call.body), present(call.headers))


def at(place: Place, body: Any = None, **query: Any) -> Call:
    return Call(place, {"env": place.environment, **query}, body)


def bypassing(choices: Choices, call: Call) -> Call:
    call.headers["X-Config-Bypass"] = choices.maybe(choices.comment(), 0.4)
    return call


def search_term(choices: Choices) -> str:
    return choices.pick(*STRINGS, "sk-", "key", "openai")


# Entries


@covers("GET /api/v1/configs/{ns}/{key}", 2)
def get_entry(c: Choices) -> Call:
    option: dict[str, Any] = c.pick({}, {"resolve": True}, {"version": c.version()}, {"reveal": True, "resolve": True})
    call = at(c.place, **option)
    call.headers["X-Config-Withhold"] = c.maybe("true")
    return call


@covers("PUT /api/v1/configs/{ns}/{key}", 2)
@covers("POST /api/v1/configs/{ns}/{key}")
def set_entry(c: Choices) -> Call:
    key = c.place.key
    body = {"env": c.place.environment, "value": c.value(key), "secret": c.secret_flag(key), "comment": c.comment()}
    body |= {"description": c.maybe(c.comment(), 0.1), "expected_version": c.maybe(c.version(), 0.1)}
    return bypassing(c, Call(c.place, body=body))


@covers("DELETE /api/v1/configs/{ns}/{key}", 1.5)
def delete_entry(c: Choices) -> Call:
    return bypassing(c, at(c.place, comment=c.comment()))


@covers("POST /api/v1/configs/{ns}/{key}/rollback/{version}", 3)
def roll_back(c: Choices) -> Call:
    return bypassing(c, replace(at(c.place, {"comment": c.comment()}), path={"version": c.version()}))


@covers("POST /api/v1/configs/{ns}/{key}/erase", 1.5)
def erase(c: Choices) -> Call:
    return at(c.place, {"reason": c.comment(), "dry_run": c.chance(0.8)})


@covers("GET /api/v1/configs/{ns}/{key}/history")
@covers("GET /api/v1/configs/{ns}")
def page(c: Choices) -> Call:
    return at(c.place, limit=c.pick(2, 10))


@covers("GET /api/v1/revisions/{ns}", 2)
def revisions(c: Choices) -> Call:
    call = at(c.place, limit=c.pick(2, 10), since=c.maybe(c.revision()))
    return replace(call, path={"ns": c.pick(c.place.namespace, "*")})


@covers("GET /api/v1/configs/{ns}/{key}/diff", 2)
def diff(c: Choices) -> Call:
    if c.chance(0.5):
        return Call(c.place, {"env_from": c.place.environment, "env_to": c.other_environment()})
    return Call(c.place, {"env": c.place.environment, "from": c.version(), "to": c.maybe(c.version())})


def operation(c: Choices, place: Place) -> dict[str, Any]:
    if c.chance(0.2):
        return {"op": "delete", **place.target}
    return {"op": "set", **place.target, "value": c.value(place.key), "secret": c.secret_flag(place.key)}


def operations(c: Choices) -> list[dict[str, Any]]:
    return [operation(c, place) for place in c.places()]


def conditions(c: Choices) -> list[dict[str, Any]] | None:
    return c.maybe([{**c.place.target, "version": c.version()}], 0.15)


@covers("POST /api/v1/txn", 2)
def transaction(c: Choices) -> Call:
    read = {"op": "get", **c.place.target, "env": c.environment()}
    body = {"compare": conditions(c), "success": [*operations(c), *[read] * c.pick(0, 1)], "failure": [read]}
    return bypassing(c, Call(c.place, {"dry_run": c.maybe(True, 0.5)}, body))


@covers("GET /api/v1/resolve/{ns}", 2)
def resolve(c: Choices) -> Call:
    call = at(replace(c.place, namespace=c.layers()), reveal=c.maybe(True), change=c.maybe(c.proposal().key))
    call.headers = {"X-Config-Withhold": c.maybe("true", 0.7), "X-Config-Overridden": c.maybe("true")}
    return call


@covers("GET /api/v1/search", 2)
def search(c: Choices) -> Call:
    return Call(c.place, {"query": search_term(c), "env": c.maybe(c.environment()), "deleted": c.maybe(True, 0.2)})


@covers("GET /api/v1/tenants/{pattern}")
def tenants(c: Choices) -> Call:
    call = at(c.place, reveal=c.maybe(True), after_revision=c.maybe(c.revision()))
    return replace(call, path={"pattern": "shop/*,shop"}, headers={"X-Config-Withhold": c.maybe("true", 0.7)})


@covers("POST /api/v1/openfeature/{ns}/{env}/ofrep/v1/evaluate/flags")
@covers("POST /api/v1/openfeature/{ns}/{env}/ofrep/v1/evaluate/flags/{key}")
def evaluate(c: Choices) -> Call:
    return Call(c.place, body={"context": {"targetingKey": c.pick("ada", "bob")}})


@covers("GET /api/v1/watch")
def watch(c: Choices) -> Call:
    scope = c.pick({}, {"namespace": c.layers()}, {"namespace": "shop/*,shop"}, {"namespace_prefix": "shop"})
    return Call(c.place, {**scope, "env": c.maybe(c.place.environment), "from_revision": c.revision()})


@covers("GET /api/v1/namespaces")
@covers("GET /api/v1/environments", 0.5)
@covers("GET /api/v1/policies", 0.5)
@covers("GET /api/v1/schemas/{ns}", 0.5)
@covers("GET /api/v1/auth/whoami", 0.5)
@covers("GET /console/")
@covers("GET /console/namespaces")
@covers("GET /console/environments", 0.5)
@covers("GET /console/schemas/{ns}", 0.5)
@covers("GET /console/prompts", 0.5)
@covers("GET /console/clients", 0.5)
def without_options(c: Choices) -> Call:
    return Call(c.place)


# Schemas


@covers("PUT /api/v1/schemas/{ns}/{key}", 0.5)
def put_schema(c: Choices) -> Call:
    return Call(c.schema_place(), body={"schema": c.schema()})


@covers("GET /api/v1/schemas/{ns}/{key}")
@covers("DELETE /api/v1/schemas/{ns}/{key}", 2)
def existing_schema(c: Choices) -> Call:
    return Call(c.schema_place())


# Plans


def write_intent(c: Choices) -> dict[str, Any]:
    return {"write": {"operations": operations(c), "compare": conditions(c), "compare_secrets": c.chance(0.5)}}


def import_intent(c: Choices) -> dict[str, Any]:
    places = c.imported_places()
    sets = [{"op": "set", **place.target, "value": c.value(place.key)} for place in places]
    rules = {"allow_empty": c.chance(0.7), "detect_secrets": c.chance(0.5)}
    scope = {**c.place.scope, "keys": [place.key for place in places]}
    return {"write": {"operations": sets, "import": rules, "import_scope": scope}}


def rollback_intent(c: Choices) -> dict[str, Any]:
    return {"rollback": c.pick({**c.place.target, "version": c.version()}, {**c.place.target, "previous": True})}


def promote_intent(c: Choices) -> dict[str, Any]:
    selection: dict[str, Any] = c.pick(
        {}, {"keys": [c.place.key]}, {"prefix": c.place.key[:1]}, {"exclude": [c.place.key]}
    )
    options = {"prune": c.chance(0.3), "accept_routine": c.chance(0.5)}
    route = {"namespace": c.place.namespace, "from": c.other_environment(), "to": c.place.environment}
    return {"promote": {**route, **selection, **options}}


def revert_intent(c: Choices) -> dict[str, Any]:
    return {"revert": {"revision": c.revision()}}


def revert_to_intent(c: Choices) -> dict[str, Any]:
    return {"revert_to": {**c.place.scope, "revision": c.revision(), "keys": c.maybe([c.place.key], 0.5)}}


def revision_intent(c: Choices) -> dict[str, Any]:
    return {"revision": c.revision()}


def proposal_intent(c: Choices) -> dict[str, Any]:
    proposal = c.proposal()
    return {"proposal": {**proposal.scope, "id": proposal.key, "check_approver": c.chance(0.2)}}


def start_intent(c: Choices) -> dict[str, Any]:
    return {"start_rollout": {**c.place.target, "request": candidate(c)}}


def update_intent(c: Choices) -> dict[str, Any]:
    action = c.pick(*ROLLOUT_ACTIONS)
    request = {"ignored_tokens": ignored_tokens(c)} if action == "resume" else None
    return {"update_rollout": {**c.rollout().target, "action": action, "request": request}}


APPLICABLE = [write_intent, import_intent, rollback_intent, promote_intent, revert_intent, revert_to_intent]
# These read stored versions, instead of values from the request.
HISTORICAL = [rollback_intent, rollback_intent, revert_to_intent]
PREVIEWS = [revision_intent, proposal_intent, proposal_intent, start_intent, update_intent]


@covers("POST /api/v1/plan", 10)
def plan(c: Choices) -> Call:
    return bypassing(c, Call(c.place, body=c.pick(*APPLICABLE, *HISTORICAL, *HISTORICAL, *PREVIEWS)(c)))


@covers("POST /api/v1/plan/apply", 8)
def apply_plan(c: Choices) -> Call:
    body = {"plan": c.pick(*APPLICABLE)(c), "force": c.chance(0.6), "propose": c.maybe(c.comment(), 0.4)}
    return bypassing(c, Call(c.place, body=body))


# Proposals and approval policies


@covers("POST /api/v1/changes/{ns}", 2)
def propose(c: Choices) -> Call:
    return at(c.place, {"comment": c.comment(), "operations": operations(c)})


@covers("POST /api/v1/changes/{ns}/{id}", 3)
def decide(c: Choices) -> Call:
    return at(c.proposal(), {"decision": c.pick("approve", "approve", "decline"), "comment": c.comment()})


@covers("GET /api/v1/changes/{ns}/{id}", 2)
@covers("GET /console/change/{ns}/{id}", 2)
def get_proposal(c: Choices) -> Call:
    return at(c.proposal())


@covers("GET /api/v1/changes")
@covers("GET /api/v1/changes/{ns}")
@covers("GET /api/v1/rollouts")
def list_with_inherited(c: Choices) -> Call:
    return at(c.place, include_inherited=c.maybe(True, 0.7))


@covers("GET /api/v1/policies/{ns}")
def get_policy(c: Choices) -> Call:
    return at(c.place, key=c.maybe(c.place.key, 0.7))


@covers("PUT /api/v1/policies/{ns}", 0.7)
def put_policy(c: Choices) -> Call:
    return bypassing(c, Call(c.place, {"env": c.scenario.protected}, {"approvals": c.pick(1, 1, 2)}))


@covers("DELETE /api/v1/policies/{ns}", 0.7)
def delete_policy(c: Choices) -> Call:
    return bypassing(c, Call(c.place, {"env": c.scenario.protected}))


# Rollouts and clients


def candidate(c: Choices) -> dict[str, Any]:
    return {
        "value": c.value(c.place.key),
        "steps": [10, 50, 100],
        "abort_on": [{"alertname": "Errors"}],
        "users": c.maybe(["ada"]),
        "guarded": c.maybe(True, GUARD_PROBABILITY),
        "comment": c.comment(),
    }


def ignored_tokens(c: Choices) -> list[str] | None:
    """Whether an owner's token has clients is hidden."""
    return c.maybe([c.pick(*OWNERS, "unknown")], GUARD_PROBABILITY)


@covers("POST /api/v1/rollouts/{ns}/{key}/start", 4)
def start_rollout(c: Choices) -> Call:
    if is_secret(c.place.key) and c.chance(0.7):
        # A secret can't have a rollout.
        c.place = replace(c.place, key=c.pick(*PLAIN_KEYS))
    return bypassing(c, at(c.place, {**candidate(c), "propose": c.maybe(c.comment(), 0.2)}))


def update_rollout(action: str, c: Choices) -> Call:
    body: dict[str, Any] = {"comment": c.comment()}
    if action in ("advance", "promote"):
        body |= {"force": c.chance(0.7), "propose": c.maybe(c.comment(), 0.2)}
    if action == "resume":
        body["ignored_tokens"] = ignored_tokens(c)
    return bypassing(c, at(c.rollout(), body))


for _action in ROLLOUT_ACTIONS:
    covers(f"POST /api/v1/rollouts/{{ns}}/{{key}}/{_action}", 1.5)(partial(update_rollout, _action))


@covers("GET /api/v1/rollouts/{ns}/{key}")
@covers("GET /console/rollout/{ns}/{key}")
def get_rollout(c: Choices) -> Call:
    return at(c.rollout())


@covers("POST /api/v1/rollouts/{ns}/alerts")
def alert(c: Choices) -> Call:
    return at(c.place, {"alerts": [{"status": "firing", "labels": {"alertname": c.pick("Errors", "Latency")}}]})


def first_rollout_at(place: Place) -> dict[str, Any]:
    """Identifies a rollout in a client's report."""
    return {"namespace": place.namespace, "environment": place.environment, "key": place.key, "id": 1}


def outcomes(c: Choices, place: Place) -> list[dict[str, Any]]:
    """The counts are too small to abort a rollout, or to allow a step."""
    counts = {name: c.content.randint(2, 19) for name in ("stable_uses", "candidate_uses")}
    counts |= {name: c.content.randint(0, 1) for name in ("stable_failures", "candidate_failures")}
    return [first_rollout_at(place) | counts]


@covers("PUT /api/v1/clients/{ns}/{id}")
def report(c: Choices) -> Call:
    # A client that is behind becomes stale over time, so this one claims to have every revision.
    body = {"name": c.content.choice(["checkout", "billing"]), "cluster": "~cluster~", "revision": 10**9}
    body["problem"] = c.maybe(f"cannot parse {c.comment()}")
    body["render_failures"] = c.maybe([{"namespace": c.place.namespace, "key": c.key(), "problem": c.comment()}])
    body["fallback_renders"] = c.maybe([0], 0.5) if body["render_failures"] else None
    body["rollout_warnings"] = c.maybe([{**first_rollout_at(c.rollout()), "problem": c.comment()}])
    # The callers of random requests are people, so their outcomes and crashes must never count.
    body["outcomes"] = c.maybe(outcomes(c, c.rollout()))
    body["exit"] = c.maybe(c.pick("expected", "crash"))
    body["can_freeze"] = c.maybe(True)
    return at(Place(c.layers(), c.client_id(), c.place.environment), body)


@covers("DELETE /api/v1/clients/{ns}/{id}", 0.5)
def leave(c: Choices) -> Call:
    return at(replace(c.place, key=c.client_id()))


@covers("GET /api/v1/clients")
def list_clients(c: Choices) -> Call:
    return Call(c.place, {"namespace": c.maybe(c.place.namespace), "env": c.maybe(c.environment())})


# The audit log


@covers("GET /api/v1/audit", 2)
def list_audit(c: Choices) -> Call:
    return Call(c.place, {"key": c.place.key, "limit": 1000})


@covers("GET /console/audit")
@covers("GET /console/audit-export", 0.5)
def audit_page(c: Choices) -> Call:
    return Call(c.place, {"type": c.pick(*AUDIT_TYPES), "key": c.maybe(c.place.key, 0.7)})


# The console


@covers("GET /console/ns/{ns}")
@covers("GET /console/history/{ns}")
@covers("GET /console/import", 0.3)
@covers("GET /console/import/{ns}", 0.5)
@covers("GET /console/export/{ns}")
@covers("GET /console/policy/{ns}", 0.5)
@covers("GET /console/e/{ns}/{key}", 2)
@covers("GET /console/schema/{ns}/{key}", 0.5)
@covers("GET /console/edit/{ns}/{key}")
@covers("GET /console/delete/{ns}/{key}")
def entry_page(c: Choices) -> Call:
    return at(c.place, check=c.maybe(1), resolve=c.maybe(1))


@covers("GET /console/new", 0.5)
def new_entry_page(c: Choices) -> Call:
    return at(c.place, namespace=c.place.namespace)


@covers("GET /console/layers", 0.5)
def layers_page(c: Choices) -> Call:
    return at(c.place, layers=c.layers())


@covers("GET /console/search")
def search_page(c: Choices) -> Call:
    return Call(c.place, {"q": search_term(c), "all": c.maybe(1), "deleted": c.maybe(1)})


@covers("GET /console/changes")
@covers("GET /console/rollouts")
def workflows_page(c: Choices) -> Call:
    return Call(c.place, {"ended": c.maybe(1)})


@covers("GET /console/difference/{ns}/{key}")
def diff_page(c: Choices) -> Call:
    return diff(c)


@covers("GET /console/rollback/{ns}/{key}")
def rollback_page(c: Choices) -> Call:
    return at(c.place, version=c.maybe(c.version(), 0.5))


@covers("GET /console/revision")
@covers("GET /console/revert")
def revision_page(c: Choices) -> Call:
    return Call(c.place, {"revision": c.revision()})


@covers("GET /console/history")
@covers("GET /console/revert-to")
@covers("GET /console/revert-to/{ns}")
def page_since_revision(c: Choices) -> Call:
    return at(c.place, after=c.revision())


@covers("GET /console/compare/{ns}")
@covers("GET /console/promote/{ns}")
def promotion_page(c: Choices) -> Call:
    return Call(c.place, {"from": c.other_environment(), "to": c.place.environment, "all": 1})


def form(c: Choices, *buttons: str, **fields: Any) -> dict[str, Any]:
    button = c.pick(*buttons or ["save", "save", "propose"])
    return {"do": button, "comment": c.comment(), "bypass": c.maybe(c.comment()), "force": c.maybe(1, 0.7), **fields}


@covers("POST /console/e/{ns}/{key}", 1.5)
def reveal_form(c: Choices) -> Call:
    return at(replace(c.place, key=c.pick(*SECRET_KEYS)), {})


@covers("POST /console/edit/{ns}/{key}", 2)
def edit_form(c: Choices) -> Call:
    value = c.value(c.place.key)
    fields = {"secret": 1, "whole_text": value} if is_secret(c.place.key) else {"whole_json": json.dumps(value)}
    buttons = ["review", "save", "propose", "roll-out"]
    fields |= {"rollout_steps": "10,100", "rollout_guarded": c.maybe(1, GUARD_PROBABILITY)}
    return at(c.place, form(c, *buttons, version=c.pick(0, c.version()), **fields))


@covers("POST /console/difference/{ns}/{key}")
def rollback_form(c: Choices) -> Call:
    return at(c.place, form(c, **c.pick({"version": c.version()}, {"previous": 1})))


@covers("POST /console/delete/{ns}/{key}", 0.7)
def delete_form(c: Choices) -> Call:
    return at(c.place, form(c, rollback=c.maybe(1)))


@covers("POST /console/import/{ns}")
def import_form(c: Choices) -> Call:
    document = json.dumps({place.key: c.value(place.key) for place in c.imported_places()})
    return at(c.place, form(c, "review", "save", "propose", document=document))


@covers("POST /console/import", 0.5)
def import_form_with_namespace(c: Choices) -> Call:
    call = import_form(c)
    return replace(call, body={**call.body, **c.place.scope})


@covers("POST /console/revert-to/{ns}")
def revert_to_form(c: Choices) -> Call:
    return replace(page_since_revision(c), body=form(c))


@covers("POST /console/revert")
def revert_form(c: Choices) -> Call:
    return replace(revision_page(c), body=form(c))


@covers("POST /console/promote/{ns}")
def promotion_form(c: Choices) -> Call:
    return replace(promotion_page(c), body=form(c))


@covers("POST /console/change/{ns}/{id}")
def decision_form(c: Choices) -> Call:
    return at(c.proposal(), form(c, "approve", "decline"))


@covers("POST /console/rollout/{ns}/{key}")
def rollout_form(c: Choices) -> Call:
    return at(c.rollout(), form(c, *ROLLOUT_ACTIONS, "propose-promotion"))


@covers("POST /console/schemas/{ns}")
def schema_form(c: Choices) -> Call:
    return Call(c.place, body=form(c, "save", key=c.place.key, schema=json.dumps(c.schema())))
