"""Translates an action into a shell command for each interface that offers it. See `shell.sh`."""

import json
import shlex
from typing import Any

import actions as a
from state import State
from world import LIMIT, Place

STEP_MINUTES = 10
REASON = "incident"


def commands(action: a.Action, state: State, scopes: dict[str, tuple[str, str]]) -> dict[str, str]:
    """`scopes` has the namespace and environment of each proposal."""
    match action:
        case a.Wait() | a.Restart() | a.Restore():
            return {"operator": f"operate {verb(action)}"}
        case a.Approve(title) | a.Decline(title):
            (namespace, environment), identifier = scopes[title], f"$(operate proposal/{title})"
            path = f'{namespace}/"{identifier}?env={environment}"'
            return {
                "cli": f'cli {action.by} change {verb(action)} "{identifier}"',
                "http": f"api {action.by} POST changes/{path} -d {quote({'decision': verb(action)})}",
                "console": f"form {action.by} change/{path} do={verb(action)}",
            }
    offered = {"cli": cli(action), "http": http(action), "console": console(action, state)}
    return {interface: command for interface, command in offered.items() if command}


def verb(action: a.Action) -> str:
    return type(action).__name__.lower()


def quote(value: Any) -> str:
    return shlex.quote(json.dumps(value))


def url(prefix: str, place: Place, suffix: str = "") -> str:
    return f"{prefix}/{place.namespace}/{place.key}{suffix}?env={place.environment}"


def steps(start: a.Start) -> list[int]:
    return sorted({start.percent, 100})


def cli(action: a.Action) -> str | None:
    run = f"cli {action.by}"
    match action:
        case a.EntryWrite() | a.BulkWrite():
            options = f" --propose {action.propose}" * bool(action.propose) + f" --bypass {REASON}" * action.bypass
            return f"{cli_write(action, run)} --env {action.scope[1]}{options}"
        case a.Protect(namespace, approvals, bypass):
            arguments = f"set {namespace} --approvals {approvals}" if approvals else f"delete {namespace}"
            return f"{run} policy {arguments} --env production" + f" --bypass {REASON}" * bypass
        case a.Schema(namespace, None):
            return f"{run} schema delete {namespace} {LIMIT}"
        case a.Schema(namespace, maximum):
            return f"echo {quote({'maximum': maximum})} | {run} schema put {namespace} {LIMIT} -"
        case a.Block(user) | a.Unblock(user):
            return f"{run} user {verb(action)} {user}@example.com"
        case a.Reveal(Place(namespace, environment, key)):
            return f"{run} get {namespace} {key} --env {environment} --reveal"
        case a.Browse(Place(namespace, environment, key)):
            reads = [f"{name} {namespace} {key}" for name in ("get", "history", "diff --from 1 --to 1")]
            reads += [f"{name} {namespace}" for name in ("list", "export --resolve", "resolve")]
            return " && ".join(f"{run} {read} --env {environment}" for read in reads)
        case a.Backup():
            return f"{run} backup create backup"
    return None


def cli_write(write: a.EntryWrite | a.BulkWrite, run: str) -> str:
    namespace = write.scope[0]
    entry = f"{namespace} {write.place.key}" if isinstance(write, a.EntryWrite) else namespace
    match write:
        case a.Set(_, value, secret):
            return f"{run} set {entry} {quote(value)}" + {None: "", True: " --secret", False: " --secret=false"}[secret]
        case a.Delete():
            return f"{run} delete {entry}"
        case a.Rollback(_, version):
            return f"{run} rollback {entry} {version}"
        case a.Txn(_, values):
            return f"{run} txn" + "".join(
                f" --delete {namespace} {key}" if value is None else f" --set {namespace} {key} {quote(value)}"
                for key, value in values.items()
            )
        case a.Import(_, source, replace):
            file = f"{run} export {namespace} --env {source}" if isinstance(source, str) else f"echo {quote(source)}"
            return f"{file} | {run} import {namespace} -" + " --replace --yes" * replace
        case a.Start(_, value, _, timed):
            plan = f"--steps {','.join(map(str, steps(write)))}" + f" --every {STEP_MINUTES}m" * timed
            return f"{run} rollout start {entry} {quote(value)} {plan} --abort-on alertname=Errors"
    return f"{run} rollout {verb(write)} {entry}" + " --force" * (isinstance(write, a.Promote) and write.force)


def http(action: a.Action) -> str | None:
    def call(method: str, path: str, **fields: Any) -> str:
        body = {name: value for name, value in fields.items() if value is not None}
        header = f" -H 'X-Config-Bypass: {REASON}'" * getattr(action, "bypass", False)
        return f"api {action.by} {method} {shlex.quote(path)}{header}" + f" -d {quote(body)}" * bool(body)

    def operations(values: dict[str, Any], **fields: Any) -> list[dict[str, Any]]:
        return [
            {"key": key, **fields, **({"op": "delete"} if value is None else {"op": "set", "value": value})}
            for key, value in values.items()
        ]

    match action:
        case a.Set(secret=None) | a.Delete() | a.Txn() if action.propose:
            values = action.values if isinstance(action, a.Txn) else {action.place.key: getattr(action, "value", None)}
            path = "changes/{}?env={}".format(*action.scope)
            return call("POST", path, comment=action.propose, operations=operations(values))
        case a.Set(place, value, secret, propose=""):
            return call(
                "PUT", f"configs/{place.namespace}/{place.key}", env=place.environment, value=value, secret=secret
            )
        case a.Delete(place):
            return call("DELETE", url("configs", place))
        case a.Rollback(place, version, propose=""):
            return call("POST", url("configs", place, f"/rollback/{version}"))
        case a.Txn((namespace, environment), values):
            return call("POST", "txn", success=operations(values, namespace=namespace, env=environment))
        case a.Start(place, value, _, timed):
            plan = {"steps": steps(action), "every_seconds": STEP_MINUTES * 60 if timed else None}
            path, alerts = url("rollouts", place, "/start"), [{"alertname": "Errors"}]
            return call("POST", path, value=value, **plan, abort_on=alerts, propose=action.propose or None)
        case a.Advance(place) | a.Pause(place) | a.Resume(place) | a.Promote(place) | a.Abort(place):
            path = url("rollouts", place, f"/{verb(action)}")
            return call("POST", path, force=getattr(action, "force", None), propose=action.propose or None)
        case a.Alert((namespace, environment), name):
            alert = {"status": "firing", "labels": {"alertname": name}}
            return call("POST", f"rollouts/{namespace}/alerts?env={environment}", alerts=[alert])
        case a.Protect(namespace, approvals):
            path = f"policies/{namespace}?env=production"
            return call("PUT", path, approvals=approvals) if approvals else call("DELETE", path)
        case a.Schema(namespace, maximum):
            path = f"schemas/{namespace}/{LIMIT}"
            return call("PUT", path, schema={"maximum": maximum}) if maximum else call("DELETE", path)
        case a.Block(user) | a.Unblock(user):
            return call("POST", f"auth/users/{verb(action)}", user=f"{user}@example.com")
        case a.Reveal(place):
            return call("GET", url("configs", place) + "&reveal=true")
        case a.Browse(place):
            paths = [url("configs", place, "/history"), url("configs", place, "/diff") + "&from=1", "audit"]
            return " && ".join(call("GET", path) for path in paths)
    return None


def console(action: a.Action, state: State) -> str | None:
    title = getattr(action, "propose", "")

    def submit(path: str, button: str = "", propose_button: str = "propose", **fields: Any) -> str:
        fields |= {"do": propose_button, "comment": title} if title else {"do": button or None}
        fields["bypass"] = REASON if getattr(action, "bypass", False) else None
        pairs = [f"{name.replace('_', '-')}={value}" for name, value in fields.items() if value is not None]
        return shlex.join(["form", action.by, path, *pairs])

    def version(place: Place) -> int:
        return len(state.versions(place)) if state.stored(place) else 0

    match action:
        case a.Set(place, value, True, propose=""):
            return submit(url("edit", place), "save", version=version(place), secret=1, whole_text=value)
        # The console only offers the secret form for a secret.
        case a.Set(place, value, None) if not state.is_secret(place):
            return submit(url("edit", place), "save", version=version(place), whole_json=json.dumps(value))
        case a.Delete(place):
            return submit(url("delete", place), expected=version(place))
        case a.Rollback(place, old):
            return submit(url("difference", place), version=old, expected=version(place))
        case a.Start(place, value, _, timed):
            return submit(
                url("edit", place),
                "roll-out",
                "propose-rollout",
                version=version(place),
                whole_json=json.dumps(value),
                rollout_steps=",".join(map(str, steps(action))),
                rollout_every=STEP_MINUTES if timed else "",
                rollout_alert="alertname=Errors",
            )
        case a.Advance(place):
            return submit(url("rollout", place), "advance", "propose-step")
        case a.Promote(place, force):
            return submit(url("rollout", place), "promote", "propose-promotion", force=1 if force else None)
        case a.Pause(place) | a.Resume(place) | a.Abort(place):
            return submit(url("rollout", place), verb(action), "propose-abort")
        case a.Protect(namespace, approvals):
            button = "save" if approvals else "remove"
            return submit(f"policy/{namespace}?env=production", button, approvals=approvals, sure="yes")
        case a.Schema(namespace, int(maximum)) if namespace not in state.maximums:
            return submit(f"schemas/{namespace}", "save", key=LIMIT, schema=json.dumps({"maximum": maximum}))
        case a.Block(user):
            return f"page {action.by} access -d do=block -d user={user}@example.com | grep -o 'Blocked {user}'"
        case a.Unblock(user):
            return submit("access", "unblock", user=f"{user}@example.com")
        case a.Reveal(place):
            return f"page {action.by} {shlex.quote(url('e', place))} -d '' | grep ."
        case a.Browse(place):
            paths = [url(page, place) for page in ("e", "edit", "delete", "rollback")]
            paths += [f"compare/{place.namespace}?from=base&to={place.environment}", "search?q=key", "audit"]
            return " && ".join(f"page {action.by} {shlex.quote(path)}" for path in paths)
    return None
