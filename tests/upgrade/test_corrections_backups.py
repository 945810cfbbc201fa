"""Jobs for which 0.4's result was right, and which a 0.5 correction in "Deployment and backups" could have changed.

Each test runs with 0.4's binaries and scripts, and with the current ones. See test_corrections_cluster.py.
"""

import json
import os
import re
import shutil
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from launcher import TIMEOUT, Cluster, Process, clean_environment, free_ports, own_ip, until
from rolling import restart
from test_corrections_cluster import BUILDS, DAY_SECONDS, Build, get, make_certificates, put

pytestmark = pytest.mark.parametrize("build", BUILDS, ids=["0.4", "current"])


def run_systemd_script(build: Build, directory: Path, variables: Mapping[str, str]) -> None:
    """Runs the backup unit's script, with `directory` in place of /etc/llm-config."""
    script = (build.tree / "cluster/systemd/llm-config-backup").read_text().replace("/etc/llm-config", str(directory))
    env = {"PATH": f"{build.cli.parent}:{build.server.parent}:{os.defpath}", "BACKUP_DIR": str(directory / "store")}
    subprocess.run(["sh", "-c", script], env={**env, **variables}, check=True, timeout=TIMEOUT)


def restore(cluster: Cluster, backup: Path) -> None:
    cluster.kill()
    for node in cluster.nodes:
        node.restore(backup)
    cluster.start()


@contextmanager
def serving(documents: Mapping[str, object], host: str, tls: ssl.SSLContext | None = None) -> Iterator[int]:
    """Serves JSON documents by path, and 404 for other paths. Yields the port."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = json.dumps(documents.get(self.path, {"message": "not found"})).encode()
            self.send_response(200 if self.path in documents else 404)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with ThreadingHTTPServer((host, 0), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


def test_nightly_timer_is_replaced_with_the_frequent_one(build: Build, tmp_path: Path) -> None:
    store = tmp_path / "store"
    store.mkdir()
    with build.cluster(tmp_path, count=1) as cluster:
        build.run(cluster, "backup create sample.backup")
        cluster_id = cluster.call("GET", "cluster")["cluster_id"]
        now = int(time.time())
        # Ten nightly backups, and then 60 days of the frequent timer.
        for days_ago in range(1, 71):
            created_at = now - days_ago * DAY_SECONDS
            stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(created_at))
            extension = "frequent.backup" if days_ago <= 60 else "backup"
            name = f"{9_999_999_999 - created_at}-{stamp}-{cluster_id}-r0.{extension}"
            for link in name, f"llm-config-{stamp}.backup":
                os.link(tmp_path / "sample.backup", store / link)

        timer = "llm-config-manager-backup-frequent.timer"
        run_systemd_script(build, tmp_path, {"LLM_CONFIG_ENDPOINTS": cluster.endpoints[0], "TRIGGER_UNIT": timer})

    assert len(list(store.glob("*.frequent.backup"))) == 33
    # Nothing in the nightly files shows that their job no longer runs.
    nightly_count = 10 if build.is_current else 0
    assert len(list(store.glob("*-r0.backup"))) == nightly_count
    assert len(list(store.glob("llm-config-*.backup"))) == 33 + nightly_count


def test_latest_follows_a_restore_of_an_older_backup(build: Build, tmp_path: Path) -> None:
    (tmp_path / "store").mkdir()
    with build.cluster(tmp_path, count=1) as cluster:
        (node,) = cluster.nodes
        put(node, "good")
        build.run(cluster, "backup create good.backup")
        # Both restores have the same cluster ID, and the first one gets more writes.
        for values in ["bad"] * 5, ["fixed"]:
            restore(cluster, tmp_path / "good.backup")
            for value in values:
                put(node, value)
            build.run(cluster, "backup create --to store")

        build.run(cluster, "backup download --from store latest latest.backup")
        restore(cluster, tmp_path / "latest.backup")
        assert get(node) == "fixed"


def test_latest_after_a_revert_of_all_disks(build: Build, tmp_path: Path) -> None:
    (tmp_path / "store").mkdir()
    with build.cluster(tmp_path, count=1) as cluster:
        (node,) = cluster.nodes
        put(node, "good")
        node.stop()
        snapshot = shutil.copytree(node.data, tmp_path / "snapshot")
        cluster.start()
        for _ in range(5):
            put(node, "bad migration")
        build.run(cluster, "backup create --to store")

        node.stop()
        shutil.rmtree(node.data)
        snapshot.rename(node.data)
        cluster.start()
        put(node, "fixed")
        build.run(cluster, "backup create --to store")

        build.run(cluster, "backup download --from store latest latest.backup")
        restore(cluster, tmp_path / "latest.backup")
        # The second backup looks like one from an outdated node. The CLI reports that it skips that file.
        assert get(node) == ("bad migration" if build.is_current else "fixed")


def test_file_sync_follows_a_refresh_from_another_cluster(build: Build, tmp_path: Path) -> None:
    (tmp_path / "production").mkdir()
    with build.cluster(tmp_path / "production", count=1) as production:
        for value in range(5):
            put(production.nodes[0], value)
        build.run(production, "backup create ../production.backup")

    with build.cluster(tmp_path, count=1) as staging:
        # The watch resumes from a revision that production's change log also has.
        put(staging.nodes[0], True, "staging-only")
        file = tmp_path / "shop.json"
        command = [str(build.cli), f"--endpoints={staging.endpoints[0]}", "export", "shop", f"--follow={file}"]
        # The application is still restarting during the restore, so the watch hasn't connected yet.
        command.append("--run=until [ -e restarted ]; do sleep 0.1; done")
        sync = Process(command, tmp_path / "sync.log", env=clean_environment(), cwd=tmp_path)
        sync.start()
        try:
            until(lambda: json.loads(file.read_text()) == {"staging-only": True}, "the file has staging's entries")
            restore(staging, tmp_path / "production.backup")
            (tmp_path / "restarted").touch()
            until(lambda: json.loads(file.read_text()).get("model") == 4, "the file has production's entries")
            assert json.loads(file.read_text()) == {"model": 4}
        finally:
            (tmp_path / "restarted").touch()
            sync.kill()


def test_http_watch_resumes_from_a_revision_before_a_restore(build: Build, tmp_path: Path) -> None:
    with build.cluster(tmp_path, count=1) as cluster:
        (node,) = cluster.nodes
        for value in range(5):
            put(node, value)
        build.run(cluster, "backup create production.backup")
        restore(cluster, tmp_path / "production.backup")
        # The error was right for a client of another cluster, but a revision doesn't identify its cluster.
        with closing(HTTPConnection(node.address, timeout=TIMEOUT)) as connection:
            connection.request("GET", "/api/v1/watch?namespace=shop&from_revision=2")
            assert connection.getresponse().status == (200 if build.is_current else 410)


def test_rollback_crosses_a_restore(build: Build, tmp_path: Path) -> None:
    with build.cluster(tmp_path, count=1) as cluster:
        (node,) = cluster.nodes
        put(node, "restored")
        build.run(cluster, "backup create store.backup")
        put(node, "lost")
        restore(cluster, tmp_path / "store.backup")
        put(node, "bad")
        build.run(cluster, "rollback shop model")
        assert get(node) == "restored"


def test_first_installation_without_a_disruption_budget(build: Build, tmp_path: Path) -> None:
    """Runs the bootstrap Job's first step, after a kustomize overlay has deleted the PodDisruptionBudget."""
    host = own_ip()
    account = make_certificates(tmp_path / "serviceaccount", "--host", host)
    shutil.copy(account / "ca.pem", account / "ca.crt")
    (account / "namespace").write_text("shop")
    (account / "token").write_text("dummy")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(account / "server.pem", account / "server-key.pem")

    metadata = {"creationTimestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())}
    role = (build.tree / "cluster/kubernetes/rbac.yaml").read_text()
    rules = [{"resources": [name]} for name in re.findall(r"resources: \[(\S+)\]", role)]
    resources = {
        "/api/v1/namespaces/shop/services/config-headless": {"metadata": metadata},
        "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/roles/config": {"metadata": metadata, "rules": rules},
    }
    cluster = build.cluster(tmp_path, count=1)
    (pod,) = cluster.nodes
    (tmp_path / "join-token").write_text("0" * 64)
    pod.command = [option for option in pod.command if not option.startswith("--initial-cluster")]
    pod.command += [f"--join={pod.url}", f"--join-token-file={tmp_path / 'join-token'}"]
    # The credentials have a fixed path, so mount them in a private namespace.
    script = """mount -t tmpfs none /var/run && mkdir -p /var/run/secrets/kubernetes.io &&
        ln -s "$1" /var/run/secrets/kubernetes.io/ && exec "$2" kubernetes prepare --statefulset config"""
    command: list[str | Path] = [
        "unshare",
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        script,
        "sh",
        account,
        build.server,
    ]
    pod.start()
    try:
        until(lambda: pod.passes("live"), "the empty pod is running")
        with serving(resources, host, tls) as port:
            variables = {
                "KUBERNETES_SERVICE_HOST": host,
                "KUBERNETES_SERVICE_PORT": str(port),
                "LLM_CONFIG_JOIN": pod.url,
            }
            env = clean_environment() | variables
            result = subprocess.run(command, env=env, capture_output=True, text=True, check=False, timeout=TIMEOUT)
    finally:
        pod.kill()
    assert result.stdout == "bootstrap\n", result.stderr


@pytest.mark.parametrize("identity", ["token", "certificate"])
def test_backup_unit_uses_the_tls_settings_from_its_environment(build: Build, identity: str, tmp_path: Path) -> None:
    (tmp_path / "store").mkdir()
    cluster = build.cluster(tmp_path, count=1)
    (node,) = cluster.nodes
    # YAML would fold a path of this length.
    tls = make_certificates(tmp_path / ("tls" * 30), "--host", node.host, "--client", "backups")
    options = {"tls-cert": tls / "server.pem", "tls-key": tls / "server-key.pem", "tls-client-ca": tls / "ca.pem"}
    node.command += [f"--{name}={file}" for name, file in options.items()]
    config = {**options, "grpc-addr": f"{node.host}:{node.ports.grpc}", "data-dir": node.data, "node-id": 1}
    (tmp_path / "node.yaml").write_text("".join(f"{name}: {value}\n" for name, value in config.items()))
    # In 0.4, these lines in backup.env made the CLI use TLS. The server reads variables with the same names.
    variables = {"LLM_CONFIG_TLS_CA": str(tls / "ca.pem")}
    if identity == "certificate":
        variables |= {
            "LLM_CONFIG_TLS_CERT": str(tls / "backups.pem"),
            "LLM_CONFIG_TLS_KEY": str(tls / "backups-key.pem"),
        }
    node.start()
    try:
        probe = [
            "curl",
            "-fs",
            "--noproxy",
            "*",
            "--cacert",
            str(tls / "ca.pem"),
            f"https://{node.address}/health/ready",
        ]
        until(lambda: subprocess.run(probe, capture_output=True, check=False).returncode == 0, "the node is ready")
        run_systemd_script(build, tmp_path, variables)
    finally:
        node.kill()
    assert len(list((tmp_path / "store").glob("llm-config-*.backup"))) == 1


def test_image_health_check_with_the_metrics_on_another_port(build: Build, tmp_path: Path) -> None:
    dockerfile = (build.tree / "cluster/Dockerfile").read_text()
    shell, flag, script = json.loads(re.findall(r"^    CMD (.*)", dockerfile, re.MULTILINE)[0])
    with build.cluster(tmp_path, count=1) as cluster, serving({}, cluster.nodes[0].host) as other_port:
        (node,) = cluster.nodes

        def is_healthy(port_9090: int) -> bool:
            addresses = {"127.0.0.1": node.host, "8080": str(node.ports.http), "9090": str(port_9090)}
            check = re.sub(r"127\.0\.0\.1|8080|9090", lambda match: addresses[match[0]], script)
            return subprocess.run([shell, flag, check], check=False, timeout=TIMEOUT).returncode == 0

        # On the host's network, port 9090 is either closed or belongs to Prometheus.
        ports = [*free_ports(1, node.host), other_port]
        assert [is_healthy(port) for port in ports] == [True, True]
        node.kill()
        assert [is_healthy(port) for port in ports] == [False, False]


def test_admin_access_is_recovered_with_the_released_commands(build: Build, tmp_path: Path) -> None:
    with build.cluster(tmp_path, count=1, auth=True) as cluster:
        (node,) = cluster.nodes
        usual = node.command
        node.command = ["env", "LLM_CONFIG_AUTH=off", *usual]
        node.stop()
        cluster.start()
        token = build.run(cluster, "token create ada --role admin")
        node.command = usual
        restart(node, build.server)
        assert "ada" in json.dumps(cluster.call("GET", "auth/whoami", token=token))
