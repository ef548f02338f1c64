"""Watches: the changes of some keys, and the leaders of an election.

A watch asks for the changes after the last revision that it has seen, so any node can continue it without a gap. The
question is linearizable, so a node that is cut off refuses it instead of reporting that nothing has happened.
"""

from abc import ABC, abstractmethod
from collections import deque
from typing import Generic

from ._errors import ClosedError, CompactedError, Error, UnavailableError
from ._freshness import POLL_SECONDS, Freshness
from ._http import parse
from ._keys import PAGE_ROWS, newest_revision, read_leader
from ._session import CLUSTER, PROMPT_SECONDS, Call, Session, in_cluster
from ._steps import Steps, T, until
from ._values import Change, Json, Leader, check_prefix, key_of, value_of


class Cursor:
    """A place in the history of some keys."""

    def __init__(self, session: Session, keys: Json, revision: int, cluster: str | None = None) -> None:
        self._session, self._keys, self.revision, self._cluster = session, keys, revision, cluster
        # Whether the last poll has left changes for the next one.
        self.has_more = False

    def poll(self, wait: float = POLL_SECONDS, timeout: float | None = None) -> Steps[list[Change]]:
        """Returns the next whole revisions, or nothing after `wait`."""
        params = {**self._keys, "since": self.revision, "limit": PAGE_ROWS, "consistency": "linearizable"}
        headers = in_cluster(self._cluster)
        call = Call("GET", "/v1/changes", params, headers=headers, wait=wait, patience=PROMPT_SECONDS, queue=None)
        response = yield from self._session.call(call, timeout)

        page = parse(response)
        _require_reached(page["revision"], self.revision)
        changes = [Change(key_of(it), value_of(it), it["type"] == "delete", it["revision"]) for it in page["changes"]]
        # Nodes before version 0.4 do not name their cluster.
        self.revision, self._cluster = page["next"], response.headers.get(CLUSTER, self._cluster)
        self.has_more = page["more"]
        return changes


def begin(session: Session, prefix: str, after: int | None = None) -> Steps[Cursor]:
    # This read shows a missing permission at once.
    newest, cluster = yield from newest_revision(session, prefix, queue=None)
    after = newest if after is None else after
    _require_reached(newest, after)
    return Cursor(session, {"prefix": prefix}, after, cluster)


def _require_reached(newest: int, seen: int) -> None:
    if seen > newest:
        raise CompactedError(f"the cluster is at revision {newest}, so {seen} is from another one", "other-cluster")


class Feed(ABC, Generic[T]):
    """Items that follow from a cursor, one at a time."""

    def __init__(self, cursor: Cursor, subject: str) -> None:
        self._cursor = cursor
        self._unread: deque[T] = deque()
        self.freshness = Freshness(subject)
        self.freshness.pause()
        self.is_closed = False

    @abstractmethod
    def _poll(self, wait: float) -> Steps[list[T]]: ...

    def revision(self) -> int:
        return self._cursor.revision

    def next(self) -> Steps[T]:
        """Waits for an item, also through an outage. An interruption loses none."""
        self.freshness.resume()
        try:
            yield from until(lambda: self.is_closed, self._fill())
        finally:
            self.freshness.pause()
        if self.is_closed:
            raise ClosedError("the watch is closed")
        return self._unread.popleft()

    def _fill(self) -> Steps[None]:
        while not self._unread:
            try:
                self._unread.extend((yield from self._poll(self.freshness.wait())))
                self.freshness.confirm()
            except UnavailableError as error:
                self.freshness.fail(error)


class Changes(Feed[Change]):
    def _poll(self, wait: float) -> Steps[list[Change]]:
        return self._cursor.poll(wait)

    def revision(self) -> int:
        return self._unread[0].revision - 1 if self._unread else self._cursor.revision


class Leaders(Feed[Leader | None]):
    def __init__(self, session: Session, name: str, cursor: Cursor) -> None:
        super().__init__(cursor, f"the observer of {name!r}")
        self._session, self._name = session, name
        self._last: list[Leader | None] = []
        # Whether the contenders may have changed since the leader was read.
        self._is_due = True

    def _poll(self, wait: float) -> Steps[list[Leader | None]]:
        if not self._is_due:
            try:
                self._is_due = bool((yield from self._cursor.poll(wait)))
            except CompactedError:
                self._cursor, self._is_due = (yield from begin(self._session, f"elections/{self._name}/")), True
            return []

        found = [(yield from read_leader(self._session, self._name, queue=None))]
        last, self._last, self._is_due = self._last, found, False
        return [] if found == last else found


def changes(session: Session, prefix: str, after: int | None) -> Steps[Changes]:
    return Changes((yield from begin(session, check_prefix(prefix), after)), f"the watch of {prefix!r}")


def leaders(session: Session, name: str) -> Steps[Leaders]:
    return Leaders(session, name, (yield from begin(session, f"elections/{name}/")))


class WatchState(Generic[T]):
    """The part of a watch that sends no request."""

    def __init__(self, feed: Feed[T]) -> None:
        self._feed = feed

    @property
    def revision(self) -> int:
        """Pass this as `after=` to resume later. Unlike `Change.revision`, it never skips part of a transaction."""
        return self._feed.revision()

    @property
    def error(self) -> Error | None:
        """The reason why the next item may be late. Only time spent waiting for an item counts as a delay."""
        return self._feed.freshness.error

    def close(self) -> None:
        """Ends the iteration. A thread or task that is waiting notices this within a few seconds."""
        self._feed.is_closed = True
