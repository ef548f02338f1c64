"""Carries out the steps of operations with asyncio, and those in the background as tasks."""

import asyncio
import os
import ssl
import sys
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Protocol, TypeVar

from . import _history, _keys, _locks, _register, _revert, _settings, _tree, _view, _watch
from ._asyncio_http import Connections
from ._errors import ClosedError, UnavailableError
from ._leases import URGENT_SECONDS
from ._reusable import AsyncReusable
from ._session import Session
from ._steps import Begin, Job, Sleep, Step, Steps, T, Wait, describe
from ._tls import File
from ._values import Change, Leader

if TYPE_CHECKING:
    from typing_extensions import Self

P = ParamSpec("P")
Core_co = TypeVar("Core_co", covariant=True)

# A cancelled task waits this long for its release, which is enough unless the cluster is in trouble.
CANCELLED_SECONDS = 0.5

# The connections and tasks of parent processes. They are kept, because their cleanup would act on the parent's selector.
_INHERITED: list[object] = []


class _Task:
    def __init__(self, driver: "_Driver", job: Job) -> None:
        self._driver, self.job = driver, job
        self._is_cancelled = False
        self.start()

    def start(self) -> None:
        self._driver.tasks.add(self)
        self._process = os.getpid()
        self.running = asyncio.create_task(self._work())

    async def _work(self) -> None:
        await self._driver.run(self.job.steps(), outlives_close=True)
        # Not if the end of its event loop has cancelled it, because the next loop starts it again.
        self._driver.tasks.discard(self)

    def cancel(self) -> None:
        self._driver.tasks.discard(self)
        self._is_cancelled = True
        self.stop()

    def stop(self) -> None:
        loop = self.running.get_loop()
        if self._process == os.getpid() and not loop.is_closed():
            # A view may be closed from any thread.
            loop.call_soon_threadsafe(self.running.cancel)

    def resume(self, is_ready: Callable[[], bool] = lambda: True) -> bool:
        self._driver.follow_loop()
        return not self._is_cancelled


class _Driver:
    def __init__(self, session: Session, tls: ssl.SSLContext) -> None:
        self._session = session
        self._tls = tls
        self._http = Connections(tls)
        self._is_closed = False
        self._process = os.getpid()
        self._loop: asyncio.AbstractEventLoop | None = None
        # The event loop keeps only weak references to its tasks.
        self.tasks: set[_Task] = set()
        self._releases: set[asyncio.Task[Any]] = set()
        self._begun: set[asyncio.Task[object]] = set()

    async def run(self, steps: Steps[T], *, outlives_close: bool = False) -> T:
        self.follow_loop()
        if asyncio.get_running_loop() is not self._loop and not self._is_closed:
            raise RuntimeError(
                "another event loop is using this AsyncClient; give each loop a client of its own, or share a blocking "
                "`Client` if each request has its own loop, as in a Django async view under WSGI"
            )
        try:
            step = steps.send(None)
            while True:
                try:
                    if self._is_closed and not outlives_close:
                        raise ClosedError("the client is closed")
                    result = await self._take(step)
                except Exception as error:  # noqa: BLE001 - steps in the background must get the chance to go on
                    step = steps.throw(error)
                else:
                    step = steps.send(result)
        except StopIteration as end:
            value: T = end.value
            return value
        finally:
            steps.close()

    async def _take(self, step: Step) -> object:
        if isinstance(step, Sleep):
            await asyncio.sleep(step.seconds)
            return None
        if isinstance(step, Wait):
            await _wait(step)
            return None
        if isinstance(step, Job):
            task = _Task(self, step)
            if self._is_closed:
                task.cancel()
            return task
        if isinstance(step, Begin):
            begun = asyncio.create_task(self.run(step.steps, outlives_close=True))
            self._begun.add(begun)
            begun.add_done_callback(self._begun.discard)
            begun.add_done_callback(lambda _: step.on_result(_result_of(begun)))
            return None
        return await self._http.send(step)

    async def run_shielded(self, steps: Steps[T], *, is_cancelled: bool = False) -> T | None:
        """Finishes a release in the background if the caller is cancelled, which must neither wait nor keep a lock."""
        task = asyncio.create_task(self.run(steps, outlives_close=not self._is_closed))
        self._releases.add(task)
        task.add_done_callback(self._releases.discard)
        await asyncio.wait([task], timeout=CANCELLED_SECONDS if is_cancelled else None)
        return task.result() if task.done() and not task.cancelled() else None

    def follow_loop(self) -> None:
        """In a new process or after the end of an event loop, opens new connections and starts the jobs again."""
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            return
        is_forked = os.getpid() != self._process
        self._loop = self._loop or loop
        if self._is_closed or (not is_forked and (loop is self._loop or self._loop.is_running())):
            return

        tasks, self.tasks = self.tasks, set()
        if is_forked:
            _INHERITED.append((self._http, self._releases, self._begun, [task.running for task in tasks]))
        self._http, self._releases = Connections(self._tls), set()
        self._begun = set()
        self._session.forget_calls()
        self._process, self._loop = os.getpid(), loop
        for task in tasks:
            task.stop()
            if task.job.is_inherited or not is_forked:
                task.start()

    async def close(self) -> None:
        self.follow_loop()
        self._is_closed = True
        closing = asyncio.create_task(self._end_jobs())
        try:
            await asyncio.shield(closing)
        except asyncio.CancelledError:
            # Giving up a lock may cancel this very task, and anyio cancels every await. It must be released all the same.
            while not closing.done():
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([closing])
            raise

    async def _end_jobs(self) -> None:
        tasks = self.tasks.copy()
        for task in tasks:
            task.cancel()
        endings = [self.run(task.job.on_close(), outlives_close=True) for task in tasks if task.job.on_close]
        ending = asyncio.gather(*endings, *self._releases, *(task.running for task in tasks), return_exceptions=True)
        with suppress(asyncio.TimeoutError):
            await asyncio.wait_for(ending, URGENT_SECONDS)
        for begun in self._begun:
            begun.cancel()
        await asyncio.gather(*self._begun, return_exceptions=True)
        await self._http.close()


async def _wait(step: Wait) -> None:
    loop = asyncio.get_running_loop()
    woken = loop.create_future()

    def wake() -> None:
        # The garbage collector may end the calls of a loop that was closed with them.
        if not woken.done() and not loop.is_closed():
            woken.set_result(None)

    timer = loop.call_later(step.seconds, wake)
    step.signal.subscribe(wake)
    try:
        await woken
    finally:
        timer.cancel()


def _result_of(task: "asyncio.Task[object]") -> object:
    if task.cancelled():
        return UnavailableError("the request was cancelled")
    return task.exception() or task.result()


class _Facade(Protocol[Core_co]):
    _driver: _Driver

    @property
    def _core(self) -> Core_co: ...


def _method(
    operation: Callable[Concatenate[Core_co, P], Steps[T]], name: str | None = None
) -> Callable[Concatenate[_Facade[Core_co], P], Coroutine[Any, Any, T]]:
    async def method(self: _Facade[Core_co], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await self._driver.run(operation(self._core, *args, **kwargs))

    describe(method, operation, name)
    return method


class AsyncWatch(_watch.WatchState[T], AsyncIterator[T]):
    """`Watch` for asyncio. You can keep iterating after a timeout has cancelled a wait."""

    def __init__(self, driver: _Driver, feed: _watch.Feed[T]) -> None:
        super().__init__(feed)
        self._driver = driver

    async def __anext__(self) -> T:
        with suppress(ClosedError):
            return await self._driver.run(self._feed.next())
        raise StopAsyncIteration

    async def __aenter__(self) -> "Self":
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    async def aclose(self) -> None:
        """`close`, for `contextlib.aclosing`."""
        self.close()


class AsyncRegistration(_register.RegistrationState):
    """A key that stays until `close` or the end of an `async with` block, while the event loop runs."""

    def __init__(self, driver: _Driver, presence: _register.Presence) -> None:
        super().__init__(presence)
        self._driver = driver

    update = _method(_register.Presence.update)

    async def __aenter__(self) -> "Self":
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self._driver.run_shielded(self._core.end(), is_cancelled=asyncio.CancelledError in exception)

    async def close(self) -> None:
        """Deletes the key, unless somebody else has written it since."""
        await self._driver.run_shielded(self._core.end())


class AsyncLock(_locks.LockState):
    """`Lock` for asyncio. A task renews it, so code that blocks the event loop for long loses it."""

    def __init__(self, driver: _Driver, place: _locks.Place) -> None:
        super().__init__(place)
        self._driver = driver

    put = _method(_locks.put)
    put_bytes = _method(_locks.put_bytes)
    delete = _method(_locks.delete)
    txn = _method(_locks.txn)
    wait_lost = _method(_locks.wait_lost)


class AsyncClient:
    """`Client` for one asyncio event loop at a time. A write that you cancel may still be applied.

    Its requests do not pass through httpx, so httpx's instrumentation and mocks do not see them. Test your code against
    a real cluster from `bellwether.testing` instead.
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

    async def __aenter__(self) -> "Self":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """See `Client.close`."""
        await self._driver.close()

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

    async def watch(self, prefix: str = "", *, after: int | None = None) -> AsyncWatch[Change]:
        """See `Client.watch`. The watch begins when this is awaited: `async for change in await client.watch()`."""
        return AsyncWatch(self._driver, await self._driver.run(_watch.changes(self._core, prefix, after)))

    async def observe(self, name: str) -> AsyncWatch[Leader | None]:
        """See `Client.observe`."""
        return AsyncWatch(self._driver, await self._driver.run(_watch.leaders(self._core, name)))

    async def register(self, key: str, value: object, *, ttl: float = 10) -> AsyncRegistration:
        """See `Client.register`."""
        presence = _register.Presence(self._core, key, value, ttl)
        return AsyncRegistration(self._driver, await self._driver.run(presence.begin()))

    def lock(
        self,
        name: str,
        *,
        ttl: float = 30,
        wait: float | None = None,
        label: str | None = None,
        on_lost: Callable[[], object] | None = None,
        cancel_on_loss: bool = False,
    ) -> AbstractAsyncContextManager[AsyncLock]:
        """See `Client.lock`. With `cancel_on_loss`, a loss cancels the block, which then raises `LockLostError`."""
        return AsyncReusable(
            lambda: self._hold("locks", name, lambda: _locks.holder(label), ttl, wait, on_lost, cancel_on_loss)
        )

    def elect(
        self,
        name: str,
        value: object,
        *,
        ttl: float = 30,
        wait: float | None = None,
        on_lost: Callable[[], object] | None = None,
        cancel_on_loss: bool = False,
    ) -> AbstractAsyncContextManager[AsyncLock]:
        """See `Client.elect`, and `lock`."""
        return AsyncReusable(lambda: self._hold("elections", name, lambda: value, ttl, wait, on_lost, cancel_on_loss))

    @asynccontextmanager
    async def _hold(
        self,
        kind: str,
        name: str,
        value: Callable[[], object],
        ttl: float,
        wait: float | None,
        on_lost: Callable[[], object] | None,
        cancel_on_loss: bool,
    ) -> AsyncIterator[AsyncLock]:
        contender = _locks.Contender(self._core, kind, name, value(), ttl, wait)
        canceller = _Canceller()
        callbacks = [it for it in (on_lost, canceller.cancel if cancel_on_loss else None) if it]
        is_cancelled = False
        try:
            yield AsyncLock(self._driver, await self._driver.run(contender.acquire(callbacks)))
        except asyncio.CancelledError:
            is_cancelled = True
            if not canceller.take_back():
                raise
        finally:
            canceller.disarm()
            known = contender.loss()
            release = contender.release(is_cancelled=is_cancelled)
            loss = await self._driver.run_shielded(release, is_cancelled=is_cancelled) or known
        if loss:
            raise loss


class _Canceller:
    """Cancels the present task, and tells that cancellation from others, as `asyncio.timeout` does."""

    def __init__(self) -> None:
        self._task = asyncio.current_task()
        self._has_cancelled = False

    def cancel(self) -> None:
        if self._task:
            self._has_cancelled = self._task.cancel()

    def take_back(self) -> bool:
        """Returns whether this was the only reason for a cancellation."""
        has_cancelled, self._has_cancelled = self._has_cancelled, False
        if has_cancelled and self._task and sys.version_info >= (3, 11):
            return self._task.uncancel() == 0
        return has_cancelled

    def disarm(self) -> None:
        # The block may have caught the cancellation itself.
        self.take_back()
        self._task = None
