"""Carries out the steps of operations with blocking calls, and those in the background on threads."""

import atexit
import os
import ssl
import threading
import time
import weakref
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import TYPE_CHECKING, Concatenate, ParamSpec, Protocol, TypeVar

from . import _history, _keys, _locks, _register, _revert, _settings, _sockets, _tree, _view, _watch
from ._blocking_http import Connections
from ._errors import ClosedError, UnavailableError
from ._reusable import Reusable
from ._session import Session
from ._steps import Begin, Job, Sleep, Step, Steps, T, Wait, describe, now, until
from ._tls import File
from ._values import Change, Leader

if TYPE_CHECKING:
    from typing_extensions import Self

P = ParamSpec("P")
Core_co = TypeVar("Core_co", covariant=True)

# The time for which the first reads in a new process wait for a view that is stale.
CATCH_UP_SECONDS = 1.0
# A daemon closes its descriptors right after its fork, so no connection is opened unasked in this time.
AFTER_FORK_SECONDS = 0.5


class _Task:
    def __init__(self, driver: "_Driver", job: Job) -> None:
        self._driver, self.job = driver, job
        self._cancelled = threading.Event()

    def start(self) -> None:
        # After a fork, the lock of the old event may be held by a thread that is gone.
        self._cancelled = threading.Event()
        self._driver.tasks.add(self)
        threading.Thread(target=self._work, name="bellwether", daemon=True).start()

    def _work(self) -> None:
        try:
            self._driver.run(until(self._cancelled.is_set, self.job.steps()), self._cancelled)
        except Exception:
            # Closing the client also takes the connections away.
            if not self._cancelled.is_set():
                raise
        finally:
            self._driver.tasks.discard(self)

    def cancel(self) -> None:
        self._driver.tasks.discard(self)
        self._cancelled.set()

    def resume(self, is_ready: Callable[[], bool] = lambda: True) -> bool:
        self._driver.follow_fork()
        while now() < self._driver.adopted_at + CATCH_UP_SECONDS and not is_ready():
            time.sleep(0.005)
        return not self._cancelled.is_set()


class _Driver:
    def __init__(self, session: Session, tls: ssl.SSLContext) -> None:
        self._session = session
        self._tls = tls
        self._http = Connections(tls)
        self._closed = threading.Event()
        self._process = os.getpid()
        # Has the id of each process that has begun to use this driver. `setdefault` decides between its threads.
        self._adopters: dict[int, object] = {}
        self.adopted_at = -CATCH_UP_SECONDS
        self.tasks: set[_Task] = set()
        _DRIVERS.add(self)

    def run(self, steps: Steps[T], cancelled: threading.Event | None = None) -> T:
        """`cancelled` ends pauses early. Steps that have one go on while the client is being closed."""
        self.follow_fork()
        try:
            step = steps.send(None)
            while True:
                try:
                    if self._http.is_closed or (cancelled is None and self._closed.is_set()):
                        raise ClosedError("the client is closed")
                    result = self._take(step, cancelled or self._closed)
                except Exception as error:  # noqa: BLE001 - steps in the background must get the chance to go on
                    step = steps.throw(error)
                else:
                    step = steps.send(result)
        except StopIteration as end:
            value: T = end.value
            return value
        finally:
            steps.close()

    def _take(self, step: Step, cancelled: threading.Event) -> object:
        if isinstance(step, Sleep):
            return cancelled.wait(step.seconds)
        if isinstance(step, Wait):
            woken = threading.Lock()
            woken.acquire()
            step.signal.subscribe(woken.release)
            return woken.acquire(timeout=step.seconds)
        if isinstance(step, Job):
            task = _Task(self, step)
            task.start()
            if self._closed.is_set():
                task.cancel()
            return task
        if isinstance(step, Begin):
            try:
                threading.Thread(target=self._deliver, args=[step], name="bellwether", daemon=True).start()
            except RuntimeError:
                # An interpreter that is exiting starts no thread, but may still have locks to release.
                self._deliver(step)
            return None
        return self._http.send(step)

    def _deliver(self, step: Begin) -> None:
        result: object = UnavailableError("the request was interrupted")
        try:
            result = self.run(step.steps, threading.Event())
        except Exception as error:  # noqa: BLE001 - it is passed on
            result = error
        finally:
            step.on_result(result)

    def follow_fork(self) -> None:
        """In a new process, opens new connections, and starts the jobs again that it inherits."""
        process, ticket = os.getpid(), object()
        if process == self._process or self._closed.is_set():
            return
        if self._adopters.setdefault(process, ticket) is not ticket:
            # Another thread is doing this, and the parent's connections must not be used meanwhile.
            while self._process != process:
                time.sleep(0.001)
            return

        # Both processes would read from the same connections, and get each other's responses.
        _INHERITED.append(self._http)
        self._http, self._closed = Connections(self._tls), threading.Event()
        self._session.forget_calls()
        inherited, self.tasks = [task for task in self.tasks if task.job.is_inherited], set()
        self.adopted_at, self._process = now(), process
        for task in inherited:
            task.start()

    def close(self) -> None:
        self.follow_fork()
        if self._closed.is_set():
            return
        self._closed.set()
        tasks = self.tasks.copy()
        for task in tasks:
            task.cancel()
        for task in tasks:
            if task.job.on_close:
                self.run(task.job.on_close(), threading.Event())
        self._http.close()


_DRIVERS: "weakref.WeakSet[_Driver]" = weakref.WeakSet()
# The connections of parent processes. They are kept, because only their owner may close them.
_INHERITED: list[Connections] = []


def _follow_fork() -> None:
    """A callback must run in the child even if it never calls the client. Other clients can wait for their next use."""
    _sockets.forget_inherited()
    for driver in list(_DRIVERS):
        if any(task.job.is_eager for task in driver.tasks):
            timer = threading.Timer(AFTER_FORK_SECONDS, driver.follow_fork)
            timer.daemon = True
            timer.start()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_follow_fork)


class _Facade(Protocol[Core_co]):
    _driver: _Driver

    @property
    def _core(self) -> Core_co: ...


def _method(
    operation: Callable[Concatenate[Core_co, P], Steps[T]], name: str | None = None
) -> Callable[Concatenate[_Facade[Core_co], P], T]:
    def method(self: _Facade[Core_co], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._driver.run(operation(self._core, *args, **kwargs))

    describe(method, operation, name)
    return method


class Watch(_watch.WatchState[T], Iterator[T]):
    """An iterator over changes, returned by `Client.watch` and `Client.observe`.

    You can keep iterating after an exception. Iteration stops when you close the watch or the client.
    """

    def __init__(self, driver: _Driver, feed: _watch.Feed[T]) -> None:
        super().__init__(feed)
        self._driver = driver

    def __next__(self) -> T:
        with suppress(ClosedError):
            return self._driver.run(self._feed.next())
        raise StopIteration

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Registration(_register.RegistrationState):
    """A key that stays until `close`, the end of a `with` block, or the end of this process."""

    def __init__(self, driver: _Driver, presence: _register.Presence) -> None:
        super().__init__(presence)
        self._driver = driver
        atexit.register(self.close)

    update = _method(_register.Presence.update)

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Deletes the key, unless somebody else has written it since."""
        atexit.unregister(self.close)
        self._driver.run(self._core.end())


class Lock(_locks.LockState):
    """A held lock, or the leadership of an election."""

    def __init__(self, driver: _Driver, place: _locks.Place) -> None:
        super().__init__(place)
        self._driver = driver

    put = _method(_locks.put)
    put_bytes = _method(_locks.put_bytes)
    delete = _method(_locks.delete)
    txn = _method(_locks.txn)
    wait_lost = _method(_locks.wait_lost)


class Client:
    """A client of one cluster. Threads can share it. After a fork, the child has its views, but none of its locks.

    It finds the cluster as the command line does: by its arguments, then the `context` of `bellwether.toml` that they
    name, then variables such as `BELLWETHER_ENDPOINT`, then any other context. The variables' login is not used if they
    name another cluster. `timeout` is the number of seconds for which a request is tried, on all nodes together.

    Values are stored as JSON. A read parses valid JSON, so another client's `1.20` becomes `1.2`, and returns anything
    else as `bytes`. `put_bytes` and `get_bytes` leave bytes as they are; as any other value, `bytes` raise `TypeError`.
    To change a value only if nobody else has, compare its revision.
    """

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        timeout: float = 10,
        context: str | None = None,
        user: str | None = None,
        password: str | None = None,
        cacert: File | None = None,
        cert: File | None = None,
        key: File | None = None,
    ) -> None:
        settings = _settings.resolve(endpoints, timeout, context, user, password, cacert, cert, key)
        self._core = Session(settings)
        self._driver = _Driver(self._core, settings.tls)

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Releases this client's locks, deletes its registrations, and ends its views and watches."""
        self._driver.close()

    get = _method(_keys.get)
    get_bytes = _method(_keys.get_bytes)
    entry = _method(_keys.entry)
    list = _method(_keys.list_keys, "list")
    put = _method(_keys.put)
    put_bytes = _method(_keys.put_bytes)
    delete = _method(_keys.delete)
    delete_prefix = _method(_keys.delete_prefix)
    increment = _method(_keys.increment)
    txn = _method(_keys.txn)
    tree = _method(_tree.tree)
    apply = _method(_tree.apply)
    history = _method(_history.history)
    revert = _method(_revert.revert)
    leader = _method(_keys.leader)
    view = _method(_view.view)

    def watch(self, prefix: str = "", *, after: int | None = None) -> Watch[Change]:
        """Yields each change of the keys with this prefix once and in order, after this call or a revision.

        It waits through outages, and raises `CompactedError` if changes were missed.
        """
        return Watch(self._driver, self._driver.run(_watch.changes(self._core, prefix, after)))

    def observe(self, name: str) -> Watch[Leader | None]:
        """Yields the leader of an election, now and after each change. `None` means that nobody leads."""
        return Watch(self._driver, self._driver.run(_watch.leaders(self._core, name)))

    def register(self, key: str, value: object, *, ttl: float = 10) -> Registration:
        """Writes a key, and keeps it for as long as this process lives. If it dies, the key goes after `ttl` seconds.

        Watchers see none of the renewals. A key that was lost, as in an outage, is written again. The value is JSON; to
        replace it with bytes, use `put_bytes` with `ttl="keep"`.
        """
        return Registration(self._driver, self._driver.run(_register.Presence(self._core, key, value, ttl).begin()))

    def lock(
        self,
        name: str,
        *,
        ttl: float = 30,
        wait: float | None = None,
        label: str | None = None,
        on_lost: Callable[[], object] | None = None,
    ) -> AbstractContextManager[Lock]:
        """Holds a lock during a `with` block, and renews it in the background. Its name has no `/`.

        If this process dies, the lock is free after `ttl` seconds. `LockTimeoutError` is raised if another client holds
        it for longer than `wait`, and `LockLostError` at the end of the block if it may have been lost. `on_lost` is
        called on another thread as soon as that is so. Operators see the `label` beside this host and process.

        Like a `threading.Lock`, the result can be used again and shared by threads, but is not reentrant.
        """
        return Reusable(lambda: self._hold("locks", name, lambda: _locks.holder(label), ttl, wait, on_lost))

    def elect(
        self,
        name: str,
        value: object,
        *,
        ttl: float = 30,
        wait: float | None = None,
        on_lost: Callable[[], object] | None = None,
    ) -> AbstractContextManager[Lock]:
        """Like `lock`, but for the leadership of an election. `leader` returns the `value` to other clients."""
        return Reusable(lambda: self._hold("elections", name, lambda: value, ttl, wait, on_lost))

    @contextmanager
    def _hold(
        self,
        kind: str,
        name: str,
        value: Callable[[], object],
        ttl: float,
        wait: float | None,
        on_lost: Callable[[], object] | None,
    ) -> Iterator[Lock]:
        contender = _locks.Contender(self._core, kind, name, value(), ttl, wait)
        try:
            yield Lock(self._driver, self._driver.run(contender.acquire([on_lost] if on_lost else [])))
        finally:
            loss = self._driver.run(contender.release())
        if loss:
            raise loss
