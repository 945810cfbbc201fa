"""Imports what a background thread needs before the thread starts.

An import holds its module's lock. A child that is forked at that moment inherits the lock without
its owner, so the child's thread would wait forever. Under gevent, two OS threads that import the
same module can hang too.
"""

from __future__ import annotations

import contextlib
import importlib
import sys

#: Modules that the background thread would otherwise import on first use.
LAZY_IMPORTS = ("anyio._backends._asyncio", "encodings.idna", "httpcore", "sniffio")


def preload_modules() -> None:
    for name in LAZY_IMPORTS:
        with contextlib.suppress(ImportError):
            importlib.import_module(name)
    # If sniffio isn't installed, httpcore searches for it on every request. None caches the failure.
    sys.modules.setdefault("sniffio", None)  # type: ignore[arg-type]
