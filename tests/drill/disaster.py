"""Destroys a busy cluster just before its next upload to S3, and restores it with the manual's commands."""

import json
import secrets
import shutil
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from launcher import ROOT, Cluster, Process, cli, free_ports, own_ip, server, until

INTERVAL_SECONDS = 120
RECOVERY_POINT_SECONDS = 300


@contextmanager
def s3_server(directory: Path) -> Iterator[dict[str, str]]:
    """Runs SeaweedFS with the bucket `backups`, and yields the variables to access it."""
    host, secret = own_ip(), secrets.token_hex(20)
    keys = {"AWS_ACCESS_KEY_ID": "drill", "AWS_SECRET_ACCESS_KEY": secret}
    names = [f"{part}.port{suffix}" for part in ("s3", "master", "volume", "filer") for suffix in ("", ".grpc")]
    ports = dict(zip(names, free_ports(len(names), host), strict=True))
    weed = subprocess.check_output([ROOT / ".ci/seaweedfs"], text=True).strip()
    command = [weed, "server", "-s3", f"-dir={directory}", f"-ip={host}", f"-ip.bind={host}"]
    command += ["-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=100", "-s3.port.iceberg=0"]
    command += [f"-{name}={port}" for name, port in ports.items()]
    endpoint = f"http://{host}:{ports['s3.port']}"
    create = ["curl", "-sf", "--noproxy", "*", "-XPUT", f"{endpoint}/backups", f"-udrill:{secret}"]
    create += ["--aws-sigv4", "aws:amz:us-east-1:s3", "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD"]
    process = Process(command, directory / "s3.log", cwd=directory, env=keys)
    process.start()
    try:
        until(lambda: subprocess.run(create, check=False, timeout=30).returncode == 0, "the bucket exists")
        yield {**keys, "AWS_ENDPOINT_URL": endpoint}
    finally:
        process.stop()


def documented(start: str) -> str:
    """Returns the first command in the backup guide that starts with `start`."""
    lines = (ROOT / "docs/operations/backup.md").read_text().replace("\\\n", "").splitlines()
    return next(line for line in map(str.strip, lines) if line.startswith(start))


def write_for(cluster: Cluster, seconds: float, acknowledged: list[float]) -> None:
    """Increments a counter, and appends the time at which each value was acknowledged."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with suppress(OSError):
            cluster.call("PUT", "configs/app/counter", {"value": len(acknowledged)})
            acknowledged.append(time.monotonic())
        time.sleep(0.1)


def drill(cluster: Cluster, s3: dict[str, str]) -> None:
    variables = {
        **s3,
        "PATH": f"{cli().parent}:{server().parent}:/usr/bin:/bin",
        "LLM_CONFIG_ENDPOINTS": ",".join(cluster.endpoints),
        "LLM_CONFIG_TOKEN_FILE": str(cluster.directory / "root"),
        "BACKUP_DIR": "s3://backups/production",
        "TRIGGER_UNIT": "llm-config-manager-backup-frequent.timer",
    }

    def run(command: str) -> str:
        return subprocess.check_output(["sh", "-c", command], cwd=cluster.directory, env=variables, text=True)

    run("llm-config set app api-key drill-secret --string --secret")
    # Random values make the backup large enough for a multipart upload.
    for number in range(30):
        cluster.call("PUT", f"configs/bulk/{number}", {"value": secrets.token_urlsafe(400_000)})
    acknowledged: list[float] = []
    with ThreadPoolExecutor() as pool:
        for _ in range(2):
            upload = pool.submit(run, f"sh '{ROOT}/cluster/systemd/llm-config-backup'")
            write_for(cluster, INTERVAL_SECONDS, acknowledged)
            print(upload.result(timeout=0), end="")

    cluster.kill()
    destroyed_at = time.monotonic()
    for node in cluster.nodes:
        shutil.rmtree(node.data)
    run(documented("llm-config backup download"))
    run(documented("llm-config backup verify"))
    restore = documented("llm-config-manager restore")
    for node in cluster.nodes:
        restore = restore.replace(f"node{node.number}:50061", f"{node.host}:{node.ports.raft}")
    for node in cluster.nodes:
        run(restore.replace("/var/lib/llm-config", str(node.data)).replace("--node-id 1", f"--node-id {node.number}"))
    cluster.start()
    run("llm-config set app recovered true")
    recovery = time.monotonic() - destroyed_at

    assert json.loads(run("llm-config get app api-key --reveal --output json"))["value"] == "drill-secret"
    counter = cluster.call("GET", "configs/app/counter")["value"]
    lost = destroyed_at - acknowledged[counter]
    print(f"lost interval: {lost:.0f} s ({len(acknowledged) - counter - 1} of {len(acknowledged)} writes)")
    print(f"recovery time: {recovery:.0f} s")
    assert lost <= RECOVERY_POINT_SECONDS


if __name__ == "__main__":
    with (
        TemporaryDirectory() as work,
        s3_server(Path(work)) as bucket,
        Cluster(Path(work), "--limit-exempt=127.0.0.0/8", auth=True) as nodes,
    ):
        drill(nodes, bucket)
