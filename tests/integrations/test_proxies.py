"""Tests the manual's proxy settings with nginx in front of a node, and Tinyproxy behind it."""

import json
import queue
import secrets
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from subprocess import run

import httpx
import pytest
from launcher import ROOT, TIMEOUT, Cluster, private_file
from llm_config import Client, LiveConfig
from tools import code_block, server, shell


def test_nginx(cluster: Cluster) -> None:
    node = cluster.nodes[0]
    settings = code_block("operations/deployment.md", "grpc_pass", "nginx")
    settings = settings.replace("10.0.0.1:8080", node.address)
    # The test has no TLS, so HTTP/2 needs its own port.
    http, grpc = settings.split("\n\n")
    directories = "".join(f"{name}_temp_path nginx;" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (cluster.directory / "nginx.conf").write_text(f"""
        daemon off; master_process off; user root root; pid nginx.pid; error_log stderr; events {{}}
        http {{
            access_log off; {directories}
            server {{ listen 127.0.0.1:8000; {http}
            }}
            server {{ listen 127.0.0.1:8001 http2; {grpc}
            }}
        }}""")
    # By default, nginx rejects a request over 1 MiB, but a transaction can have 4 MiB.
    entries = {f"prompt/{number}": "x" * 700_000 for number in range(3)}
    (cluster.directory / "entries.json").write_text(json.dumps(entries))
    largest = "x" * ((1 << 20) - 2)

    with (
        server(cluster.directory, "nginx -p . -c nginx.conf", "curl --fail 127.0.0.1:8000/health/ready"),
        Client("http://127.0.0.1:8000") as client,
        LiveConfig(client, "shop/bot") as live,
    ):
        shell(cluster, "llm-config --endpoints 127.0.0.1:8001 import shop/bot entries.json")
        assert live.wait_for_revision(client.set("shop/bot", "largest", largest).revision, TIMEOUT)
        assert dict(live.values) == entries | {"largest": largest}
        # nginx buffers a response unless it has the header `X-Accel-Buffering: no`.
        with httpx.stream("GET", "http://127.0.0.1:8000/api/v1/watch?namespace=other", timeout=5) as watch:
            client.set("other", "small", 1)
            assert any("small" in line for line in watch.raise_for_status().iter_lines())


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_webhook_through_tinyproxy(tmp_path: Path, scheme: str) -> None:
    bodies: queue.Queue[bytes] = queue.Queue()

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            bodies.put(self.rfile.read(int(self.headers["content-length"])))
            self.send_response(200)
            self.end_headers()

    # Requests to a loopback address never use the proxy.
    host = "192.0.2.7"
    run(["ip", "address", "replace", f"{host}/32", "dev", "lo"], check=True)
    run([ROOT / "cluster/tls/make-test-ca.sh", tmp_path, "--nodes", "1", "--host", host], check=True)
    (tmp_path / "proxy.conf").write_text("Listen 127.0.0.1\nPort 3128\nBasicAuth ann hunter2\n")
    with HTTPServer((host, 0), Receiver) as receiver:
        if scheme == "https":
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(tmp_path / "server.pem", tmp_path / "server-key.pem")
            receiver.socket = tls.wrap_socket(receiver.socket, server_side=True)
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        target = f"{host}:{receiver.server_port}"
        options = [
            f"--webhook-url-file={private_file(tmp_path / 'url', f'{scheme}://{target}/hook')}",
            f"--webhook-secret-file={private_file(tmp_path / 'secret', secrets.token_hex(32))}",
            f"--webhook-ca={tmp_path}/ca.pem",
        ]
        variables = {f"{scheme.upper()}_PROXY": "http://ann:hunter2@127.0.0.1:3128"}
        proposal = {"comment": "Cheaper", "operations": [{"op": "set", "key": "model", "value": "small"}]}
        with (
            server(tmp_path, "tinyproxy -d -c proxy.conf", ": </dev/tcp/127.0.0.1/3128") as proxy,
            Cluster(tmp_path, *options, count=1, variables=variables) as cluster,
        ):
            cluster.call("POST", "changes/shop", proposal)
            assert json.loads(bodies.get(timeout=TIMEOUT))["event"] == "proposal.created"
            assert target in proxy.log.read_text()
        receiver.shutdown()
