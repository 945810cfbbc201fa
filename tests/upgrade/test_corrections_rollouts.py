"""Scripts and receivers for 0.4 that work with rollouts, proposals, alerts and webhooks."""

import base64
import json
import queue
import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from corrections import Shell, new_cluster, same_versions
from launcher import TIMEOUT, private_file

pytest_plugins = ["corrections"]


def test_list_without_an_environment_has_every_rollout_once(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS model 1
        llm-config set $NS limit 1
        llm-config rollout start $NS model 2
        llm-config rollout start $NS limit 2 --env production
    """)
    rollouts = [item for item in shell.json("llm-config rollout list") if item["namespace"] == shell.namespace]
    assert sorted((item["key"], item["environment"]) for item in rollouts) == [
        ("limit", "production"),
        ("model", "base"),
    ]


def test_reviewer_of_production_finds_and_approves_a_proposal_in_base(shell: Shell) -> None:
    shell.run(
        """
        llm-config policy set $NS --env production --approvals 1
        id=$(LLM_CONFIG_TOKEN=$CI llm-config set $NS model --string new --propose why)
        llm-config change list $NS --env production | grep $id
        llm-config change approve $id
        """,
        CI=shell.token("--role editor"),
    )
    assert shell.served() == {"model": "new"}


@same_versions
def test_rollout_of_a_former_secret_is_promoted(shell: Shell) -> None:
    shell.run("""
        llm-config set $NS gateway --string --secret internal --env production
        llm-config set $NS gateway --string --secret old --env staging
        llm-config set $NS gateway --string --secret=false old --env staging
        llm-config rollout start $NS gateway --string new --env staging
        llm-config rollout promote $NS gateway --env staging
    """)
    assert shell.served("staging") == {"gateway": "new"}


@same_versions
@pytest.mark.parametrize("protected", ["production", "staging", "base"])
def test_alert_for_staging_aborts_a_rollout_that_production_overrides(shell: Shell, protected: str) -> None:
    shell.run(f"""
        llm-config set $NS model 1
        llm-config set $NS model 1 --env production
        llm-config rollout start $NS model 2 --abort-on alertname=Errors
        llm-config policy set $NS --env {protected} --approvals 1
        llm-config role put $NS-alerts --grant abort@$NS:staging
    """)
    alerts = {"alerts": [{"status": "firing", "labels": {"alertname": "Errors"}}]}
    token = shell.token("--service --role $NS-alerts")
    shell.cluster.call("POST", f"rollouts/{shell.namespace}/alerts?env=staging", alerts, token)
    assert shell.json("llm-config rollout get $NS model")["state"] == "aborted"


@same_versions
def test_webhook_announces_what_production_receives(shell: Shell) -> None:
    events: queue.Queue[tuple[str, list[str]]] = queue.Queue()

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            events.put((event["event"], event["change"]["keys"]))
            self.send_response(204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Receiver) as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        url = private_file(shell.directory / "webhook-url", f"http://127.0.0.1:{receiver.server_port}")
        secret = private_file(shell.directory / "webhook-secret", base64.b64encode(bytes(32)).decode())
        options = [
            f"--webhook-url-file={url}",
            f"--webhook-secret-file={secret}",
            "--webhook-events=production,secrets",
        ]
        try:
            with new_cluster(shell.server_version, shell.directory, *options) as cluster:
                replace(shell, cluster=cluster).run("""
                    llm-config policy set $NS --env staging --approvals 1
                    llm-config set $NS limit 1 --env staging --bypass incident
                    llm-config set $NS limit 1 --env edge
                    llm-config set $NS model 1 --env production
                    llm-config set $NS model 2 --bypass incident
                    llm-config set $NS key --string --secret sk-1 --bypass incident
                """)
                received = [events.get(timeout=TIMEOUT) for _ in range(3)]
        finally:
            receiver.shutdown()
    assert received == [("production.changed", ["model"]), ("secret.changed", ["key"]), ("production.changed", ["key"])]
