"""A client for Bellwether, a replicated key-value store.

    with bellwether.Client("localhost:4001,localhost:4002") as client:
        client.put("color", "red")
        with client.lock("backup") as lock:
            lock.put("backup/last", 42)

`Client` blocks, and `AsyncClient` has the same methods for asyncio. Their logic exists once: each operation is a
generator that yields the requests and pauses it needs (`_steps`), and the two clients only carry those out.
"""

from ._asyncio import AsyncClient, AsyncLock
from ._blocking import Client, Lock
from ._errors import (
    AuthError,
    CompactedError,
    ConditionFailedError,
    Error,
    LockLostError,
    LockTimeoutError,
    OutcomeUnknownError,
    RefusedError,
    UnavailableError,
)
from ._values import Change, Compare, Entry, Leader, Listing, Op, TxnResult
from ._watch import View

__all__ = [
    "AsyncClient",
    "AsyncLock",
    "AuthError",
    "Change",
    "Client",
    "CompactedError",
    "Compare",
    "ConditionFailedError",
    "Entry",
    "Error",
    "Leader",
    "Listing",
    "Lock",
    "LockLostError",
    "LockTimeoutError",
    "Op",
    "OutcomeUnknownError",
    "RefusedError",
    "TxnResult",
    "UnavailableError",
    "View",
]
