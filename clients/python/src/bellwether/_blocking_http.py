"""The connections of `Client`, on httpx.

httpx's own pool examines every connection for every request, so its cost grows with the square of the callers. Here each
connection is a client of its own, which one thread uses at a time. The session limits the number of requests.
"""

import codecs
import ssl
from collections import deque
from contextlib import suppress
from functools import partial
from typing import Any

import httpx

from . import _sockets
from ._errors import ClosedError
from ._http import CONNECT_SECONDS, IDLE_SECONDS, Request, Response, network_error
from ._steps import now

# Failures before any byte of the request was sent.
NOT_SENT = (httpx.ConnectError, httpx.ConnectTimeout)


class Connections:
    """Closes a socket only when no thread uses it.

    Otherwise OpenSSL would go on with the descriptor's number, and read and write the next file that gets it.
    """

    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls = tls
        # Each node's connections with the time of their last use, the oldest first. Unlike a lock, a deque is safe if
        # a signal handler closes the client.
        self._idle: dict[str, deque[tuple[float, httpx.Client]]] = {}
        self.is_closed = False
        # httpx imports its transport on first use, and `socket` this codec. That must not use up the timeout of a call.
        self._new_connection().close()
        codecs.lookup("idna")

    def send(self, request: Request) -> Response:
        if self.is_closed:
            raise ClosedError("the client is closed")
        timeout = httpx.Timeout(request.timeout, connect=min(request.timeout, CONNECT_SECONDS))
        outgoing = httpx.Request(
            request.method,
            request.node + request.target,
            content=request.body,
            headers=request.headers,
            extensions={"timeout": timeout.as_dict(), "trace": partial(_trace, request)},
        )

        idle = self._idle.setdefault(request.node, deque())
        try:
            _, connection = idle.pop()
        except IndexError:
            connection = self._new_connection()
        try:
            response = connection.send(outgoing)
        except (httpx.RequestError, OSError) as error:
            raise network_error(request.node, error, was_sent=not isinstance(error, NOT_SENT)) from None
        finally:
            idle.append((now(), connection))
            self._close_unwanted()
        return Response(response.status_code, dict(response.headers.items()), response.content)

    def close(self) -> None:
        self.is_closed = True
        self._close_unwanted()

    def _new_connection(self) -> httpx.Client:
        # A proxy for the internet is not for the cluster.
        return httpx.Client(verify=self._tls, trust_env=False)

    def _close_unwanted(self) -> None:
        for idle in self._idle.copy().values():
            # Other threads may empty the deque at any moment.
            with suppress(IndexError):
                while self.is_closed or idle[0][0] < now() - IDLE_SECONDS:
                    idle.popleft()[1].close()


def _trace(request: Request, event: str, details: dict[str, Any]) -> None:
    # httpx has one timeout for each address and for the handshake. These details are the handshake's arguments.
    if event == "connection.start_tls.started":
        details["timeout"] = request.handshake_timeout
    _sockets.trace(event, details)
