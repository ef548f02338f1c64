"""A mapping that a watch keeps current."""

import inspect
import os
import threading
from collections.abc import Callable, ItemsView, Iterator, KeysView, Mapping, ValuesView
from typing import Any

from ._errors import ClosedError, CompactedError, Error, UnavailableError
from ._freshness import Freshness, log
from ._keys import list_in_cluster
from ._session import Session
from ._steps import Job, Sleep, Steps, Task
from ._values import Change, check_prefix
from ._watch import Cursor

RETRY_SECONDS = 1.0
# The time in which a view that has opened with a local read tries to catch up.
CATCH_UP_SECONDS = 1.0


class View(Mapping[str, Any]):
    """The current values below a prefix, by their keys without it. Reading them sends no request.

    During an outage, the view keeps its values, and `error` says why they may be out of date. It goes on after a fork.
    """

    def __init__(self, session: Session, prefix: str, on_change: "Callable[[View], object] | None") -> None:
        self._session, self._prefix, self._on_change = session, prefix, on_change
        # Replaced, never changed, so that no reader sees half of a transaction.
        self._values: dict[str, Any] = {}
        # The values that `on_change` has seen.
        self._told = self._values
        # The thread on which `on_change` is running.
        self._telling: int | None = None
        # `None` if the keys must be read again.
        self._cursor: Cursor | None = None
        self._freshness = Freshness(f"the view of {prefix!r}")
        self._task: Task | None = None
        # The process that has last asked the cluster. Nothing follows the cluster between a fork and the first read.
        self._process = os.getpid()
        self.revision = 0
        """The revision of the store that the values reflect."""

    def __getitem__(self, key: str) -> Any:
        return self._current()[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._current())

    def __len__(self) -> int:
        return len(self._current())

    def __repr__(self) -> str:
        return f"View({self._values!r})"

    def keys(self) -> KeysView[str]:
        """Returns the keys, as of one revision."""
        return self._current().keys()

    def items(self) -> ItemsView[str, Any]:
        """Returns the keys and their values, as of one revision."""
        return self._current().items()

    def values(self) -> ValuesView[Any]:
        """Returns the values, as of one revision."""
        return self._current().values()

    def snapshot(self) -> dict[str, Any]:
        """All values as of one revision, for settings that belong together. `dict(view)` reads each key separately."""
        return dict(self._current())

    @property
    def error(self) -> Error | None:
        """The reason why the values may be out of date. Without one, they were current less than five seconds ago."""
        if self._task and not self._task.resume(self._is_current):
            return ClosedError("the view is closed")
        return self._freshness.error

    def close(self) -> None:
        """Stops following the cluster. Closing the client does so, too."""
        if self._task:
            self._task.cancel()

    def _is_current(self) -> bool:
        return self._freshness.error is None and self._process == os.getpid()

    def _current(self) -> dict[str, Any]:
        if self._task:
            self._task.resume(self._is_current)
        return self._values

    def _load(self, stale: bool = False) -> Steps[None]:
        listing, cluster = yield from list_in_cluster(self._session, self._prefix, stale=stale, queue=None)
        values = {key.removeprefix(self._prefix): value for key, value in listing.items()}
        # `==` would take 1 for True.
        if {key: repr(it) for key, it in values.items()} != {key: repr(it) for key, it in self._values.items()}:
            self._values = values
        self.revision = listing.revision
        self._cursor = Cursor(self._session, {"prefix": self._prefix}, listing.revision, cluster)
        if stale:
            yield from self._catch_up(self._cursor)
        else:
            self._confirm()

    def _catch_up(self, cursor: Cursor) -> Steps[None]:
        """Values from a local read may be old, so `error` must say so from the start unless a quorum confirms them."""
        try:
            yield from self._poll(cursor, 0, CATCH_UP_SECONDS)
        except (UnavailableError, CompactedError) as error:
            self._freshness.fail(error)

    def _confirm(self) -> None:
        self._freshness.confirm()
        self._process = os.getpid()

    def _apply(self, changes: list[Change]) -> None:
        values = dict(self._values)
        for change in changes:
            if change.deleted:
                values.pop(change.key.removeprefix(self._prefix), None)
            else:
                values[change.key.removeprefix(self._prefix)] = change.value
        self._values, self.revision = values, changes[-1].revision

    def _follow(self) -> Steps[None]:
        if self._telling == threading.main_thread().ident:
            # The callback itself has forked this process. If it ran here, too, each change would double the processes.
            self._on_change = None
        if self._cursor:
            # A fork may have come between a poll and its changes.
            self._cursor.revision = self.revision
        while True:
            try:
                yield from self._update()
            except CompactedError:
                self._cursor = None
            except Exception as error:  # noqa: BLE001 - whatever it is, the view must say so and go on
                self._freshness.fail(error)
                if not isinstance(error, UnavailableError):
                    # The same changes would fail again, even after their key was repaired.
                    self._cursor = None
                yield Sleep(RETRY_SECONDS)
            self._tell()

    def _update(self) -> Steps[None]:
        if self._cursor is None:
            yield from self._load()
            return
        yield from self._poll(self._cursor, self._freshness.wait() if self._is_current() else 0)

    def _poll(self, cursor: Cursor, wait: float, timeout: float | None = None) -> Steps[None]:
        if changes := (yield from cursor.poll(wait, timeout)):
            self._apply(changes)
        if not cursor.has_more:
            self._confirm()

    def _tell(self) -> None:
        # A backlog comes first, so that a slow callback does not run for each part of it.
        if self._values is self._told or (self._cursor and self._cursor.has_more) or not self._on_change:
            return
        self._told, self._telling = self._values, threading.get_ident()
        try:
            self._on_change(self)
        except Exception:  # noqa: BLE001 - it is logged
            log.exception("on_change of the view of %r failed", self._prefix)
        finally:
            self._telling = None


def view(
    session: Session, prefix: str, *, on_change: Callable[[View], object] | None = None, stale: bool = False
) -> Steps[View]:
    """Returns a mapping of the keys with this prefix that stays current. `on_change` runs after each later update.

    With `stale`, the view also opens without a quorum, with the values of one node, and `error` is set until it is current.
    """
    if inspect.iscoroutinefunction(on_change):
        raise TypeError("on_change must not be async; let it start a task")
    result = View(session, check_prefix(prefix), on_change)
    yield from result._load(stale)
    result._told = result._values
    result._task = yield Job(result._follow, is_inherited=True, is_eager=on_change is not None)
    return result
