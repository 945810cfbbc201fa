"""Renders the same values with the released chart and the current chart, and compares what they would deploy."""

import json
import os
import platform
import re
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import breaks
import pytest
from launcher import ROOT, run
from ruamel.yaml import YAML

S3 = {"url": "s3://backups/llm-config"}
NO_EGRESS = {"networkPolicy": {"automaticEgress": False}}
VALUES: dict[str, dict[str, Any]] = {
    "defaults": {},
    "hourly": {"backup": {"schedule": "0 * * * *", "keep": 48}},
    "monitoring": {"monitoring": {"serviceMonitor": {"enabled": True}, "prometheusRule": {"enabled": True}}},
    "s3": {"backup": {"s3": S3}},
    "s3-nightly": {"backup": {"s3": S3, "schedule": "17 2 * * *"}},
    "no-egress": NO_EGRESS,
    "no-egress-argo-cd": NO_EGRESS | {"bootstrap": {"enabled": False}},
    "no-egress-restore": NO_EGRESS | {"restore": {"from": "store.backup"}},
    "no-rbac": {"rbac": {"create": False}, "auth": {"joinTokenSecret": "join-token"}},
    "off-site": {"backup": {"enabled": False, "offSite": S3}},
    "off-site-endpoint": {"backup": {"offSite": S3 | {"endpoint": "https://s3.example:9000"}}},
    "off-site-secret": {"backup": {"offSite": S3 | {"credentialsSecret": "s3"}}},
    "off-site-no-egress": NO_EGRESS | {"backup": {"offSite": S3}},
    "s3-frequent": {"backup": {"s3": S3, "frequentSchedule": "*/5 * * * *", "deadlineSeconds": 600}},
    "jobs": {"jobs": {"podLabels": {"team": "platform"}, "extraEnv": [{"name": "NO_PROXY", "value": ".svc"}]}},
    "no-rbac-generated-token": {"rbac": {"create": False}},
}


@pytest.fixture(scope="session")
def helm() -> str:
    if "HELM" in os.environ:
        return os.environ["HELM"]
    if platform.machine() != "x86_64":
        pytest.skip("the bundled helm needs x86-64; set HELM")
    return subprocess.check_output([ROOT / "cluster/test/tools.sh"], text=True).strip() + "/helm"


@pytest.fixture
def offline() -> Iterator[dict[str, str]]:
    """The variables that keep Helm away from the developer's clusters and credentials."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        endpoint = f"https://127.0.0.1:{closed.getsockname()[1]}"
        yield {"KUBECONFIG": os.devnull, "HELM_KUBEAPISERVER": endpoint, "HELM_KUBETOKEN": "dummy"}


def network_rules(spec: Any) -> Iterator[str]:
    yield f"selects {json.dumps(spec['podSelector'], sort_keys=True)}"
    yield from (f"restricts {direction}" for direction in spec["policyTypes"])
    for direction, preposition in ("ingress", "from"), ("egress", "to"):
        for rule in spec.get(direction) or []:
            peers = [json.dumps(peer, sort_keys=True) for peer in rule.get(preposition) or []]
            ports = [f"{port.get('protocol', 'TCP')} {port['port']}" for port in rule.get("ports") or []]
            for peer in peers or ["any address"]:
                yield from (f"allows {port} {preposition} {peer}" for port in ports or ["any port"])


def describe(resource: Any) -> Iterator[str]:
    spec = resource.get("spec")
    match resource["kind"]:
        case "CronJob":
            # In `breaks.py`, an asterisk would also match other schedules.
            yield f"runs at `{spec['schedule'].replace('*', '_')}`"
        case "NetworkPolicy":
            yield from network_rules(spec)
        case "StatefulSet":
            yield f"has {spec['replicas']} replicas"


def render(helm: str, offline: dict[str, str], tree: Path, values: Path) -> set[str]:
    chart = tree / "cluster/helm/llm-config-manager"
    manifests = run(helm, "template", "lcm", chart, "--set=fullnameOverride=lcm", "-f", values, cwd=tree, **offline)
    facts = set()
    for resource in filter(None, YAML(typ="safe").load_all(manifests)):
        # A Job's name ends with a hash of its template.
        name = resource["kind"] + " " + re.sub(r"-[0-9a-f]{6,}$", "", resource["metadata"]["name"])
        # Only the chart's own pods refer to its ConfigMaps by name.
        facts.add("a ConfigMap" if resource["kind"] == "ConfigMap" else name)
        facts.update(f"{name} that {fact}" for fact in describe(resource))
    return facts


def test_released_values(released_tree: Path, helm: str, offline: dict[str, str], tmp_path: Path) -> None:
    differences = []
    for name, values in VALUES.items():
        file = tmp_path / f"{name}.json"
        file.write_text(json.dumps(values))
        released = render(helm, offline, released_tree, file)
        current = render(helm, offline, ROOT, file)
        differences += [f"{name} no longer has {fact}" for fact in released - current]
        differences += [f"{name} now has {fact}" for fact in current - released]
    breaks.check("chart", differences)
