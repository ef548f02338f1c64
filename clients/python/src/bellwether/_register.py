"""A key that lives as long as this process, for the registration of a service.

The key has a lease, whose renewals wake no watcher. If the key is gone all the same, after an outage or because somebody
has deleted it, it is written again, with the last value that it had under this lease.
"""

import os

from ._errors import AuthError, ClosedError, CompactedError, Error, RefusedError, UnavailableError
from ._freshness import POLL_SECONDS, as_error, log
from ._keys import bytes_of, raw_txn, row_of
from ._leases import check_ttl, grant, revoke
from ._session import Call, Session
from ._steps import Job, Sleep, Steps, Task, now
from ._values import Compare, Op, bytes_to_fields, check_value, to_json
from ._watch import Cursor

RETRY_SECONDS = 0.5


class Presence:
    def __init__(self, session: Session, key: str, value: object, ttl: float) -> None:
        check_ttl(ttl)
        self._session, self._key, self._ttl = session, key, ttl
        # The last value as it is stored, and its revision. Parsing would turn another client's `1.20` into `1.2`.
        self._latest = (to_json(check_value(value)), 0)
        self._process = os.getpid()
        self._lease: str | None = None
        # Counted from the request, because nobody knows when the cluster has acted on it.
        self._renewed_at = 0.0
        # Watches the key. `None` while it is not known to exist.
        self._cursor: Cursor | None = None
        self._has_changed = False
        # The error while the key has another lease, or none.
        self._conflict: str | None = None
        self._failure: Error | None = None
        self._task: Task | None = None

    def error(self) -> Error | None:
        if os.getpid() != self._process:
            return Error("the registration belongs to the process before the fork")
        if self._task and not self._task.resume():
            return ClosedError("the registration is closed")
        if self._cursor and self._conflict:
            return Error(self._conflict)
        if self._cursor and now() < self._renewed_at + self._ttl:
            return None
        return self._failure or UnavailableError(f"{self._key} may be missing, and is about to be written again")

    def begin(self) -> Steps["Presence"]:
        try:
            yield from self._write()
        except Error:
            yield from self.end()
            raise
        self._task = yield Job(self._keep, on_close=self.end)
        return self

    def end(self) -> Steps[None]:
        if os.getpid() != self._process:
            return
        if self._task:
            self._task.cancel()
        lease, self._lease = self._lease, None
        if lease:
            yield from revoke(self._session, lease, self._key, is_urgent=True)

    def update(self, value: object) -> Steps[None]:
        """Changes the value. Unlike after a plain `put`, the key still ends with this process."""
        if os.getpid() != self._process or not (self._task and self._task.resume()):
            raise ClosedError("the registration is closed, or belongs to the process before the fork")
        stored = to_json(check_value(value))
        ended = UnavailableError(f"the lease of {self._key} has ended, and the key is about to be written again")
        if (lease := self._lease) is None:
            raise ended

        try:
            reply = yield from raw_txn(self._session, [], [self._put(stored, lease)], [])
        except RefusedError as error:
            if error.code == "lease-not-found":
                raise ended from None
            raise
        self._remember(stored, reply["revision"])

    def _put(self, value: bytes, lease: str) -> Op:
        return Op({"put": self._key, "lease": lease, **bytes_to_fields(value)})

    def _remember(self, value: bytes, revision: int) -> None:
        if revision > self._latest[1]:
            self._latest = (value, revision)

    def _inspect(self) -> Steps[None]:
        """Two processes with one key must not fight for it. This one takes it back when the other has gone."""
        row = yield from row_of(self._session, self._key)
        if row is None:
            self._cursor = None
        elif row.get("lease") == self._lease:
            self._conflict = None
            revision = row["revision"]
            if revision > self._latest[1]:
                stored = yield from bytes_of(self._session, self._key, revision)
                # Otherwise the watch is about to report the next change.
                if stored is not None:
                    self._remember(stored, revision)
        else:
            outlook = "" if row.get("lease") else " without its lease, so it will outlive this process; use `update`"
            self._conflict = f"somebody else has written {self._key}{outlook}"
        self._has_changed = False

    def _write(self) -> Steps[None]:
        if self._lease is None:
            asked_at = now()
            self._lease, self._ttl = yield from grant(self._session, self._ttl)
            self._renewed_at = asked_at
            # The cluster may be another one, with lower revisions.
            self._latest = (self._latest[0], 0)

        # An `update` on another thread may come first, and its value is newer.
        is_own = Compare({"key": self._key, "lease": self._lease})
        put = self._put(self._latest[0], self._lease)
        try:
            reply = yield from raw_txn(self._session, [is_own], [], [put], is_harmless=True)
        except AuthError:
            # A condition needs the permission to read.
            reply = yield from raw_txn(self._session, [], [put], [], is_harmless=True)
        self._conflict, self._has_changed = None, reply["succeeded"]
        self._cursor = Cursor(self._session, {"key": self._key}, reply["revision"])

    def _keep(self) -> Steps[None]:
        while True:
            try:
                yield from self._take_step()
                self._failure = None
            except CompactedError:
                self._cursor = None
            except Exception as error:  # noqa: BLE001 - whatever it is, the key must come back
                if self._failure is None:
                    log.warning("cannot keep %s registered: %s", self._key, error)
                self._failure = as_error(error)
                if self._failure.code == "lease-not-found":
                    self._lease, self._cursor = None, None
                yield Sleep(RETRY_SECONDS)

    def _take_step(self) -> Steps[None]:
        period, asked_at = self._ttl / 3, now()
        until_renewal = self._renewed_at + period - asked_at
        if self._lease and until_renewal < 0.01:
            renewal = Call("PUT", f"/v1/leases/{self._lease}", effect="harmless", queue=None)
            yield from self._session.call(renewal, 2 * period)
            self._renewed_at = asked_at

        # On a slow disk, the next renewal is always due, and the key needs its turn, too.
        if self._cursor is None:
            yield from self._write()
        elif self._has_changed:
            yield from self._inspect()
        else:
            wait = min(max(self._renewed_at + period - now(), 0), POLL_SECONDS)
            self._has_changed = bool((yield from self._cursor.poll(wait, period)))


class RegistrationState:
    """The part of a registration that sends no request."""

    def __init__(self, presence: Presence) -> None:
        self._core = presence

    @property
    def error(self) -> Error | None:
        """The reason why the key may be missing at the moment."""
        return self._core.error()
