"""Locks and elections, in the form that the server, the command line and etcd's clients share.

Each contender has a lease, and a key of that lease in the queue `locks/NAME/`. The oldest key holds the lock, and its
create revision is the fencing token. A waiter writes its key itself and watches the one before it, because a request
that waits on a node would give up its place if that node failed, and would block the queue if it were paused.

The lease is renewed after a third of its time. Without a confirmed renewal, the lock counts as lost while a fifth of
that time is still left, so that the holder can stop before the next one begins:

    confirmed      renewed      again      is_lost      the lease ends
    0              10 s         ...        24 s         30 s or later

A waiter has no work to stop, so it keeps its place until the cluster says that its lease has ended.

A holder also watches its own key, so it learns at once that somebody has deleted that or revoked the lease.
"""

import inspect
import math
import os
import socket
import time
from collections.abc import Callable, Iterable
from contextlib import suppress

from ._errors import (
    AuthError,
    CompactedError,
    Error,
    LockLostError,
    LockTimeoutError,
    OutcomeUnknownError,
    RefusedError,
    UnavailableError,
)
from ._freshness import log
from ._http import parse
from ._keys import raw_txn, result_of, row_of, scan
from ._leases import URGENT_SECONDS, check_ttl, grant, revoke
from ._session import GRACE_SECONDS, IN_DOUBT, PROMPT_SECONDS, Call, Session
from ._steps import Job, Sleep, Steps, Task, now, until
from ._values import Compare, Json, Op, TxnResult, check_value, segment, to_fields, to_json
from ._watch import Cursor

# The longest name and label that the other clients accept.
MAX_NAME_BYTES, MAX_LABEL_BYTES = 255, 256
# A waiter notices a paused node soon after this time, and must learn of its turn within five seconds.
POLL_SECONDS = 1.5
# After this many renewals that were too slow for its ttl, a waiter lets the others go first.
MAX_SLOW_RENEWALS = 3
RECHECK_SECONDS = 0.02
RETRY_SECONDS = 0.2
# A lock that is held for a shorter time needs no watch, because its key is checked at the release.
WATCH_AFTER_SECONDS = 0.2
# A holder that has waited for longer describes itself again, so that its age does not include the wait.
NOTABLE_WAIT_SECONDS = 1.0
# A password and its file cannot change at the same moment, so a waiter accepts refused logins for this long.
ROTATION_SECONDS = 60

TAKEN_AWAY = "its lease has ended, or somebody has released it"


def holder(label: str | None) -> Json:
    """The description of this process that operators see."""
    if label and len(label.encode()) > MAX_LABEL_BYTES:
        raise ValueError(f"a label has at most {MAX_LABEL_BYTES} bytes")
    return {"host": socket.gethostname(), "pid": os.getpid(), "label": label, "since": int(time.time())}


class Place:
    """One lease, and its key in a queue."""

    def __init__(self, session: Session, kind: str, name: str, lease: str, ttl: float, granted_at: float) -> None:
        self.session, self.lease, self._ttl = session, lease, ttl
        self._path = f"/v1/{kind}/{segment(name)}"
        self.key = f"{kind}/{name}/{int(lease, 16):x}"
        # 0 until the key is at the head of its queue.
        self.token = 0
        # Counted from each request, because nobody knows when the cluster has acted on it.
        self._ends_at = granted_at + ttl
        self._loss: str | None = None
        self._process = os.getpid()
        self._is_abandoned = self._has_joined = self._has_warned = False
        self._slow_renewals = 0
        self.on_lost: list[Callable[[], object]] = []
        self.tasks: list[Task] = []

    def loss(self) -> str | None:
        """The reason why the lock may be lost. It follows from the clock, so a stuck renewal cannot hide it."""
        if os.getpid() != self._process:
            return "it belongs to the process before the fork"
        if self._loss is None and self.token and now() >= self._ends_at - self._ttl / 5:
            self._loss = "its lease was not renewed in time"
        return self._loss

    def lose(self, why: str) -> None:
        self._loss = self.loss() or why

    def time_left(self) -> float:
        return max(self._ends_at - now(), 0) if os.getpid() == self._process else 0

    def _take_away(self) -> None:
        self.lose(TAKEN_AWAY)
        self._ends_at = now()

    def check(self) -> None:
        if why := self.loss():
            raise LockLostError(f"{self.key.rpartition('/')[0]} may be lost: {why}")

    def guard(self) -> Compare:
        assert self.token, "only a holder writes"
        return Compare({"key": self.key, "createRevision": self.token})

    def keep(self) -> Steps[None]:
        """A silent node may be paused, or only slow. So a late renewal goes on, and the next one runs beside it."""
        while not self.loss():
            ends_at = self._ends_at
            yield Sleep(max(self.time_left() - self._ttl * 2 / 3, 0))
            yield Job(lambda: until(lambda: self.loss() is not None, self._try_to_renew()))
            yield Sleep(self._ttl / 9 + GRACE_SECONDS)
            if self._ends_at == ends_at:
                self.session.suspect_node()

    def _try_to_renew(self) -> Steps[None]:
        try:
            yield from self._renew(self._ttl / 2, is_hedged=True)
        except Exception as error:  # noqa: BLE001 - whatever it is, the next attempt may succeed
            if not self._has_warned:
                log.warning("cannot renew %s: %s", self.key, error)
            self._has_warned = True
        else:
            self._has_warned = False

    def _renew(self, timeout: float | None = None, *, is_hedged: bool = False) -> Steps[None]:
        # A holder renews through the lock, which also tells whether somebody has deleted its key.
        path, params = (self._path, {"lease": self.lease}) if self.token else (f"/v1/leases/{self.lease}", {})
        renewal = Call("PUT", path, params, effect="harmless", is_hedged=is_hedged, queue=None)
        asked_at = now()
        try:
            yield from self.session.call(renewal, timeout)
        except RefusedError as error:
            if error.code in ("not-held", "lease-not-found"):
                self._take_away()
            raise

        # A loss is final, even if this late renewal has saved the lease.
        if not self.loss():
            self._ends_at = max(self._ends_at, asked_at + self._ttl)

    def watch_key(self, description: Json | None) -> Steps[None]:
        yield Sleep(WATCH_AFTER_SECONDS)
        if description:
            body = to_json(description | {"since": int(time.time())})
            call = Call("PUT", self._path, {"lease": self.lease}, body, effect="harmless", queue=None)
            # If this fails, the holder only looks older than it is.
            with suppress(Error):
                yield from self.session.call(call)

        cursor = None
        while not self.loss():
            try:
                if cursor is None:
                    cursor = yield from self._look()
                elif any(change.deleted for change in (yield from cursor.poll())):
                    self._take_away()
            except Exception:  # noqa: BLE001 - the renewals report what keeps this client from the cluster
                cursor = None
                yield Sleep(RETRY_SECONDS)

    def _look(self, timeout: float | None = None) -> Steps[Cursor]:
        """Checks that the key is still this holder's. Returns a watch from then on."""
        call = Call("POST", "/v1/txn", body=to_json({"if": [self.guard().fields]}), effect="harmless", queue=None)
        reply = parse((yield from self.session.call(call, timeout)))
        if not reply["succeeded"]:
            self._take_away()
        return Cursor(self.session, {"key": self.key}, reply["revision"])

    def report_loss(self) -> Steps[None]:
        yield from wait_lost(self)
        self._call_back()

    def _call_back(self) -> None:
        callbacks, self.on_lost = self.on_lost, []
        for callback in callbacks:
            try:
                callback()
            except Exception:  # noqa: BLE001 - it is logged
                log.exception("on_lost of %s failed", self.key)

    def line_up(self, value: object) -> Steps[Cursor | None]:
        """Joins the queue unless this place is in it. Returns a watch of the place before it, if there is one."""
        prefix = self.key.rpartition("/")[0] + "/"
        listing = Call("GET", "/v1/keys", {"prefix": prefix, "keys_only": "true"}, patience=PROMPT_SECONDS, queue=None)
        own = None
        while own is None:
            # A full store refuses even a put that its condition skips, and the queue must move there, too.
            if not self._has_joined:
                join = Op({"put": self.key, "lease": self.lease, **to_fields(value)})
                yield from raw_txn(self.session, [Compare.missing(self.key)], [join], [], is_harmless=True)
                self._has_joined = True
            queue: list[Json] = []
            revision, cluster = yield from scan(self.session, listing, False, queue.append)
            own = next((row for row in queue if row["key"] == self.key), None)
            self._has_joined = own is not None

        if ahead := [row for row in queue if row["createRevision"] < own["createRevision"]]:
            before = max(ahead, key=lambda row: row["createRevision"])
            keys = {"prefix": prefix} if before.get("keyEncoding") else {"key": before["key"]}
            return Cursor(self.session, keys, revision, cluster)

        # If a renewal takes more than the rest, the next one would come too late.
        enough = self._ttl * 3 / 5
        if self.time_left() < enough:
            yield from self._renew()
        if self.time_left() < enough:
            self._slow_renewals += 1
            if self._slow_renewals == MAX_SLOW_RENEWALS:
                self.lose("it lets the others go first")
            raise UnavailableError("renewals are too slow for this ttl")
        if not self.loss():
            self.token = own["createRevision"]
        return None

    def has_moved(self, before: Cursor, wait: float) -> Steps[bool]:
        """Waits for a change of the place before this one. The loss of this one's own key counts, too."""
        return bool((yield from before.poll(wait))) or not (yield from row_of(self.session, self.key))

    def abandon(self) -> Steps[None]:
        """Gives the place up because the client is being closed. The holder's block may still be running."""
        self.lose("its client was closed")
        self._ends_at, self._is_abandoned = now(), True
        self._call_back()
        yield from revoke(self.session, self.lease, self.key, is_urgent=True)

    def leave(self, is_cancelled: bool) -> Steps[str | None]:
        """Revokes the lease. Returns the reason if the lock may have been lost before."""
        if os.getpid() != self._process:
            return self.loss()
        self.on_lost = []
        for task in self.tasks:
            task.cancel()
        if self.token and not self.loss() and not is_cancelled:
            # The watch may not have delivered a deletion yet.
            with suppress(Error):
                yield from self._look(min(self.session.timeout, URGENT_SECONDS))

        loss = self.loss()
        self.lose("it was released")
        self._ends_at = now()
        is_urgent = is_cancelled or not self.token
        if self._is_abandoned or (yield from revoke(self.session, self.lease, self.key, is_urgent=is_urgent)):
            return loss
        return loss or "its lease has ended"


class Contender:
    """A request for a lock or an election, from its first step until it is released."""

    def __init__(self, session: Session, kind: str, name: str, value: object, ttl: float, wait: float | None) -> None:
        if "/" in name or not 0 < len(name.encode()) <= MAX_NAME_BYTES:
            raise ValueError(f"a name has 1 to {MAX_NAME_BYTES} bytes and no slash, unlike {name!r}")
        check_ttl(ttl)
        if wait is not None and not wait >= 0:
            raise ValueError("wait must not be negative")
        self._session, self._kind, self._name, self._ttl = session, kind, name, ttl
        self._value = check_value(value)
        self._wait = math.inf if wait is None else wait
        self._place: Place | None = None

    def acquire(self, on_lost: list[Callable[[], object]]) -> Steps[Place]:
        """The caller must run `release` however this ends."""
        if any(map(inspect.iscoroutinefunction, on_lost)):
            raise TypeError("on_lost must not be async; let it start a task")
        began = now()
        place = yield from self._wait_for_turn()
        has_waited = self._kind == "locks" and now() - began > NOTABLE_WAIT_SECONDS
        description = self._value if has_waited and isinstance(self._value, dict) else None
        place.tasks.append((yield Job(lambda: place.watch_key(description))))
        if on_lost:
            place.on_lost = on_lost
            place.tasks.append((yield Job(place.report_loss)))
        return place

    def _wait_for_turn(self) -> Steps[Place]:
        deadline, is_waiting = now() + self._wait, False
        refused_at: float | None = None
        while True:
            try:
                if self._place and self._place.loss():
                    # The lease has ended, for example while this process was paused, so it lines up again.
                    yield from self.release()
                place = self._place or (yield from self._new_place())
                is_waiting = True
                before = yield from place.line_up(self._value)
                refused_at = None
                if place.token:
                    return place
                while before and now() < deadline and not place.loss():
                    if (yield from place.has_moved(before, min(POLL_SECONDS, max(deadline - now(), 0.001)))):
                        break
                if before and now() >= deadline:
                    raise LockTimeoutError(f"another client holds {self._kind}/{self._name}")
            except (UnavailableError, OutcomeUnknownError) as error:
                # A waiter sits an outage out. An unknown write has no lasting effect, because it ends with the lease.
                if now() >= deadline or not is_waiting:
                    raise UnavailableError(str(error).removeprefix(IN_DOUBT), error.code) from None
                log.warning("still waiting for %s/%s: %s", self._kind, self._name, error)
            except AuthError as error:
                refused_at = refused_at or now()
                may_rotate = is_waiting and self._session.has_password_file and "permission denied" not in str(error)
                if not may_rotate or now() >= min(deadline, refused_at + ROTATION_SECONDS):
                    raise
                yield Sleep(RETRY_SECONDS)
            except CompactedError:
                continue
            except RefusedError as error:
                if error.code != "lease-not-found" or self._place is None:
                    raise
                self._place.lose("its lease has ended")

    def _new_place(self) -> Steps[Place]:
        asked_at = now()
        lease, ttl = yield from grant(self._session, self._ttl)
        place = self._place = Place(self._session, self._kind, self._name, lease, ttl, asked_at)
        place.tasks.append((yield Job(place.keep, on_close=place.abandon)))
        return place

    def loss(self) -> LockLostError | None:
        """The loss that is known without a request."""
        return self._as_error(self._place.loss() if self._place else None)

    def release(self, *, is_cancelled: bool = False) -> Steps[LockLostError | None]:
        """Returns the error for a holder whose work may not have been protected to its end."""
        place, self._place = self._place, None
        return self._as_error((yield from place.leave(is_cancelled)) if place else None)

    def _as_error(self, loss: str | None) -> LockLostError | None:
        return LockLostError(f"{self._kind}/{self._name} may have been lost: {loss}") if loss else None


def wait_lost(place: Place, timeout: float | None = None) -> Steps[bool]:
    """Waits until the lock may be lost, or for `timeout` seconds. Returns `is_lost`."""
    deadline = math.inf if timeout is None else now() + timeout
    while not place.loss() and now() < deadline:
        yield Sleep(RECHECK_SECONDS)
    return place.loss() is not None


def txn(place: Place, *, when: Iterable[Compare] = (), then: Iterable[Op] = ()) -> Steps[TxnResult]:
    """Runs `then` if all conditions hold. The cluster refuses it with `LockLostError` unless the lock is held."""
    reply = yield from raw_txn(place.session, [place.guard(), *when], then, [Op.get(place.key)])
    if reply["succeeded"]:
        return result_of(reply)
    if reply["results"][0].get("createRevision") != place.token:
        place.lose("the cluster has refused a write under it")
        place.check()
    return TxnResult(succeeded=False, revision=reply["revision"], values={})


def put(place: Place, key: str, value: object) -> Steps[int]:
    """Stores a value only while the lock is held, and returns its revision. Raises `LockLostError` otherwise."""
    return (yield from txn(place, then=[Op.put(key, value)])).revision


def put_bytes(place: Place, key: str, value: bytes) -> Steps[int]:
    """Like `put`, but stores bytes as they are. Read them with `Client.get_bytes`."""
    return (yield from txn(place, then=[Op.put_bytes(key, value)])).revision


def delete(place: Place, key: str) -> Steps[None]:
    """Deletes a key only while the lock is held. Raises `LockLostError` otherwise."""
    yield from txn(place, then=[Op.delete(key)])


class LockState:
    """The part of a held lock that sends no request."""

    def __init__(self, place: Place) -> None:
        self._core = place

    @property
    def token(self) -> int:
        """The fencing token, which grows from holder to holder. Systems that you change should refuse smaller ones."""
        return self._core.token

    @property
    def key(self) -> str:
        """The key that exists while the lock is held. Its create revision is `token`."""
        return self._core.key

    @property
    def is_lost(self) -> bool:
        """Whether the work must stop. Unless the lock was taken away, a fifth of `ttl` is left for that."""
        return self._core.loss() is not None

    @property
    def time_left(self) -> float:
        """The seconds for which the lease lives at least, unless somebody revokes it."""
        return self._core.time_left()

    def check(self) -> None:
        """Raises `LockLostError` if `is_lost`."""
        self._core.check()
