"""Extreme values, and the valid requests into which they are put one at a time."""

import json
from collections.abc import Iterator
from typing import Any

# The limits of integer types, and the values that reach them when they are converted to a finer unit.
LIMITS = [2**31, 2**32, 2**53, 2**63, 2**64, 2**128, 2**63 // 1000, 2**64 // 1000, 2**63 // 10**6, 2**64 // 10**9]
NUMBERS = [
    *(str(limit + step) for limit in LIMITS for step in (-1, 0)),
    *(str(number) for number in (0, 1, -1, -(2**63), -(2**63) - 1)),
    *("-0", "0.5", "1e308", "1e999999999", "-1e999999999", "1e-999999999", "9" * 5000, "0." + "0" * 5000 + "1"),
]
DURATIONS = [
    "18446744073709551615s1000ms",
    "18446744073709551615s1000ms ago",
    "18446744073709551615s999999999ns1ns",
    "18446744073709551615s ago",
    "9223372036854775807s ago",
    "18446744073709551615ms",
    "584542046091y ago",
    "10000y ago",
    "0.99999999999999999999s",
    "1e308h",
    "-1s",
    "0s ago",
    "1s" * 2000,
]
TIMES = [
    "9999-12-31T23:59:59.999999999Z",
    "9999-12-31T23:59:60-23:59",
    "0000-01-01T00:00:00Z",
    "0000-01-01T00:00:00+23:59",
    "-009999-01-01T00:00:00Z",
    "+275760-09-13T00:00:00Z",
    "1969-12-31T23:59:59Z",
    "2262-04-11T23:47:16.854775808Z",
    "2024-02-30 25:61",
    "2024-01-01T00:00:00." + "9" * 5000 + "Z",
]
# Leases are hexadecimal, and entity tags are quoted.
OTHERS = ["7fffffffffffffff", "ffffffffffffffff", f'"{2**64 - 1}"', f'"{2**64}"', f'W/"{2**63}"', "NaN", "inf", ""]
TEXTS = [*NUMBERS, *DURATIONS, *TIMES, *OTHERS]

KEY, NAME, LEASE, FOLLOWER = "count", "job", "<lease>", "<follower>"
PATH = {
    "key": KEY,
    "name": NAME,
    "lease": LEASE,
    "check": "serializable_read",
    "file": "x",
    "member": "x",
    "node": FOLLOWER,
    "step": "2-leader-fails/2",
}
# Without these parameters, a request would be refused before its extreme value is used.
QUERIES: dict[str, dict[str, str]] = {
    "Changes": {"since": "1"},
    "Compact": {"revision": "2"},
    "DeleteKeys": {"prefix": KEY},
    "GrantLease": {"ttl": "60s"},
    "PreviewRevert": {"prefix": KEY, "revision": "2"},
    "Resolve": {"keep": "node-1"},
    "Revert": {"prefix": KEY, "revision": "1", "since": "2"},
    "Revision": {"at": "now"},
    "SnapshotStored": {"receipt": "full-1769860800000"},
    **{name: {"lease": LEASE} for name in ("Resign", "Proclaim", "ReleaseLock", "RenewLock")},
}
CONDITIONS = [{"exists": True}, {"revision": 1, "is": ">"}, {"createRevision": 1}, {"version": 1}, {"lease": LEASE}]
VALUES = [{"value": 1}, {"value": "a", "encoding": "text"}, {"value": "YQ==", "encoding": "base64"}]
ACTIONS = [{"put": KEY, "lease": LEASE, **value} for value in VALUES] + [
    {action: "other"} for action in ("delete", "deletePrefix", "get", "getPrefix")
]
LINK = {"delayMs": 1, "cut": False, "loss": 0.5, "duplicate": 0.5, "reorder": 0.5}
BODIES: dict[str, list[Any]] = {
    "PutKey": [1],
    "Release": [{"db": {"host": "a", "ports": [1]}}],
    "Campaign": [1],
    "Proclaim": [1],
    "Txn": [
        {"then": [{"get": KEY}]},
        *({"if": [{"key": KEY, **condition}]} for condition in CONDITIONS + VALUES),
        *({"then": [action]} for action in ACTIONS),
        *({"if": [{"key": "missing", "exists": True}], "else": [action]} for action in ACTIONS),
    ],
    "LabClock": [{"aheadMs": 1}],
    "LabLink": [{"send": LINK, "receive": LINK, "seed": 1}],
}

HOLE = "<hole>"


def bounds(schema: dict[str, Any]) -> list[str]:
    """The smallest and largest number that a schema allows, and their neighbours."""
    own = [str(schema[end] + step) for end in ("minimum", "maximum") if end in schema for step in (-1, 0, 1)]
    return own + [bound for choice in schema.get("anyOf", []) for bound in bounds(choice)]


def with_hole(value: Any) -> Iterator[Any]:
    """Copies of a JSON value, in each of which another field is HOLE. Addresses stay as they are."""
    if isinstance(value, dict):
        for name, field in value.items():
            yield from ({**value, name: copy} for copy in with_hole(field))
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from ([*value[:index], copy, *value[index + 1 :]] for copy in with_hole(item))
    elif "://" not in str(value):
        yield HOLE


def extreme_bodies(body: Any) -> Iterator[str]:
    """The result is text, because Python has no number that it would write as 1e999999999."""
    for copy in with_hole(body):
        text = json.dumps(copy)
        for extreme in [*NUMBERS, *map(json.dumps, TEXTS)]:
            yield text.replace(json.dumps(HOLE), extreme)
