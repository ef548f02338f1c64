"""A client for Bellwether, a replicated key-value store.

    with bellwether.Client("localhost:4001,localhost:4002") as client:
        client.put("color", "red")
        with client.lock("backup") as lock:
            lock.put("backup/last", 42)

`Client` blocks, and `AsyncClient` has the same methods for asyncio. Their logic exists once: each operation is a
generator that yields the requests and pauses it needs (`_steps`), and the two clients only carry those out.
"""

from ._asyncio import AsyncClient, AsyncLock, AsyncRegistration, AsyncWatch
from ._blocking import Client, Lock, Registration, Watch
from ._errors import (
    AuthError,
    ClosedError,
    CompactedError,
    ConditionFailedError,
    Error,
    LockLostError,
    LockTimeoutError,
    OutcomeUnknownError,
    RefusedError,
    UnavailableError,
)
from ._history import History, Version
from ._revert import RevertResult
from ._tree import Release, ReleasedKey, Tree
from ._values import Change, Compare, Entry, Leader, Listing, Op, TxnResult
from ._view import View

__all__ = [
    "AsyncClient",
    "AsyncLock",
    "AsyncRegistration",
    "AsyncWatch",
    "AuthError",
    "Change",
    "Client",
    "ClosedError",
    "CompactedError",
    "Compare",
    "ConditionFailedError",
    "Entry",
    "Error",
    "History",
    "Leader",
    "Listing",
    "Lock",
    "LockLostError",
    "LockTimeoutError",
    "Op",
    "OutcomeUnknownError",
    "RefusedError",
    "Registration",
    "Release",
    "ReleasedKey",
    "RevertResult",
    "Tree",
    "TxnResult",
    "UnavailableError",
    "Version",
    "View",
    "Watch",
]

# `help` and tracebacks then show the names that users import.
for _name in __all__:
    globals()[_name].__module__ = __name__
