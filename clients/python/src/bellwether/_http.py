"""Requests and responses, in a form that belongs to no HTTP library, and what a failed response means."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from . import _errors
from ._errors import AuthError, Error, OutcomeUnknownError, RefusedError, UnavailableError
from ._values import Json

# The time for one address of a node to accept a connection. The next address or node needs the rest.
CONNECT_SECONDS = 2.0
# A node whose connections are scarce closes an idle one after this time.
IDLE_SECONDS = 5.0

REFUSALS: dict[int, type[Error]] = {
    401: AuthError,
    403: AuthError,
    410: _errors.CompactedError,
    412: _errors.ConditionFailedError,
}


class NoAnswerError(Error):
    """An attempt failed after its request was sent."""


@dataclass(slots=True)
class Request:
    node: str
    method: str
    target: str
    """The path and the query, already escaped."""
    timeout: float
    """The seconds of silence after which the request fails."""
    body: bytes
    headers: Mapping[str, str]
    is_patient: bool = False
    """A slow TLS handshake gets the whole timeout. Otherwise it suggests a frozen node, whose kernel still connects."""
    queue: str | None = None
    """It may wait for a connection behind the requests of this queue. A renewal or a watch has none."""

    @property
    def handshake_timeout(self) -> float:
        return self.timeout if self.is_patient else min(self.timeout, CONNECT_SECONDS)


@dataclass(slots=True)
class Response:
    status: int
    headers: Mapping[str, str]
    """By their names in lower case."""
    content: bytes

    def json(self) -> Any:
        return json.loads(self.content)


def network_error(node: str, cause: Exception, *, was_sent: bool) -> Error:
    """`was_sent` must be true unless it is certain that no byte of the request has left this process."""
    why = f"{node}: {str(cause) or type(cause).__name__}"
    if "mismatch, certificate is not valid for" in why:
        why += "; the node's certificate must list this host in subjectAltName, as those of `bellwether certs` do"
    return NoAnswerError(why) if was_sent else UnavailableError(why)


def parse(response: Response, **hooks: Any) -> Json:
    try:
        return dict(json.loads(response.content, **hooks))
    except (ValueError, RecursionError) as error:
        raise Error(f"Python cannot read a value in the response, but `get_bytes` can: {error}") from None


def fields_of(response: Response) -> Json:
    """A proxy's response need not be JSON."""
    try:
        fields = response.json()
    except (ValueError, RecursionError):
        return {}
    return fields if isinstance(fields, dict) else {}


def message_of(node: str, response: Response) -> str:
    fields = fields_of(response)
    parts = [str(fields[name]) for name in ("error", "hint") if fields.get(name)]
    return "; ".join(parts) or f"{node} responded with status {response.status}"


def failure_of(node: str, response: Response) -> Error:
    fields, status = fields_of(response), response.status
    message, code = message_of(node, response), fields.get("code")
    if code == "answer-not-kept":
        return OutcomeUnknownError(message, code)
    # A proxy's 502 or 504 has no `outcome`, and says nothing about the write behind it.
    if fields.get("outcome") == "unknown" or (status >= 500 and fields.get("outcome") != "not_applied"):
        return NoAnswerError(message, code)
    if status in (408, 429) or (status >= 500 and status != 507):
        return UnavailableError(message, code)
    return REFUSALS.get(status, RefusedError)(message, code)
