"""Tells whether something that follows the cluster is current."""

import logging

from ._errors import Error, UnavailableError
from ._steps import now

# A node holds a question back for at most this time if nothing changes, so a paused node is noticed soon after it.
POLL_SECONDS = 2.5
# The rest of this time is for an election.
STALE_SECONDS = 4.5

log = logging.getLogger("bellwether")


class Freshness:
    """The verdict follows from the clock, so work that is stuck, dead or left behind by a fork cannot hide."""

    def __init__(self, subject: str) -> None:
        self._subject = subject
        self._error: Error | None = None
        self._confirmed_at = now()
        self._paused_at: float | None = None

    def _silence(self) -> float:
        return (self._paused_at or now()) - self._confirmed_at

    @property
    def error(self) -> Error | None:
        if self._error is None and (silence := self._silence()) > STALE_SECONDS:
            return UnavailableError(f"{self._subject} was last known to be current {silence:.0f} seconds ago")
        return self._error

    def wait(self) -> float:
        """The seconds for which the next question may wait. Slow callbacks and cancelled questions count, too."""
        return 0 if self._error else max(round(POLL_SECONDS - self._silence(), 2), 0)

    def confirm(self) -> None:
        self._error, self._confirmed_at = None, now()

    def pause(self) -> None:
        """Nobody asks the cluster until `resume`, so its silence meanwhile means nothing."""
        self._paused_at = self._paused_at or now()

    def resume(self) -> None:
        self._confirmed_at, self._paused_at = now() - self._silence(), None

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
