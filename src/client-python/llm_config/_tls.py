"""TLS context that reloads its files, to support short-lived certificates."""

from __future__ import annotations

import os
import ssl
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from ._token import stamp_of
from .errors import InvalidOption


class FileContext(ssl.SSLContext):
    """Uses the current certificate files for each new connection. Open ones are unaffected."""

    def __new__(cls, *_: object) -> FileContext:
        return super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)

    def __init__(self, read: Callable[[], ssl.SSLContext], files: Sequence[Path]) -> None:
        self._read, self._files = read, files
        self._state = self._fingerprint()
        self._newest = read()

    def wrap_socket(self, *args: Any, **kwargs: Any) -> ssl.SSLSocket:
        """Wraps a socket using the current context."""
        return self._refreshed().wrap_socket(*args, **kwargs)

    def wrap_bio(self, *args: Any, **kwargs: Any) -> ssl.SSLObject:
        """Wraps a BIO pair using the current context."""
        return self._refreshed().wrap_bio(*args, **kwargs)

    def _fingerprint(self) -> tuple[Any, ...]:
        stamps = [file.exists() and stamp_of(file) for file in self._files]
        # Include the PID, because another thread may have been using the context during a fork.
        # Include the class, because gevent's patch replaces it and breaks older contexts.
        return os.getpid(), ssl.SSLContext, *stamps

    def _refreshed(self) -> ssl.SSLContext:
        try:
            # Stat the files before reading them, so a concurrent change is detected next time.
            state = self._fingerprint()
            if state != self._state:
                self._newest, self._state = self._read(), state
        except (InvalidOption, OSError):
            # The files may be partially replaced or unreadable. Keep using the previous context.
            pass
        return self._newest
