"""Client options. The defaults suit a single-region cluster."""

from __future__ import annotations

import math
import os
import ssl
from collections.abc import Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Literal, TypedDict

from ._json import ParseFloat
from ._tls import FileContext
from .errors import InvalidOption

Consistency = Literal["cached", "linearizable"]
ENVIRONMENTS = {"dev": "development", "stage": "staging", "prod": "production"}


class ReadOptions(TypedDict, total=False):
    """Consistency options for reads.

    Attributes:
        consistency: `cached` (the default) reads the node's local state. `linearizable` confirms
            the read with the leader.
        min_revision: Wait until the node has applied this revision.
        max_staleness_ms: Fail if the node's last contact with a leader is older than this.
    """

    consistency: Consistency
    min_revision: int
    max_staleness_ms: int


class Read(ReadOptions, total=False):
    """Arguments accepted by all reads. `timeout` is in seconds and includes retries."""

    timeout: float | None


class ReadPage(Read, total=False):
    """Arguments accepted by all list methods. `limit` is 1 to 1000 and defaults to 100."""

    limit: int | None
    cursor: str | None


class Write(TypedDict, total=False):
    """Arguments accepted by all writes.

    `comment` is recorded in the history and the audit log. `expected_version` makes the write
    conditional on the current version. Use 0 to require that the entry does not exist.
    """

    comment: str | None
    expected_version: int | None
    idempotency_key: str | None
    timeout: float | None


@dataclass(frozen=True, kw_only=True)
class TLS:
    """TLS settings. Files must be PEM-encoded, and are reloaded for new connections on change."""

    ca_file: str | os.PathLike[str] | None = None
    """The CA bundle used to verify server certificates. Defaults to the httpx CA bundle."""
    certificate_file: str | os.PathLike[str] | None = None
    """The client certificate, including any intermediates."""
    key_file: str | os.PathLike[str] | None = None
    """The client's private key. If omitted, it is read from `certificate_file`."""

    def context(self) -> ssl.SSLContext:
        """Creates the SSL context. Raises `InvalidOption` if a file cannot be loaded."""
        if self.key_file is not None and self.certificate_file is None:
            raise InvalidOption("tls.key_file: requires certificate_file")
        files = (self.ca_file, self.certificate_file, self.key_file)
        return FileContext(self._read, [Path(file) for file in files if file is not None])

    def _read(self) -> ssl.SSLContext:
        try:
            if self.ca_file is None:
                import httpx

                context = httpx.create_ssl_context()
            else:
                context = ssl.create_default_context(cafile=os.fspath(self.ca_file))
        except (OSError, ssl.SSLError) as error:
            raise InvalidOption(
                f"tls.ca_file: {self.ca_file}: {error}; expected a PEM file"
            ) from error
        if self.certificate_file is not None:
            try:
                # Pass an empty password so that OpenSSL doesn't prompt for an encrypted key.
                context.load_cert_chain(self.certificate_file, self.key_file, password=lambda: b"")
            except (OSError, ssl.SSLError) as error:
                raise InvalidOption(
                    f"tls.certificate_file: {self.certificate_file}: {error}; expected an "
                    "unencrypted PEM certificate and its key"
                ) from error
        return context


@dataclass(frozen=True, kw_only=True)
class Options:
    """Client options. All durations are in seconds."""

    endpoints: Sequence[str]
    """HTTP addresses of one or more nodes: `HOST:PORT`, or a URL such as `https://HOST`.

    Discovery never removes these endpoints.
    """
    token: str | None = field(default=None, repr=False)
    """The bearer token sent with each request. Without TLS, it is sent in plaintext."""
    token_file: str | os.PathLike[str] | None = None
    """A file that contains the token. Reloaded when it changes or the token is rejected."""
    tls: TLS | None = None
    """TLS settings. Defaults to the `LLM_CONFIG_TLS_*` variables.

    With either, endpoints default to `https://`, and `http://` is rejected.
    """
    timeout: float = 15.0
    """Total timeout for a call, including retries. Should be longer than a leader election."""
    attempt_timeout: float = 4.0
    """Idle timeout for each attempt, so an unresponsive node cannot use up the whole `timeout`."""
    connect_timeout: float = 1.0
    """Timeout for opening a connection."""
    session: bool = True
    """Provide monotonic reads and read-your-writes consistency.

    Cached reads wait for the highest revision that this client has seen.
    """
    follow_leader: bool = True
    """Send writes directly to the leader. If False, any node receives and forwards them."""
    watch_silence: float = 8.0
    """Idle timeout after which a watch switches nodes. Nodes send a bookmark every 4.5 seconds."""
    discovery_interval: float = 60.0
    """Interval between member list refreshes.

    Failovers and membership changes trigger an early refresh, unless this is the maximum, 86400.
    """
    parse_float: ParseFloat | None = None
    """Parses non-integer JSON numbers, e.g. `decimal.Decimal`. Defaults to `float`."""

    def __post_init__(self) -> None:
        if isinstance(self.endpoints, str):
            listed = tuple(part for part in self.endpoints.split(",") if part.strip())
        else:
            listed = tuple(self.endpoints)
        object.__setattr__(self, "endpoints", listed)
        if self.token is not None and self.token_file is not None:
            raise InvalidOption("token and token_file are mutually exclusive")
        for option in fields(self):
            if option.type == "float":  # all float options are durations
                seconds(option.name, getattr(self, option.name))
        if self.parse_float is not None and not callable(self.parse_float):
            raise InvalidOption("parse_float: must be a callable, such as decimal.Decimal")


def seconds(name: str, value: Any) -> float:
    """Validates a duration in seconds and returns it as a float."""
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise InvalidOption(f"{name}: must be a number of seconds, not {type(value).__name__}")
    if not math.isfinite(value) or not 0 < value <= 86_400:
        raise InvalidOption(f"{name}: must be between 0 and 86400 seconds, got {value}")
    return float(value)


def check_environment(env: Any) -> None:
    """Rejects a misspelled built-in name. Any other name could be a custom environment."""
    if not isinstance(env, str) or not env:
        raise InvalidOption(f"env: unknown environment {env!r}")
    for name in ("base", "edge", *ENVIRONMENTS, *ENVIRONMENTS.values()):
        omitted = [name[:at] + name[at + 1 :] for at in range(len(name) + 1)]
        swapped = [name[:at] + name[at : at + 2][::-1] + name[at + 2 :] for at in range(len(name))]
        if env != name and env.lower() in omitted + swapped:
            raise InvalidOption(f"env: unknown environment {env!r}; did you mean {name!r}?")
