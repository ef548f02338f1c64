"""The steps that an operation asks its client to carry out. No other module of the shared logic does any I/O."""

import inspect
import time
from collections import deque
from collections.abc import Callable, Generator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Protocol, TypeAlias, TypeVar, get_args

from ._http import Request

T = TypeVar("T")
Steps: TypeAlias = Generator["Step", Any, T]
"""A request results in its response. The network's error, or any other exception, is raised in the steps."""

# Locks and timers cannot wait for arbitrarily long.
LONGEST_WAIT = 3600.0


@dataclass(frozen=True)
class Sleep:
    seconds: float


@dataclass(frozen=True)
class Job:
    """Runs other steps in the background, and results in their `Task`."""

    steps: Callable[[], Steps[None]]
    """Called again if the thread or the event loop of the steps is gone."""
    on_close: Callable[[], Steps[object]] | None = None
    """Runs if the client is closed before the job has ended."""
    is_inherited: bool = False
    """Whether the job goes on in the child after a fork, too."""
    is_eager: bool = False
    """Whether it does so even if the child never uses the client."""


@dataclass(frozen=True)
class Begin:
    """Runs short steps without waiting for them. Unlike a job, this also works while the client is being closed."""

    steps: Steps[Any]
    on_result: Callable[[Any], None]
    """Gets the result or the exception, also if the steps are cancelled."""


class Signal:
    """Happens once. Unlike an event of threading or asyncio, it serves both, and has no lock."""

    def __init__(self) -> None:
        self.is_set = False
        self._wakers: deque[Callable[[], object]] = deque()

    def set(self) -> None:
        self.is_set = True
        while self._wakers:
            # Another thread may have taken the last one.
            with suppress(IndexError):
                self._wakers.popleft()()

    def subscribe(self, wake: Callable[[], object]) -> None:
        """`wake` is called once, as soon as the signal is set."""
        self._wakers.append(wake)
        if self.is_set:
            self.set()


@dataclass(frozen=True)
class Wait:
    """Like `Sleep`, but the signal ends it early."""

    signal: Signal
    seconds: float


Step: TypeAlias = Request | Sleep | Wait | Job | Begin


class Task(Protocol):
    def cancel(self) -> None: ...

    def resume(self, is_ready: Callable[[], bool] = lambda: True) -> bool:
        """Starts the job again if a fork has left it behind. Returns False if it was cancelled.

        Just after such a start, a blocking client waits a moment for `is_ready`.
        """


def wait_for(signal: Signal, deadline: float) -> Steps[bool]:
    """Returns whether the signal was set in time."""
    while not signal.is_set and (left := deadline - now()) > 0:
        yield Wait(signal, min(left, LONGEST_WAIT))
    return signal.is_set


def until(is_over: Callable[[], bool], steps: Steps[None]) -> Steps[None]:
    """Carries out the steps, but none after `is_over` holds."""
    advance: Callable[[Any], Step] = steps.send
    result = None
    while not is_over():
        try:
            step = advance(result)
        except StopIteration:
            return
        try:
            advance, result = steps.send, (yield step)
        except Exception as error:  # noqa: BLE001 - it is passed on
            advance, result = steps.throw, error
    steps.close()


def describe(method: Callable[..., object], operation: Callable[..., object], name: str | None) -> None:
    """Gives a client's method the documentation of its operation, with the signature that callers see."""
    signature = inspect.signature(operation)
    _, *parameters = signature.parameters.values()
    result = get_args(signature.return_annotation)[-1]
    own = inspect.Parameter("self", inspect.Parameter.POSITIONAL_OR_KEYWORD)
    signature = signature.replace(
        parameters=[own, *parameters], return_annotation=None if result is type(None) else result
    )

    method.__name__ = method.__qualname__ = name or operation.__name__
    method.__doc__ = operation.__doc__
    method.__annotations__ = {it.name: it.annotation for it in parameters} | {"return": signature.return_annotation}
    vars(method)["__signature__"] = signature


_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


def now() -> float:
    """Seconds on a clock that keeps running while this machine is suspended, as a lease does."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)
