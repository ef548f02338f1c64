"""Keeps the client's sockets apart from the files of a forked child.

A daemon closes all descriptors that it does not know, and its next files get their numbers. A socket object that still
had such a number would read from that file, and close it. So a child lets go of its parent's sockets, and moves its own
to numbers that no file will get, because the system hands out the lowest free one.
"""

import itertools
import os
import socket
import weakref
from contextlib import suppress
from typing import Any

# `select` cannot wait for a descriptor from this number on.
MAX_DESCRIPTORS = 1024

_FIRST_PROCESS = os.getpid()
_OPEN: "weakref.WeakSet[socket.socket]" = weakref.WeakSet()
_MOVES = itertools.count()


def trace(event: str, details: dict[str, Any]) -> None:
    """The `trace` extension of httpx, which shows each new connection."""
    is_connected = event == "connection.connect_tcp.complete"
    if is_connected or event == "connection.start_tls.complete":
        connection = details["return_value"].get_extra_info("socket")
        _OPEN.add(connection)
        # gevent's sockets only wrap a real one.
        if is_connected and os.getpid() != _FIRST_PROCESS and type(connection).__module__ == "socket":
            _move_up(connection)


def _move_up(connection: socket.socket) -> None:
    # Only systems with `fork` have this module.
    import fcntl

    # The numbers rotate through the top quarter, so that our next socket does not get that of a closed one either.
    limit = os.sysconf("SC_OPEN_MAX")
    quarter = (limit if 0 < limit < MAX_DESCRIPTORS else MAX_DESCRIPTORS) // 4
    # If all of them are taken, the socket stays where it is.
    with suppress(OSError):
        number = fcntl.fcntl(connection, fcntl.F_DUPFD_CLOEXEC, 3 * quarter + next(_MOVES) % quarter)
        os.close(connection.detach())
        socket.socket.__init__(connection, fileno=number)


def forget_inherited() -> None:
    """Python would otherwise close their numbers at its exit, perhaps before it has flushed the files that have them."""
    for connection in list(_OPEN):
        connection.detach()
    _OPEN.clear()
