"""Python values and their form in the HTTP API.

The store keeps no type, and a read parses whatever is valid JSON. `b"12345678"` would come back as a number, so only
the methods with `bytes` in their names take bytes. A stored value that is not JSON is read as `bytes`.
"""

from __future__ import annotations

import base64
import json
from dataclasses import dataclass
from typing import Any, TypeAlias
from urllib.parse import quote

Json: TypeAlias = dict[str, Any]
BytesLike: TypeAlias = bytes | bytearray | memoryview


def ttl_field(ttl: float | None) -> dict[str, str]:
    if isinstance(ttl, str):
        raise ValueError(f"ttl must be a number of seconds, not {ttl!r}")  # noqa: TRY004 - callers catch this type
    return {} if ttl is None else {"ttl": f"{ttl * 1000:.0f}ms"}


def flags(**wanted: bool) -> Json:
    """The parameters for those that are true."""
    return {name: "true" for name, is_set in wanted.items() if is_set}


def to_json(value: object) -> bytes:
    # A condition compares the stored text, so a value must always get the same one.
    return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()


def check_value(value: object) -> object:
    if isinstance(value, BytesLike):
        raise TypeError(
            "a value is stored as JSON, so bytes may be read back as another type; decode them, or use put_bytes and "
            "get_bytes, and in a condition Compare.value_bytes"
        )
    return value


def check_bytes(value: BytesLike) -> bytes:
    # `bytes(5)` would be five zeros.
    if not isinstance(value, BytesLike):
        raise TypeError(f"the value must be bytes, not {type(value).__name__}; encode it, or store it as JSON with put")
    return bytes(value)


def folder_prefix(folder: str) -> str:
    """The folder `app` does not have the key `apple`."""
    prefix = check_prefix(folder)
    return prefix if prefix[-1:] in ("", "/") else f"{prefix}/"


def check_prefix(prefix: str | None) -> str:
    """Callers without a type checker pass `None` for no prefix. Nothing else may stand for all keys."""
    if not isinstance(prefix, str | None):
        raise TypeError(f"a prefix must be a str, not {type(prefix).__name__}")
    return prefix or ""


def to_fields(value: object) -> Json:
    return {"value": check_value(value)}


def bytes_to_fields(value: BytesLike) -> Json:
    return {"value": base64.b64encode(check_bytes(value)).decode(), "encoding": "base64"}


def value_of(row: Json) -> Any:
    match row.get("encoding"):
        case "base64":
            return base64.b64decode(row["value"])
        case "text":
            return row["value"].encode()
    return row.get("value")


def key_of(row: Json) -> str:
    """Clients of etcd can write keys that are not UTF-8. Their bytes are escaped as in file names."""
    key: str = row["key"]
    return base64.b64decode(key).decode(errors="surrogateescape") if row.get("keyEncoding") else key


def segment(name: str) -> str:
    """A name as one segment of a path. Dots are escaped, too, because `..` would leave the path."""
    return quote(name, safe="").replace(".", "%2E")


@dataclass(frozen=True)
class Entry:
    """A key's value and its metadata, returned by `Client.entry`."""

    value: Any
    """The parsed JSON, or `bytes` if the value is not JSON."""
    revision: int
    """The revision of the last write, which `if_revision` and `Compare.revision` take."""
    create_revision: int
    """The revision at which the key was created."""
    version: int
    """The number of writes since the key was created."""


@dataclass(frozen=True)
class Change:
    """A write or a deletion of one key, yielded by `Client.watch`."""

    key: str
    """The whole key, including the watched prefix."""
    value: Any
    """The new value, or `None` if the key was deleted."""
    deleted: bool
    """True for a deletion, which tells it apart from a stored `None`."""
    revision: int
    """The revision of the change. All changes of a transaction share one."""


@dataclass(frozen=True)
class Leader:
    """The leader of an election, from `Client.leader` or `Client.observe`."""

    value: Any
    """The value that the leader passed to `Client.elect`, such as its address."""
    token: int
    """The fencing token, which grows from leader to leader."""


class Listing(dict[str, Any]):
    """The values of keys as of one `revision`. A watch after that revision misses nothing."""

    revision: int = 0
    """The store's revision at the time of the read. Pass it to `Client.watch` as `after`."""


@dataclass(frozen=True)
class TxnResult:
    """The result of `Client.txn`. In an `if`, it is true if the conditions held."""

    succeeded: bool
    """True if all conditions held, so that `then` ran."""
    revision: int
    """The store's revision after the transaction."""
    values: dict[str, Any]
    """The keys that `Op.get` found."""

    def __bool__(self) -> bool:
        return self.succeeded


@dataclass(frozen=True)
class Compare:
    """A condition of a transaction."""

    fields: Json
    """The condition as it is sent to `POST /v1/txn`."""

    @staticmethod
    def exists(key: str) -> Compare:
        """Holds if the key exists."""
        return Compare({"key": key, "exists": True})

    @staticmethod
    def missing(key: str) -> Compare:
        """Holds if the key does not exist."""
        return Compare({"key": key, "exists": False})

    @staticmethod
    def value(key: str, value: object) -> Compare:
        """Holds if the key has this value. The stored text is compared, so another client's spacing matters."""
        return Compare({"key": key, **to_fields(value)})

    @staticmethod
    def value_bytes(key: str, value: bytes) -> Compare:
        """Holds if the key has exactly these bytes."""
        return Compare({"key": key, **bytes_to_fields(value)})

    @staticmethod
    def revision(key: str, revision: int) -> Compare:
        """Holds if the key was last written at this revision. A missing key has revision 0."""
        return Compare({"key": key, "revision": revision})


@dataclass(frozen=True)
class Op:
    """An operation of a transaction."""

    fields: Json
    """The operation as it is sent to `POST /v1/txn`."""

    @staticmethod
    def get(key: str) -> Op:
        """Reads a key into `TxnResult.values`."""
        return Op({"get": key})

    @staticmethod
    def put(key: str, value: object, *, ttl: float | None = None) -> Op:
        """Stores a value. With `ttl`, the key expires after that many seconds, together with others of that `ttl`."""
        return Op({"put": key, **to_fields(value), **ttl_field(ttl)})

    @staticmethod
    def put_bytes(key: str, value: bytes, *, ttl: float | None = None) -> Op:
        """Like `put`, but stores bytes as they are. Read them with `Client.get_bytes`."""
        return Op({"put": key, **bytes_to_fields(value), **ttl_field(ttl)})

    @staticmethod
    def delete(key: str) -> Op:
        """Deletes a key, if it exists."""
        return Op({"delete": key})

    @staticmethod
    def delete_prefix(prefix: str) -> Op:
        """Deletes all keys with this prefix, which must not be empty."""
        return Op({"deletePrefix": check_prefix(prefix)})
