"""An identity provider that signs tokens for any user."""

import base64
import json
import time
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

ISSUER = "https://id.example"
KEY = Ed25519PrivateKey.generate()


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def jwt(user: str, group: str = "editor", has_email: bool = True, lifetime_hours: int = 1) -> str:
    expiry = int(time.time()) + lifetime_hours * 3600
    claims = {"iss": ISSUER, "aud": "api", "sub": f"id-{user}", "exp": expiry, "roles": [group]}
    claims |= {"email": f"{user}@example.com", "email_verified": True} if has_email else {}
    message = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "EdDSA"}, claims))
    return f"{message}.{encode(KEY.sign(message.encode()))}"


def issuer_options(directory: Path) -> list[str]:
    """Writes the public key, and returns the server flags that trust it."""
    key = {"kty": "OKP", "crv": "Ed25519", "x": encode(KEY.public_key().public_bytes_raw())}
    keys = directory / "keys.json"
    keys.write_text(json.dumps({"keys": [key]}))
    options = [f"--jwt-issuer={ISSUER}", f"--jwt-keys={keys}", "--jwt-audience=api", "--jwt-name-claim=email"]
    return [*options, "--limit-exempt=127.0.0.0/8"]
