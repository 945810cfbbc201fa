"""Runs the real product: a node with the world's callers, a webhook receiver and live configs."""

import json
import logging
import os
import struct
import subprocess
import threading
from collections.abc import Mapping
from contextlib import ExitStack, closing
from http import HTTPStatus
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from urllib.error import HTTPError

import launcher
from interfaces import STEP_MINUTES
from issuer import issuer_options, jwt
from launcher import private_file, until
from llm_config import Client, LiveConfig, Options
from workloads import Workloads
from world import APPLICATIONS, CUSTOM, ENVIRONMENTS, GRANTS, LAYERS, LIMIT, NEIGHBOR, PEOPLE, TOKEN_USER, WORKER, Place

SHELL = Path(__file__).with_name("shell.sh")
# The size of a debug server's change log. Other servers ignore the variable, and keep 100,000 entries.
CHANGE_LOG_ENTRIES = 300
# The sizes of the neighbor's transactions. A debug server must apply the larger one within its request timeout.
SMALL_BATCH, LARGE_BATCH = 100, 2000
# Overflowing a change log of the full size takes up to a minute, and longer on a busy machine.
OVERFLOW_TIMEOUT = 600
logging.getLogger("llm_config").setLevel(logging.CRITICAL)


def parse(values: Mapping[str, Any]) -> Mapping[str, Any]:
    if values.get(LIMIT, 0) < 0:
        raise ValueError("the limit is negative")
    return values


def has_seen_latest(client: dict[str, Any]) -> bool:
    return bool(max(client["revision"], client["refused_revision"] or 0) >= client["wanted_revision"])


class Deployment:
    """Everything stops when `stack` is closed."""

    def __init__(self, stack: ExitStack) -> None:
        self.directory = directory = Path(stack.enter_context(TemporaryDirectory(prefix="model-")))
        self.notifications: list[str] = []
        self.proposal_ids: dict[str, str] = {}
        self.rejections: dict[str, set[Place]] = {}
        self.minutes_ahead = 0
        self.worker_id = ""
        # Whether an overflow has shown that the server ignores `CHANGE_LOG_ENTRIES`.
        self.has_full_size_log = False
        operator = self.serve(stack)
        options = [
            *issuer_options(directory),
            f"--webhook-url-file={private_file(directory / 'webhook-url', operator)}",
            f"--webhook-secret-file={private_file(directory / 'webhook-secret', 'c2VjcmV0' * 6)}",
            "--disk-reserve=0",
        ]
        # Only `wait` makes timed steps due, so they never race with an action.
        (directory / "clock").write_bytes(bytes(4096))
        variables = {
            "LD_PRELOAD": os.environ["CLOCK_SHIM"],
            "LCJL_SHIM": str(directory / "clock"),
            "LLM_CONFIG_TEST_CHANGE_LOG_ENTRIES": str(CHANGE_LOG_ENTRIES),
        }
        cluster = launcher.Cluster(directory, *options, count=1, auth=True, variables=variables)
        self.cluster = stack.enter_context(cluster)
        self.node = self.cluster.nodes[0]
        self.connection = stack.enter_context(closing(HTTPConnection(self.node.address, timeout=launcher.TIMEOUT)))
        self.variables = launcher.clean_environment() | {
            "BASH_ENV": str(SHELL),
            "HOME": str(directory),
            "CLI": str(launcher.cli()),
            "NODE": self.node.url,
            "OPERATOR": operator,
            "LLM_CONFIG_ENDPOINTS": self.node.address,
        }
        self.provision()
        client = stack.enter_context(Client(Options(endpoints=self.cluster.endpoints, token=self.cluster.token)))
        self.applications: dict[tuple[str, str], LiveConfig[Any]] = {
            (namespace, environment): stack.enter_context(
                LiveConfig(
                    client,
                    ",".join(LAYERS[namespace]),
                    env=environment,
                    parse=parse,
                    reveal=True,
                    name=f"{namespace}-{environment}",
                )
            )
            for namespace, environment in APPLICATIONS
        }
        self.workloads = Workloads(stack, directory, self.cluster.endpoints)
        self.run("cli admin role put partner --grant read,reveal@acme --grant read@shop").check_returncode()
        self.run("cli admin token create partner --service --role partner >partner.token").check_returncode()
        self.workloads.start_partner()

    def provision(self) -> None:
        for name in CUSTOM:
            self.call("PUT", f"environments/{name}", {})
        for caller, grants in GRANTS.items():
            token = self.cluster.token
            for index, (permissions, environments) in enumerate(grants.items() if caller != "admin" else ()):
                role = f"{caller}-{index}"
                self.call("PUT", f"auth/roles/{role}", {"grants": [{"actions": permissions.split()}]})
                scope = {"roles": [role], "environments": [] if environments == ENVIRONMENTS else environments}
                if caller in PEOPLE:
                    self.call("POST", "auth/bindings", {"name": role, "group": caller, **scope})
                    token = jwt(caller, caller, lifetime_hours=1000)
                else:
                    body = {"name": caller, "service": caller != TOKEN_USER, **scope}
                    token = self.call("POST", "auth/tokens", body)["token"]
            self.cluster.call("GET", "auth/whoami", token=token)
            private_file(self.directory / f"{caller}.token", token)

    def serve(self, stack: ExitStack) -> str:
        """Starts the server that receives notifications and the shell's `operate` requests, and returns its URL."""
        deployment = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                deployment.notifications.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
                self.respond("")

            def do_GET(self) -> None:
                self.respond(deployment.operate(*self.path[1:].split("/")))

            def respond(self, text: str | None) -> None:
                self.send_response_only(404 if text is None else 200)
                self.end_headers()
                self.wfile.write((text or "").encode())

        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        stack.callback(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"

    def operate(self, operation: str, *arguments: str) -> str | None:
        # The node closes an idle connection, for example while a user types in the shell.
        self.connection.close()
        if operation == "proposal":
            self.pending_proposals()
            return self.proposal_ids.get(arguments[0])
        if operation == "revision":
            return self.revision(*arguments)
        if operation == "token-id":
            return self.workloads.worker_token_id
        if operation == "late-report":
            return "" if self.send_late_report() == HTTPStatus.UNAUTHORIZED else None
        if operation == "wait":
            self.wait()
        elif operation == "overflow":
            self.overflow()
        elif operation == "job":
            self.workloads.run_job(*arguments)
        elif operation == "deploy-token":
            self.deploy_token()
        elif operation == "reports":
            until(lambda: all(has_seen_latest(c) or c["name"] == "worker" for c in self.items("clients")), "reports")
        elif operation in ("restart", "restore"):
            if operation == "restore":
                self.workloads.stop_worker()
            self.node.kill()
            if operation == "restore":
                self.node.restore(self.directory / "backup")
            self.cluster.start()
        else:
            return None
        return ""

    def revision(self, namespace: str, environment: str, key: str, version: str) -> str:
        entry = f"rollout%2F{key}" if version == "start" else key
        items = self.history(Place(namespace, environment, entry))
        if version == "latest":
            return str(items[0]["revision"])
        field, wanted = ("rollout_id", items[0]["rollout_id"]) if version == "start" else ("version", int(version))
        return str(min(item["revision"] for item in items if item.get(field) == wanted))

    def history(self, place: Place) -> list[Any]:
        """Returns an entry's versions, newest first."""
        return self.items(f"configs/{place.namespace}/{place.key}/history?env={place.environment}&limit=100")

    def latest_revision(self) -> int:
        return int(self.call("GET", "resolve/shop")["revision"])

    def oldest_watchable_revision(self, requested: int) -> int:
        """Returns the revision that a rejected watch is told to start from, or 1 if the watch is accepted."""
        with closing(self.connection) as connection:
            headers = {"Authorization": f"Bearer {self.cluster.token}"}
            connection.request("GET", f"/api/v1/watch?from_revision={requested}", headers=headers)
            response = connection.getresponse()
            return 1 if response.status == 200 else int(json.load(response)["oldest_revision"])

    def overflow(self) -> None:
        """Writes to the neighbor's namespace until all earlier revisions have left the change log."""

        def write(count: int) -> int:
            # Reusing the keys keeps the store small.
            sets = [{"op": "set", "namespace": NEIGHBOR, "key": f"n{number}", "value": 0} for number in range(count)]
            return int(self.call("POST", "txn", {"success": sets})["revision"])

        # A watch is rejected as soon as a part of its revision is evicted, so wait for the neighbor's own revision.
        first_revision = write(SMALL_BATCH)
        written = SMALL_BATCH
        while self.oldest_watchable_revision(first_revision) <= first_revision:
            self.has_full_size_log |= written > 2 * CHANGE_LOG_ENTRIES
            count = LARGE_BATCH if self.has_full_size_log else SMALL_BATCH
            write(count)
            written += count

    def wait(self) -> None:
        """Advances the node's clock by one step, and returns after the scheduler has acted on the new time."""
        # The scheduler delays a step until each rejecting application has reported on the latest change.
        if self.rejections:
            until(lambda: all(map(has_seen_latest, self.items("clients?state=refused"))), "new reports")
        self.call("PUT", "configs/timer/tick", {"value": 0})
        self.call("POST", "rollouts/timer/tick/start", {"value": 1, "steps": [100], "every_seconds": STEP_MINUTES * 60})
        self.minutes_ahead += STEP_MINUTES
        with (self.directory / "clock").open("r+b") as clock:
            clock.write(struct.pack("q", self.minutes_ahead * 60 * 10**9))
        # The scheduler visits the namespaces in alphabetical order.
        until(lambda: self.call("GET", "configs/timer/tick")["value"], "the timer's promotion")

    def await_scheduler(self) -> None:
        """Returns after the scheduler has acted on all earlier reports, by making it pause a separate rollout."""
        self.call("PUT", "configs/timer/round", {"value": 0})
        self.call("POST", "rollouts/timer/round/start", {"value": 1, "steps": [100]})
        rollout = self.call("GET", "rollouts/timer/round")
        self.call("PUT", "clients/timer/probe", self.rejection_report("probe", [rollout]))
        # The scheduler visits the namespaces in alphabetical order.
        until(lambda: self.call("GET", "rollouts/timer/round")["state"] == "paused", "the scheduler's next round")
        self.call("POST", "rollouts/timer/round/abort", {})
        self.cluster.call("DELETE", "clients/timer/probe")

    def rejection_report(self, name: str, rollouts: list[Any]) -> dict[str, Any]:
        # Without a filter, the node would wait for the clients that are behind.
        listing = self.call("GET", "clients?namespace=timer")
        problem = {"problem": "not supported"}
        fields = ("namespace", "environment", "key", "id")
        return problem | {
            "name": name,
            "sdk": "model",
            "cluster": listing["cluster"],
            "revision": listing["revision"],
            "refused_revision": listing["revision"],
            "rejected_rollouts": [problem | {field: rollout[field] for field in fields} for rollout in rollouts],
        }

    def deploy_token(self) -> None:
        is_starting = self.workloads.worker is None
        self.workloads.deploy_token()
        if is_starting:
            reports = until(lambda: [item for item in self.items("clients") if item["name"] == "worker"], "the worker")
            self.worker_id = reports[0]["id"]

    def send_late_report(self) -> int:
        """Returns the HTTP status. The SDK itself would wait for 30 seconds before it used the token again."""
        namespace, environment = WORKER
        report = self.rejection_report("worker", self.items(f"rollouts?env={environment}&include_inherited=true"))
        headers = {
            "Authorization": f"Bearer {(self.directory / 'worker.token').read_text()}",
            "Content-Type": "application/json",
            "X-Config-Client": f"id={self.worker_id}&name=worker&namespace={namespace}&env={environment}",
        }
        with closing(self.connection) as connection:
            path = f"/api/v1/clients/{namespace}/{self.worker_id}?env={environment}"
            connection.request("PUT", path, json.dumps(report), headers)
            return connection.getresponse().status

    def await_reports(self, rejections: dict[str, set[Place]]) -> bool:
        """Waits until each application reports exactly these rollouts, and returns whether they have changed."""

        def has_reported(client: Any) -> bool:
            expected = rejections.get(client["name"], set())
            listed = client["rejected_rollouts"]
            return {Place(item["namespace"], item["environment"], item["key"]) for item in listed} == expected

        def have_reported() -> bool:
            clients = self.items("clients")
            return all(map(has_reported, clients)) and rejections.keys() <= {client["name"] for client in clients}

        before, self.rejections = self.rejections, rejections
        return before != rejections and until(have_reported, f"reports of {rejections}")

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Calls the API as the administrator. Each check makes dozens of calls, so they share a connection."""
        headers = {"Authorization": f"Bearer {self.cluster.token}", "Content-Type": "application/json"}
        self.connection.request(method, f"/api/v1/{path}", None if body is None else json.dumps(body), headers)
        response = self.connection.getresponse()
        content = response.read().decode()
        if response.status >= 300:
            raise HTTPError(path, response.status, content, response.headers, None)
        return json.loads(content)

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["bash", "-c", command],
            cwd=self.directory,
            env=self.variables,
            input="",
            text=True,
            capture_output=True,
            timeout=OVERFLOW_TIMEOUT if command == "operate overflow" else launcher.TIMEOUT,
        )

    def items(self, path: str) -> list[Any]:
        return list(self.call("GET", path)["items"])

    def pending_proposals(self) -> list[Any]:
        proposals = self.items("changes?limit=1000")
        self.proposal_ids |= {proposal["comment"]: proposal["id"] for proposal in proposals}
        return proposals

    def records(self) -> dict[str, str]:
        """Returns what people without `reveal` can read, apart from a command's output."""
        return {
            "the log": self.node.log.read_text(),
            "the audit log": json.dumps(self.items("audit?limit=25")),
            "a proposal": json.dumps(self.pending_proposals()),
            "a notification": "".join(self.notifications),
        }
