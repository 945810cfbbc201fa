"""Reads connection settings from the same environment variables as the CLI."""

from __future__ import annotations

import os
from dataclasses import replace

from .errors import InvalidOption
from .options import TLS, Options


def with_environment(options: Options) -> Options:
    """Adds the endpoints, and the token unless the application passed its own."""
    endpoints = _variable("ENDPOINTS")
    if endpoints is None:
        raise InvalidOption(
            "LLM_CONFIG_ENDPOINTS is not set; set it to an address such as http://127.0.0.1:8080, "
            "or pass endpoints"
        )
    token, token_file = options.token, options.token_file
    if token is None and token_file is None:
        token, token_file = _variable("TOKEN"), _variable("TOKEN_FILE")
        if token and token_file:
            raise InvalidOption(
                "LLM_CONFIG_TOKEN and LLM_CONFIG_TOKEN_FILE are both set; unset one of them"
            )
    return replace(options, endpoints=endpoints, token=token, token_file=token_file)


def with_tls_variables(options: Options) -> Options:
    """Adds the TLS settings unless the application passed its own.

    This applies to every client, because ignoring a CA would send the token in plaintext.
    """
    if options.tls is not None:
        return options
    ca, certificate, key = map(_variable, ("TLS_CA", "TLS_CERT", "TLS_KEY"))
    if key and not certificate:
        raise InvalidOption("LLM_CONFIG_TLS_KEY requires LLM_CONFIG_TLS_CERT")
    if not (ca or certificate):
        return options
    return replace(options, tls=TLS(ca_file=ca, certificate_file=certificate, key_file=key))


def _variable(name: str) -> str | None:
    # Values from Kubernetes secrets and dotenv files often end with a line break.
    return os.environ.get(f"LLM_CONFIG_{name}", "").strip() or None
