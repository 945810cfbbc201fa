"""Sync and async httpx transports that execute the effects of calls and watches."""

from __future__ import annotations

import contextlib
import socket
import ssl
import threading
import time
from collections.abc import AsyncGenerator, Callable, Iterator
from typing import Any, cast
from urllib.parse import urlsplit

import anyio
import httpx

from . import _gevent
from ._core import Calling, Fault, Reply, Response, Send, Sleep
from ._local import LoopHandle, PerProcess, current_loop, spawn
from ._tls import FileContext
from ._watch import Open, Opened, Spawn, WatchEffect, WatchReply
from .errors import Closed
from .options import Options

#: Upper bound on the size of a response from a node.
RESPONSE_BYTES_MAX = 256 << 20
CALL_LIMITS = httpx.Limits(max_connections=256, max_keepalive_connections=32)
#: A watch occupies its connection indefinitely, so watches have a separate, unlimited pool.
STREAM_LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=0)
#: Maximum number of calls and connecting watches per node and event loop. The CPU time that httpx
#: needs per request grows with this number. Hundreds would time out together, on every retry.
ASYNC_REQUESTS_MAX = 16

_NO_SLOT = Fault("timed out waiting for a free connection in this client", sent=False)
_NOT_SENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)
#: The "connection refused" errors of blocking sockets, asyncio and trio.
_REFUSED = ("refused", "All connection attempts failed", "all attempts to connect")


class Transport:
    """Thread-safe connection pools. Each process gets its own connections."""

    def __init__(self, options: Options, tls: bool) -> None:
        self.options = options
        settings = _settings(options, tls)
        self.http = PerProcess(lambda: httpx.Client(**settings, limits=CALL_LIMITS))
        self.streams = PerProcess(lambda: httpx.Client(**settings, limits=STREAM_LIMITS))
        self._is_closed = False

    def close(self) -> None:
        """Closes all connections."""
        self._is_closed = True
        self.http().close()
        self.streams().close()

    def spawn(self, call: Calling[None]) -> None:
        """Runs a call in a new thread. Skips the call if no thread can be started."""

        def run() -> None:
            reply: Reply = None
            with contextlib.suppress(StopIteration):
                while True:
                    reply = self.perform(call.send(reply))

        with contextlib.suppress(RuntimeError):
            threading.Thread(target=run, name="llm-config discovery", daemon=True).start()

    def perform(self, effect: Send | Sleep) -> Reply:
        """Executes one effect of a call."""
        if isinstance(effect, Sleep):
            time.sleep(effect.seconds)
            return None
        deadline = time.monotonic() + effect.limit
        try:
            with self.http().stream(**_request(effect, self.options)) as response:
                return self.read(response, deadline)
        except Exception as error:
            return _fault(error, effect.timeout, begun=True)

    def read(self, response: httpx.Response, deadline: float) -> Response:
        """Reads a whole response."""
        result = _read(response, deadline)
        # httpx loses a connection that another thread was still opening when the pool was closed.
        if self._is_closed:
            response.extensions["network_stream"].close()
        return result


class _Connection:
    """A watch's connection in one process."""

    def __init__(self) -> None:
        self.response: httpx.Response | None = None
        self.chunks: Iterator[bytes] = iter(())
        self.performing = threading.Lock()
        self.closing = threading.Event()

    def shut(self) -> None:
        response, self.response = self.response, None
        if response is not None:
            response.close()


class Stream:
    """A watch connection. `close` may be called from any thread."""

    def __init__(self, transport: Transport) -> None:
        self.closed = False
        self._transport = transport
        self._connection = PerProcess(_Connection)

    def perform(self, effect: WatchEffect) -> WatchReply:
        """Executes one effect of a watch."""
        if isinstance(effect, Spawn):
            self._transport.spawn(effect.call)
            return None
        connection = self._connection()
        with connection.performing:
            if isinstance(effect, Send):
                return self._transport.perform(effect)
            if isinstance(effect, Sleep):
                connection.closing.wait(effect.seconds)
                return None
            if isinstance(effect, Open):
                return self._open(effect.request, connection)
            return self._receive(connection)

    def close(self) -> None:
        """Closes the stream, even if another thread is blocked reading it."""
        self.closed = True
        connection = self._connection()
        connection.closing.set()
        response = connection.response
        if response is not None:
            # Shutting down the socket wakes the reader thread, which then calls `close` too.
            sock = response.extensions["network_stream"].get_extra_info("socket")
            with contextlib.suppress(OSError):  # already closed
                socket.socket.shutdown(sock, socket.SHUT_RDWR)
        if connection.performing.acquire(blocking=False):
            try:
                connection.shut()
            finally:
                connection.performing.release()

    def _open(self, request: Send, connection: _Connection) -> Opened | Response | Fault:
        connection.shut()
        http, options = self._transport.streams(), self._transport.options
        deadline = time.monotonic() + request.limit
        try:
            response = http.send(http.build_request(**_request(request, options)), stream=True)
            if not _is_stream(response):
                with contextlib.closing(response):
                    return self._transport.read(response, deadline)
        except Exception as error:
            return _fault(error, request.timeout)
        connection.response, connection.chunks = response, response.iter_raw()
        return _opened(response, options)

    def _receive(self, connection: _Connection) -> bytes | Fault:
        try:
            # After a fork this iterator is empty, which makes the watch open a new stream.
            return next(connection.chunks, b"")
        except Exception as error:
            return _fault(error, self._transport.options.watch_silence)


class _Pool:
    """An event loop's connections to one node."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self.calls = httpx.AsyncClient(**settings, limits=CALL_LIMITS)
        self.streams = httpx.AsyncClient(**settings, limits=STREAM_LIMITS)
        self.slots = anyio.Semaphore(ASYNC_REQUESTS_MAX)
        self._is_closed = False
        #: The running requests, each with an event that is set when it ends.
        self._requests: dict[anyio.CancelScope, anyio.Event] = {}

    async def acquire(self, request: Send) -> bool:
        """Takes a slot. The wait is limited, so that requests for an unresponsive node fail over."""
        with anyio.move_on_after(request.timeout):
            await self.slots.acquire()
            return True
        return False

    @contextlib.contextmanager
    def request(self, timeout: float) -> Iterator[None]:
        """Cancels the enclosed request after `timeout`, or when the pool is closed."""
        if not self._is_closed:
            with anyio.fail_after(timeout) as scope:
                self._requests[scope] = anyio.Event()
                try:
                    yield
                    return
                finally:
                    self._requests.pop(scope).set()
        raise Closed("the client is closed")

    async def aclose(self) -> None:
        """Ends the requests first, because httpx loses a connection that is still being opened."""
        self._is_closed = True
        with anyio.CancelScope(shield=True):
            for scope, ended in list(self._requests.items()):
                scope.cancel()
                await ended.wait()
            await self.calls.aclose()
            await self.streams.aclose()


class AsyncTransport:
    """Async connection pools, one per event loop and node. Each pool is closed with its loop."""

    def __init__(self, options: Options, tls: bool) -> None:
        self.options = options
        self._settings = _settings(options, tls)
        #: Each pool with the generator that closes it. If a pool referenced its generator, the cycle
        #: would keep a forgotten pool open until the next garbage collection.
        self._pools: dict[LoopHandle, dict[str, tuple[_Pool, AsyncGenerator[None, None]]]] = {}

    async def aclose(self) -> None:
        """Closes all connections."""
        place = current_loop()
        # Another task, such as a live config's reporter, can open a pool while these close.
        while pools := self._pools.pop(place, None):
            for _, lifetime in pools.values():
                await lifetime.aclose()
        # Python finalizes an unreferenced async generator on its own loop, which closes the pool.
        self._forget(lambda other: other.process == place.process)

    async def pool(self, request: Send) -> _Pool:
        """Returns the running event loop's connections to the request's node."""
        place, node = current_loop(), urlsplit(request.url).netloc
        pools = self._pools.setdefault(place, {})
        if node not in pools:
            self._forget(LoopHandle.is_closed)
            pool = _Pool(self._settings)
            lifetime = self._lifetime(place, pool)
            await anext(lifetime)
            pools[node] = pool, lifetime
        pool, _ = pools[node]
        return pool

    async def _lifetime(self, place: LoopHandle, pool: _Pool) -> AsyncGenerator[None, None]:
        """Ties the lifetime of the httpx clients to the event loop.

        A loop closes its async generators on shutdown, which is the last chance to close the
        connections.
        """
        try:
            yield
        finally:
            self._pools.pop(place, None)
            await pool.aclose()

    def _forget(self, condition: Callable[[LoopHandle], bool]) -> None:
        for place in filter(condition, list(self._pools)):
            self._pools.pop(place, None)

    def spawn(self, call: Calling[None]) -> None:
        """Runs a call in a new task."""

        async def run() -> None:
            reply: Reply = None
            with contextlib.suppress(StopIteration):
                while True:
                    reply = await self.perform(call.send(reply))

        spawn(run)

    async def perform(self, effect: Send | Sleep) -> Reply:
        """Executes one effect of a call."""
        if isinstance(effect, Sleep):
            await anyio.sleep(effect.seconds)
            return None
        deadline, begun = time.monotonic() + effect.limit, False
        pool = await self.pool(effect)
        if not await pool.acquire(effect):
            return _NO_SLOT
        try:
            with pool.request(deadline - time.monotonic()):
                async with pool.calls.stream(**_request(effect, self.options)) as response:
                    begun = True
                    return await _aread(response)
        except Exception as error:
            return _fault(error, effect.timeout, begun)
        finally:
            pool.slots.release()


class AsyncStream:
    """An async watch connection."""

    def __init__(self, transport: AsyncTransport) -> None:
        self.closed = False
        self._transport = transport
        self._loop: LoopHandle | None = None
        self._response: httpx.Response | None = None
        self._chunks: AsyncGenerator[bytes, None] | None = None

    async def perform(self, effect: WatchEffect) -> WatchReply:
        """Executes one effect of a watch."""
        if isinstance(effect, Spawn):
            self._transport.spawn(effect.call)
            return None
        if isinstance(effect, (Send, Sleep)):
            return await self._transport.perform(effect)
        if isinstance(effect, Open):
            return await self._open(effect.request)
        return await self._receive()

    async def aclose(self) -> None:
        """Closes the stream."""
        self.closed = True
        await self._disconnect()

    async def _open(self, request: Send) -> Opened | Response | Fault:
        await self._disconnect()
        pool = await self._transport.pool(request)
        http, options = pool.streams, self._transport.options
        if not await pool.acquire(request):
            return _NO_SLOT
        try:
            with pool.request(request.timeout):
                response = await http.send(
                    http.build_request(**_request(request, options)), stream=True
                )
                if not _is_stream(response):
                    try:
                        return await _aread(response)
                    finally:
                        await _aclose(response)
        except Exception as error:
            return _fault(error, request.timeout)
        finally:
            pool.slots.release()
        self._loop, self._response = current_loop(), response
        # httpx annotates this as an iterator, but it is a generator and must be closed on its loop.
        self._chunks = cast("AsyncGenerator[bytes, None]", response.aiter_raw())
        return _opened(response, options)

    async def _receive(self) -> bytes | Fault:
        if self._chunks is None or self._loop != current_loop():
            return b""  # makes the watch reopen the stream on this loop
        try:
            return await anext(self._chunks, b"")
        except Exception as error:
            return _fault(error, self._transport.options.watch_silence)

    async def _disconnect(self) -> None:
        response, self._response = self._response, None
        chunks, self._chunks = self._chunks, None
        if response is not None and chunks is not None and self._loop == current_loop():
            await _aclose(chunks, response)


async def _aclose(*resources: AsyncGenerator[bytes, None] | httpx.Response) -> None:
    # Shield from cancellation so the connection and the generator are not leaked.
    with anyio.CancelScope(shield=True):
        for resource in resources:
            await resource.aclose()


def _settings(options: Options, tls: bool) -> dict[str, Any]:
    """Returns the constructor arguments for httpx clients."""
    if options.tls is not None:
        verify = options.tls.context()
    elif tls and _gevent.is_active():
        # The context must be recreated after Gunicorn patches its worker.
        verify = FileContext(lambda: httpx.create_ssl_context(trust_env=False), [])
    elif tls:
        # Load the CA bundle once and share it across processes and loops.
        verify = httpx.create_ssl_context(trust_env=False)
    else:
        # This context is never used. Skip loading the CA bundle, which is slower than most calls.
        verify = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    return {
        "verify": verify,
        # Ignore proxy variables and netrc files, which could intercept or modify requests.
        "trust_env": False,
        "follow_redirects": False,
    }


def _request(send: Send, options: Options) -> dict[str, Any]:
    """Returns the httpx request arguments for one attempt."""
    connect = min(options.connect_timeout, send.timeout)
    return {
        "method": send.method,
        "url": send.url,
        "headers": send.headers,
        "content": send.content,
        "timeout": httpx.Timeout(send.timeout, connect=connect),
    }


def _is_stream(response: httpx.Response) -> bool:
    kind = response.headers.get("content-type", "")
    return response.status_code == 200 and kind.startswith("text/event-stream")


def _opened(response: httpx.Response, options: Options) -> Opened:
    # Once the stream is open, replace the attempt timeout with the idle timeout.
    response.request.extensions["timeout"]["read"] = options.watch_silence
    return Opened(response.headers)


def _read(response: httpx.Response, deadline: float) -> Response:
    body = bytearray()
    for chunk in response.iter_bytes():
        _append_chunk(body, chunk)
        if time.monotonic() > deadline:
            raise TimeoutError
    return Response(response.status_code, response.headers, bytes(body))


async def _aread(response: httpx.Response) -> Response:
    body = bytearray()
    async for chunk in response.aiter_bytes():
        _append_chunk(body, chunk)
    return Response(response.status_code, response.headers, bytes(body))


def _append_chunk(body: bytearray, chunk: bytes) -> None:
    body += chunk
    if len(body) > RESPONSE_BYTES_MAX:
        raise httpx.ReadError(f"response exceeds {RESPONSE_BYTES_MAX} bytes")


def _fault(error: Exception, timeout: float, begun: bool = False) -> Fault:
    """Converts an exception to a `Fault`.

    If `begun` is set, a `TimeoutError` means that the response was still being received.
    """
    if isinstance(error, TimeoutError) and begun:
        return Fault("timed out while reading the response; increase `timeout`", sent=True)
    if isinstance(error, (TimeoutError, httpx.ReadTimeout, httpx.WriteTimeout)):
        return Fault(f"no response within {timeout:.3g}s", sent=True)
    reason = str(error) or type(error).__name__
    if isinstance(error, httpx.ConnectError) and any(text in reason for text in _REFUSED):
        return Fault(reason, sent=False, cannot_connect=True)
    if isinstance(error, httpx.RemoteProtocolError):
        reason += "; is this the server's HTTP address?"
    # A plaintext server aborts the TLS handshake, often without an error message.
    elif isinstance(error, httpx.ConnectError) and (reason == "ConnectError" or "reset" in reason):
        reason += "; is TLS enabled on the server?"
    return Fault(reason, sent=not isinstance(error, _NOT_SENT))
