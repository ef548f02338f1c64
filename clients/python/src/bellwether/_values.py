"""Python values and their form in the HTTP API.

`bytes` are stored as they are, and everything else as JSON. A stored value that is not JSON is read as `bytes`.
"""

from __future__ import annotations

import base64
import json
from dataclasses import dataclass
from typing import Any, TypeAlias
from urllib.parse import quote

Json: TypeAlias = dict[str, Any]


def ttl_field(ttl: float | None) -> dict[str, str]:
    if isinstance(ttl, str):
        raise ValueError(f"ttl must be a number of seconds, not {ttl!r}")  # noqa: TRY004 - callers catch this type
    return {} if ttl is None else {"ttl": f"{ttl * 1000:.0f}ms"}


def to_json(value: object) -> bytes:
    # A condition compares the stored text, so a value must always get the same one.
    return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()


def to_fields(value: object) -> Json:
    if isinstance(value, bytes):
        return {"value": base64.b64encode(value).decode(), "encoding": "base64"}
    return {"value": value}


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
    value: Any
    revision: int
    """The revision of the last write, which `if_revision` and `Compare.revision` take."""
    create_revision: int
    version: int


@dataclass(frozen=True)
class Change:
    key: str
    value: Any
    """`None` if the key was deleted."""
    deleted: bool
    revision: int


@dataclass(frozen=True)
class Leader:
    value: Any
    token: int


class Listing(dict[str, Any]):
    """The values of keys as of one `revision`. A watch after that revision misses nothing."""

    revision: int = 0


@dataclass(frozen=True)
class TxnResult:
    """True if the conditions held."""

    succeeded: bool
    revision: int
    values: dict[str, Any]
    """The keys that `Op.get` found."""

    def __bool__(self) -> bool:
        return self.succeeded


@dataclass(frozen=True)
class Compare:
    """A condition of a transaction."""

    fields: Json

    @staticmethod
    def exists(key: str) -> Compare:
        return Compare({"key": key, "exists": True})

    @staticmethod
    def missing(key: str) -> Compare:
        return Compare({"key": key, "exists": False})

    @staticmethod
    def value(key: str, value: object) -> Compare:
        """Compares the stored text, so a value that another client wrote with other spacing differs."""
        return Compare({"key": key, **to_fields(value)})

    @staticmethod
    def revision(key: str, revision: int) -> Compare:
        return Compare({"key": key, "revision": revision})


@dataclass(frozen=True)
class Op:
    """An operation of a transaction."""

    fields: Json

    @staticmethod
    def get(key: str) -> Op:
        return Op({"get": key})

    @staticmethod
    def put(key: str, value: object, *, ttl: float | None = None) -> Op:
        """With `ttl`, the key is deleted after that many seconds. Keys with the same one go together."""
        life = ttl_field(ttl)
        return Op({"put": key, **to_fields(value), **life})

    @staticmethod
    def delete(key: str) -> Op:
        return Op({"delete": key})

    @staticmethod
    def delete_prefix(prefix: str) -> Op:
        return Op({"deletePrefix": prefix})
