"""A real S3 server, behind a relay that can pause a request at an exact point of an upload."""

import json
import re
import secrets
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event, Thread

from launcher import ROOT, Process, free_ports, own_ip, until

LOCATION = "s3://backups/production"
REQUEST_LINE = re.compile(rb"([A-Z]+ /backups\S*) HTTP/1\.1\r\n")


@dataclass
class Breakpoint:
    """Pauses the first request that matches `pattern`. S3 receives it only if `resume` is set."""

    pattern: str
    reached: Event = field(default_factory=Event)
    resume: Event = field(default_factory=Event)

    def wait(self) -> None:
        assert self.reached.wait(300), f"no request matched {self.pattern}"


class Relay:
    """Forwards connections to `target`, and records each request's method and path."""

    def __init__(self, target: tuple[str, int]) -> None:
        self.requests: list[str] = []
        self._target = target
        self._breakpoint: Breakpoint | None = None
        self._listener = socket.create_server((target[0], 0))
        self.url = "http://{}:{}".format(*self._listener.getsockname())
        Thread(target=self._accept, daemon=True).start()

    def pause_at(self, pattern: str) -> Breakpoint:
        self._breakpoint = Breakpoint(pattern)
        return self._breakpoint

    def _accept(self) -> None:
        while True:
            client, _ = self._listener.accept()
            Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(self._target) as upstream:
            Thread(target=self._copy, args=(client, upstream), daemon=True).start()
            self._copy(upstream, client)

    def _copy(self, source: socket.socket, destination: socket.socket) -> None:
        with suppress(OSError):
            while chunk := source.recv(1 << 16):
                if line := REQUEST_LINE.match(chunk):
                    self._inspect(line[1].decode())
                destination.sendall(chunk)
        with suppress(OSError):
            destination.shutdown(socket.SHUT_WR)

    def _inspect(self, request: str) -> None:
        self.requests.append(request)
        point = self._breakpoint
        if point and not point.reached.is_set() and re.match(point.pattern, request):
            point.reached.set()
            point.resume.wait()


class S3(Process):
    """Runs SeaweedFS with the bucket `backups`. `variables` give access to it through `relay`."""

    def __init__(self, directory: Path) -> None:
        host = own_ip()
        names = [f"{part}.port{suffix}" for part in ("s3", "master", "volume", "filer") for suffix in ("", ".grpc")]
        ports = dict(zip(names, free_ports(len(names), host), strict=True))
        self._secret = secrets.token_hex(20)
        self._url = f"http://{host}:{ports['s3.port']}/backups"
        self.relay = Relay((host, ports["s3.port"]))
        keys = {"AWS_ACCESS_KEY_ID": "drill", "AWS_SECRET_ACCESS_KEY": self._secret}
        self.variables = {**keys, "AWS_ENDPOINT_URL": self.relay.url}

        weed = subprocess.check_output([ROOT / ".ci/seaweedfs"], text=True).strip()
        command = [weed, "server", "-s3", f"-dir={directory}", f"-ip={host}", f"-ip.bind={host}", "-s3.port.iceberg=0"]
        command += ["-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=100"]
        command += [f"-{name}={port}" for name, port in ports.items()]
        super().__init__(command, directory / "s3.log", cwd=directory, env=keys)

    def __enter__(self) -> "S3":
        self.start()
        try:
            until(lambda: self._request("PUT") is not None, "the bucket exists")
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_error: object) -> None:
        self.stop()

    def backups(self) -> set[str]:
        return set(re.findall(r"<Key>production/([^<]+)</Key>", self._request("GET")))

    @contextmanager
    def deny_deletes(self) -> Iterator[None]:
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::backups/*"}
        self._request("PUT", "?policy=", json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
        yield
        self._request("DELETE", "?policy=")

    def _request(self, method: str, suffix: str = "", body: str = "") -> str:
        command = ["curl", "-sSf", "--noproxy", "*", f"-X{method}", self._url + suffix, f"-udrill:{self._secret}"]
        command += ["--aws-sigv4", "aws:amz:us-east-1:s3", "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD"]
        if body:
            command += ["-HContent-Type: application/json", "--data-binary", body]
        result = subprocess.run(command, check=False, capture_output=True, text=True, timeout=30)
        if result.returncode:
            raise OSError(result.stderr)
        return result.stdout
