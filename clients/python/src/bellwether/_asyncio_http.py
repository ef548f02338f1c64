"""The connections of `AsyncClient`: asyncio carries the bytes, and h11 reads and writes HTTP.

A connection has one request at a time, and the session limits the number of requests. Nothing is ever sent twice here,
because only the session knows whether that is safe.
"""

import asyncio
import os
import socket
import ssl
from collections import deque
from contextlib import suppress
from functools import lru_cache
from itertools import zip_longest
from typing import Any, TypeAlias

import h11
import httpx

from ._errors import ClosedError
from ._http import CONNECT_SECONDS, IDLE_SECONDS, Request, Response, network_error

# The head start of one address of a name over the next, as RFC 8305 recommends.
ATTEMPT_DELAY = 0.25
# A slow lookup outlasts the request that has begun it, so its result stays this long for the next attempt.
LOOKUP_KEPT_SECONDS = 2.0
# The share of its timeout after which a request connects out of turn, because the application's turns are slow.
WAITING_SHARE = 0.2
# The limit of httpx for the head of a response.
MAX_HEAD_BYTES = 100 * 1024

Address: TypeAlias = tuple[int, Any]
"""An address family, and an address of it."""


class Connections:
    """Belongs to one event loop."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls = tls
        self._open: set[_Connection] = set()
        # Each node's connections, the most recently used one last. A dict is a stack that any item can leave.
        self._idle: dict[str, dict[_Connection, None]] = {}
        # The requests that have found no idle connection to their node, by node and queue, the oldest first.
        self._waiting: dict[str, dict[str, deque[asyncio.Future[None]]]] = {}
        self._lookups: dict[str, asyncio.Task[list[Address]]] = {}
        self._handshakes: dict[asyncio.Task[Any], socket.socket] = {}
        self._is_closed = False
        self._process = os.getpid()

    def __del__(self) -> None:
        """The event loop refers to each connection, so those of a client that nobody has closed would stay open."""
        # After a fork, the loop and the sockets are the parent's.
        if self._process == os.getpid():
            for connection in self._open.copy():
                connection.abandon()

    async def send(self, request: Request) -> Response:
        if request.queue and (request.queue in self._waiting.get(request.node, ()) or not self._idle.get(request.node)):
            await self._wait_for_turn(request.node, request.queue, request.timeout * WAITING_SHARE)

        try:
            connection = self._take_idle(request.node) or await self._connect_in_time(request)
        except OSError as error:
            raise network_error(request.node, error, was_sent=False) from None

        try:
            if self._is_closed:
                raise ClosedError("the client is closed")
            return await connection.exchange(request)
        except (OSError, h11.ProtocolError) as error:
            raise network_error(request.node, error, was_sent=True) from None
        finally:
            connection.release()

    async def close(self) -> None:
        self._is_closed = True
        for lookup in self._lookups.values():
            lookup.cancel()
        for connected in self._handshakes.values():
            _interrupt(connected)
        if self._handshakes:
            await asyncio.wait(self._handshakes)
        for connection in self._open.copy():
            connection.fail(ConnectionAbortedError("the client is closed"))
        # The transports close their sockets in the next turn of the loop.
        await asyncio.sleep(0)

    async def _wait_for_turn(self, node: str, queue: str, limit: float) -> None:
        """Lets a queue begin one connection in each turn of the loop, so this never waits for the network.

        A TLS handshake takes ten times the CPU time of a request. If a burst of calls began one each, they would stall
        the loop, although the first few connections could have served them all.
        """
        loop = asyncio.get_running_loop()
        if node not in self._waiting:
            self._waiting[node] = {}
            loop.call_soon(self._admit, node)
        self._waiting[node].setdefault(queue, deque()).append(turn := loop.create_future())
        timer = loop.call_later(limit, _grant, turn)
        try:
            await turn
        finally:
            timer.cancel()
        if self._is_closed:
            raise ClosedError("the client is closed")

    def _admit(self, node: str) -> None:
        queues, idle = self._waiting[node], len(self._idle.get(node, ()))
        for queue, waiting in queues.copy().items():
            # Each queue may begin one connection, but they share the idle ones.
            reused = min(len(waiting) - 1, idle)
            idle -= reused
            for _ in range(reused + 1):
                _grant(waiting.popleft())
            if not waiting:
                del queues[queue]

        if queues:
            # The admitted requests run before this, and take their connections.
            asyncio.get_running_loop().call_soon(self._admit, node)
        else:
            del self._waiting[node]

    def _take_idle(self, node: str) -> "_Connection | None":
        idle = self._idle.setdefault(node, {})
        while idle:
            connection, _ = idle.popitem()
            if connection.is_alive():
                return connection
            connection.fail(ConnectionResetError())
        return None

    async def _connect_in_time(self, request: Request) -> "_Connection":
        # Before Python 3.12, `wait_for` loses a cancellation that coincides with the result.
        connecting = asyncio.create_task(self._connect(request))
        connecting.add_done_callback(_has_failed)
        try:
            ended, _ = await asyncio.wait([connecting], timeout=request.timeout)
        finally:
            connecting.cancel()
        if not ended:
            raise TimeoutError("timed out while connecting")
        return connecting.result()

    async def _connect(self, request: Request) -> "_Connection":
        url = _parsed(request.node)
        connected = await _connect_to_any(await self._look_up(request.node))
        connection = _Connection(connected, self._open, self._idle[request.node])
        tls: dict[str, Any] = {}
        if url.scheme == "https":
            host = url.raw_host.decode()
            tls = {"ssl": self._tls, "server_hostname": host, "ssl_handshake_timeout": request.handshake_timeout}

        loop = asyncio.get_running_loop()
        handshake = asyncio.create_task(loop.create_connection(lambda: connection, sock=connected, **tls))
        self._handshakes[handshake] = connected
        handshake.add_done_callback(_has_failed)
        handshake.add_done_callback(self._handshakes.pop)
        try:
            # If this were cancelled, uvloop 0.22 would close the descriptor twice, and so somebody else's file.
            await asyncio.shield(handshake)
        except asyncio.CancelledError:
            _interrupt(connected)
            raise
        return connection

    async def _look_up(self, node: str) -> list[Address]:
        url = _parsed(node)
        host, port = url.raw_host.decode(), url.port or {"http": 80, "https": 443}[url.scheme]
        try:
            # An IP address must not wait for the loop's threads, which the application may be using.
            return _in_order(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST))
        except socket.gaierror:
            pass

        if node not in self._lookups:
            self._lookups[node] = asyncio.create_task(_resolve(host, port))
            self._lookups[node].add_done_callback(lambda lookup: self._expire(node, lookup))
        lookup = self._lookups[node]
        # Unlike an `await` of the task, this shares a cancellation in neither direction.
        await asyncio.wait([lookup])
        if lookup.cancelled():
            raise ConnectionAbortedError("the lookup was cancelled")
        return lookup.result()

    def _expire(self, node: str, lookup: "asyncio.Task[list[Address]]") -> None:
        lookup.get_loop().call_later(0 if _has_failed(lookup) else LOOKUP_KEPT_SECONDS, self._lookups.pop, node)


class _Connection(asyncio.Protocol):
    def __init__(self, connected: socket.socket, opened: "set[_Connection]", idle: "dict[_Connection, None]") -> None:
        self._socket = connected
        self._open = opened
        self._idle = idle
        self._loop = asyncio.get_running_loop()
        self._http = h11.Connection(h11.CLIENT, max_incomplete_event_size=MAX_HEAD_BYTES)
        self._transport: asyncio.Transport
        # Ends the connection when it has been silent for `_timeout` seconds, with or without a request.
        self._timer: asyncio.TimerHandle | None = None
        self._timeout = IDLE_SECONDS
        self._silent_since = self._loop.time()
        # The response that is awaited, and its parts so far.
        self._response: asyncio.Future[Response] | None = None
        self._head: h11.Response
        self._parts: list[bytes] = []

    def exchange(self, request: Request) -> "asyncio.Future[Response]":
        assert self._response is None, "a connection has one request at a time"
        if self not in self._open:
            raise ConnectionResetError("the connection was closed")
        headers = [("Host", _parsed(request.node).netloc.decode()), *request.headers.items()]
        if request.body or request.method in ("PUT", "POST"):
            headers.append(("Content-Length", str(len(request.body))))
        head = self._http.send(h11.Request(method=request.method, target=request.target, headers=headers))
        body = self._http.send(h11.Data(data=request.body)) if request.body else b""

        self._response = self._loop.create_future()
        self._allow_silence(request.timeout)
        self._transport.write(head + body + self._http.send(h11.EndOfMessage()))
        return self._response

    def release(self) -> None:
        """Keeps the connection for the next request only if both sides have finished this one."""
        self._response = None
        self._parts = []
        is_finished = self._http.our_state is self._http.their_state is h11.DONE
        if is_finished and self in self._open and not self._transport.get_write_buffer_size():
            self._http.start_next_cycle()
            self._allow_silence(IDLE_SECONDS)
            self._idle[self] = None
        else:
            self.fail(ConnectionAbortedError())

    def is_alive(self) -> bool:
        """Asks the clock and the kernel, because the event loop may not have run since the last request."""
        try:
            self._socket.recv(1, socket.MSG_PEEK)
        except BlockingIOError:
            return self._loop.time() < self._silent_since + IDLE_SECONDS
        except OSError:
            pass
        return False

    def fail(self, error: Exception) -> None:
        if self._response and not self._response.done():
            self._response.set_exception(error)
        if self._timer:
            self._timer.cancel()
        self._idle.pop(self, None)
        if self in self._open:
            self._open.remove(self)
            self._transport.abort()

    def abandon(self) -> None:
        """Unlike `fail`, this is safe on any thread, and in the middle of another callback."""
        # Once the loop is closed, the garbage collector closes the socket.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self.fail, ConnectionAbortedError())

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        self._open.add(self)
        # The request for which it was opened may have been cancelled just now.
        self._allow_silence(IDLE_SECONDS)

    def connection_lost(self, error: Exception | None) -> None:
        self._open.discard(self)
        if error is None and self._http.their_state is h11.SEND_BODY:
            # A proxy may end a body by closing the connection.
            self.data_received(b"")
        self.fail(error or ConnectionResetError("the connection was closed without a response"))

    def resume_writing(self) -> None:
        self._allow_silence(self._timeout)

    def data_received(self, data: bytes) -> None:
        if self._response is None or self._response.done():
            self.fail(ConnectionAbortedError())
            return

        self._http.receive_data(data)
        try:
            while (event := self._http.next_event()) is not h11.NEED_DATA:
                if isinstance(event, h11.Response):
                    self._head = event
                elif isinstance(event, h11.Data):
                    self._parts.append(event.data)
                elif isinstance(event, h11.EndOfMessage):
                    headers = {name.decode(): value.decode("latin-1") for name, value in self._head.headers}
                    self._response.set_result(Response(self._head.status_code, headers, b"".join(self._parts)))
                    return
        except h11.ProtocolError as error:
            self.fail(error)
        else:
            self._allow_silence(self._timeout)

    def _allow_silence(self, seconds: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timeout = seconds
        self._silent_since = self._loop.time()
        self._timer = self._loop.call_later(seconds, lambda: self.fail(TimeoutError("timed out")))


@lru_cache
def _parsed(node: str) -> httpx.URL:
    return httpx.URL(node)


def _grant(turn: "asyncio.Future[None]") -> None:
    if not turn.done():
        turn.set_result(None)


def _interrupt(connected: socket.socket) -> None:
    """Makes its transport fail, which then closes it."""
    with suppress(OSError):
        connected.shutdown(socket.SHUT_RDWR)


def _has_failed(task: "asyncio.Task[Any]") -> bool:
    """This also keeps asyncio from logging an exception that nobody waits for."""
    return task.cancelled() or task.exception() is not None


async def _resolve(host: str, port: int) -> list[Address]:
    return _in_order(await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM))


def _in_order(found: list[Any]) -> list[Address]:
    """Alternates between IPv4 and IPv6, and keeps the first address first."""
    families: dict[int, list[Address]] = {}
    for family, *_, address in found:
        families.setdefault(family, []).append((family, address))
    return [it for row in zip_longest(*families.values()) for it in row if it]


async def _connect_to_any(addresses: list[Address]) -> socket.socket:
    """Races the addresses of one name, because a firewall may drop one family. uvloop cannot do that by itself."""
    untried = addresses[::-1]
    attempts: set[asyncio.Task[socket.socket]] = set()
    try:
        while True:
            if untried:
                attempts.add(asyncio.create_task(_connect_to(*untried.pop())))
            delay = ATTEMPT_DELAY if untried else CONNECT_SECONDS
            ended, _ = await asyncio.wait(attempts, timeout=delay, return_when=asyncio.FIRST_COMPLETED)
            if not ended and not untried:
                raise TimeoutError("timed out while connecting")

            for attempt in ended:
                attempts.remove(attempt)
                if not _has_failed(attempt) or not (attempts or untried):
                    return attempt.result()
    finally:
        for attempt in attempts:
            if not attempt.cancel() and not _has_failed(attempt):
                attempt.result().close()


async def _connect_to(family: int, address: Any) -> socket.socket:
    connection = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        connection.setblocking(False)
        await asyncio.get_running_loop().sock_connect(connection, address)
    except BaseException:
        connection.close()
        raise
    return connection
