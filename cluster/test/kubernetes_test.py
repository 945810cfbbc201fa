"""Tests the Helm chart. Run by kubernetes.sh.

Checks that the rendered manifests are valid, consistent and in sync with cluster/kubernetes, and runs the chart's
scripts with the environment from the manifests.
"""

import base64
import copy
import glob
import json
import os
import re
import shutil
import subprocess
import tempfile
import unittest
import warnings
from pathlib import Path

import kubernetes_validate
import pydantic
import yaml

with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # the generated models trigger field name warnings
    from cloudcoil.models.prometheus_operator import v1, v1alpha1

ROOT = Path(__file__).resolve().parents[2]
CHART = ROOT / "cluster/helm/llm-config-manager"
# The minimum version in Chart.yaml, an intermediate version, and the latest version that the
# validator supports.
KUBERNETES = ["1.27", "1.33", "1.37"]
NODE = {
    "app.kubernetes.io/name": "llm-config-manager",
    "app.kubernetes.io/instance": "llm-config-manager",
    "app.kubernetes.io/component": "node",
}
ALL = {"monitoring": {name: {"enabled": True} for name in ("serviceMonitor", "prometheusRule", "dashboards")}}
ANY_PEER = "any address"
HOSTS = "llm-config-manager-{}.llm-config-manager-headless.llm-config.svc.cluster.local"
# Enables every optional feature of the chart.
FULL = {
    **ALL,
    "image": {"repository": "registry.example/llm-config-manager", "digest": "sha256:" + "0" * 64},
    "imagePullSecrets": [{"name": "registry"}],
    "replicas": 5,
    "config": {"cache-bytes": "256MiB", "log-format": "json"},
    "auth": {"jobTokenSecret": "jobs", "joinTokenSecret": "join", "serviceAccounts": True,
             "extraIssuers": {"ci": {"issuer": "https://ci.example", "audience": "a"}, "kubernetes": {"audience": "b"}}},
    "extraEnv": [{"name": "HTTPS_PROXY", "value": "proxy.example:3128"}],
    "tls": {"secret": "certificate", "clientCertificates": True},
    "raftTls": {"secret": "node-certificates"},
    "secretName": "keys",
    "webhookSecret": "chat",
    "listenAddress": "[::]",
    "service": {"type": "LoadBalancer", "annotations": {"a": "b"}},
    "storage": {"size": "1Ti", "className": "fast", "annotations": {"a": "b"}},
    "placement": {"antiAffinity": "required", "zoneSpread": "DoNotSchedule", "nodeSelector": {"disk": "ssd"},
                  "tolerations": [{"key": "dedicated", "operator": "Exists"}], "priorityClassName": "high"},
    "podAnnotations": {"a": "b"},
    "podLabels": {"team": "platform"},
    "commonLabels": {"team": "all", "cost-center": "7"},
    "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": {}}]},
                 "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "rack"}]}},
    "extraVolumes": [{"name": "extra", "emptyDir": {}}],
    "extraVolumeMounts": [{"name": "extra", "mountPath": "/extra"}],
    "ingress": {"enabled": True, "className": "nginx", "annotations": {"a": "b"}, "hosts": ["config.example"],
                "tls": [{"hosts": ["config.example"], "secretName": "ingress"}]},
    "serviceAccount": {"annotations": {"a": "b"}},
}
OPEN = {"auth": {"enabled": False}, "secrets": {"masterKeySecret": ""}}
S3 = {"backup": {"s3": {"url": "s3://bucket/prefix", "endpoint": "https://s3.example", "region": "north",
                        "credentialsSecret": "s3"}}}
OFF_SITE = {"backup": {"enabled": False, "offSite": {**S3["backup"]["s3"], "url": "s3://bucket/leader", "caSecret": "ca"}}}
JOBS = {"jobs": {"podAnnotations": {"mesh": "off"}, "podLabels": {"team": "jobs"},
                 "extraEnv": [{"name": "AWS_CA_BUNDLE", "value": "/ca/ca.crt"}],
                 "extraVolumes": [{"name": "ca", "secret": {"secretName": "ca"}}],
                 "extraVolumeMounts": [{"name": "ca", "mountPath": "/ca"}]}}
LATEST = {"restore": {"from": "latest"}}
SLACK = {"slackConfigs": [{"apiURL": {"name": "channels", "key": "slack-url"}}]}
ALERTING = {"monitoring": {"prometheusRule": {"enabled": True}, "runbookBaseUrl": "https://git.example/main/",
                           "alertmanagerConfig": {"enabled": True, "receivers": {"team": SLACK}}}}
NO_RBAC = {"rbac": {"create": False}, "auth": {"joinTokenSecret": "join"}}
# A key without a value in a values file removes the chart's default.
EMPTY_SECTIONS = {**dict.fromkeys(["ingress", "commonLabels", "affinity", "extraEnv", "extraVolumes", "jobs"]),
                  "backup": dict.fromkeys(["s3", "offSite"]), "monitoring": dict.fromkeys(["dashboards", "alertmanagerConfig"])}


def helm(values, *extra_args, chart=CHART):
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        yaml.safe_dump(values, file)
        file.flush()
        command = [os.environ["HELM"], "template", "llm-config-manager", str(chart), "--namespace", "llm-config"]
        return subprocess.run([*command, "--values", file.name, *extra_args], capture_output=True, text=True, timeout=60)


def render(values, *extra_args, chart=CHART):
    result = helm(values, *extra_args, chart=chart)
    if result.returncode != 0:
        raise AssertionError(result.stderr)
    return [document for document in yaml.safe_load_all(result.stdout) if document]


def install_notes(values: str) -> str:
    command = [os.environ["HELM"], "install", "other", str(CHART), "--dry-run=client", "--set", values]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60)
    if result.returncode != 0:
        raise AssertionError(result.stderr)
    return result.stdout.split("NOTES:")[1]


def find_one(documents, kind, name=None):
    matches = [d for d in documents if d["kind"] == kind and name in (None, d["metadata"]["name"])]
    assert len(matches) == 1, f"expected one {kind} named {name}, got {len(matches)}"
    return matches[0]


def schema_errors(document):
    """Returns the schema validation errors for a document."""
    problems = []
    models = {"monitoring.coreos.com/v1": v1, "monitoring.coreos.com/v1alpha1": v1alpha1}.get(document["apiVersion"])
    if models:
        try:
            model = getattr(models, document["kind"]).model_validate(document)
        except pydantic.ValidationError as error:
            return [str(error)]
        # The models ignore unknown fields, so detect them by checking that the document
        # round-trips.
        round_tripped = model.model_dump(mode="json", by_alias=True, exclude_unset=True)
        if round_tripped != document:
            problems.append(f"unknown fields: {document} became {round_tripped}")
        return problems
    for version in KUBERNETES:
        try:
            kubernetes_validate.validate(copy.deepcopy(document), version, strict=True)
        except (kubernetes_validate.ValidationError, kubernetes_validate.SchemaNotFoundError) as error:
            problems.append(f"{version}: {error}")
    return problems


def pods(document):
    spec = document.get("spec", {})
    if document["kind"] == "Pod":
        return [(document["metadata"], spec)]
    if document["kind"] == "CronJob":
        spec = spec["jobTemplate"]["spec"]
    template = spec.get("template") if document["kind"] in ("CronJob", "Deployment", "Job", "StatefulSet") else None
    return [(template["metadata"], template["spec"])] if template else []


def pod_specs(documents):
    """Returns the pod specs by component."""
    return {metadata["labels"]["app.kubernetes.io/component"]: spec for d in documents for metadata, spec in pods(d)}


def covers(selector, labels):
    return all(labels.get(key) == value for key, value in selector.items())


def egress_peers(values: dict, port: int, protocol: str = "TCP") -> list:
    """Returns the destinations that the servers can reach on a port."""
    rules = find_one(render(values), "NetworkPolicy")["spec"]["egress"]
    return [peer for rule in rules for peer in rule.get("to", [ANY_PEER])
            if any((p["port"], p.get("protocol", "TCP")) == (port, protocol) for p in rule["ports"])]


def consistency_errors(documents):
    """Returns errors that schema validation misses, such as dangling references."""
    problems = []
    names = {(d["kind"], d["metadata"]["name"]) for d in documents}
    all_pods = [pod for d in documents for pod in pods(d)]
    for metadata, spec in all_pods:
        volumes = {volume["name"] for volume in spec.get("volumes", [])}
        for d in documents:
            if d["kind"] == "StatefulSet" and d["spec"]["template"]["spec"] is spec:
                volumes |= {claim["metadata"]["name"] for claim in d["spec"]["volumeClaimTemplates"]}
        account = spec.get("serviceAccountName")
        if account and ("ServiceAccount", account) not in names:
            problems.append(f"no service account {account}")
        for volume in spec.get("volumes", []):
            maps = [volume["configMap"]] if "configMap" in volume else []
            problems += [f"no config map {m['name']}" for m in maps if ("ConfigMap", m["name"]) not in names]
            claim = volume.get("persistentVolumeClaim", {}).get("claimName")
            if claim and ("PersistentVolumeClaim", claim) not in names:
                problems.append(f"no claim {claim}")
        for container in spec["containers"]:
            problems += [f"no volume {m['name']}" for m in container.get("volumeMounts", []) if m["name"] not in volumes]
            # Helm 4 uses server-side apply, which rejects a list in which two entries have the same key.
            for field, key in ("env", "name"), ("volumeMounts", "mountPath"), ("ports", "containerPort"):
                keys = [entry[key] for entry in container.get(field, [])]
                problems += [f"{container['name']}: duplicate {field} {k}" for k in set(keys) if keys.count(k) > 1]
            ports = {port["name"] for port in container.get("ports", [])}
            for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
                if probe in container and container[probe]["httpGet"]["port"] not in ports:
                    problems.append(f"{probe}: no such port")
            paths = [m["mountPath"] + "/" for m in container.get("volumeMounts", []) if m.get("readOnly")]
            problems += [f"{p} is mounted inside a read-only volume" for p in paths for q in paths
                         if p != q and p.startswith(q)]
            mounted = tuple(m["mountPath"] + "/" for m in container.get("volumeMounts", []))
            named = [e["value"] for e in container.get("env", []) if e.get("value", "").startswith("/")]
            if container["name"] == "llm-config-manager":
                named += [v for d in documents if "llm-config.yaml" in d.get("data", {})
                          for v in yaml.safe_load(d["data"]["llm-config.yaml"]).values() if str(v).startswith("/var/run/")]
            problems += [f"{container['name']}: nothing is mounted at {path}" for path in named
                         if not (path + "/").startswith(mounted)]
            security = {**spec.get("securityContext", {}), **container.get("securityContext", {})}
            expected = {"runAsNonRoot": True, "runAsUser": 10001, "readOnlyRootFilesystem": True,
                      "allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
            problems += [f"{container['name']}: {key}" for key, value in expected.items() if security.get(key) != value]
            if "memory" not in container.get("resources", {}).get("limits", {}):
                problems.append(f"{container['name']}: no memory limit")
    node_ports = {port["name"]: port["containerPort"] for _, spec in all_pods for c in spec["containers"]
                  for port in c.get("ports", [])}
    for d in documents:
        kind, spec = d["kind"], d.get("spec", {})
        selectors = []
        if kind == "Service":
            selectors = [spec["selector"]]
            problems += [f"service port {p['name']}" for p in spec["ports"] if node_ports.get(p["targetPort"]) != p["port"]]
        if kind == "StatefulSet":
            selectors = [spec["selector"]["matchLabels"]]
            if ("Service", spec["serviceName"]) not in names:
                problems.append(f"no service {spec['serviceName']}")
        if kind == "PodDisruptionBudget":
            selectors = [spec["selector"]["matchLabels"]]
        if kind == "NetworkPolicy":
            selectors = [spec["podSelector"]["matchLabels"]]
            named = [p["port"] for rule in spec["ingress"] for p in rule["ports"]]
            problems += [f"policy port {port}" for port in named if port not in node_ports]
        for selector in selectors:
            selected = [m for m, _ in all_pods if covers(selector, m["labels"])]
            if len(selected) != 1:
                problems.append(f"{kind} {d['metadata']['name']} selects {len(selected)} kinds of pods")
        if kind == "ServiceMonitor":
            services = [s for s in documents if s["kind"] == "Service"
                        and covers(spec["selector"]["matchLabels"], s["metadata"]["labels"])]
            exported = {port["name"] for s in services for port in s["spec"]["ports"]}
            if len(services) != 1 or any(e["port"] not in exported for e in spec["endpoints"]):
                problems.append("ServiceMonitor must select exactly one Service that exposes its port")
        if d["metadata"].get("namespace", "llm-config") != "llm-config":
            problems.append(f"{kind} is in the wrong namespace")
    return problems


class Manifests(unittest.TestCase):
    def test_manifests_are_valid_and_consistent(self):
        cases = {"defaults": {}, "all": ALL, "full": FULL,
                 "maintenance": {"maintenance": True, **LATEST}, "one": {"replicas": 1}, "no RBAC": {**NO_RBAC, **LATEST},
                 "bare": {"backup": {"enabled": False}, "networkPolicy": {"enabled": False}}, "open": OPEN,
                 "restore from volume": LATEST, "restore from S3": {**FULL, **S3, **LATEST},
                 "alerting": ALERTING, "off-site": {**OFF_SITE, **LATEST}, "jobs": {**OPEN, **JOBS},
                 "two CA bundles": {**OFF_SITE, **JOBS, **LATEST}, "empty sections": EMPTY_SECTIONS}
        for name, values in cases.items():
            documents = render(values)
            for document in documents:
                with self.subTest(name, kind=document["kind"]):
                    self.assertEqual(schema_errors(document), [])
            with self.subTest(name):
                self.assertEqual(consistency_errors(documents), [])

    def assert_caught(self, mutations, problems):
        """Asserts that each mutation makes a valid document fail the check."""
        rendered = render(ALL)
        for name, (kind, mutate) in mutations.items():
            with self.subTest(name):
                documents = copy.deepcopy(rendered)
                broken = next(d for d in documents if d["kind"] == kind)
                self.assertEqual(problems(documents, broken), [])
                mutate(broken)
                self.assertNotEqual(problems(documents, broken), [])

    def test_broken_manifests_are_caught(self):
        mutations = {
            "misspelled field": ("StatefulSet", lambda d: d["spec"].update(replica=3)),
            "wrong type": ("StatefulSet", lambda d: d["spec"].update(replicas="three")),
            "missing field": ("StatefulSet", lambda d: d["spec"].pop("selector")),
            "misspelled probe": ("StatefulSet", lambda d: d["spec"]["template"]["spec"]["containers"][0].update(
                livenesProbe={})),
            "wrong port": ("Service", lambda d: d["spec"]["ports"][0].update(port="http")),
            "unknown kind": ("PodDisruptionBudget", lambda d: d.update(kind="PodDisruption")),
            "no schedule": ("CronJob", lambda d: d["spec"].pop("schedule")),
            "misspelled endpoint": ("ServiceMonitor", lambda d: d["spec"]["endpoints"][0].update(intervall="5s")),
            "no selector": ("ServiceMonitor", lambda d: d["spec"].pop("selector")),
            "misspelled rule": ("PrometheusRule", lambda d: d["spec"]["groups"][0]["rules"][0].update(expression="1")),
            "rule without expr": ("PrometheusRule", lambda d: d["spec"]["groups"][0]["rules"][0].pop("expr")),
        }
        self.assert_caught(mutations, lambda _, broken: schema_errors(broken))

    def test_inconsistent_manifests_are_caught(self):
        container = lambda d: d["spec"]["template"]["spec"]["containers"][0]
        mutations = {
            "no headless service": ("StatefulSet", lambda d: d["spec"].update(serviceName="other")),
            "no such port": ("StatefulSet", lambda d: container(d)["readinessProbe"]["httpGet"].update(port="web")),
            "no such volume": ("StatefulSet", lambda d: container(d)["volumeMounts"].append(
                {"name": "other", "mountPath": "/x"})),
            "unmounted file": ("StatefulSet", lambda d: container(d)["env"].append(
                {"name": "LLM_CONFIG_TOKEN_FILE", "value": "/var/run/secrets/other/token"})),
            "root": ("StatefulSet", lambda d: d["spec"]["template"]["spec"]["securityContext"].update(runAsUser=0)),
            "selector matches no pods": ("PodDisruptionBudget", lambda d: d["spec"]["selector"]["matchLabels"].update(
                {"app.kubernetes.io/component": "other"})),
            "unknown monitor port": ("ServiceMonitor", lambda d: d["spec"]["endpoints"][0].update(port="web")),
        }
        self.assert_caught(mutations, lambda documents, _: consistency_errors(documents))

    def test_plain_manifests_match_chart(self):
        with tempfile.TemporaryDirectory() as tmp:
            subprocess.run([ROOT / "cluster/test/kubernetes-render.sh", tmp], check=True, timeout=120)
            fresh = {str(p.relative_to(tmp)): p.read_text() for p in Path(tmp).rglob("*.yaml")}
        committed = ROOT / "cluster/kubernetes"
        committed = {str(p.relative_to(committed)): p.read_text() for p in committed.rglob("*.yaml")}
        self.assertEqual(committed, fresh, "run `make kubernetes-fix`")
        documents = [d for text in committed.values() for d in yaml.safe_load_all(text) if d["kind"] != "Kustomization"]
        for document in documents:
            self.assertEqual(schema_errors(document), [])
        self.assertEqual(consistency_errors(documents), [])

    def test_only_install_overlay_bootstraps(self):
        def build(directory):
            command = [os.environ["KUBECTL"], "kustomize", ROOT / "cluster" / directory]
            return list(yaml.safe_load_all(subprocess.check_output(command, timeout=60)))

        install = build("kubernetes-install")
        self.assertEqual([d for d in install if d["kind"] != "Job"], build("kubernetes"))
        chart = render({"auth": {"joinTokenSecret": "llm-config-join-token"}})
        self.assertEqual(pod_specs(install)["bootstrap"], pod_specs(chart)["bootstrap"])
        # The finished Job must remain under the same name, or the next apply would run it again.
        job = find_one(install, "Job", "llm-config-manager-bootstrap")
        self.assertNotIn("ttlSecondsAfterFinished", job["spec"])

    def test_sidecar_example_is_valid(self):
        example = yaml.safe_load((ROOT / "cluster/examples/sidecar.yaml").read_text())
        kubernetes_validate.validate(example, "1.33", strict=True)

    def test_rules_match_prometheus_rules(self):
        files = sorted((ROOT / "monitoring/prometheus/rules").glob("*.yml"))
        groups = [group for file in files for group in yaml.safe_load(file.read_text())["groups"]]
        self.assertTrue(groups)
        self.assertEqual(find_one(render(ALL), "PrometheusRule")["spec"]["groups"], groups)
        # The ServiceMonitor must set the labels that the rules depend on.
        relabelings = find_one(render(ALL), "ServiceMonitor")["spec"]["endpoints"][0]["relabelings"]
        labels = {r["targetLabel"]: r.get("replacement") for r in relabelings}
        self.assertEqual(labels["job"], "llm-config-manager")
        self.assertEqual(set(labels), {"job", "cluster", "instance"})

    def test_notifications_alert_can_be_omitted(self):
        def names(included):
            values = {"monitoring": {"prometheusRule": {"enabled": True, "notificationsFailing": included}}}
            groups = find_one(render(values), "PrometheusRule")["spec"]["groups"]
            return {rule.get("alert") or rule["record"] for group in groups for rule in group["rules"]}

        self.assertEqual(names(True) - names(False), {"NotificationsFailing"})

    def test_alerts_have_absolute_runbooks_and_a_namespace(self) -> None:
        groups = find_one(render(ALERTING), "PrometheusRule")["spec"]["groups"]
        rules = [rule for group in groups for rule in group["rules"]]
        self.assertEqual({"alert" in rule for rule in rules}, {True, False})
        for rule in rules:
            self.assertEqual("namespace" in rule.get("labels", {}), "alert" in rule)
            if "alert" in rule:
                self.assertRegex(rule["annotations"]["runbook_url"], r"^https://git\.example/main/docs/.*\.md#\w+$")

    def test_alertmanager_config_matches_the_file(self) -> None:
        def convert(fields: dict) -> dict:
            """Converts a route or an inhibition rule back to Alertmanager's format."""
            result = {}
            for name, value in fields.items():
                name = re.sub("_match$", "_matchers", re.sub("[A-Z]", lambda match: "_" + match[0].lower(), name))
                if name.endswith("matchers"):
                    value = ['{name} {matchType} "{value}"'.format(**matcher) for matcher in value]
                result[name] = [convert(route) for route in value] if name == "routes" else value
            return result

        file = yaml.safe_load((ROOT / "monitoring/alertmanager/alertmanager.yml").read_text())
        spec, ours = find_one(render(ALERTING), "AlertmanagerConfig")["spec"], ['product = "llm-config-manager"']
        self.assertEqual(convert(spec["route"]), file["route"] | {"matchers": ours})
        self.assertEqual([convert(rule) for rule in spec["inhibitRules"]],
                         [rule | {"target_matchers": rule["target_matchers"] + ours} for rule in file["inhibit_rules"]])
        self.assertEqual(spec["receivers"], [r | SLACK if r["name"] == "team" else r for r in file["receivers"]])
        names = json.loads((CHART / "values.schema.json").read_text())["properties"]["monitoring"]["properties"]
        names = names["alertmanagerConfig"]["properties"]["receivers"]["propertyNames"]["enum"]
        self.assertEqual(names, [receiver["name"] for receiver in file["receivers"]])

    def test_alertmanager_config_without_channels_has_no_route(self) -> None:
        documents = render({"monitoring": ALERTING["monitoring"] | {"alertmanagerConfig": {"enabled": True}}})
        self.assertEqual(list(find_one(documents, "AlertmanagerConfig")["spec"]), ["inhibitRules"])


class Guarantees(unittest.TestCase):
    """Guards the behavior that operators rely on against accidental changes."""

    def setUp(self):
        self.documents = render({})
        self.set = find_one(self.documents, "StatefulSet")["spec"]
        self.pod = self.set["template"]["spec"]
        (self.container,) = self.pod["containers"]

    def test_disrupts_one_node_at_a_time(self):
        self.assertEqual(self.set["podManagementPolicy"], "Parallel")
        self.assertEqual(self.set["updateStrategy"], {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}})
        self.assertEqual(self.set["persistentVolumeClaimRetentionPolicy"], {"whenDeleted": "Retain", "whenScaled": "Retain"})
        budget = find_one(self.documents, "PodDisruptionBudget")["spec"]
        self.assertEqual(budget["maxUnavailable"], 1)
        self.assertEqual(self.set["selector"]["matchLabels"], NODE)

    def test_probes(self):
        paths = {p: self.container[p]["httpGet"]["path"] for p in ("startupProbe", "livenessProbe", "readinessProbe")}
        self.assertEqual(paths, {"startupProbe": "/health/live", "livenessProbe": "/health/live",
                                 "readinessProbe": "/health/ready"})
        startup = self.container["startupProbe"]
        self.assertEqual(startup["periodSeconds"] * startup["failureThreshold"], 600)

    def test_headless_service_publishes_unready_pods(self):
        headless = find_one(self.documents, "Service", self.set["serviceName"])["spec"]
        self.assertEqual(headless["clusterIP"], "None")
        self.assertIs(headless["publishNotReadyAddresses"], True)

    def test_grace_period_covers_shutdown_timeouts(self):
        source = "\n".join(Path(p).read_text() for p in glob.glob(str(ROOT / "src/server/**/*.rs"), recursive=True))
        limit = lambda name: int(re.search(rf"const {name}: Duration = Duration::from_secs\((\d+)\)", source)[1])
        needed = limit("DRAIN_TIMEOUT") + limit("REPLICA_STOP_TIMEOUT")
        for delay, quorum_wait in (5, 0), (30, 86400):
            documents = render({"shutdown": {"delaySeconds": delay, "quorumWaitSeconds": quorum_wait}})
            pod = find_one(documents, "StatefulSet")["spec"]["template"]["spec"]
            self.assertEqual(pod["containers"][0]["lifecycle"]["preStop"]["exec"]["command"], ["/bin/sleep", str(delay)])
            self.assertEqual(pod["terminationGracePeriodSeconds"], quorum_wait + delay + needed + 10)
            for probe in ("startupProbe", "livenessProbe"):
                self.assertEqual(pod["containers"][0][probe]["terminationGracePeriodSeconds"], delay + needed + 10)

    def test_mounts_only_required_secrets(self):
        def secrets(pod):
            volumes = [v["secret"] for v in pod["volumes"] if "secret" in v]
            return {v["secretName"]: [item["key"] for item in v.get("items", [])] for v in volumes}

        def both(values):
            documents = render(values)
            jobs = [find_one(documents, "CronJob")["spec"]["jobTemplate"]["spec"]["template"]["spec"], find_one(documents, "Pod")["spec"]]
            self.assertEqual(*(secrets({"volumes": [], **job}) for job in jobs))
            return secrets(find_one(documents, "StatefulSet")["spec"]["template"]["spec"]), secrets(jobs[0])

        token, key = {"llm-config-bootstrap-token": ["token"]}, {"llm-config-master-key": ["master-key"]}
        join = {"llm-config-manager-join-token": ["token"]}
        self.assertEqual(both({}), ({**token, **key, **join}, token))
        self.assertEqual(both(OPEN), (join, {}))
        others = {"certificate": [], "node-certificates": [], "keys": [], "chat": [], "join": ["token"]}
        self.assertEqual(both(FULL), ({**token, **key, **others}, {"jobs": ["token"], "certificate": ["ca.crt"]}))
        self.assertEqual(secrets(pod_specs(render(FULL))["bootstrap"]), {**token, "certificate": ["ca.crt"]})

    def test_all_clients_use_tls_when_enabled(self):
        for values, scheme in ({}, "http"), ({"tls": {"secret": "certificate"}}, "https"):
            documents = render(values)
            text = yaml.safe_dump_all(d for d in documents if d["kind"] in ("StatefulSet", "ConfigMap", "CronJob", "Pod"))
            self.assertEqual({match for match in re.findall(r"\b(https?)://", text)}, {scheme})
            (container,) = find_one(documents, "StatefulSet")["spec"]["template"]["spec"]["containers"]
            probes = {container[probe]["httpGet"]["scheme"] for probe in ("startupProbe", "livenessProbe", "readinessProbe")}
            self.assertEqual(probes, {scheme.upper()})
            ports = {port["name"]: port for port in find_one(documents, "Service", "llm-config-manager")["spec"]["ports"]}
            self.assertEqual("appProtocol" in ports["grpc"], scheme == "http")

    def test_extra_egress_rules(self):
        rule = {"ports": [{"port": 443}]}
        policies = [d for d in render({"networkPolicy": {"egress": [rule]}}) if d["kind"] == "NetworkPolicy"]
        self.assertEqual([schema_errors(policy) for policy in policies if rule in policy["spec"]["egress"]], [[]])

    def test_api_server_access_is_optional(self) -> None:
        manual = {"networkPolicy": {"automaticEgress": False}}
        narrow = {"networkPolicy": {"apiServer": [{"ports": [{"port": 7443}]}]}}
        accounts = {**NO_RBAC, "auth": FULL["auth"]}
        for values, mounted, ports in [({}, {"node", "bootstrap"}, ["443", "6443", "8443"]), (NO_RBAC, set(), []),
                                       (manual, {"bootstrap"}, []), (narrow, {"node", "bootstrap"}, ["7443"]),
                                       (accounts, {"node"}, ["443", "6443", "8443"])]:
            documents = render(values)
            self.assertEqual({name for name, pod in pod_specs(documents).items() if pod["automountServiceAccountToken"]}, mounted)
            self.assertEqual(re.findall(r"\d?443", str(find_one(documents, "NetworkPolicy"))), ports)
        self.assertNotIn("bootstrap", pod_specs(render(NO_RBAC)))
        self.assertTrue(all(rule["resourceNames"] for rule in find_one(self.documents, "Role")["rules"]))

    def test_manifests_depend_only_on_values(self) -> None:
        for values in {}, LATEST, {**FULL, **S3}:
            documents = render(values)
            self.assertEqual(documents, render(values, "--is-upgrade"))
            self.assertEqual([d for d in documents if d["kind"] != "Pod"], render(values, "--no-hooks"))

    def test_immutable_resources_are_renamed_when_they_change(self) -> None:
        specs = {}
        for values in {}, FULL, LATEST, {"replicas": 5}, {"commonLabels": {"a": "b"}}:
            for d in render(values):
                if d["kind"] in ("Job", "Pod"):
                    self.assertEqual(specs.setdefault(d["metadata"]["name"], d["spec"]), d["spec"])

    def test_all_pods_share_placement(self) -> None:
        specs, placement = pod_specs(render(FULL)), FULL["placement"]
        for spec in specs.values():
            self.assertEqual((spec["nodeSelector"], spec["priorityClassName"]), (placement["nodeSelector"], "high"))
            self.assertIn(placement["tolerations"][0], spec["tolerations"])
            self.assertEqual(spec["affinity"]["nodeAffinity"], FULL["affinity"]["nodeAffinity"])
        (rules,) = specs["node"]["affinity"]["podAntiAffinity"].values()
        self.assertEqual([rule["topologyKey"] for rule in rules], ["rack", "kubernetes.io/hostname"])

    def test_common_labels_apply_to_every_resource(self) -> None:
        for d in render(FULL):
            for metadata in d["metadata"], *(metadata for metadata, _ in pods(d)):
                self.assertEqual(metadata["labels"]["cost-center"], "7", d["kind"])

    def test_only_config_changes_restart_pods(self):
        template = lambda values: find_one(render(values), "StatefulSet")["spec"]["template"]
        for values in {"replicas": 1}, {"replicas": 9}, S3, LATEST, EMPTY_SECTIONS:
            self.assertEqual(template(values), self.set["template"], values)
        self.assertNotEqual(template({"config": {"cache-bytes": "1GiB"}}), self.set["template"])

    def test_addresses_follow_replicas(self):
        for replicas in 1, 5, 9:
            data = find_one(render({"replicas": replicas}), "ConfigMap", "llm-config-manager-node")["data"]
            self.assertEqual(data["retired-members"].split(), [HOSTS.format(i) + ":50061" for i in range(replicas, 9)])
            self.assertEqual(data["bootstrap-urls"].split(","), [f"http://{HOSTS.format(i)}:8080" for i in range(replicas)])

    def test_spreads_pods_across_machines(self):
        rules = {c["topologyKey"]: (c["maxSkew"], c["whenUnsatisfiable"]) for c in self.pod["topologySpreadConstraints"]}
        self.assertEqual(rules["kubernetes.io/hostname"], (1, "DoNotSchedule"))

    def test_s3_replaces_backup_volume(self):
        documents = render({**S3, **LATEST})
        self.assertNotIn("PersistentVolumeClaim", [d["kind"] for d in documents])
        for component in "backup", "bootstrap":
            (container,) = pod_specs(documents)[component]["containers"]
            self.assertIn({"name": "BACKUP_LOCATION", "value": "s3://bucket/prefix"}, container["env"])
            self.assertIn({"name": "AWS_ENDPOINT_URL", "value": "https://s3.example"}, container["env"])
            self.assertEqual(container["envFrom"], [{"secretRef": {"name": "s3"}}])

    def test_servers_and_restore_share_the_off_site_location(self) -> None:
        specs = pod_specs(render({**OFF_SITE, **LATEST}))
        self.assertEqual(set(specs), {"node", "bootstrap", "test"})
        self.assertIn("s3://bucket/leader", str(specs["bootstrap"]))
        for component in "node", "bootstrap":
            (container,) = specs[component]["containers"]
            self.assertLess({"AWS_ENDPOINT_URL", "AWS_REGION", "AWS_CA_BUNDLE"}, {e["name"] for e in container["env"]})
            self.assertEqual(container["envFrom"], [{"secretRef": {"name": "s3"}}])

    def test_cron_job_keeps_its_own_location(self) -> None:
        both = {"backup": {**S3["backup"], "offSite": OFF_SITE["backup"]["offSite"]}}
        self.assertEqual(find_one(render(both), "CronJob"), find_one(render(S3), "CronJob"))

    def test_allows_egress_to_the_off_site_endpoint(self) -> None:
        def egress(values: dict) -> list[dict]:
            return find_one(render(values), "NetworkPolicy")["spec"]["egress"]

        for endpoint, secret, ports in [("", "", [443]), ("http://s3", "s3", [80]), ("https://[::1]", "s3", [443]),
                                        ("https://s3:9000/", "s3", [9000]), ("https://s3:9000", "", [9000, 443])]:
            off_site = {"url": "s3://bucket", "endpoint": endpoint, "credentialsSecret": secret}
            self.assertEqual(egress({"backup": {"offSite": off_site}})[-1], {"ports": [{"port": port} for port in ports]})
        manual = {"networkPolicy": {"automaticEgress": False}}
        self.assertEqual(egress({**manual, **OFF_SITE}), egress(manual))

    def test_allows_openshift_dns(self) -> None:
        # OpenShift's DNS pods listen on 5353, and a policy applies to the pod's port, not to the Service's port 53.
        namespace = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "openshift-dns"}}}
        for values in {}, {"networkPolicy": {"automaticEgress": False}}:
            for protocol in "UDP", "TCP":
                with self.subTest(values, protocol=protocol):
                    self.assertEqual(egress_peers(values, 5353, protocol), [namespace])
                    self.assertEqual(egress_peers(values, 53, protocol), [ANY_PEER])

    def test_allows_eks_pod_identity(self) -> None:
        # The EKS Pod Identity agent serves credentials on port 80 of one link-local address for each IP family.
        agent = [{"ipBlock": {"cidr": "169.254.170.23/32"}}, {"ipBlock": {"cidr": "fd00:ec2::23/128"}}]
        bucket = {"url": "s3://bucket"}
        self.assertEqual(egress_peers({"backup": {"offSite": bucket}}, 80), agent)
        manual = {"backup": {"offSite": bucket}, "networkPolicy": {"automaticEgress": False}}
        for values in {}, OFF_SITE, manual, {"backup": {"s3": bucket}}:
            self.assertEqual(egress_peers(values, 80), [], values)

    def test_jobs_need_no_egress_rules(self) -> None:
        documents = render({"backup": {"s3": {"url": "s3://bucket"}}, **LATEST})
        selector = find_one(documents, "NetworkPolicy")["spec"]["podSelector"]["matchLabels"]
        labels = [metadata["labels"] for document in documents for metadata, _ in pods(document)]
        self.assertEqual({pod["app.kubernetes.io/component"]: covers(selector, pod) for pod in labels},
                         {"node": True, "backup": False, "bootstrap": False, "test": False})

    def test_job_can_take_over_an_existing_record(self) -> None:
        # OpenShift enables OwnerReferencesPermissionEnforcement: changing an object's owners needs `delete` on it.
        (rule,) = [rule for rule in find_one(self.documents, "Role")["rules"] if "delete" in rule["verbs"]]
        self.assertEqual((rule["resources"], rule["resourceNames"]), (["configmaps"], ["llm-config-manager-cluster"]))

    def test_restore_prefers_the_settings_of_its_location(self) -> None:
        def ca_bundles(values: dict) -> list[str]:
            variables = pod_specs(render(values))["bootstrap"]["containers"][0]["env"]
            return [variable["value"] for variable in variables if variable["name"] == "AWS_CA_BUNDLE"]

        self.assertEqual(ca_bundles({**OFF_SITE, **JOBS, **LATEST}), ["/var/run/secrets/llm-config-s3/ca.crt"])
        self.assertEqual(ca_bundles({**S3, **JOBS, **LATEST}), ["/ca/ca.crt"])

    def test_job_values_apply_only_to_jobs(self) -> None:
        jobs = JOBS["jobs"]
        for metadata, spec in (pod for d in render({**FULL, **JOBS, **LATEST}) for pod in pods(d)):
            component = metadata["labels"]["app.kubernetes.io/component"]
            with self.subTest(component):
                self.assertEqual(covers(jobs["podAnnotations"], metadata["annotations"]), component != "node")
                self.assertEqual(covers(jobs["podLabels"], metadata["labels"]), component != "node")
                is_client = component in ("backup", "bootstrap", "test")
                (container,) = spec["containers"]
                self.assertEqual(jobs["extraEnv"][0] in container.get("env", []), is_client)
                self.assertEqual(jobs["extraVolumeMounts"][0] in container["volumeMounts"], is_client)
                self.assertEqual(jobs["extraVolumes"][0] in spec["volumes"], is_client)

    def test_servers_read_their_zone_from_the_pod(self) -> None:
        (container,) = pod_specs(self.documents)["node"]["containers"]
        label = {"fieldRef": {"fieldPath": "metadata.labels['topology.kubernetes.io/zone']"}}
        self.assertIn({"name": "LLM_CONFIG_ZONE", "valueFrom": label}, container["env"])

    def test_configured_zone_replaces_the_pod_label(self) -> None:
        zone = {"name": "LLM_CONFIG_ZONE", "value": "a"}
        for values, expected in ({"config": {"zone": "a"}}, []), ({"extraEnv": [zone]}, [zone]):
            (container,) = pod_specs(render(values))["node"]["containers"]
            self.assertEqual([entry for entry in container["env"] if entry["name"] == zone["name"]], expected)

    def test_backup_deadline_is_configurable(self) -> None:
        s3 = S3["backup"]
        for backup, seconds in ({}, 7200), (s3, 7200), ({**s3, "deadlineSeconds": 9}, 9):
            job = find_one(render({"backup": backup}), "CronJob")["spec"]["jobTemplate"]["spec"]
            self.assertEqual(job["activeDeadlineSeconds"], seconds, backup)

    def test_ingress_trusts_no_proxy_by_default(self) -> None:
        self.assertNotRegex(str(render({"ingress": FULL["ingress"]})), "(?i)trusted.proxies")


class Upgrades(unittest.TestCase):
    def upgrade(self, values=None, is_upgrade=True, **objects):
        """Renders an upgrade in which each `lookup` returns the argument named after its kind, or an empty map."""
        with tempfile.TemporaryDirectory() as chart:
            shutil.copytree(CHART, chart, dirs_exist_ok=True)
            for path in Path(chart, "templates").glob("*.*"):
                path.write_text(re.sub(r'lookup "\S+" "(\w+)"', r'default (dict) $.Values.global.\1', path.read_text()))
            return render({"global": objects, **(values or {})}, f"--is-upgrade={is_upgrade}", chart=chart)

    def test_rejects_restore_over_existing_data(self) -> None:
        running = {"StatefulSet": {"status": {"readyReplicas": 3}}, "ConfigMap": {"data": {"restored-from": ""}}}
        for objects in running, {"is_upgrade": False, "PersistentVolumeClaim": {"metadata": {"labels": NODE}}}:
            with self.assertRaisesRegex(AssertionError, "would restore nothing"):
                self.upgrade(LATEST, **objects)
        for changes in {"StatefulSet": {}}, {"ConfigMap": {}}, {"ConfigMap": {"data": {"restored-from": "latest"}}}:
            self.upgrade(LATEST, **running | changes)

    def test_rejects_new_restore_over_adopted_cluster(self) -> None:
        running = {"status": {"readyReplicas": 3}}
        with self.assertRaisesRegex(AssertionError, "would restore nothing"):
            self.upgrade(LATEST, StatefulSet=running, ConfigMap={"data": {"restore-from": ""}})
        self.upgrade(LATEST, StatefulSet=running, ConfigMap={"data": {"restore-from": "latest"}})

    def test_rejects_new_restore_without_bootstrap_job(self) -> None:
        values = {**LATEST, "bootstrap": {"enabled": False}}
        with self.assertRaisesRegex(AssertionError, "requires the bootstrap Job"):
            self.upgrade(values, ConfigMap={"data": {"restore-from": ""}})
        for leftover in {"restore-from": "latest"}, {}:
            self.upgrade(values, ConfigMap={"data": leftover})

    def test_rejects_scaling_that_pods_cannot_complete(self):
        live = find_one(render({}), "StatefulSet") | {"status": {"readyReplicas": 3}}
        self.upgrade({"replicas": 1}, StatefulSet=live)
        self.upgrade({"replicas": 5, "image": {"tag": "new"}}, StatefulSet=live)
        for values, changes in [({"replicas": 1, "image": {"tag": "new"}}, {}), ({"replicas": 1}, {"status": {"readyReplicas": 2}})]:
            with self.subTest(values), self.assertRaisesRegex(AssertionError, "could lose the quorum"):
                self.upgrade(values, StatefulSet=live | changes)

    def test_rejects_default_placement_if_it_could_strand_a_pod(self) -> None:
        with self.assertRaisesRegex(AssertionError, "pods share a machine"):
            self.upgrade(Pod={"spec": {"nodeName": "a"}})
        self.upgrade({"placement": {"antiAffinity": "preferred"}}, Pod={"spec": {"nodeName": "a"}})
        self.upgrade(Pod={"spec": {**pod_specs(render({}))["node"], "nodeName": "a"}})

    def test_keeps_join_token(self):
        self.assertEqual(find_one(self.upgrade(Secret={"data": {"token": "b2xk"}}), "Secret")["data"], {"token": "b2xk"})

    def test_renders_join_token_if_no_pod_can_generate_it(self) -> None:
        manual = {"networkPolicy": {"automaticEgress": False}}
        live = {"data": {"token": "b2xk"}}
        generated = {**live, "metadata": {"annotations": {"llm-config/generated": "true"}}}
        for values in {**manual, "bootstrap": {"enabled": False}}, {"rbac": {"create": False}}:
            with self.subTest(values):
                token = find_one(render(values), "Secret")["data"]["token"]
                self.assertGreaterEqual(len(base64.b64decode(token)), 32)
                self.assertEqual(find_one(self.upgrade(values, Secret=live), "Secret")["data"], live["data"])
                self.assertNotIn("data", find_one(self.upgrade(values, Secret=generated), "Secret"))
        self.assertNotIn("data", find_one(render(manual), "Secret"))

    def test_honors_explicit_backup_schedule(self) -> None:
        nightly = "17 2 * * *"
        s3 = S3["backup"]
        for backup, schedule, is_frequent in [
            ({}, nightly, False),
            ({**s3, "schedule": nightly}, nightly, False),
            ({**s3, "frequentSchedule": "*/4 * * * *"}, "*/4 * * * *", True),
            (s3, "*/2 * * * *", True),
        ]:
            with self.subTest(backup):
                job = find_one(render({"backup": backup}), "CronJob")["spec"]
                self.assertEqual((job["schedule"], "--keep-days" in str(job)), (schedule, is_frequent))

    def test_never_renders_generated_join_token(self) -> None:
        secret = {"metadata": {"annotations": {"llm-config/generated": "true"}}, "data": {"token": "bmV3"}}
        self.assertNotIn("data", find_one(self.upgrade(Secret=secret), "Secret"))


class Values(unittest.TestCase):
    def test_install_notes(self):
        for values, expected in ("replicas=3", 0), ("bootstrap.enabled=false", 1):
            notes = install_notes(values)
            self.assertEqual(notes.count("llm-config-manager bootstrap"), expected)
            self.assertIn("resources.requests.memory=2Gi", notes)

    def test_removed_values_name_the_upgrade_step(self) -> None:
        # `helm upgrade --reuse-values` passes the defaults of chart 0.6.0.
        reused = {"founders": 3, "disks": {}, "restore": {"file": "", "token": ""}}
        for values, names in [(reused, "disks, founders, restore.file, restore.token"), ({"disks": {"1": 1}}, "disks"),
                              ({"restore": {"file": "a.backup"}}, "restore.file")]:
            with self.subTest(names):
                result = helm(values)
                self.assertNotEqual(result.returncode, 0)
                self.assertIn(f"removed: {names}. Save your values with `helm get values", result.stderr)

    def test_security_context_can_be_unset(self):
        ids = {"runAsUser": None, "runAsGroup": None, "fsGroup": None}
        for context, expected in (ids, {"runAsNonRoot", "fsGroupChangePolicy", "seccompProfile"}), (None, set()):
            for component, spec in pod_specs(render({"podSecurityContext": context})).items():
                self.assertEqual(set(spec["securityContext"]), expected, component)

    def test_works_as_subchart(self):
        with tempfile.TemporaryDirectory() as parent:
            dependency = {"name": CHART.name, "version": "*", "condition": CHART.name + ".enabled"}
            Path(parent, "Chart.yaml").write_text(yaml.safe_dump(
                {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [dependency]}))
            shutil.copytree(CHART, Path(parent, "charts", CHART.name))
            for enabled in "true", "false":
                values = f"global.a=b,{CHART.name}.enabled={enabled},{CHART.name}.podSecurityContext.runAsUser=null"
                result = subprocess.run([os.environ["HELM"], "template", parent, "--set", values],
                                        capture_output=True, text=True, timeout=60)
                self.assertEqual(result.returncode, 0, result.stderr)
                self.assertEqual("kind: StatefulSet" in result.stdout, enabled == "true")
                self.assertNotIn("runAsUser", result.stdout)

    def test_rejects_invalid_values(self):
        cases = {
            "replica": ({"replica": 3}, "replica"),
            "routes without rules": ({"monitoring": {"alertmanagerConfig": {"enabled": True}}}, "prometheusRule.enabled"),
            "relative runbook URL": ({"monitoring": {"runbookBaseUrl": "docs/"}}, "runbookBaseUrl"),
            "replicas as string": ({"replicas": "3"}, "replicas"),
            "chart-managed option": ({"config": {"node-id": "1"}}, "config"),
            "unquoted number": ({"config": {"cache-bytes": 268435456}}, "cache-bytes"),
            "size without unit": ({"storage": {"size": "100"}}, "storage"),
            "backup name with directory": ({"restore": {"from": "a/b"}}, "restore"),
            "restore without bootstrap": ({**LATEST, "bootstrap": {"enabled": False}}, "requires the bootstrap Job"),
            "S3 URL without scheme": ({"backup": {"s3": {"url": "bucket"}}}, "url"),
            "S3 endpoint without URL": ({"backup": {"s3": {"endpoint": "https://s3.example"}}}, "backup.s3.url"),
            "off-site CA without URL": ({"backup": {"offSite": {"caSecret": "ca"}}}, "backup.offSite.url"),
            "unquoted off": ({"backup": {"offSite": {"keepDays": False}}}, "keepDays"),
            "selector label on Jobs": ({"jobs": {"podLabels": NODE}}, "app.kubernetes.io/component"),
            "authentication without a token": ({"auth": {"bootstrapTokenSecret": ""}}, "auth.bootstrapTokenSecret"),
            "client certificates without TLS": ({"tls": {"clientCertificates": True}}, "tls.secret"),
            "option controlled by another value": ({"config": {"auth": "off"}}, "config"),
            "Ingress without hosts": ({"ingress": {"enabled": True}}, "ingress.hosts"),
            "selector label": ({"commonLabels": {"app.kubernetes.io/name": "a"}}, "app.kubernetes.io/name"),
            "invalid schedule": ({"backup": {"schedule": "daily"}}, "schedule"),
            "invalid anti-affinity": ({"placement": {"antiAffinity": "hard"}}, "antiAffinity"),
        }
        for name, (values, expected) in cases.items():
            with self.subTest(name):
                result = helm(values)
                self.assertNotEqual(result.returncode, 0)
                self.assertIn(expected, result.stderr)


class Scripts(unittest.TestCase):
    """Runs the scripts as a pod would, taking their source and environment from the manifests."""

    def setUp(self):
        tmp = tempfile.TemporaryDirectory()
        self.addCleanup(tmp.cleanup)
        self.tmp = Path(tmp.name)
        self.data = self.tmp / "data"
        self.data.mkdir()
        for name in "llm-config", "llm-config-manager":
            self.stub(name, 'echo "$@"')

    def stub(self, name, body):
        # Reject the commands and options that the real binary rejects. With --help, it only parses them.
        binary = Path(os.environ["LLM_CONFIG_SERVER"]).with_name(name)
        check = f'"{binary}" "$@" --help >/dev/null || exit' if name.startswith("llm-config") else ""
        (self.tmp / name).write_text(f"#!/bin/sh\n{check}\n{body}\n")
        (self.tmp / name).chmod(0o755)

    def run_pod(self, component, values, ordinal=0, **overrides):
        documents = render(values)
        files = find_one(documents, "ConfigMap", "llm-config-manager-node")["data"]
        for name, text in files.items():
            (self.tmp / name).write_text(text)
        container = pod_specs(documents)[component]["containers"][0]
        references = {"POD_NAME": f"llm-config-manager-{ordinal}", "LLM_CONFIG_JOIN": files["bootstrap-urls"],
                      "LLM_CONFIG_ZONE": ""}
        environment = {e["name"]: e["value"] if "value" in e else references[e["name"]] for e in container["env"]}
        if "RAFT_TLS_DIR" in environment:
            environment["RAFT_TLS_DIR"] = str(self.tmp)
        command = [str(self.tmp / Path(word).name) if word.startswith("/etc/") else word for word in container["command"]]
        environment |= {"PATH": f"{self.tmp}:{os.environ['PATH']}", "DATA_DIR": str(self.data), **overrides}
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60)

    def test_node_id_comes_from_disk(self):
        self.assertIn("--node-id 2 ", self.run_pod("node", {}, 1).stdout)
        (self.data / "identity").write_text("cluster_id=1\nnode_id=7\n")
        self.assertIn("--node-id 7 ", self.run_pod("node", {}, 1).stdout)

    def test_prefers_shared_peer_certificate(self):
        values = {"raftTls": {"secret": "peers"}}
        missing = self.run_pod("node", values)
        self.assertEqual((missing.returncode, missing.stdout), (2, ""))
        self.assertIn("neither tls.crt nor node-1.crt", missing.stderr)
        for name in "node-1", "tls":
            (self.tmp / f"{name}.crt").touch()
            self.assertIn(f"--raft-tls-cert {self.tmp}/{name}.crt --raft-tls-key {self.tmp}/{name}.key",
                          self.run_pod("node", values).stdout)

    def test_client_tls_certificate_does_not_replace_node_certificate(self):
        values = {"tls": {"secret": "all"}, "raftTls": {"secret": "all"}}
        for name in "tls", "node-1":
            (self.tmp / f"{name}.crt").touch()
            self.assertIn(f"--raft-tls-cert {self.tmp}/{name}.crt ", self.run_pod("node", values).stdout)

    def test_server_accepts_flags_and_config(self):
        self.stub("llm-config-manager", f'exec "{os.environ["LLM_CONFIG_SERVER"]}" "$@" --print-config')
        for values in {}, {"listenAddress": "[::]", "config": {"cache-bytes": "256MiB"}}, OPEN, {"tls": FULL["tls"]}:
            with self.subTest(values):
                result = self.run_pod("node", values, 1)
                self.assertEqual(result.returncode, 0, result.stderr)
                printed = yaml.safe_load(result.stdout)
                self.assertEqual(printed["node-id"], 2)
                self.assertEqual(printed["advertise-raft"], HOSTS.format(1) + ":50061")
                self.assertEqual(printed["http-addr"], values.get("listenAddress", "0.0.0.0") + ":8080")
                self.assertFalse(printed.get("initial-cluster"))
                self.assertIn("://llm-config-manager.llm-config.svc.cluster.local:8080", str(printed["join"]))
                for option in "join-token-file", "kubernetes-statefulset", "shutdown-quorum-wait":
                    self.assertTrue(printed.get(option), option)
                self.assertEqual((printed["auth"] in ("on", True), bool(printed["master-key-file"])), (values != OPEN,) * 2)
                self.assertEqual(bool(printed["tls-cert"]) and bool(printed["tls-client-ca"]), "tls" in values)

    def test_server_accepts_extra_issuers_and_webhook(self):
        self.stub("llm-config-manager", f'exec "{os.environ["LLM_CONFIG_SERVER"]}" "$@" --print-config')
        result = self.run_pod("node", {"auth": FULL["auth"], "webhookSecret": "chat"})
        self.assertEqual(result.returncode, 0, result.stderr)
        issuers = yaml.safe_load(result.stdout)["extra-issuers"]
        self.assertEqual({name: (fields["audience"], bool(fields["token-file"])) for name, fields in issuers.items()},
                         {"ci": ("a", False), "kubernetes": ("b", True)})
        self.assertIn("requires issuer and audience", helm({"auth": {"extraIssuers": {"ci": {"issuer": "a"}}}}).stderr)

    def test_server_accepts_off_site_options(self) -> None:
        self.stub("llm-config-manager", f'exec "{os.environ["LLM_CONFIG_SERVER"]}" "$@" --print-config')
        for days in 7, "off":
            result = self.run_pod("node", {"backup": {"offSite": {"url": "s3://bucket/leader", "keepDays": days}}})
            self.assertEqual(result.returncode, 0, result.stderr)
            printed = yaml.load(result.stdout, yaml.BaseLoader)
            self.assertEqual((printed["off-site-location"], printed["off-site-keep-days"]), ("s3://bucket/leader", str(days)))

    def test_helm_test_explains_a_revoked_token(self) -> None:
        self.stub("llm-config", "echo 'error: UNAUTHENTICATED: token was revoked' >&2; exit 1")
        result = self.run_pod("test", {}, WAIT_SECONDS="0")
        self.assertEqual(result.returncode, 1)
        self.assertIn("auth.jobTokenSecret", result.stderr)

    def stub_prepare(self, body: str) -> None:
        self.stub("llm-config-manager", f'case "$2" in prepare) {body} ;; record) echo record ;; *) echo "$@" ;; esac')

    def test_bootstraps_only_if_the_record_allows_it(self) -> None:
        for prepare, code, output in ("echo bootstrap", 0, "^bootstrap\nrecord$"), ("echo skip", 0, "^skipping.*$"), ("exit 1", 1, "^$"):
            self.stub_prepare(prepare)
            result = self.run_pod("bootstrap", {})
            self.assertEqual(result.returncode, code)
            self.assertRegex(result.stdout, output)

    def test_skipped_restore_fails_without_a_cluster(self) -> None:
        self.stub_prepare("echo skip")
        self.assertEqual(self.run_pod("bootstrap", LATEST).returncode, 0)
        self.stub("sleep", "true")
        self.stub("llm-config", "exit 1")
        self.assertEqual(self.run_pod("bootstrap", LATEST).returncode, 1)

    def test_skipped_restore_accepts_revoked_token(self) -> None:
        self.stub_prepare("echo skip")
        self.stub("llm-config", "echo 'error: UNAUTHENTICATED: token was revoked' >&2; exit 1")
        self.assertEqual(self.run_pod("bootstrap", LATEST).returncode, 0)

    def test_frequent_backups_keep_days_instead_of_backups(self) -> None:
        self.assertIn("--if-changed --keep-days 14", self.run_pod("backup", S3).stdout)
        self.assertIn("--keep 14", self.run_pod("backup", {"backup": {**S3["backup"], "schedule": "@weekly"}}).stdout)

    def test_bootstraps_from_backup_or_not_at_all(self):
        self.stub_prepare("echo bootstrap")
        self.assertEqual(self.run_pod("bootstrap", LATEST).stdout.splitlines(), [
            "backup download --from /backups latest /tmp/restore.backup", "bootstrap --from /tmp/restore.backup --timeout 1h",
            "record"])
        self.stub("llm-config", "exit 1")
        failed = self.run_pod("bootstrap", LATEST)
        self.assertEqual((failed.returncode, failed.stdout), (1, ""))

    def test_helm_test_requires_one_voter_per_pod(self):
        for leader, voters, reachable, code in (1, 3, 3, 0), (1, 5, 3, 1), (1, 3, 2, 1), (1, 2, 2, 1), (None, 3, 3, 1):
            cluster = {"cluster_id": "a", "leader_id": leader, "voters": voters, "voters_reachable": reachable, "quorum": 2}
            self.stub("llm-config", f"echo '{json.dumps({'cluster': cluster}, indent=2)}'")
            self.assertEqual(self.run_pod("test", {}, WAIT_SECONDS="0").returncode, code, cluster)


if __name__ == "__main__":
    result = unittest.main(verbosity=1, exit=False).result
    for test, reason in result.skipped:
        # `.ci/stages` looks for this line.
        print(f"skipped: {test}: {reason}")
    raise SystemExit(not result.wasSuccessful())
