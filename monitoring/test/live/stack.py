"""Runs Prometheus and Alertmanager with accelerated copies of the shipped configuration."""

from __future__ import annotations

import json
import shutil
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import quote

import yaml
from launcher import Process, free_ports

from . import shorten
from .cluster import Connection, Node, get_json
from .processes import Failure, wait_for
from .receiver import timestamp

ADDRESS = "127.0.0.1"
SHIPPED = Path(__file__).resolve().parents[2]


def _find_binary(*names: str) -> str:
    for name in names:
        if path := shutil.which(name):
            return path
    raise Failure(f"{names[0]} not found in PATH")


def _alertmanager(directory: Path) -> tuple[str, Path | None]:
    """Returns the Alertmanager binary and the working directory to run it in.

    Debian's build reads its templates from a fixed path. If the package was unpacked instead of installed, this returns
    a patched copy that reads them relative to the working directory.
    """
    binary = Path(_find_binary("prometheus-alertmanager", "alertmanager")).resolve()
    templates = "usr/share/prometheus/alertmanager"
    unpacked = binary.parents[2]
    if unpacked == Path("/") or not (unpacked / templates).exists():
        return str(binary), None
    copy = directory / binary.name
    copy.write_bytes(binary.read_bytes().replace(f"/{templates}".encode(), f"{templates}/".encode()))
    copy.chmod(0o700)
    return str(copy), unpacked


def _run(*command: str) -> str:
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    if result.returncode != 0:
        raise Failure(f"{' '.join(command)}:\n{result.stdout}{result.stderr}")
    return result.stdout


class Stack:
    def __init__(self, directory: Path, receiver_url: str, nodes: list[Node]) -> None:
        self._nodes = nodes
        self.webhook_token = directory / "webhook-token"
        self.webhook_token.touch(mode=0o600)
        self._routes = SHIPPED / "alertmanager" / "alertmanager.yml"
        addresses = [f"{ADDRESS}:{port}" for port in free_ports(2, ADDRESS)]
        self.url, self.alertmanager_url = (f"http://{address}" for address in addresses)

        prometheus_dir = directory / "prometheus"
        for name in ("rules", "targets"):
            (prometheus_dir / name).mkdir(parents=True)
        for file in (SHIPPED / "prometheus" / "rules").glob("*.yml"):
            (prometheus_dir / "rules" / file.name).write_text(yaml.safe_dump(shorten.rules(file.read_text())))
        self._targets = prometheus_dir / "targets" / "nodes.yml"
        self._write_targets()
        scrape, routes = prometheus_dir / "prometheus.yml", directory / "alertmanager.yml"
        shipped = (SHIPPED / "prometheus" / "prometheus.yml").read_text()
        scrape.write_text(yaml.safe_dump(shorten.scrape(shipped, *addresses)))
        config = shorten.routes(self._routes.read_text(), receiver_url)
        config["route"]["routes"].insert(0, {"matchers": ["alertname = Abort"], "receiver": "rollouts"})
        webhook = {
            "url": f"{nodes[0].url}/api/v1/rollouts/rollouts/alerts",
            "send_resolved": False,
            "http_config": {"authorization": {"credentials_file": str(self.webhook_token)}},
        }
        config["receivers"].append({"name": "rollouts", "webhook_configs": [webhook]})
        routes.write_text(yaml.safe_dump(config))
        _run(_find_binary("promtool"), "check", "config", str(scrape))
        _run(_find_binary("amtool"), "check-config", str(routes))

        self.prometheus = Process(
            [
                _find_binary("prometheus"),
                f"--config.file={scrape}",
                f"--storage.tsdb.path={prometheus_dir / 'data'}",
                f"--web.listen-address={addresses[0]}",
                # The default is one minute, which the accelerated rules cover in two seconds.
                "--rules.alert.resend-delay=5s",
                "--log.level=warn",
            ],
            directory / "prometheus.log",
            start_new_session=True,
        )
        binary, working_dir = _alertmanager(directory)
        self.alertmanager = Process(
            [
                binary,
                f"--config.file={routes}",
                f"--storage.path={directory / 'alertmanager'}",
                f"--web.listen-address={addresses[1]}",
                "--cluster.listen-address=",
                "--log.level=warn",
            ],
            directory / "alertmanager.log",
            cwd=working_dir,
            start_new_session=True,
        )

    def start(self) -> None:
        self.alertmanager.start()
        self.prometheus.start()

        def is_ready() -> bool:
            # Prometheus drops alerts until it has discovered an Alertmanager.
            try:
                get_json(f"{self.alertmanager_url}/api/v2/status")
                managers = get_json(f"{self.url}/api/v1/alertmanagers")["data"]["activeAlertmanagers"]
                up = self.query('up{job="llm-config-manager"} == 1')
            except (OSError, Failure):
                return False
            return bool(managers) and len(up) == len(self._nodes)

        wait_for("Prometheus to scrape all nodes and discover Alertmanager", 90, is_ready)

    def _write_targets(self) -> None:
        targets = [{"labels": {"cluster": "live-test"}, "targets": [node.instance for node in self._nodes]}]
        self._targets.write_text(json.dumps(targets))

    def set_targets(self, nodes: list[Node]) -> None:
        """Updates the scrape targets and waits for Prometheus to reload them, which takes up to five seconds."""
        self._nodes = nodes
        self._write_targets()
        wanted = {node.instance for node in nodes}
        wait_for(
            "Prometheus to reload its targets",
            30,
            lambda: {series["metric"]["instance"] for series in self.query('up{job="llm-config-manager"}')} == wanted,
        )

    def stop(self) -> None:
        self.prometheus.stop()
        self.alertmanager.stop()

    def raise_alert(self, name: str) -> None:
        """Posts an alert directly to Alertmanager, bypassing Prometheus."""
        host, _, port = self.alertmanager_url.removeprefix("http://").partition(":")
        reply = Connection(host, int(port)).call("POST", "/api/v2/alerts", [{"labels": {"alertname": name}}])
        if reply.status != 200:
            raise Failure(f"failed to post alert: Alertmanager returned {reply.status}")

    def query(self, expression: str) -> list[dict[str, Any]]:
        response = get_json(f"{self.url}/api/v1/query?query={quote(expression)}")
        result: list[dict[str, Any]] = response["data"]["result"]
        return result

    def has_data(self, expression: str, seconds: float) -> bool:
        """Returns whether the query had data at any point in the last `seconds` seconds."""
        end = time.time()
        times = f"start={end - seconds:.0f}&end={end:.0f}&step=5"
        response = get_json(f"{self.url}/api/v1/query_range?{times}&query={quote(expression)}")
        return any(value != "NaN" for series in response["data"]["result"] for _, value in series["values"])

    def firing(self, within: float = 0) -> list[Mapping[str, str]]:
        """Returns the labels of alerts that are firing, or are pending and due to fire in `within` seconds."""
        latest = time.time() + within
        groups = get_json(f"{self.url}/api/v1/rules?type=alert")["data"]["groups"]
        return [
            alert["labels"]
            for group in groups
            for rule in group["rules"]
            for alert in rule["alerts"]
            if alert["state"] == "firing" or timestamp(alert["activeAt"]) + rule["duration"] <= latest
        ]

    def suppressed(self) -> set[str]:
        """Returns the names of the inhibited alerts."""
        alerts = get_json(f"{self.alertmanager_url}/api/v2/alerts?active=false&inhibited=true")
        return {a["labels"]["alertname"] for a in alerts if a["status"]["inhibitedBy"]}

    def receivers_for(self, labels: Mapping[str, str]) -> set[str]:
        """Returns the receivers that the shipped routes select for an alert."""
        pairs = [f"{name}={value}" for name, value in labels.items()]
        output = _run(_find_binary("amtool"), "config", "routes", "test", f"--config.file={self._routes}", *pairs)
        return set(output.strip().split(","))
