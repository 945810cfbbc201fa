"""Builds requests and decodes responses. Performs no I/O."""

from __future__ import annotations

import uuid
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, TypeVar, cast
from urllib.parse import quote

from . import _json
from ._core import Core, Request, Response
from .errors import InvalidOption
from .models import Page, Resolved, of, page_of
from .options import ENVIRONMENTS, Read, ReadPage, Write

T = TypeVar("T")
R = TypeVar("R", bound=Resolved)
#: URL path segments: resource, namespace, key, and any subresources.
Path = tuple[str, ...]

IDEMPOTENCY_KEY_BYTES_MAX = 64


def path_of(at: Path) -> str:
    """Returns the percent-encoded URL path for the segments."""
    return "/api/v1/" + "/".join(map(_segment, ("", "namespace", "key", "", ""), at))


def _segment(name: str, text: str) -> str:
    if not isinstance(text, str):
        raise TypeError(f"{name}: must be str, not {type(text).__name__}")
    if text in ("", ".", ".."):
        # URL normalization would remove these segments.
        raise InvalidOption(f"{name}: invalid name {text!r}")
    try:
        return quote(text, safe="")
    except UnicodeEncodeError:
        raise InvalidOption(f"{name}: contains an unpaired surrogate") from None


def _query(params: Mapping[str, Any]) -> dict[str, str]:
    """Builds query parameters, omitting values that are None, empty or False."""
    return {
        name: "true" if value is True else _json.plain(value)
        for name, value in params.items()
        if value is not None and value is not False and value != ""
    }


def _key(key: str | None) -> str:
    if key is None:
        return str(uuid.uuid4())
    if not 1 <= len(key) <= IDEMPOTENCY_KEY_BYTES_MAX or not all("!" <= c <= "~" for c in key):
        raise InvalidOption(
            "idempotency_key: must be 1 to 64 printable ASCII characters without spaces"
        )
    return key


def _checked(arguments: Mapping[str, Any], kind: type) -> dict[str, Any]:
    unknown = arguments.keys() - kind.__annotations__.keys()
    if unknown:
        raise TypeError(f"{', '.join(sorted(unknown))}: unexpected keyword argument")
    return dict(arguments)


def _write(arguments: Write) -> tuple[dict[str, Any], dict[str, Any]]:
    """Splits write arguments into request fields and client-side options."""
    fields = _checked(arguments, Write)
    key, timeout = _key(fields.pop("idempotency_key", None)), fields.pop("timeout", None)
    return fields, {"write": True, "idempotency_key": key, "timeout": timeout}


class Api:
    """Builds the requests for a client."""

    def __init__(self, core: Core) -> None:
        self._core = core

    def read(self, kind: type[T], at: Path, params: Mapping[str, Any], read: Read) -> Request[T]:
        """Builds a request for a single object."""
        # With `resolve`, the entry may come from a fallback environment.
        env = None if params.get("resolve") else params.get("env") or "base"
        return self._get(_verifying(at, env, of(kind)), at, {**params, **_checked(read, Read)})

    def page(
        self, kind: type[T], at: Path, params: Mapping[str, Any], read: ReadPage
    ) -> Request[Page[T]]:
        """Builds a request for a page of objects."""
        return self._get(page_of(kind), at, {**params, **_checked(read, ReadPage)})

    def _get(self, decode: Callable[[Any], T], at: Path, params: dict[str, Any]) -> Request[T]:
        timeout = params.pop("timeout", None)
        decoder = self._decoder(decode)
        return Request("GET", path_of(at), decoder, params=_query(params), timeout=timeout)

    def write(
        self,
        kind: type[T],
        method: str,
        at: Path,
        document: Mapping[str, Any],
        write: Write,
        env: str | None = None,
        *,
        dry_run: bool = False,
    ) -> Request[T]:
        """Builds a request with a JSON body. None fields are omitted, except `value` and `schema`."""
        fields, options = _write(write)
        decode = _verifying(at, env or document.get("env") or "base", of(kind))
        items = {**document, **fields}.items()
        body = {name: v for name, v in items if v is not None or name in ("value", "schema")}
        return Request(
            method,
            path_of(at),
            self._decoder(decode),
            params=_query({"env": env, "dry_run": dry_run}),
            body=_json.dumps(body),
            headers={"content-type": "application/json"},
            **options,
        )

    def delete(self, at: Path, params: Mapping[str, Any], write: Write) -> Request[None]:
        """Builds a DELETE request."""
        fields, options = _write(write)
        return Request(
            "DELETE", path_of(at), _no_content, params=_query({**params, **fields}), **options
        )

    def _decoder(self, decode: Callable[[Any], T]) -> Callable[[Response], T]:
        def decoder(response: Response) -> T:
            document = _json.load_object(response.body, self._core.options.parse_float)
            # These fields are only used by `Resolved`.
            headers = response.headers
            metadata = {
                "etag": headers.get("etag", ""),
                "text": response.body,
                "cluster": headers.get("x-config-cluster", ""),
            }
            result = decode({**document, **metadata})
            self._core.seen(getattr(result, "revision", 0))
            return result

        return decoder


def if_none_match(request: Request[R], known: R | None) -> Request[R]:
    """Makes the request conditional, so the node omits the values if they match `known`."""
    if known is None or not known.etag:
        return request

    def decode(response: Response) -> R:
        if response.status != 304:
            return request.decode(response)
        revision = int(response.headers.get("x-config-revision", known.revision))
        return replace(
            known, revision=revision, cluster=response.headers.get("x-config-cluster", "")
        )

    return replace(request, decode=decode, headers={"if-none-match": known.etag})


def with_headers(request: Request[T], headers: Mapping[str, str]) -> Request[T]:
    """Adds headers to a request."""
    return replace(request, headers={**request.headers, **headers})


def with_status(request: Request[T]) -> Request[tuple[T, float, str | None]]:
    """Adds the node's staleness in seconds (0 if not reported) and its warning to the result."""

    def decode(response: Response) -> tuple[T, float, str | None]:
        age = int(response.headers.get("x-config-staleness-ms", 0)) / 1000
        return request.decode(response), age, response.headers.get("x-config-warning")

    return replace(cast("Request[Any]", request), decode=decode)


def _verifying(at: Path, env: str | None, decode: Callable[[Any], T]) -> Callable[[Any], T]:
    """Wraps `decode` to reject a response that belongs to a different request.

    This can happen when two processes share a connection.
    """
    requested: dict[str, str] = dict(zip(("namespace", "key"), at[1:], strict=False))
    if env is not None:
        requested["env"] = requested["environment"] = ENVIRONMENTS.get(env, env)

    def decoder(document: Any) -> T:
        result = decode(document)
        for name, value in requested.items():
            # With layers, the entry can come from any one of them.
            expected = [value, *value.split(",")] if name == "namespace" else [value]
            if getattr(result, name, value) not in expected:
                raise ValueError(f"response does not match the requested {name}")
        return result

    return decoder


def _no_content(response: Response) -> None:
    if response.status != 204:
        raise ValueError(f"unexpected HTTP status {response.status} for a delete")
