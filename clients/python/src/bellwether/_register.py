"""A key that lives as long as this process, for the registration of a service.

The key has a lease, whose renewals wake no watcher. If the key is gone all the same, after an outage or because somebody
has deleted it, it is written again.
"""

import os

from ._errors import ClosedError, CompactedError, Error, UnavailableError
from ._freshness import POLL_SECONDS, as_error, log
from ._keys import raw_txn
from ._leases import check_ttl, grant, revoke
from ._session import Call, Session
from ._steps import Job, Sleep, Steps, Task, now
from ._values import Op, to_fields
from ._watch import Cursor

RETRY_SECONDS = 0.5


class Presence:
    def __init__(self, session: Session, key: str, value: object, ttl: float) -> None:
        check_ttl(ttl)
        self._session, self._key, self._fields, self._ttl = session, key, to_fields(value), ttl
        self._process = os.getpid()
        self._lease: str | None = None
        # Counted from the request, because nobody knows when the cluster has acted on it.
        self._renewed_at = 0.0
        # Watches the key. `None` while it is not known to exist.
        self._cursor: Cursor | None = None
        self._is_overwritten = False
        self._failure: Error | None = None
        self._task: Task | None = None

    def error(self) -> Error | None:
        if os.getpid() != self._process:
            return Error("the registration belongs to the process before the fork")
        if self._task and not self._task.resume():
            return ClosedError("the registration is closed")
        if self._cursor and self._is_overwritten:
            return Error(f"somebody else has written {self._key}")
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

    def _write(self) -> Steps[None]:
        if self._lease is None:
            asked_at = now()
            self._lease, self._ttl = yield from grant(self._session, self._ttl)
            self._renewed_at = asked_at
        put = Op({"put": self._key, "lease": self._lease, **self._fields})
        reply = yield from raw_txn(self._session, [], [put], [], is_harmless=True)
        self._cursor, self._is_overwritten = Cursor(self._session, {"key": self._key}, reply["revision"]), False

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
        if self._lease and until_renewal < 0.001:
            yield from self._session.call(Call("PUT", f"/v1/leases/{self._lease}", effect="harmless"), period)
            self._renewed_at = asked_at
        elif self._cursor is None:
            yield from self._write()
        else:
            changes = yield from self._cursor.poll(min(until_renewal, POLL_SECONDS), period)
            if changes and changes[-1].deleted:
                self._cursor = None
            # Two processes with one key must not fight for it. This one takes it back when the other has gone.
            self._is_overwritten |= bool(changes)


class RegistrationState:
    """The part of a registration that sends no request."""

    def __init__(self, presence: Presence) -> None:
        self._core = presence

    @property
    def error(self) -> Error | None:
        """The reason why the key may be missing at the moment."""
        return self._core.error()
