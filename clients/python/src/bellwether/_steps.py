"""The steps that an operation asks its client to carry out. No other module of the shared logic does any I/O."""

import time
from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, Protocol, TypeAlias, TypeVar

import httpx

T = TypeVar("T")
Steps: TypeAlias = Generator["httpx.Request | Sleep | Start", Any, T]
"""A request results in its response, or in the `httpx.RequestError` that prevented one."""


@dataclass(frozen=True)
class Sleep:
    seconds: float


@dataclass(frozen=True)
class Start:
    """Runs other steps in the background, and results in their `Task`."""

    steps: Steps[None]


class Task(Protocol):
    def cancel(self) -> object: ...


def now() -> float:
    """Seconds on a clock that keeps running while this machine is suspended, as a lease does."""
    for name in ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC"):
        if hasattr(time, name):
            return time.clock_gettime(getattr(time, name))
    return time.monotonic()
