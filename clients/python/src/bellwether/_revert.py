"""Gives keys their earlier values, part by part.

A revert is the difference between two past revisions, and each write has the condition that its key is still as it was
at the later one. So a part can be repeated, and needs no idempotency key.
"""

from dataclasses import dataclass

from ._errors import OutcomeUnknownError, RefusedError, UnavailableError
from ._http import parse
from ._keys import newest_revision
from ._session import CLUSTER, REVISION, Call, Session, in_cluster
from ._steps import Steps
from ._values import Json, flags, folder_prefix, key_of


@dataclass(frozen=True)
class RevertResult:
    """The result of `Client.revert`. In an `if`, it is true if there are no `conflicts` and no keys in `lease_gone`."""

    revision: int
    """The store's revision after the last part."""
    reverted: list[str]
    """The keys that were changed, restored or deleted."""
    already_reverted: list[str]
    """With `only`, the keys that had their earlier state already, which they also have after a lost response."""
    conflicts: list[str]
    """The keys that stay as they are, because somebody has changed them after `only` or `since`."""
    lease_gone: list[str]
    """The keys that stay as they are, because the lease of their old value has ended."""

    def __bool__(self) -> bool:
        return not self.conflicts and not self.lease_gone


def revert(
    session: Session,
    folder: str,
    revision: int | None = None,
    *,
    only: int | None = None,
    since: int | None = None,
    all: bool = False,
) -> Steps[RevertResult]:
    """Gives the keys of a folder their state at `revision`, or undoes the one revision `only`. Check the result.

    A key that has changed after `only`, or after `since`, stays as it is and is among the result's `conflicts`. `since`
    is by default the revision at which the call begins. Locks and elections stay, too. `all` confirms that you mean the
    whole store.

    The undo of a release is one revision, but a larger revert has several parts. If it stops halfway,
    `OutcomeUnknownError` names the arguments that finish it.
    """
    if (revision is None) == (only is None) or (only is not None and since is not None):
        raise TypeError("revert takes either a revision, with an optional since, or only")
    prefix, cluster = folder_prefix(folder), None
    if only is None and since is None:
        since, cluster = yield from newest_revision(session, prefix, "ordinary")
    # The node would take `only=True` for its flag.
    revisions: Json = {"revision": revision, "since": since} if only is None else {"only": f"{only:d}"}

    params: Json = {"prefix": prefix, **flags(all=all), **revisions}
    rows: list[Json] = []
    while True:
        try:
            call = Call("POST", "/v1/revert", params, headers=in_cluster(cluster), effect="conditional")
            response = yield from session.call(call)
        except (OutcomeUnknownError, RefusedError, UnavailableError) as error:
            # The last two say that nothing was changed, which is true only of the first part.
            if "cursor" not in params and not isinstance(error, OutcomeUnknownError):
                raise
            arguments = ", ".join(f"{name}={value}" for name, value in revisions.items())
            message = f"the revert may be incomplete, and a call with {arguments} finishes it: {error}"
            raise OutcomeUnknownError(message, error.code) from None

        part, cluster = parse(response), response.headers.get(CLUSTER)
        rows += part["changes"]
        if "next" not in part:
            return _result(int(response.headers[REVISION]), rows)
        params = {**params, "cursor": part["next"]}


def _result(revision: int, rows: list[Json]) -> RevertResult:
    result = RevertResult(revision, [], [], [], [])
    keys = dict.fromkeys(["restore", "change", "delete"], result.reverted)
    keys |= {"already-reverted": result.already_reverted, "lease-gone": result.lease_gone}
    for row in rows:
        # An action of a later version must not pass for a success.
        keys.get(row["action"], result.conflicts).append(key_of(row))
    return result
