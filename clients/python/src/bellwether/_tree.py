"""A folder as one document, and its replacement in one revision, which is called a *release*."""

from dataclasses import dataclass, replace
from typing import Any, Literal

from ._digits import HOOKS, to_json_with_digits
from ._errors import ConditionFailedError, RefusedError
from ._http import parse
from ._keys import consistency, newest_revision, queue_of
from ._session import REVISION, Call, Session, in_cluster
from ._steps import Steps
from ._values import Json, flags, folder_prefix, key_of, segment, value_of

# How often a release without `since` begins again if another one gets in between.
ATTEMPTS = 8


@dataclass(frozen=True)
class Tree:
    """A folder at one revision, returned by `Client.tree`."""

    document: Json
    """The keys that have no lease. The key `db/port` is `document["db"]["port"]`, and plain text is a `str`."""
    revision: int
    """The store's revision at the time of the read. Pass it to `Client.apply` as `since`."""


@dataclass(frozen=True)
class ReleasedKey:
    """A key that a release adds, changes or deletes."""

    key: str
    """The whole key, including the folder."""
    action: Literal["add", "change", "delete"]
    """What happens to the key. It tells a missing key apart from a stored `None`."""
    before: Any
    """The old value, or `None` if the key is new. Plain text is `bytes`, as in `Client.get`."""
    after: Any
    """The new value, or `None` if the key is deleted."""


@dataclass(frozen=True)
class Release:
    """The result of `Client.apply`."""

    revision: int
    """The revision that has the changes. For a dry run, or without changes, the revision that was read."""
    changes: list[ReleasedKey]
    """In the order of their keys. Empty if the folder was as wanted, which it also is after a lost response."""


def tree(session: Session, folder: str, *, stale: bool = False) -> Steps[Tree]:
    """Reads a folder such as `config/prod/` as one nested document. The last `/` is optional.

    `RefusedError` is raised if the folder is no document, as with a binary value or both `db` and `db/port`.
    """
    response = yield from session.call(Call("GET", _path(folder), consistency(stale), queue=queue_of(stale)))
    return Tree(parse(response, **HOOKS), int(response.headers[REVISION]))


def apply(
    session: Session,
    folder: str,
    document: Json,
    *,
    since: int | None = None,
    dry_run: bool = False,
    exact: bool = False,
    raw: bool = False,
    all: bool = False,
) -> Steps[Release]:
    """Makes a folder equal to a nested document, in one revision or not at all. Keys with a lease stay as they are.

    With `since`, `ConditionFailedError` is raised if the folder was changed after that revision, unless it
    equals the document. `dry_run` only returns the changes, and the revision for `since`. `all` confirms that you mean
    the folder `""` or `"/"`.

    Whatever you have not edited since `tree` stays as it is, including the digits of `1.10`. An object that is one value
    stays one, and plain text stays plain. With `exact`, each field becomes a key and each string JSON, whatever the
    folder has now. `raw` does the same, but stores strings as plain text.

    After a lost response, the retry writes only if the folder has not changed meanwhile. If it has, and differs
    from the document, `OutcomeUnknownError` is raised.
    """
    params, headers = flags(dry_run=dry_run, raw=raw, all=all), {"Content-Type": "application/json"}
    if exact:
        params.setdefault("raw", "false")
    body = to_json_with_digits(document)
    call = Call("PUT", _path(folder), params, body, headers, "harmless" if dry_run else "conditional")
    if since is not None or dry_run:
        return (yield from _put(session, call, since))

    # Without a revision, a retry could overwrite a release that has followed this one.
    for _ in range(ATTEMPTS):
        revision, cluster = yield from newest_revision(session, folder_prefix(folder), "ordinary")
        try:
            return (yield from _put(session, replace(call, headers=headers | in_cluster(cluster)), revision))
        except ConditionFailedError:
            # Nothing was written: after an attempt that may have been applied, the error is `OutcomeUnknownError`.
            continue
    raise RefusedError("the folder keeps changing; nothing was written, so try again", "conflict")


def _put(session: Session, call: Call, since: int | None) -> Steps[Release]:
    if since is not None:
        call = replace(call, params={**call.params, "since": since})
    reply = parse((yield from session.call(call)))
    return Release(reply["revision"], [_released_key(row) for row in reply["changes"]])


def _released_key(row: Json) -> ReleasedKey:
    before, after = row.get("before", {}), row.get("after", {})
    action: Literal["add", "change", "delete"] = "change" if before and after else "add" if after else "delete"
    return ReleasedKey(key_of(row), action, value_of(before), value_of(after))


def _path(folder: str) -> str:
    return f"/v1/tree/{segment(folder_prefix(folder))}"
