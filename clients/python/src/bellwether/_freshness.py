"""Tells whether something that follows the cluster is current."""

import logging
import math

from ._errors import Error, UnavailableError
from ._steps import now

# A follower asks more often than this. The rest of the time is for an election.
STALE_SECONDS = 4.5

log = logging.getLogger("bellwether")


class Freshness:
    """The verdict follows from the clock, so work that is stuck, dead or left behind by a fork cannot hide."""

    def __init__(self, subject: str) -> None:
        self._subject = subject
        self._error: Error | None = None
        self._confirmed_at = now()

    @property
    def error(self) -> Error | None:
        silence = now() - self._confirmed_at
        if self._error is None and silence > STALE_SECONDS:
            return UnavailableError(f"{self._subject} has not heard from the cluster for {silence:.0f} seconds")
        return self._error

    def confirm(self) -> None:
        self._error, self._confirmed_at = None, now()

    def pause(self) -> None:
        """Nobody asks the cluster until the next `confirm`, so its silence means nothing."""
        self._confirmed_at = math.inf

    def fail(self, cause: Exception) -> None:
        if self._error is None:
            log.warning("%s may be out of date: %s", self._subject, cause, exc_info=not isinstance(cause, Error))
        self._error = as_error(cause)


def as_error(cause: Exception) -> Error:
    if isinstance(cause, Error):
        return cause
    error = Error(f"unexpected {cause!r}")
    error.__cause__ = cause
    return error
