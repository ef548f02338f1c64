"""Keeps many calls from making an outage worse.

Calls keep arriving while the cluster fails over. If each opened a connection and searched for the leader, the client
would be too busy to notice that the cluster is back. So a `Queue` lets only a few calls run, and `SharedWork` gives
them one search and one login. A call that waits for either uses no connection and no CPU time.

Threads use both without a lock, because a signal handler may call the client. So each change of shared state is a single
operation on a list or a dict.
"""

from collections.abc import Callable
from contextlib import suppress
from copy import copy
from typing import Generic

from ._errors import Error, UnavailableError
from ._steps import Begin, Signal, Steps, T, wait_for

# A client still reaches 1,000 calls a second at a round trip of 100 ms. Even during a failover, when it has connections
# to two nodes, it stays within the 256 descriptors of a Mac's shell.
MAX_RUNNING = 100
# Local reads need no quorum, so they must not wait behind calls that do. This many always run, and more while
# the other calls leave room. Those that have begun go on when the other calls arrive.
MIN_LOCAL_READS = 20


class Queue:
    """Calls in the order of their arrival, of which the first may run: as many as `beside` leaves room for."""

    def __init__(self, beside: "Queue | None" = None) -> None:
        self._beside = beside
        self._turns: list[Signal] = []

    @property
    def _limit(self) -> int:
        return max(MIN_LOCAL_READS, MAX_RUNNING - len(self._beside._turns)) if self._beside else MAX_RUNNING

    def run(self, steps: Steps[T], begin_by: float) -> Steps[T]:
        turn = Signal()
        try:
            self._turns.append(turn)
            # Under other threads, only the place of this turn is reliable, and not the length of the list.
            if turn not in self._turns[: self._limit] and not (yield from wait_for(turn, begin_by)):
                raise UnavailableError(f"the request was not sent, because {self._limit} earlier ones are not finished")
            return (yield from steps)
        finally:
            self._remove(turn)
            self._admit()

    def overtake_running(self) -> None:
        """Lets the next calls run beside the present ones, which may be stuck at a former leader."""
        for turn in self._turns[: self._limit]:
            turn.set()
            self._remove(turn)
        self._admit()

    def _remove(self, turn: Signal) -> None:
        # An overtaken call is no longer in the list.
        with suppress(ValueError):
            self._turns.remove(turn)

    def _admit(self) -> None:
        # Several calls may have left at once, so more than the last of these may be new.
        for turn in self._turns[: self._limit]:
            if not turn.is_set:
                turn.set()


class _Outcome(Generic[T]):
    def __init__(self) -> None:
        self.is_known = Signal()
        self.result: T | Exception


class SharedWork(Generic[T]):
    """Work that runs once for all calls that need it at the same time.

    It runs in the background, so it goes on if the call that has begun it is cancelled or runs out of time.
    """

    def __init__(self) -> None:
        self._running: dict[str, _Outcome[T]] = {}

    def join(self, name: str, steps: Steps[T], deadline: float) -> Steps[T | None]:
        """Begins the steps unless work with this name is running. Returns the result, or `None` at the deadline."""
        own: _Outcome[T] = _Outcome()
        end = self._ending(name, own)
        try:
            if (outcome := self._running.setdefault(name, own)) is own:
                yield Begin(steps, end)
        except BaseException:
            end(UnavailableError("the request was interrupted"))
            raise

        if not (yield from wait_for(outcome.is_known, deadline)):
            return None
        if isinstance(outcome.result, Exception):
            # Each caller gets a traceback of its own.
            raise copy(outcome.result) if isinstance(outcome.result, Error) else outcome.result
        return outcome.result

    def _ending(self, name: str, outcome: _Outcome[T]) -> Callable[[T | Exception], None]:
        def end(result: T | Exception) -> None:
            outcome.result = result
            if self._running.get(name) is outcome:
                self._running.pop(name, None)
            outcome.is_known.set()

        return end
