"""Carries out the steps of operations with blocking calls, and those in the background on threads."""

import functools
import os
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Any, Concatenate, ParamSpec, Protocol, Self, TypeVar

import httpx

from . import _keys, _locks, _settings, _watch
from ._errors import Error
from ._session import Session
from ._settings import File
from ._steps import Sleep, Start, Steps, T
from ._values import Change

P = ParamSpec("P")
Core_co = TypeVar("Core_co", covariant=True)


class _StoppedError(Error):
    pass


class _Task(threading.Event):
    """Set when the steps are to end."""

    cancel = threading.Event.set


class _Driver:
    def __init__(self, options: _settings.HttpOptions) -> None:
        self._http = httpx.Client(**options)
        self._closed = _Task()
        self._process = os.getpid()
        self._tasks: set[_Task] = set()

    def run(self, steps: Steps[T], task: _Task | None = None) -> T:
        if os.getpid() != self._process:
            # Both processes would read from the same connections, and get each other's responses.
            raise Error("this client belongs to the process before the fork; create a new one")

        task = task or self._closed
        result: Any = None
        while not task.is_set() and not self._closed.is_set():
            try:
                step = steps.send(result)
            except StopIteration as end:
                value: T = end.value
                return value

            if isinstance(step, Sleep):
                result = task.wait(step.seconds)
            elif isinstance(step, Start):
                result = self._start(step.steps)
            else:
                try:
                    result = self._http.send(step)
                except httpx.RequestError as error:
                    result = error
        raise _StoppedError("the client is closed")

    def _start(self, steps: Steps[None]) -> _Task:
        def work() -> None:
            try:
                self.run(steps, task)
            except Exception:
                # Closing the client also takes the connections away.
                if not task.is_set():
                    raise
            finally:
                self._tasks.discard(task)

        task = _Task()
        self._tasks.add(task)
        threading.Thread(target=work, name="bellwether", daemon=True).start()
        return task

    def close(self) -> None:
        for task in [*self._tasks.copy(), self._closed]:
            task.cancel()
        self._http.close()


class _Facade(Protocol[Core_co]):
    _driver: _Driver

    @property
    def _core(self) -> Core_co: ...


def _method(operation: Callable[Concatenate[Core_co, P], Steps[T]]) -> Callable[Concatenate[_Facade[Core_co], P], T]:
    @functools.wraps(operation)
    def method(self: _Facade[Core_co], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._driver.run(operation(self._core, *args, **kwargs))

    return method


class _Watch(Iterator[Change]):
    """Unlike a generator, it can go on after an exception. It ends when the client is closed."""

    def __init__(self, driver: _Driver, cursor: _watch.Cursor) -> None:
        self._driver, self._cursor = driver, cursor

    def __next__(self) -> Change:
        with suppress(_StoppedError):
            return self._driver.run(self._cursor.next())
        raise StopIteration


class Lock(_locks.LockState):
    """A held lock, or the leadership of an election."""

    def __init__(self, driver: _Driver, place: _locks.Place) -> None:
        super().__init__(place)
        self._driver = driver

    put = _method(_locks.put)
    delete = _method(_locks.delete)
    txn = _method(_locks.txn)
    wait_lost = _method(_locks.wait_lost)


class Client:
    """A client of one cluster. Threads can share it, but a forked process needs its own.

    Without arguments, it reads the variables of the command line, such as `BELLWETHER_ENDPOINT`. `timeout` is the
    number of seconds for which a request is tried, on all nodes together.
    """

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        timeout: float = 10,
        user: str | None = None,
        password: str | None = None,
        cacert: File | None = None,
        cert: File | None = None,
        key: File | None = None,
    ) -> None:
        settings = _settings.resolve(endpoints, timeout, user, password, cacert, cert, key)
        self._core, self._driver = Session(settings), _Driver(settings.http)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._driver.close()

    get = _method(_keys.get)
    get_bytes = _method(_keys.get_bytes)
    entry = _method(_keys.entry)
    list = _method(_keys.list_keys)
    put = _method(_keys.put)
    delete = _method(_keys.delete)
    delete_prefix = _method(_keys.delete_prefix)
    increment = _method(_keys.increment)
    txn = _method(_keys.txn)
    leader = _method(_keys.leader)
    view = _method(_watch.view)

    def watch(self, prefix: str = "", *, after: int | None = None) -> Iterator[Change]:
        """Yields each change of the keys with this prefix once and in order, after this call or a revision.

        It waits through outages, and raises `CompactedError` if changes were missed.
        """
        return _Watch(self._driver, self._driver.run(_watch.begin(self._core, prefix, after)))

    def lock(self, name: str, *, ttl: float = 30, wait: float | None = None) -> AbstractContextManager[Lock]:
        """Holds a lock during a `with` block, and renews it in the background.

        If this process dies, the lock is free after `ttl` seconds. `LockTimeoutError` is raised if another client holds
        it for longer than `wait`, and `LockLostError` at the end of the block if it may have been lost.
        """
        return self._hold("locks", name, b"", ttl, wait)

    def elect(
        self, name: str, value: object, *, ttl: float = 30, wait: float | None = None
    ) -> AbstractContextManager[Lock]:
        """Like `lock`, but for the leadership of an election. `leader` returns the `value` to other clients."""
        return self._hold("elections", name, value, ttl, wait)

    @contextmanager
    def _hold(self, kind: str, name: str, value: object, ttl: float, wait: float | None) -> Iterator[Lock]:
        # A decorator runs this again for each call, and each must have its own place in the queue.
        contender = _locks.Contender(self._core, kind, name, value, ttl, wait)
        try:
            yield Lock(self._driver, self._driver.run(contender.acquire()))
        finally:
            loss = self._driver.run(contender.release())
        if loss:
            raise loss
