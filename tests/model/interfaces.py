"""Translates an action into a shell command for each interface that offers it. See `shell.sh`."""

import json
import re
import shlex
from dataclasses import replace
from functools import partial
from typing import Any

import actions as a
from state import State
from world import API_KEY, FILLER, GRANTS, JOB_TOKEN, LAYERS, LIMIT, REASON, SECRET_SCHEMA, WORKER, Place

STEP_MINUTES = 10
WORKER_TOKEN_ID = '"$(operate token-id)"'


def numbered(action: Any, state: State) -> Any:
    """Replaces the position of a version with its number, which differs after a restore."""
    if isinstance(action, a.Plan):
        return replace(action, write=numbered(action.write, state))
    if isinstance(action, a.Rollback | a.Revert | a.RevertTo) and action.version:
        return replace(action, version=state.number(action.place, action.version))
    return action


def first_readable(state: State, place: Place) -> int:
    versions = enumerate(state.versions(place), 1)
    return state.number(place, next(position for position, value in versions if value and not value.is_erased))


def commands(action: a.Action, state: State, scopes: dict[str, tuple[str, str]]) -> dict[str, str]:
    """`scopes` has the namespace and environment of each proposal."""
    action = numbered(action, state)
    match action:
        case a.Wait() | a.Overflow() | a.Restart() | a.Restore():
            return {"operator": f"operate {verb(action)}"}
        case a.LateReport():
            return {"operator": "operate late-report"}
        case a.Approve(title) | a.Decline(title):
            (namespace, environment), identifier = scopes[title], f"$(operate proposal/{title})"
            path = f'{namespace}/"{identifier}?env={environment}"'
            return {
                "cli": f'cli {action.by} change {verb(action)} "{identifier}"',
                "http": f"api {action.by} POST changes/{path} -d {quote({'decision': verb(action)})}",
                "console": f"form {action.by} change/{path} do={verb(action)}",
            }
        case a.Plan(write):
            return {"http": f"{plan(write)} | save_fingerprint"}
        case a.EntryWrite() | a.BulkWrite() if action.planned:
            return {"http": apply_plan(action)}
    offered = {"cli": cli(action, state), "http": http(action, state), "console": console(action, state)}
    return {interface: command for interface, command in offered.items() if command}


def verb(action: a.Action) -> str:
    return type(action).__name__.lower()


def quote(value: Any) -> str:
    return shlex.quote(json.dumps(value))


def expand(command: str) -> str:
    """Makes the shell expand each `$(…)` in a single-quoted argument. In JSON, it replaces the whole string."""
    return re.sub(r'"?(\$\([^)]*\))"?', r"""'"\1"'""", command)


def revision(revert: a.Revert | a.RevertTo) -> str:
    return f"$(operate revision/{'/'.join(revert.place)}/{revert.version or 'start'})"


def url(prefix: str, place: Place, suffix: str = "") -> str:
    return f"{prefix}/{place.namespace}/{place.key}{suffix}?env={place.environment}"


def filler(form: str, write: a.Txn, state: State) -> str:
    """Returns the shell code that expands to the filler of a transaction, as `options` or as `operations`."""
    return f"$(filler_{form} {FILLER} {write.scope[1]} r{len(state.revisions) + 1} {write.filler})"


def steps(start: a.Start) -> list[int]:
    return sorted({start.percent, 100})


def document(write: a.Import) -> str:
    """Returns the content of the imported file."""
    assert isinstance(write.source, dict)
    if not write.dotenv:
        return json.dumps(write.source)
    lines = ["# Settings", ""]
    for key, data in write.source.items():
        lines.append(f"{key}={data}" if isinstance(data, str) else f"{key}={json.dumps(data)} # llm-config: json")
    return "\n".join(lines)


def can_plan(write: a.Write) -> bool:
    """Returns whether the plan API can express a write."""
    match write:
        # The model doesn't predict the effects of filler entries.
        case a.Txn() if write.filler:
            return False
        # The client reads exports, and works out what `--replace` deletes.
        case a.Import(_, source, replaces):
            return isinstance(source, dict) and not replaces
    return True


def cli(action: a.Action, state: State) -> str | None:
    run = f"cli {action.by}"
    match action:
        # The CLI refers the user to `delete` instead of removing a key.
        case a.Rollback(place, None) if not state.before_change(place).stable(place):
            return None
        # In the CLI, `--propose` confirms a promotion, so an unconfirmed proposal can't be expressed.
        case a.PromoteFrom(force=False, accept_routine=False) if action.propose:
            return None
        # The CLI only sets this option with `--force`.
        case a.RevertTo(restore_rotated=True, force=False):
            return None
        case a.EntryWrite() | a.BulkWrite():
            options = f" --propose {action.propose}" * bool(action.propose) + f" --bypass {REASON}" * action.bypass
            options += (" --yes" if isinstance(action, a.PromoteFrom) else " --force") * action.force
            has_environment = not isinstance(action, a.PromoteFrom | a.Revert)
            return cli_write(action, run, state) + f" --env {action.scope[1]}" * has_environment + options
        case a.History((namespace, environment)):
            return f"{run} history {namespace} --env {environment} --since 1d --output json"
        case a.Protect(namespace, approvals, bypass, environment):
            arguments = f"set {namespace} --approvals {approvals}" if approvals else f"delete {namespace}"
            arguments += "".join(f" --check {name}" for name in action.checks)
            return f"{run} policy {arguments} --env {environment}" + f" --bypass {REASON}" * bypass
        case a.ForgetCheck(name):
            return f"{run} policy forget-check {name}"
        case a.Schema(namespace, None):
            return f"{run} schema delete {namespace} {LIMIT}"
        case a.Schema(namespace, maximum):
            return f"echo {quote({'maximum': maximum})} | {run} schema put {namespace} {LIMIT} -"
        case a.SecretSchema(namespace):
            return f"echo {quote(SECRET_SCHEMA)} | {run} schema put {namespace} {API_KEY} -"
        case a.PutRole(caller):
            permissions = next(iter(GRANTS[caller]))
            return f"{run} role put {caller}-0 --grant {permissions.replace(' ', ',')}"
        case a.PutBinding(user):
            return f"{run} binding put {user}-0 --group {user} --role {bound_role(action)}"
        case a.Block(user) | a.Unblock(user):
            return f"{run} user {verb(action)} {user}@example.com"
        case a.Reveal(Place(namespace, environment, key)):
            return f"{run} get {namespace} {key} --env {environment} --reveal"
        case a.Erase(Place(namespace, environment, key)):
            return f"{run} erase {namespace} {key} --env {environment} --reason {REASON} --yes"
        case a.Browse(Place(namespace, environment, key) as place):
            first = first_readable(state, place)
            reads = [f"{name} {namespace} {key}" for name in ("get", "history", f"diff --from {first} --to {first}")]
            reads += [f"{name} {namespace}" for name in ("list", "export --resolve", "resolve")]
            return " && ".join(f"{run} {read} --env {environment}" for read in reads)
        case a.Backup():
            return f"{run} backup create backup"
        case a.Job(view, user):
            return f"{run} {create_token(JOB_TOKEN, *view)} >job.token && operate job/{'/'.join(view)}/{user}"
        case a.IssueToken(name):
            return f"{run} {create_token(name, *WORKER)} --output json >worker.json && operate deploy-token"
        case a.RevokeToken():
            return f"{run} token revoke {WORKER_TOKEN_ID}"
        case a.AwaitClients():
            options = " --fail-on-locked-out" * action.fail_on_locked_out
            if action.ignore:
                tokens = {"name": state.worker_token, "id": WORKER_TOKEN_ID, "other": "ci"}
                options += f" --ignore-token {tokens[action.ignore]}"
            if state.lockout:
                # The worker may never catch up, so wait for the others first and use a short timeout.
                return f"operate reports && {run} clients shop --wait=1s --output json{options}"
            return f"{run} clients shop --wait=20s --output json{options}"
    return None


def bound_role(binding: a.PutBinding) -> str:
    return "viewer" if binding.is_viewer else f"{binding.user}-0"


def create_token(name: str, namespace: str, environment: str) -> str:
    return f"token create {name} --app {','.join(LAYERS[namespace])} --env {environment}"


def cli_write(write: a.EntryWrite | a.BulkWrite, run: str, state: State) -> str:
    namespace = write.scope[0]
    entry = f"{namespace} {write.place.key}" if isinstance(write, a.EntryWrite) else namespace
    match write:
        case a.Set(_, value, secret):
            return f"{run} set {entry} {quote(value)}" + {None: "", True: " --secret", False: " --secret=false"}[secret]
        case a.Delete():
            return f"{run} delete {entry}"
        case a.Rollback(_, version):
            return f"{run} rollback {entry}" + f" {version}" * bool(version)
        case a.Txn(_, values):
            padding = f" {filler('options', write, state)}" if write.filler else ""
            return f"{run} txn{padding}" + "".join(
                f" --delete {namespace} {key}" if value is None else f" --set {namespace} {key} {quote(value)}"
                for key, value in values.items()
            )
        case a.Import(_, source, replace):
            options = " --replace --yes" * replace + " --format dotenv" * write.dotenv
            options += " --detect-secrets" * write.detect_secrets + " --allow-empty" * write.allow_empty
            if isinstance(source, str):
                return f"{run} export {namespace} --env {source} | {run} import {namespace} -{options}"
            return f"echo {shlex.quote(document(write))} | {run} import {namespace} -{options}"
        case a.PromoteFrom((_, target), source, keys, prune):
            options = " --prune" * prune + " --accept-routine" * write.accept_routine
            options += "".join(f" --exclude {key}" for key in write.exclude)
            return " ".join([f"{run} promote {namespace} --from {source} --to {target}", *keys]) + options
        case a.Revert():
            return f'{run} revert --revision "{revision(write)}"'
        case a.RevertTo():
            return " ".join([f'{run} revert {namespace} --to "{revision(write)}"', *write.keys])
        case a.Start(_, value, _, timed):
            schedule = f"--steps {','.join(map(str, steps(write)))}" + f" --every {STEP_MINUTES}m" * timed
            schedule += "".join(f" --user {user}" for user in write.users) + " --guarded" * write.guarded
            return f"{run} rollout start {entry} {quote(value)} {schedule} --abort-on alertname=Errors"
        case a.Resume():
            return f"{run} rollout resume {entry}" + "".join(f" --ignore-token {name}" for name in write.ignore)
    return f"{run} rollout {verb(write)} {entry}"


def present(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}


def request(action: a.Action, method: str, path: str, **fields: Any) -> str:
    body, header = present(**fields), f" -H 'X-Config-Bypass: {REASON}'" * getattr(action, "bypass", False)
    return f"api {action.by} {method} {shlex.quote(path)}{header}" + f" -d {expand(quote(body))}" * bool(body)


def put_back(action: a.Action, path: str) -> str:
    """Returns a command that puts the document that `GET` returns."""
    return f"api admin GET {path} | api {action.by} PUT {path} --data-binary @-"


def operations(write: a.Set | a.Delete | a.Txn, **fields: Any) -> list[dict[str, Any]]:
    values = write.values if isinstance(write, a.Txn) else {write.place.key: getattr(write, "value", None)}
    fields["secret"] = getattr(write, "secret", None)
    return [present(op="set" if value else "delete", key=key, value=value, **fields) for key, value in values.items()]


def rollout_body(write: a.Write) -> dict[str, Any]:
    if not isinstance(write, a.Start):
        return present(force=write.force or None, ignored_tokens=getattr(write, "ignore", ()) or None)
    every = STEP_MINUTES * 60 if write.timed else None
    body = present(value=write.value, steps=steps(write), every_seconds=every, users=write.users or None)
    return body | present(guarded=write.guarded or None, abort_on=[{"alertname": "Errors"}])


def intent(write: a.EntryWrite | a.BulkWrite) -> dict[str, Any]:
    scope = {"namespace": write.scope[0], "env": write.scope[1]}
    match write:
        case a.Set() | a.Delete() | a.Txn():
            return {"write": present(operations=operations(write, **scope), compare_secrets=True)}
        case a.Import(_, dict(file)):
            sets = [{"op": "set", **scope, "key": key, "value": value} for key, value in file.items()]
            rules = {"allow_empty": write.allow_empty, "detect_secrets": write.detect_secrets}
            import_scope = {**scope, "keys": list(file)} if write.propose else None
            return {"write": present(operations=sets, import_scope=import_scope) | {"import": rules}}
        case a.Rollback(place, None):
            return {"rollback": {**scope, "key": place.key, "previous": True}}
        case a.Rollback(place, version):
            return {"rollback": {**scope, "key": place.key, "version": version}}
        case a.PromoteFrom((namespace, target), source, keys, prune):
            body = {"namespace": namespace, "from": source, "to": target, "keys": keys, "prune": prune}
            options = present(exclude=write.exclude or None, accept_routine=write.accept_routine or None)
            return {"promote": body | options}
        case a.Revert():
            return {"revert": {"revision": revision(write)}}
        case a.RevertTo():
            options = present(keys=write.keys or None, restore_rotated=write.restore_rotated or None)
            return {"revert_to": {**scope, "revision": revision(write), **options}}
        case a.Start(place):
            return {"start_rollout": {**scope, "key": place.key, "request": rollout_body(write)}}
    assert isinstance(write, a.EntryWrite), "only the CLI imports exports"
    return {"update_rollout": {**scope, "key": write.place.key, "action": verb(write), "request": rollout_body(write)}}


def plan(write: a.EntryWrite | a.BulkWrite) -> str:
    return request(write, "POST", "plan", **intent(write))


def review(approval: a.Approve, scope: tuple[str, str]) -> str:
    proposal = quote({"proposal": {"namespace": scope[0], "env": scope[1], "id": "ID"}})
    return f"api {approval.by} POST plan -d " + proposal.replace("ID", expand(f"$(operate proposal/{approval.title})"))


def show_proposal(approval: a.Approve) -> str:
    return f'cli {approval.by} change show "$(operate proposal/{approval.title})"'


def apply_plan(write: a.EntryWrite | a.BulkWrite) -> str:
    fingerprint = "$(<fingerprint)" if write.planned else None
    options = {"fingerprint": fingerprint, "force": write.force or None, "propose": write.propose or None}
    return request(write, "POST", "plan/apply", plan=intent(write), **options)


def http(action: a.Action, state: State) -> str | None:
    call = partial(request, action)
    match action:
        case a.Set(secret=None) | a.Delete() | a.Txn() if action.propose:
            path = "changes/{}?env={}".format(*action.scope)
            return call("POST", path, comment=action.propose, operations=operations(action))
        case a.Set(place, value, secret, propose=""):
            return call(
                "PUT", f"configs/{place.namespace}/{place.key}", env=place.environment, value=value, secret=secret
            )
        case a.Delete(place):
            return call("DELETE", url("configs", place))
        case a.Rollback(place, int(version), propose=""):
            return call("POST", url("configs", place, f"/rollback/{version}"))
        case a.Txn((namespace, environment)):
            padding = [filler("operations", action, state)] if action.filler else []
            return call("POST", "txn", success=[*padding, *operations(action, namespace=namespace, env=environment)])
        case a.Set() | a.Import() | a.Rollback() | a.PromoteFrom() | a.Revert() | a.RevertTo():
            return apply_plan(action) if can_plan(action) else None
        case a.EntryWrite(place):
            path = url("rollouts", place, f"/{verb(action)}")
            return call("POST", path, **rollout_body(action), propose=action.propose or None)
        case a.History((namespace, environment)):
            return call("GET", f"revisions/{namespace}?env={environment}&limit=1000")
        case a.Alert((namespace, environment), name):
            alert = {"status": "firing", "labels": {"alertname": name}}
            return call("POST", f"rollouts/{namespace}/alerts?env={environment}", alerts=[alert])
        case a.Protect(namespace, approvals, _, environment):
            path = f"policies/{namespace}?env={environment}"
            if not approvals:
                return call("DELETE", path)
            return call("PUT", path, approvals=approvals, checks=action.checks or None)
        case a.ForgetCheck(name):
            return call("DELETE", f"auth/checks/{name}")
        case a.Schema(namespace, maximum):
            path = f"schemas/{namespace}/{LIMIT}"
            return call("PUT", path, schema={"maximum": maximum}) if maximum else call("DELETE", path)
        case a.SecretSchema(namespace):
            path = f"schemas/{namespace}/{API_KEY}"
            if namespace in state.secret_schemas:
                return put_back(action, path)
            return call("PUT", path, schema=SECRET_SCHEMA)
        case a.PutRole(caller):
            return put_back(action, f"auth/roles/{caller}-0")
        case a.PutBinding(user, is_viewer):
            path = f"auth/bindings/{user}-0"
            if is_viewer == (user in state.viewers):
                return put_back(action, path)
            return call("PUT", path, group=user, roles=[bound_role(action)])
        case a.Block(user) | a.Unblock(user):
            return call("POST", f"auth/users/{verb(action)}", user=f"{user}@example.com")
        case a.Reveal(place):
            return call("GET", url("configs", place) + "&reveal=true")
        case a.Erase(place):
            return call("POST", url("configs", place, "/erase"), reason=REASON)
        case a.Browse(place):
            diff = url("configs", place, "/diff") + f"&from={first_readable(state, place)}"
            paths = [url("configs", place, "/history"), diff, "audit"]
            return " && ".join(call("GET", path) for path in paths)
    return None


def console(action: a.Action, state: State) -> str | None:
    title = getattr(action, "propose", "")

    def submit(path: str, button: str = "", propose_button: str = "propose", **fields: Any) -> str:
        fields |= {"do": propose_button, "comment": title} if title else {"do": button or None}
        fields["bypass"] = REASON if getattr(action, "bypass", False) else None
        fields["force"] = 1 if getattr(action, "force", False) else None
        pairs = [f"{name.replace('_', '-')}={value}" for name, value in present(**fields).items()]
        return shlex.join(["form", action.by, path, *pairs])

    def version(place: Place) -> int:
        return state.number(place) if state.stored(place) else 0

    match action:
        case a.Set(place, value, True, propose=""):
            return submit(url("edit", place), "save", version=version(place), secret=1, whole_text=value)
        # The console only offers the secret form for a secret.
        case a.Set(place, value, None) if not state.is_secret(place):
            return submit(url("edit", place), "save", version=version(place), whole_json=json.dumps(value))
        case a.Delete(place):
            return submit(url("delete", place), expected=version(place))
        case a.Import((namespace, environment), dict(), replaces, allow_empty=False):
            options = {"replace": 1 if replaces else None, "plaintext": None if action.detect_secrets else 1}
            return submit(
                f"import/{namespace}?env={environment}", "save", "propose", document=document(action), **options
            )
        case a.Rollback(place, None):
            return submit(url("difference", place), previous=1, expected=version(place))
        case a.Rollback(place, int(old)):
            return submit(url("difference", place), version=old, expected=version(place))
        # The console always accepts routine replacements.
        case a.PromoteFrom(accept_routine=False, force=False):
            return None
        case a.PromoteFrom((namespace, target), source, keys, prune, exclude=()):
            selection = "".join(f" key={key}" for key in keys) or " all=1"
            return submit(f"promote/{namespace}?from={source}&to={target}", prune=1 if prune else None) + selection
        case a.Revert():
            return expand(submit(f"revert?revision={revision(action)}", comment=""))
        # The console only guards a timed rollout that starts below 100%.
        case a.Start(_, _, percent, timed) if action.guarded and (percent == 100 or not timed):
            return None
        case a.Start(place, value, _, timed):
            return submit(
                url("edit", place),
                "roll-out",
                "propose-rollout",
                version=version(place),
                whole_json=json.dumps(value),
                rollout_steps=",".join(map(str, steps(action))),
                rollout_every=STEP_MINUTES if timed else "",
                rollout_users=", ".join(action.users) or None,
                rollout_alert="alertname=Errors",
                rollout_guarded=1 if action.guarded else None,
            )
        # The console has no field for ignored tokens.
        case a.Resume() if action.ignore:
            return None
        case a.Advance(place):
            return submit(url("rollout", place), "advance", "propose-step")
        case a.Promote(place):
            return submit(url("rollout", place), "promote", "propose-promotion")
        case a.Pause(place) | a.Resume(place) | a.Abort(place):
            return submit(url("rollout", place), verb(action), "propose-abort")
        case a.Protect(namespace, approvals, _, environment):
            button = "save" if approvals else "remove"
            path, checks = f"policy/{namespace}?env={environment}", ", ".join(action.checks) or None
            return submit(path, button, approvals=approvals, checks=checks, sure="yes")
        case a.Schema(namespace, int(maximum)) if namespace not in state.maximums:
            return submit(f"schemas/{namespace}", "save", key=LIMIT, schema=json.dumps({"maximum": maximum}))
        case a.Block(user):
            return f"page {action.by} access -d do=block -d user={user}@example.com | grep -o 'Blocked {user}'"
        case a.Unblock(user):
            return submit("access", "unblock", user=f"{user}@example.com")
        case a.Reveal(place):
            return f"page {action.by} {shlex.quote(url('e', place))} -d '' | grep ."
        case a.Browse(place):
            # There is no rollback to an erased version.
            is_erased = any(value and value.is_erased for value in state.versions(place)[-2:-1])
            paths = [url(page, place) for page in ("e", "edit", "delete", *([] if is_erased else ["rollback"]))]
            paths += [f"compare/{place.namespace}?from=base&to={place.environment}", "search?q=key", "audit"]
            return " && ".join(f"page {action.by} {shlex.quote(path)}" for path in paths)
    return None
