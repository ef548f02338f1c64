"""The exceptions, named for what the caller should do next."""


class Error(Exception):
    """The base of all errors of this package. `code` is the server's name for the cause, if it gave one."""

    def __init__(self, message: str, code: str | None = None) -> None:
        super().__init__(message)
        self.code = code


class ClosedError(Error):
    """The client was closed, or its watch, view or registration."""


class UnavailableError(Error):
    """No node could serve the request in time. Nothing was changed, so it is safe to try again."""


class OutcomeUnknownError(Error):
    """The write may have been applied, or may still be. Read before you repeat it."""


class RefusedError(Error):
    """The cluster refused the request, and nothing was changed. Repeating it as it is will not help."""


class ConditionFailedError(RefusedError):
    """The key does not have the revision in `if_revision`, or the folder has changed after `since`. Read it again."""


class AuthError(RefusedError):
    """The login failed, or the user lacks a permission."""


class CompactedError(RefusedError):
    """The revision is gone, because of a compaction or because the cluster was replaced. Read the keys again."""


class LockTimeoutError(Error):
    """Another client held the lock for longer than `wait`."""


class LockLostError(Error):
    """Another client may hold the lock now. Stop the work that it protects."""
