"""Bearer tokens, passed as a string or read from a file that is reloaded on change.

The token is only used in the `Authorization` header. It never appears in errors or in `repr`.
"""

from __future__ import annotations

import os
import time
from copy import copy
from dataclasses import dataclass, field
from pathlib import Path

from ._local import PerProcess, new_lock
from .errors import InvalidOption, Rejected

#: Minimum interval between checks of the token file.
CHECK_INTERVAL = 1.0
#: Time allowed for a new token to replicate to a node that rejected it.
REPLICATION_DELAY = 0.5
#: How long to stop sending a rejected token. Ten authentication failures in a minute ban the
#: address, even for valid tokens.
REJECTED_PAUSE = 30.0
#: Maximum token file size. Larger than any valid token.
FILE_BYTES_MAX = 16 << 10


@dataclass(frozen=True)
class Token:
    """An `Authorization` header value. `generation` increases each time the token changes."""

    header: str = field(repr=False)
    generation: int


class Bearer:
    """Provides the client's token, and reloads it when the token file changes."""

    def __init__(self, token: str | None, token_file: str | os.PathLike[str] | None) -> None:
        self._lock = PerProcess(new_lock)
        self._path = None if token_file is None else Path(token_file)
        self._stamp: tuple[int, int] | None = None
        if self._path is not None:
            text, self._stamp = _read(self._path)
            source = f"token_file: {self._path}"
        else:
            text, source = token or "", "token"
        self._current = Token(_header(text, source), 0)
        self._checked_at = time.monotonic()
        # Whether the token has been accepted or has already been retried.
        self._settled = False
        self._auth_error: Rejected | None = None
        self._blocked_until = 0.0

    def __repr__(self) -> str:
        return f"Bearer({'in ' + str(self._path) if self._path else '…'})"

    def current(self) -> Token:
        """Returns the current token."""
        with self._lock():
            now = time.monotonic()
            if self._path is not None and now - self._checked_at >= CHECK_INTERVAL:
                self._checked_at = now
                try:
                    is_new = stamp_of(self._path) != self._stamp
                except OSError:
                    is_new = False
                if is_new:
                    self._reread()
            return self._current

    def auth_error(self) -> Rejected | None:
        """Returns the cached error if the token was recently rejected and must not be sent."""
        self.current()
        with self._lock():
            if self._auth_error is None or time.monotonic() >= self._blocked_until:
                return None
            return copy(self._auth_error)

    def accepted(self, token: Token) -> None:
        """Records that the token was accepted."""
        with self._lock():
            if token.generation == self._current.generation:
                self._settled = True

    def rejected(self, token: Token, why: Rejected) -> float | None:
        """Records a rejection and returns the retry delay, or None if the call must not be retried.

        The call is retried if the file now contains a new token. A token that has never been
        accepted is also retried once, because it may not have replicated to this node yet. More
        retries could get the address banned.
        """
        with self._lock():
            self._reread()
            if self._current.generation != token.generation:
                return 0.0
            if self._settled:
                self._auth_error = why
                self._blocked_until = time.monotonic() + REJECTED_PAUSE
                return None
            self._settled = True
            return REPLICATION_DELAY

    def _reread(self) -> None:
        # Keep the previous token while the file is unusable, e.g. while it is being replaced.
        if self._path is None:
            return
        try:
            text, stamp = _read(self._path)
            header = _header(text, "token_file")
        except InvalidOption:
            return
        self._stamp = stamp
        if header != self._current.header:
            self._current = Token(header, self._current.generation + 1)
            self._settled = False
            self._auth_error = None


def stamp_of(path: Path) -> tuple[int, int]:
    """Returns the file's modification time and size, for change detection."""
    status = path.stat()
    return status.st_mtime_ns, status.st_size


def _read(path: Path) -> tuple[str, tuple[int, int]]:
    try:
        # Stat the file before reading it, so a concurrent change is detected next time.
        stamp = stamp_of(path)
        if stamp[1] > FILE_BYTES_MAX:
            raise InvalidOption(f"token_file: {path} is too large for a token ({stamp[1]} bytes)")
        with path.open("rb") as file:
            return file.read(FILE_BYTES_MAX).decode("utf-8-sig", "replace").strip(), stamp
    except OSError as error:
        raise InvalidOption(f"token_file: {path}: {error.strerror or error}") from error


def _header(text: str, option: str) -> str:
    if not text:
        raise InvalidOption(
            f"{option}: token is empty; use the value that was printed when it was created"
        )
    if not all("!" <= character <= "~" for character in text):
        raise InvalidOption(f"{option}: token must be printable ASCII without whitespace")
    return f"Bearer {text}"
