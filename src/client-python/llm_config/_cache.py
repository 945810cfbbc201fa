"""Offline cache file. Stores a namespace's last valid state, so an application can start offline.

The first line is `llm-config-cache FORMAT CIPHER SHA256`, where the hash covers the rest of the
file (the body). The body is one line of JSON metadata followed by the raw response, which preserves
numeric precision. If a key is set, the body is a nonce followed by the AES-256-GCM ciphertext.
Files that are corrupt, belong to a different namespace or use a different format are rejected.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Generic, TypeVar

from . import _json
from ._json import ParseFloat
from .errors import CacheError, InvalidOption
from .models import Resolved, of

S = TypeVar("S")

FORMAT = 1
MAGIC = "llm-config-cache"
HEADER_BYTES_MAX = 256
FILE_BYTES_MAX = 256 << 20
KEY_BYTES = 32
NONCE_BYTES = 12
#: In a file from 0.6 with a withheld secret, the metadata's `reveal` has this instead of `true`.
PARTIAL = "partial"


@dataclass(frozen=True)
class Cached(Generic[S]):
    """Cache file contents. The state was current `age` seconds ago."""

    state: S
    age: float


@dataclass(frozen=True)
class ResolvedSecrets(Resolved):
    """A resolved namespace that identifies its secrets. A withheld secret's value is None."""

    secret_keys: tuple[str, ...] = ()


class CacheFile:
    """The cache file for one namespace and environment."""

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        namespace: str,
        env: str,
        reveal: bool,
        key: bytes | None,
    ) -> None:
        self.path = Path(path)
        self._identity = {"namespace": namespace, "env": env, "reveal": reveal}
        if reveal and key is None:
            raise InvalidOption(
                "cache_key: required to cache revealed secrets; pass a 32-byte key, or omit "
                "cache_file or reveal"
            )
        self._cipher = "none" if key is None else "aes-256-gcm"
        self._key = None if key is None else _aead(key)

    def save(self, resolved: Resolved, age: float = 0.0) -> None:
        """Writes a resolved namespace."""
        secret_keys = resolved.secret_keys if isinstance(resolved, ResolvedSecrets) else ()
        self.write(resolved.text or _text(resolved, secret_keys), resolved.cluster, age)

    def load(self, parse_float: ParseFloat | None) -> Cached[ResolvedSecrets] | None:
        """Reads a resolved namespace."""

        def decode(text: bytes, cluster: str) -> ResolvedSecrets:
            resolved = of(ResolvedSecrets)(_json.loads(text, parse_float))
            return replace(resolved, text=text, cluster=cluster)

        return self.read(decode)

    def write(self, text: bytes, cluster: str, age: float) -> None:
        """Atomically replaces the file. Raises `CacheError` on failure."""
        metadata = {**self._identity, "saved_at": time.time() - age, "cluster": cluster}
        body = json.dumps(metadata).encode() + b"\n" + text
        if self._key is not None:
            nonce = secrets.token_bytes(NONCE_BYTES)
            body = nonce + self._key.encrypt(nonce, body, self._associated_data())
        digest = hashlib.sha256(body).hexdigest()
        header = f"{MAGIC} {FORMAT} {self._cipher} {digest}\n".encode()
        if len(header) + len(body) > FILE_BYTES_MAX:
            raise CacheError(f"failed to write cache file {self.path}: namespace is too large")
        try:
            _replace(self.path, header + body)
        except OSError as error:
            # The full message includes the temporary file name, which would defeat deduplication.
            raise CacheError(
                f"failed to write cache file {self.path}: {error.strerror or error}"
            ) from error

    def read(self, decode: Callable[[bytes, str], S]) -> Cached[S] | None:
        """Reads the file, or returns None if it is missing. Raises `CacheError` if it is unusable."""
        try:
            with self.path.open("rb") as file:
                content = file.read(FILE_BYTES_MAX + 1)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise CacheError(f"failed to read cache file {self.path}: {error}") from error
        if len(content) > FILE_BYTES_MAX:
            raise CacheError(f"ignoring cache file {self.path}: file is too large")
        try:
            return self._decode(content, decode)
        except ValueError as error:
            reason = str(error)
        # Raise outside the handler so the traceback omits the original error, which may quote the
        # file contents.
        raise CacheError(f"ignoring cache file {self.path}: {reason}")

    def _decode(self, content: bytes, decode: Callable[[bytes, str], S]) -> Cached[S]:
        line, newline, body = content.partition(b"\n")
        if len(line) > HEADER_BYTES_MAX or not newline:
            raise ValueError("invalid header")
        header_fields = line.decode("ascii", "replace").split(" ")
        if len(header_fields) != 4 or header_fields[0] != MAGIC:
            raise ValueError("invalid header")
        _, version, cipher, digest = header_fields
        if version != str(FORMAT):
            raise ValueError(f"unsupported format {version[:16]!r}, expected {FORMAT}")
        if digest != hashlib.sha256(body).hexdigest():
            raise ValueError("file is corrupt: checksum mismatch")
        if cipher != self._cipher:
            raise ValueError(f"unexpected cipher {cipher[:16]!r}, expected {self._cipher!r}")
        if self._key is not None:
            body = self._decrypt(body)
        metadata_line, _, text = body.partition(b"\n")
        metadata = _json.load_object(metadata_line)
        if not isinstance(metadata.get("saved_at"), float):
            raise ValueError("file is corrupt: missing timestamp")
        if metadata.get("reveal") == PARTIAL:
            metadata["reveal"] = True
        for name, value in self._identity.items():
            if metadata.get(name) != value:
                raise ValueError(
                    f"saved for a different configuration: {name} is {metadata.get(name)!r}"
                )
        # An older cache file has no cluster ID.
        cluster = str(metadata.get("cluster", ""))
        return Cached(decode(text, cluster), max(0.0, time.time() - metadata["saved_at"]))

    def _decrypt(self, body: bytes) -> bytes:
        from cryptography.exceptions import InvalidTag

        assert self._key is not None
        try:
            decrypted: bytes = self._key.decrypt(
                body[:NONCE_BYTES], body[NONCE_BYTES:], self._associated_data()
            )
        except InvalidTag:
            raise ValueError("failed to decrypt: wrong key or namespace") from None
        return decrypted

    def _associated_data(self) -> bytes:
        return json.dumps([MAGIC, FORMAT, self._cipher, self._identity]).encode()


def _text(resolved: Resolved, secret_keys: tuple[str, ...]) -> bytes:
    """Serializes a state that was built from watch events in the server's response format.

    Raises `TypeError` or `ValueError` if a value is not JSON serializable.
    """
    by_key = ("values", "sources", "versions", "namespaces", "rollout_ids")
    optional = [name for name in ("rollout_users", "guarded_rollouts") if getattr(resolved, name)]
    names = ("namespace", "environment", *by_key, *optional, "revision")
    document = {name: getattr(resolved, name) for name in names}
    if secret_keys:
        document["secret_keys"] = secret_keys
    return _json.dumps(document)


def _aead(key: bytes) -> Any:
    if not isinstance(key, bytes) or len(key) != KEY_BYTES:
        raise InvalidOption(f"cache_key: must be {KEY_BYTES} bytes, e.g. secrets.token_bytes(32)")
    try:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM
    except ImportError as error:
        raise InvalidOption(
            "cache_key: missing dependency; run pip install 'llm-config-client[encryption]'"
        ) from error
    return AESGCM(key)


def _replace(path: Path, content: bytes) -> None:
    temporary = path.with_name(f".{path.name}.{os.getpid()}-{secrets.token_hex(4)}.tmp")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        os.replace(temporary, path)
    except BaseException:
        with contextlib.suppress(OSError):
            temporary.unlink()
        raise
    # Some file systems do not support fsync on a directory.
    with contextlib.suppress(OSError):
        descriptor = os.open(path.parent, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
