"""Carries out the steps of operations with asyncio, and those in the background as tasks."""

import asyncio
import functools
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any, Concatenate, ParamSpec, Protocol, Self, TypeVar

import httpx

from . import _keys, _locks, _settings, _watch
from ._session import Session
from ._settings import File
from ._steps import Sleep, Start, Steps, T
from ._values import Change

P = ParamSpec("P")
Core_co = TypeVar("Core_co", covariant=True)


class _Driver:
    def __init__(self, options: _settings.HttpOptions) -> None:
        self._http = httpx.AsyncClient(**options)
        # The event loop keeps only weak references to its tasks.
        self._tasks: set[asyncio.Task[Any]] = set()

    async def run(self, steps: Steps[T]) -> T:
        result: Any = None
        while True:
            try:
                step = steps.send(result)
            except StopIteration as end:
                value: T = end.value
                return value

            if isinstance(step, Sleep):
                await asyncio.sleep(step.seconds)
                result = None
            elif isinstance(step, Start):
                result = self.start(step.steps)
            else:
                try:
                    result = await self._http.send(step)
                except httpx.RequestError as error:
                    result = error

    def start(self, steps: Steps[T]) -> asyncio.Task[T]:
        task = asyncio.create_task(self.run(steps))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._http.aclose()


class _Facade(Protocol[Core_co]):
    _driver: _Driver

    @property
    def _core(self) -> Core_co: ...


def _method(
    operation: Callable[Concatenate[Core_co, P], Steps[T]],
) -> Callable[Concatenate[_Facade[Core_co], P], Coroutine[Any, Any, T]]:
    @functools.wraps(operation)
    async def method(self: _Facade[Core_co], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await self._driver.run(operation(self._core, *args, **kwargs))

    return method


class _Watch(AsyncIterator[Change]):
    """Unlike a generator, it can go on after a timeout has cancelled a wait."""

    def __init__(self, driver: _Driver, cursor: _watch.Cursor) -> None:
        self._driver, self._cursor = driver, cursor

    async def __anext__(self) -> Change:
        return await self._driver.run(self._cursor.next())


class AsyncLock(_locks.LockState):
    """`Lock` for asyncio. A task renews it, so code that blocks the event loop for long loses it."""

    def __init__(self, driver: _Driver, place: _locks.Place) -> None:
        super().__init__(place)
        self._driver = driver

    put = _method(_locks.put)
    delete = _method(_locks.delete)
    txn = _method(_locks.txn)
    wait_lost = _method(_locks.wait_lost)


class AsyncClient:
    """`Client` for one asyncio event loop. A write that you cancel may still be applied."""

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

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        await self._driver.close()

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

    async def watch(self, prefix: str = "", *, after: int | None = None) -> AsyncIterator[Change]:
        """See `Client.watch`. The watch begins when this is awaited: `async for change in await client.watch()`."""
        return _Watch(self._driver, await self._driver.run(_watch.begin(self._core, prefix, after)))

    def lock(self, name: str, *, ttl: float = 30, wait: float | None = None) -> AbstractAsyncContextManager[AsyncLock]:
        """See `Client.lock`."""
        return self._hold("locks", name, b"", ttl, wait)

    def elect(
        self, name: str, value: object, *, ttl: float = 30, wait: float | None = None
    ) -> AbstractAsyncContextManager[AsyncLock]:
        """See `Client.elect`."""
        return self._hold("elections", name, value, ttl, wait)

    @asynccontextmanager
    async def _hold(
        self, kind: str, name: str, value: object, ttl: float, wait: float | None
    ) -> AsyncIterator[AsyncLock]:
        # A decorator runs this again for each call, and each must have its own place in the queue.
        contender = _locks.Contender(self._core, kind, name, value, ttl, wait)
        try:
            yield AsyncLock(self._driver, await self._driver.run(contender.acquire()))
        finally:
            # A cancel scope of anyio cancels every await, which must not keep the lock.
            loss = await asyncio.shield(self._driver.start(contender.release()))
        if loss:
            raise loss
