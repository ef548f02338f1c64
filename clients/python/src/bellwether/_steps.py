"""The steps that an operation asks its client to carry out. No other module of the shared logic does any I/O."""

import inspect
import time
from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import Any, Protocol, TypeAlias, TypeVar, get_args

import httpx

T = TypeVar("T")
Steps: TypeAlias = Generator["Step", Any, T]
"""A request results in its response, or in the network's error. Any other exception is raised in the steps."""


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
    """Sends a request without waiting for it. Unlike a job, this also works while the client is being closed."""

    request: httpx.Request
    on_result: Callable[[object], None]


Step: TypeAlias = httpx.Request | Sleep | Job | Begin


class Task(Protocol):
    def cancel(self) -> None: ...

    def resume(self, is_ready: Callable[[], bool] = lambda: True) -> bool:
        """Starts the job again if a fork has left it behind. Returns False if it was cancelled.

        Just after such a start, a blocking client waits a moment for `is_ready`.
        """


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


def now() -> float:
    """Seconds on a clock that keeps running while this machine is suspended, as a lease does."""
    for name in ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC"):
        if hasattr(time, name):
            return time.clock_gettime(getattr(time, name))
    return time.monotonic()
