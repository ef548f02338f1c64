"""The operations on keys. Their docstrings are those of the clients' methods."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any, Literal

from ._errors import RefusedError
from ._http import Response, parse
from ._session import CLUSTER, PROMPT_SECONDS, Call, QueueName, Session, in_cluster
from ._steps import Steps
from ._values import (
    Compare,
    Entry,
    Json,
    Leader,
    Listing,
    Op,
    TxnResult,
    check_bytes,
    check_prefix,
    check_value,
    key_of,
    segment,
    to_json,
    ttl_field,
    value_of,
)

PAGE_ROWS = 1000
BYTES = "application/octet-stream"


def get(session: Session, key: str, default: Any = None, *, stale: bool = False) -> Steps[Any]:
    """Returns the newest value, or `default`. With `stale`, it may be older, but the read needs no quorum."""
    found = yield from entry(session, key, stale=stale)
    return default if found is None else found.value


def get_bytes(session: Session, key: str, *, stale: bool = False) -> Steps[bytes | None]:
    """Returns the stored bytes, even if they happen to be valid JSON."""
    call = Call("GET", f"/key/{segment(key)}", consistency(stale), headers={"Accept": BYTES}, queue=queue_of(stale))
    response = yield from _unless_missing(session, call)
    return None if response is None else response.content


def entry(session: Session, key: str, *, stale: bool = False) -> Steps[Entry | None]:
    """Returns the value with its revision, or `None`."""
    call = Call("GET", f"/key/{segment(key)}", consistency(stale), queue=queue_of(stale))
    response = yield from _unless_missing(session, call)
    if response is None:
        return None
    row = parse(response)
    return Entry(value_of(row), row["revision"], row["createRevision"], row["version"])


def list_keys(session: Session, prefix: str = "", *, stale: bool = False) -> Steps[Listing]:
    """Returns all keys with this prefix, and their values, as of one revision."""
    return (yield from list_in_cluster(session, check_prefix(prefix), stale, queue_of(stale)))[0]


def list_in_cluster(session: Session, prefix: str, stale: bool, queue: QueueName) -> Steps[tuple[Listing, str | None]]:
    """Also returns the id of the cluster to which the revision belongs, if the node names it."""
    listing = Listing()
    listing.revision, cluster = yield from scan(
        session,
        Call("GET", "/v1/keys", {"prefix": prefix}, queue=queue),
        stale,
        lambda row: listing.update({key_of(row): value_of(row)}),
    )
    return listing, cluster


def scan(session: Session, call: Call, stale: bool, visit: Callable[[Json], None]) -> Steps[tuple[int, str | None]]:
    """Visits the rows of all pages of a list. Returns their revision and their cluster."""
    revision = 0
    headers: dict[str, str] = {}
    place: Json = consistency(stale)
    while True:
        response = yield from session.call(
            replace(call, params={**call.params, "limit": PAGE_ROWS, **place}, headers=headers)
        )
        page, cluster = parse(response), response.headers.get(CLUSTER)
        headers = in_cluster(cluster)
        revision = revision or page["revision"]
        for row in page["keys"]:
            visit(row)
        if not page["more"]:
            return revision, cluster

        # The revision decides what the next page shows, so that needs no quorum. Another node must first reach it.
        place = {"cursor": page["cursor"]} if "cursor" in page else {"start": page["next"]}
        place |= {"revision": revision, "min_revision": revision, **consistency(stale=True)}


def newest_revision(session: Session, prefix: str, queue: QueueName) -> Steps[tuple[int, str | None]]:
    """Returns the store's revision and its cluster. It needs the permission to read this prefix."""
    params: Json = {"prefix": prefix, "limit": 1, "keys_only": "true", **consistency(stale=False)}
    response = yield from session.call(Call("GET", "/v1/keys", params, queue=queue))
    return parse(response)["revision"], response.headers.get(CLUSTER)


def row_of(session: Session, key: str) -> Steps[Json | None]:
    """Reads a key with its lease and its create revision."""
    params = {"start": key, "end": key + "\0", **consistency(stale=False)}
    response = yield from session.call(Call("GET", "/v1/keys", params, patience=PROMPT_SECONDS, queue=None))
    rows: list[Json] = parse(response)["keys"]
    return rows[0] if rows else None


def bytes_of(session: Session, key: str, revision: int) -> Steps[bytes | None]:
    """Reads the exact value of a row, unless the key has changed since."""
    path, headers = f"/key/{segment(key)}", {"Accept": BYTES}
    call = Call("GET", path, consistency(stale=False), headers=headers, patience=PROMPT_SECONDS, queue=None)
    response = yield from _unless_missing(session, call)
    # A proxy that compresses puts `W/` before the tag.
    return response.content if response and response.headers.get("etag", "").endswith(f'"{revision}"') else None


def put(
    session: Session,
    key: str,
    value: object,
    *,
    ttl: float | Literal["keep"] | None = None,
    if_revision: int | None = None,
) -> Steps[int]:
    """Stores a value as JSON, and returns its revision. For `bytes`, use `put_bytes`.

    The key is deleted after `ttl` seconds, at least 2, unless it is written again. With `ttl="keep"`, it must exist,
    and keeps its lease. With `if_revision`, the key must have this revision, or not exist if it is 0; otherwise
    `ConditionFailedError` is raised.
    """
    return _put(session, key, to_json(check_value(value)), "application/json", ttl, if_revision)


def put_bytes(
    session: Session,
    key: str,
    value: bytes,
    *,
    ttl: float | Literal["keep"] | None = None,
    if_revision: int | None = None,
) -> Steps[int]:
    """Like `put`, but stores bytes as they are. Read them with `get_bytes`, because other reads parse valid JSON."""
    return _put(session, key, check_bytes(value), BYTES, ttl, if_revision)


def _put(
    session: Session, key: str, body: bytes, kind: str, ttl: float | Literal["keep"] | None, if_revision: int | None
) -> Steps[int]:
    # The cluster's default may be to acknowledge a write before it has a revision.
    params = {"ack": "quorum", **({"ttl": "keep"} if ttl == "keep" else ttl_field(ttl))}
    headers = {"Content-Type": kind, **_condition(if_revision)}
    response = yield from session.call(Call("PUT", f"/key/{segment(key)}", params, body, headers, "once"))
    return int(parse(response)["revision"])


def delete(session: Session, key: str, *, if_revision: int | None = None) -> Steps[bool]:
    """Deletes a key, and returns whether it existed."""
    call = Call("DELETE", f"/key/{segment(key)}", headers=_condition(if_revision), effect="once")
    return (yield from _unless_missing(session, call)) is not None


def delete_prefix(session: Session, prefix: str) -> Steps[int]:
    """Atomically deletes all keys with this prefix, which must not be empty, and returns their number."""
    response = yield from session.call(Call("DELETE", "/v1/keys", {"prefix": check_prefix(prefix)}, effect="once"))
    return int(parse(response)["deleted"])


def increment(session: Session, key: str, by: int = 1) -> Steps[int]:
    """Atomically adds to an integer, and returns the sum. A missing key counts as 0."""
    response = yield from session.call(Call("POST", f"/v1/increment/{segment(key)}", {"by": by}, effect="once"))
    return int(parse(response)["value"])


def txn(
    session: Session, *, when: Iterable[Compare] = (), then: Iterable[Op] = (), otherwise: Iterable[Op] = ()
) -> Steps[TxnResult]:
    """Atomically runs `then` if all conditions hold, and `otherwise` if not."""
    return result_of((yield from raw_txn(session, when, then, otherwise)))


def raw_txn(
    session: Session, when: Iterable[Compare], then: Iterable[Op], otherwise: Iterable[Op], *, is_harmless: bool = False
) -> Steps[Json]:
    """A harmless transaction belongs to a lock or a registration, so it waits in no queue."""
    parts: dict[str, Iterable[Compare | Op]] = {"if": when, "then": then, "else": otherwise}
    body = to_json({name: [it.fields for it in part] for name, part in parts.items()})
    call = Call("POST", "/v1/txn", body=body, effect="once")
    return parse((yield from session.call(replace(call, effect="harmless", queue=None) if is_harmless else call)))


def result_of(reply: Json) -> TxnResult:
    values = {row["get"]: value_of(row) for row in reply["results"] if "get" in row and row["exists"]}
    return TxnResult(reply["succeeded"], reply["revision"], values)


def leader(session: Session, name: str) -> Steps[Leader | None]:
    """Returns the leader of an election, or `None`."""
    return read_leader(session, name, "ordinary")


def read_leader(session: Session, name: str, queue: QueueName) -> Steps[Leader | None]:
    found = parse((yield from session.call(Call("GET", f"/v1/elections/{segment(name)}", queue=queue))))
    return Leader(value_of(found), found["fencingToken"]) if found["led"] else None


def consistency(stale: bool) -> Json:
    return {"consistency": "local" if stale else "linearizable"}


def queue_of(stale: bool) -> QueueName:
    return "local" if stale else "ordinary"


def _condition(revision: int | None) -> dict[str, str]:
    if revision is None:
        return {}
    return {"If-Match": f'"{revision}"'} if revision else {"If-None-Match": "*"}


def _unless_missing(session: Session, call: Call) -> Steps[Response | None]:
    try:
        return (yield from session.call(call))
    except RefusedError as error:
        if error.code != "key-not-found":
            raise
        return None
