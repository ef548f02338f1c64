"""Watches, and the view that a watch keeps current.

A watch asks for the changes after the last revision that it has seen, so any node can continue it without a gap. The
question is linearizable, so a node that is cut off refuses it instead of reporting that nothing has happened.
"""

import inspect
import logging
from collections import deque
from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from typing import Any

from ._errors import CompactedError, Error, UnavailableError
from ._keys import PAGE_ROWS, list_in_cluster
from ._session import CLUSTER, Call, Session, parse
from ._steps import Sleep, Start, Steps, Task
from ._values import Change, Json, key_of, value_of

# A node holds a question back for this time if nothing changes, so a paused node is noticed soon after it.
POLL_SECONDS = 5.0
RETRY_SECONDS = 1.0

log = logging.getLogger("bellwether")


class Cursor:
    """A place in the history of some keys."""

    def __init__(self, session: Session, keys: Json, revision: int, cluster: str | None = None) -> None:
        self._session, self._keys, self.revision, self._cluster = session, keys, revision, cluster
        self._unread: deque[Change] = deque()

    def poll(self, wait: float = POLL_SECONDS) -> Steps[list[Change]]:
        """Returns the next whole revisions, or nothing after `wait`."""
        params = {**self._keys, "since": self.revision, "limit": PAGE_ROWS, "consistency": "linearizable"}
        headers = {CLUSTER: self._cluster} if self._cluster else {}
        response = yield from self._session.call(Call("GET", "/v1/changes", params, headers=headers, wait=wait))

        page = parse(response)
        assert page["next"] >= self.revision, "a watch never goes back"
        self.revision, self._cluster = page["next"], response.headers[CLUSTER]
        return [Change(key_of(it), value_of(it), it["type"] == "delete", it["revision"]) for it in page["changes"]]

    def next(self) -> Steps[Change]:
        """Waits for a change, also through an outage. An interruption loses none."""
        while not self._unread:
            try:
                self._unread.extend((yield from self.poll()))
            except UnavailableError as error:
                log.warning("the watch is waiting for the cluster: %s", error)
        return self._unread.popleft()


def begin(session: Session, prefix: str, after: int | None) -> Steps[Cursor]:
    # This read shows a missing permission at once, and tells the newest revision.
    params: Json = {"prefix": prefix, "limit": 1, "keys_only": "true", "consistency": "linearizable"}
    response = yield from session.call(Call("GET", "/v1/keys", params))
    newest = parse(response)["revision"]
    if after is not None and after > newest:
        raise CompactedError(f"the cluster is at revision {newest}, so {after} is from another one", "other-cluster")
    return Cursor(session, {"prefix": prefix}, newest if after is None else after, response.headers[CLUSTER])


class View(Mapping[str, Any]):
    """The current values below a prefix, by their keys without it. Reading them sends no request.

    During an outage, the view keeps its values, and `error` says why they may be out of date.
    """

    def __init__(self, session: Session, prefix: str, on_change: "Callable[[View], object] | None") -> None:
        self._session, self._prefix, self._on_change = session, prefix, on_change
        # Replaced, never changed, so that no reader sees half of a transaction.
        self._values: dict[str, Any] = {}
        self._task: Task | None = None
        self.revision = 0
        self.error: Error | None = None

    def __getitem__(self, key: str) -> Any:
        return self._values[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __repr__(self) -> str:
        return f"View({self._values!r})"

    def items(self) -> ItemsView[str, Any]:
        return self._values.items()

    def values(self) -> ValuesView[Any]:
        return self._values.values()

    def snapshot(self) -> dict[str, Any]:
        """All values as of one revision, for settings that belong together."""
        return dict(self._values)

    def close(self) -> None:
        """Stops following the cluster. Closing the client does so, too."""
        if self._task:
            self._task.cancel()

    def _load(self) -> Steps[Cursor]:
        listing, cluster = yield from list_in_cluster(self._session, self._prefix, stale=False)
        self._values = {key.removeprefix(self._prefix): value for key, value in listing.items()}
        self.revision = listing.revision
        return Cursor(self._session, {"prefix": self._prefix}, listing.revision, cluster)

    def _apply(self, changes: list[Change]) -> None:
        values = self.snapshot()
        for change in changes:
            if change.deleted:
                values.pop(change.key.removeprefix(self._prefix), None)
            else:
                values[change.key.removeprefix(self._prefix)] = change.value
        self._values, self.revision = values, changes[-1].revision

    def _follow(self, cursor: Cursor | None) -> Steps[None]:
        while True:
            before = self._values
            try:
                if cursor is None:
                    cursor = yield from self._load()
                elif changes := (yield from cursor.poll(0 if self.error else POLL_SECONDS)):
                    self._apply(changes)
                self.error = None
            except CompactedError:
                cursor = None
            except Error as error:
                if self.error is None:
                    log.warning("the view of %r may be out of date: %s", self._prefix, error)
                self.error = error
                if not isinstance(error, UnavailableError):
                    # The same changes would fail again, even after their key was repaired.
                    cursor = None
                yield Sleep(RETRY_SECONDS)

            if self._on_change and self._values is not before:
                try:
                    self._on_change(self)
                except Exception:
                    log.exception("on_change of the view of %r failed", self._prefix)


def view(session: Session, prefix: str, *, on_change: Callable[[View], object] | None = None) -> Steps[View]:
    """Returns a mapping of the keys with this prefix that stays current. `on_change` runs after each update."""
    if inspect.iscoroutinefunction(on_change):
        raise TypeError("on_change must not be async; let it start a task")
    result = View(session, prefix, on_change)
    cursor = yield from result._load()
    result._task = yield Start(result._follow(cursor))
    return result
