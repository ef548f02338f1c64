"""Keeps the digits of the numbers in a document, so that a version such as `1.10` is not written back as `1.1`."""

from typing import Any

from ._values import to_json


class _Number(float):
    """A number that Python would print with other digits. Any arithmetic with it gives a plain `float`."""

    text: str


def _float(text: str) -> float:
    if repr(plain := float(text)) == text:
        return plain
    number = _Number(text)
    number.text = text
    return number


def _int(text: str) -> float:
    return _float(text) if text == "-0" else int(text)


# The arguments for `json.loads`.
HOOKS: dict[str, Any] = {"parse_float": _float, "parse_int": _int}


def to_json_with_digits(value: object) -> bytes:
    """The `json` module cannot write a number from its text, so it gets only the parts that have no such number."""
    if not _has_digits(value):
        return to_json(value)
    if isinstance(value, _Number):
        return value.text.encode()
    if isinstance(value, dict):
        # The module checks and converts each name, as in any other object.
        fields = (to_json({name: 0})[1:-2] + to_json_with_digits(it) for name, it in value.items())
        return b"{" + b",".join(fields) + b"}"
    assert isinstance(value, list | tuple)
    return b"[" + b",".join(map(to_json_with_digits, value)) + b"]"


def _has_digits(value: object) -> bool:
    if isinstance(value, dict):
        return any(map(_has_digits, value.values()))
    return any(map(_has_digits, value)) if isinstance(value, list | tuple) else isinstance(value, _Number)
