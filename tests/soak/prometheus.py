"""Runs Prometheus with the shipped rules, unmodified and in real time, and records the alerts that fire."""

import json
import logging
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import quote

from launcher import ROOT, Cluster, Process, free_ports, until

from .alerts import Alert


class Prometheus(Process):
    def __init__(self, cluster: Cluster) -> None:
        directory, host = cluster.directory, cluster.nodes[0].host
        self._address, self._node_count = f"{host}:{free_ports(1, host)[0]}", len(cluster.nodes)
        self._firing: list[dict[str, str]] = []
        self.alerts: list[Alert] = []
        nodes = [
            {"targets": [f"{host}:{node.ports.metrics}"], "labels": {"cluster": "soak", "instance": node.data.name}}
            for node in cluster.nodes
        ]
        config = {
            "global": {"scrape_interval": "15s", "evaluation_interval": "15s"},
            "rule_files": [str(ROOT / "monitoring/prometheus/rules/*.yml")],
            "scrape_configs": [
                {"job_name": "llm-config-manager", "static_configs": nodes},
                {"job_name": "prometheus", "static_configs": [{"targets": [self._address]}]},
            ],
        }
        (directory / "prometheus.yml").write_text(json.dumps(config))
        command = ["prometheus", f"--web.listen-address={self._address}"]
        command += [f"--config.file={directory}/prometheus.yml", f"--storage.tsdb.path={directory}/prometheus"]
        super().__init__(command, directory / "prometheus.log", start_new_session=True)

    def wait_until_monitoring(self) -> None:
        """Checks that alerts can fire, since a broken setup would otherwise pass the test."""
        scraped = f'sum(up{{job="llm-config-manager"}}) == {self._node_count}'
        until(lambda: self._query(scraped), "Prometheus scrapes every node")
        until(lambda: self._query('ALERTS{alertname="Watchdog"}'), "Prometheus evaluates the rules")

    def poll(self, seconds: float) -> None:
        firing = self._query('sum without (alertstate, cluster, job, product) (ALERTS{alertstate="firing"})')
        for labels in firing:
            if labels not in self._firing:
                logging.info("alert at %.0f s: %s", seconds, " ".join(map("=".join, labels.items())))
            self.alerts.append(Alert(seconds, labels["alertname"], labels))
        self._firing = firing

    def _query(self, expression: str) -> list[dict[str, str]]:
        """Returns the labels of the matching series."""
        assert self.runs(), f"Prometheus exited; see {self.log.name}"
        with closing(HTTPConnection(self._address, timeout=30)) as connection:
            connection.request("GET", f"/api/v1/query?query={quote(expression)}")
            response = connection.getresponse()
            if response.status != 200:
                raise OSError(f"Prometheus returned {response.status} for {expression}")
            return [series["metric"] for series in json.load(response)["data"]["result"]]
