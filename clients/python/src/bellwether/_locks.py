"""Locks and elections, in the form that the server, the command line and etcd's clients share.

Each contender has a lease, and a key of that lease in the queue `locks/NAME/`. The oldest key holds the lock, and its
create revision is the fencing token. A waiter writes its key itself and watches the one before it, because a request
that waits on a node would give up its place if that node failed, and would block the queue if it were paused.

The lease is renewed after a third of its time. Without a confirmed renewal, the lock counts as lost while a fifth of
that time is still left, so that the holder can stop before the next one begins:

    confirmed      renewed      again      is_lost      the lease ends
    0              10 s         ...        24 s         30 s or later
"""

import logging
import math
from collections.abc import Iterable

from ._errors import (
    CompactedError,
    Error,
    LockLostError,
    LockTimeoutError,
    OutcomeUnknownError,
    RefusedError,
    UnavailableError,
)
from ._keys import raw_txn, result_of
from ._session import Call, Session
from ._steps import Sleep, Start, Steps, Task, now
from ._values import Compare, Op, TxnResult, segment, to_fields
from ._watch import POLL_SECONDS, Cursor

# The shortest lease that the cluster grants, and the longest name that its other clients accept.
MIN_TTL, MAX_NAME_BYTES = 2, 255
LOOK_SECONDS = 0.02
RETRY_SECONDS = 0.2

log = logging.getLogger("bellwether")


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
        self.keeper: Task | None = None

    def loss(self) -> str | None:
        """The reason why the lock may be lost. It follows from the clock, so a stuck renewal cannot hide it."""
        if self._loss is None and now() >= self._ends_at - self._ttl / 5:
            self._loss = "its lease was not renewed in time"
        return self._loss

    def lose(self, why: str) -> None:
        self._loss = self.loss() or why

    def time_left(self) -> float:
        return max(self._ends_at - now(), 0)

    def check(self) -> None:
        if why := self.loss():
            raise LockLostError(f"{self.key.rpartition('/')[0]} may be lost: {why}")

    def guard(self) -> Compare:
        assert self.token, "only a holder writes"
        return Compare({"key": self.key, "createRevision": self.token})

    def keep(self) -> Steps[None]:
        while True:
            yield Sleep(max(self.time_left() - self._ttl * 2 / 3, RETRY_SECONDS))
            if self.loss():
                return

            # A holder renews through the lock, which also tells whether somebody has deleted its key.
            path, params = (self._path, {"lease": self.lease}) if self.token else (f"/v1/leases/{self.lease}", {})
            asked_at = now()
            try:
                yield from self.session.call(Call("PUT", path, params, effect="harmless"), self._ttl / 3)
            except RefusedError as error:
                if error.code in ("not-held", "lease-not-found"):
                    self._ends_at = now()
                    self._loss = self._loss or "its lease has ended, or somebody has released it"
                log.warning("cannot renew %s: %s", self.key, error)
            except UnavailableError as error:
                log.warning("cannot renew %s: %s", self.key, error)
            else:
                # A loss is final, even if this late renewal has saved the lease.
                if not self.loss():
                    self._ends_at = asked_at + self._ttl

    def line_up(self, value: object) -> Steps[Cursor | None]:
        """Joins the queue unless this place is in it. Returns a watch of the place before it, if there is one."""
        queue = Op({"getPrefix": self.key.rpartition("/")[0] + "/"})
        join = Op({"put": self.key, "lease": self.lease, **to_fields(value)})
        # The condition makes a repetition harmless. With an idempotency key, a long queue would not fit the stored reply.
        reply = yield from raw_txn(self.session, [Compare.missing(self.key)], [join, queue], [queue], is_harmless=True)
        if reply["results"][-1]["more"]:
            raise RefusedError("too many clients are waiting for this lock")

        created = {row["key"]: row["createRevision"] for row in reply["results"][-1]["keys"]}
        ahead = [key for key in created if created[key] < created[self.key]]
        if ahead:
            return Cursor(self.session, {"key": max(ahead, key=created.__getitem__)}, reply["revision"])
        self.token = created[self.key]
        return None

    def leave(self) -> Steps[str | None]:
        """Revokes the lease. Returns the reason if the lock may have been lost before."""
        loss = self.loss()
        self.lose("it was released")
        self._ends_at = now()
        if self.keeper:
            self.keeper.cancel()

        try:
            yield from self.session.call(Call("DELETE", f"/v1/leases/{self.lease}", effect="once"))
        except Error as error:
            if error.code == "lease-not-found":
                return loss or "its lease has ended"
            log.warning("%s stays until its lease ends: %s", self.key, error)
        return loss


class Contender:
    """A request for a lock or an election, from its first step until it is released."""

    def __init__(self, session: Session, kind: str, name: str, value: object, ttl: float, wait: float | None) -> None:
        if "/" in name or not 0 < len(name.encode()) <= MAX_NAME_BYTES:
            raise ValueError(f"a name has 1 to {MAX_NAME_BYTES} bytes and no slash, unlike {name!r}")
        if not MIN_TTL <= ttl < math.inf:
            raise ValueError(f"ttl must be at least {MIN_TTL} seconds")
        if wait is not None and not wait >= 0:
            raise ValueError("wait must not be negative")
        self._session, self._kind, self._name, self._value, self._ttl = session, kind, name, value, ttl
        self._wait = math.inf if wait is None else wait
        self._place: Place | None = None

    def acquire(self) -> Steps[Place]:
        """The caller must run `release` however this ends."""
        deadline, is_waiting = now() + self._wait, False
        while True:
            try:
                if self._place and self._place.loss():
                    # This process was paused, or the cluster was down, so it lines up again.
                    yield from self.release()
                place = self._place or (yield from self._new_place())
                before = yield from place.line_up(self._value)
                if before is None and not place.loss():
                    return place
                is_waiting = True
                while before and now() < deadline and not place.loss():
                    if (yield from before.poll(min(POLL_SECONDS, max(deadline - now(), 0.001)))):
                        break
                if before and now() >= deadline:
                    raise LockTimeoutError(f"another client holds {self._kind}/{self._name}")
            except (UnavailableError, OutcomeUnknownError) as error:
                # A waiter sits an outage out. An unknown write has no lasting effect, because it ends with the lease.
                if now() >= deadline or not is_waiting:
                    raise UnavailableError(str(error), error.code) from None
                log.warning("still waiting for %s/%s: %s", self._kind, self._name, error)
            except CompactedError:
                continue
            except RefusedError as error:
                if error.code != "lease-not-found" or self._place is None:
                    raise
                self._place.lose("its lease has ended")

    def _new_place(self) -> Steps[Place]:
        asked_at = now()
        call = Call("POST", "/v1/leases", {"ttl": f"{math.ceil(self._ttl)}s"}, effect="once")
        lease = (yield from self._session.call(call)).json()
        place = self._place = Place(self._session, self._kind, self._name, lease["lease"], lease["ttl"], asked_at)
        place.keeper = yield Start(place.keep())
        return place

    def release(self) -> Steps[LockLostError | None]:
        """Returns the error for a holder whose work may not have been protected to its end."""
        place, self._place = self._place, None
        loss = (yield from place.leave()) if place else None
        return LockLostError(f"{self._kind}/{self._name} may have been lost: {loss}") if loss else None


def wait_lost(place: Place, timeout: float | None = None) -> Steps[bool]:
    """Waits until the lock may be lost, or for `timeout` seconds. Returns `is_lost`."""
    deadline = math.inf if timeout is None else now() + timeout
    while not place.loss() and now() < deadline:
        yield Sleep(LOOK_SECONDS)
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
