"""Runs Debian's Glewlwyd on loopback, as a real OIDC provider that requires PKCE and a client secret."""

import json
import secrets
import sqlite3
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from launcher import free_ports, until

CLIENT = "llm-config"
USER = "hopper"
# A binding can only wait for the first sign-in of a user whose name is an email address.
NAME = "hopper@example.com"
GROUP = "Navy Reserve"
PASSWORD = "correct horse"


@dataclass
class Glewlwyd:
    url: str
    secret_file: Path

    def __post_init__(self) -> None:
        self.issuer = f"{self.url}/api/oidc"
        self.admin = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())

    def post(self, path: str, body: object) -> object:
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(f"{self.url}/api/{path}/", json.dumps(body).encode(), headers)
        return self.admin.open(request, timeout=30)

    def options(self, name_claim: str = "name") -> list[str]:
        client = [f"--sign-in-client={CLIENT}", f"--sign-in-secret-file={self.secret_file}"]
        return [f"--jwt-issuer={self.issuer}", f"--jwt-name-claim={name_claim}", *client]

    def register(self, console_url: str) -> None:
        client = {
            "client_id": CLIENT,
            "confidential": True,
            "password": self.secret_file.read_text().strip(),
            "token_endpoint_auth_method": ["client_secret_basic"],
            "authorization_type": ["code"],
            "redirect_uri": [f"{console_url}/console/sign-in/back"],
        }
        self.post("client", client)


def configuration(root: Path, port: int, database: Path) -> str:
    modules = {"user": "user", "client": "client", "user_auth_scheme": "scheme", "plugin": "plugin"}
    settings = {
        "port": port,
        "bind_address": "127.0.0.1",
        # Use a different site from the nodes, as a real deployment would.
        "external_url": f"http://localhost:{port}",
        "api_prefix": "api",
        "login_url": "login.html",
        "static_files_path": f"{root}/usr/share/glewlwyd/webapp/",
        "log_mode": "console",
        "log_level": "ERROR",
        "cookie_secure": 0,
        "hash_algorithm": "SHA512",
        **{f"{name}_module_path": f"{root}/usr/lib/glewlwyd/{directory}" for name, directory in modules.items()},
    }
    lines = [f"{name}={json.dumps(value)}" for name, value in settings.items()]
    lines.append(f'database={{type="sqlite3"; path="{database}"}}')
    types = [f'{{extension=".{kind.split("/")[1]}"; mime_type="{kind}"}}' for kind in ("text/html", "application/json")]
    lines.append(f"static_files_mime_types=({', '.join(types)})")
    return "\n".join(lines)


def plugin(issuer: str) -> dict[str, object]:
    key = rsa.generate_private_key(65537, 2048)
    parameters = {
        "iss": issuer,
        "jwt-type": "rsa",
        "jwt-key-size": "256",
        "key": key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()).decode(),
        "cert": key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode(),
        "jwks-show": True,
        "access-token-duration": 600,
        "refresh-token-duration": 600,
        "code-duration": 600,
        "auth-type-code-enabled": True,
        "pkce-allowed": True,
        "pkce-required": True,
        "allowed-scope": ["openid", "profile"],
        "name-claim": "mandatory",
        "claims": [{"name": "groups", "user-property": "groups", "scope": ["profile"]}],
    }
    return {"module": "oidc", "name": "oidc", "display_name": "oidc", "parameters": parameters}


@contextmanager
def glewlwyd(root: Path) -> Iterator[Glewlwyd]:
    """Starts Glewlwyd from `root`, the installation directory printed by .ci/glewlwyd."""
    with tempfile.TemporaryDirectory() as name:
        directory, (port,) = Path(name), free_ports(1)
        with closing(sqlite3.connect(directory / "database")) as database:
            database.execute("PRAGMA synchronous = OFF")
            database.executescript((root / "usr/share/dbconfig-common/data/glewlwyd/install/sqlite3").read_text())
            # Let users have a `groups` property.
            parameters = {"use-glewlwyd-connection": True, "data-format": {"groups": {"multiple": True}}}
            database.execute("UPDATE g_user_module_instance SET gumi_parameters = ?", [json.dumps(parameters)])
            database.commit()
        (directory / "conf").write_text(configuration(root, port, directory / "database"))
        server = Glewlwyd(f"http://localhost:{port}", directory / "secret")
        server.secret_file.write_text(secrets.token_urlsafe() + "\n")
        libraries = ":".join(map(str, root.glob("usr/lib/*-linux-*")))
        command = [str(root / "usr/bin/glewlwyd"), f"--config-file={directory / 'conf'}"]
        with subprocess.Popen(command, env={"LD_LIBRARY_PATH": libraries}) as process:
            try:
                until(lambda: server.post("auth", {"username": "admin", "password": "password"}), "Glewlwyd is ready")
                server.post("mod/plugin", plugin(server.issuer))
                server.post(
                    "scope", {"name": "profile", "password_required": True, "password_max_age": 0, "scheme": {}}
                )
                user = {"username": USER, "name": NAME, "password": PASSWORD, "scope": ["openid", "profile"]}
                server.post("user", {**user, "groups": [GROUP]})
                yield server
            finally:
                process.kill()
