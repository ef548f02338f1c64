"""The earlier versions of keys."""

from dataclasses import dataclass
from datetime import datetime

from ._http import parse
from ._keys import PAGE_ROWS, consistency, queue_of
from ._session import CLUSTER, Call, Session, in_cluster
from ._steps import Steps
from ._values import Change, Json, check_prefix, flags, key_of, segment, value_of

# With `before`, a node answers for a key without versions, too, and so tells whether they may be compacted.
AFTER_ALL_REVISIONS = 2**63 - 1


@dataclass(frozen=True)
class Version(Change):
    """A change in the result of `Client.history`, with its time and its author."""

    time: datetime | None
    """The time on the leader's clock, in UTC, if it is known."""
    user: str | None
    """The user who made the change, or `None` if authentication was off."""
    expired: bool
    """True if the key was deleted because its lease had expired."""


class History(list[Version]):
    """The result of `Client.history`: versions, newest first."""

    oldest_revision: int = 0
    """Versions that were replaced before this revision may be compacted. 0 if the history is complete."""


def history(
    session: Session, key: str, *, prefix: bool = False, limit: int | None = None, stale: bool = False
) -> Steps[History]:
    """Returns the writes and deletions of a key, newest first. With `prefix`, those of all keys that begin with `key`.

    It returns all that the cluster still has, or the newest `limit`, which may end in the middle of a revision.
    """
    if limit is not None and limit < 1:
        raise ValueError("limit must be at least 1, or None for all versions")
    path, found = f"/v1/history/{segment(check_prefix(key))}", History()
    params: Json = {**flags(prefix=prefix), "before": AFTER_ALL_REVISIONS, **consistency(stale)}
    cluster = None
    while True:
        rows = PAGE_ROWS if limit is None else min(limit - len(found), PAGE_ROWS)
        call = Call("GET", path, {**params, "limit": rows}, headers=in_cluster(cluster), queue=queue_of(stale))
        response = yield from session.call(call)
        page, cluster = parse(response), response.headers.get(CLUSTER)
        found.extend(_version({"key": key} | row) for row in page["versions"])
        found.oldest_revision = max(found.oldest_revision, page["oldestRevision"])
        if not page["more"] or len(found) == limit:
            return found

        # The rest lies in the past, so it needs no quorum. Another node must first reach it.
        params |= {"cursor": page["cursor"]} if prefix else {"before": found[-1].revision}
        params |= {"min_revision": page["revision"], **consistency(stale=True)}


def _version(row: Json) -> Version:
    # Python 3.10 does not know the `Z`.
    time = datetime.fromisoformat(row["time"].replace("Z", "+00:00")) if "time" in row else None
    deleted, expired = row.get("deleted", False), row.get("expired", False)
    return Version(key_of(row), value_of(row), deleted, row["revision"], time, row.get("user"), expired)
