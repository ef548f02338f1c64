"""Sends a request to the right node, and again where that is safe.

Requests go to the leader if it is among the endpoints, and otherwise to a node that forwards them. The addresses that
nodes advertise are never used, so a tunnel or a load balancer is enough, and the login goes nowhere else.

A write that got no response may have been applied. It is repeated only with its idempotency key, by which the cluster
applies it once. From then on, only the cluster's log can say that it failed; every other error means *unknown*.

A session refuses endpoints that belong to different clusters, because these have different keys and locks. Once it has
begun, it stays with its cluster and skips strangers, unless another cluster has replaced that at most endpoints.
"""

import hashlib
import math
import uuid
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

import httpx

from . import _errors
from ._errors import AuthError, Error, OutcomeUnknownError, RefusedError, UnavailableError
from ._settings import Login, Settings
from ._steps import Begin, Sleep, Steps, now
from ._values import Json, to_json

# The pauses between attempts double. The longest is much shorter than an election.
FIRST_PAUSE, LONGEST_PAUSE = 0.01, 0.2
# A node that takes this much longer for its status than another is probably paused or cut off.
STATUS_SECONDS = 2.0
# A search for the leader has at least this long to open a connection, from which the next call profits if need be.
CONNECT_SECONDS = 5.0
# The client waits longer than the node does, because the node's response says more than a timeout.
GRACE_SECONDS = 0.25
# The `patience` of a small request on which a waiter or a view depends.
PROMPT_SECONDS = 1.0
# The longest `timeout` that a node accepts.
LONGEST_ATTEMPT = 60.0
# A cluster without idempotency keys is asked again after this time, because its upgrade may have been finished.
UPGRADE_SECONDS = 5.0

# An emptied node may have a cluster of its own for this long, before it rejoins the one that calls it.
REJOIN_SECONDS = 0.5

CLUSTER = "X-Bellwether-Cluster"
# Failures before any byte of the request was sent.
NOT_SENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)
# Results that the cluster stores with the idempotency key, so a repetition gets them only if the first attempt did.
RESULTS = ("precondition-failed", "key-not-found", "no-integer")
REFUSALS: dict[int, type[Error]] = {
    401: AuthError,
    403: AuthError,
    410: _errors.CompactedError,
    412: _errors.ConditionFailedError,
}


@dataclass(frozen=True)
class Call:
    method: str
    path: str
    params: Mapping[str, str | int] = field(default_factory=dict)
    body: bytes = b""
    headers: Mapping[str, str] = field(default_factory=dict)
    effect: Literal["none", "harmless", "once"] = "none"
    """A harmless write, such as a renewal, may be applied twice."""
    wait: float = 0
    """The seconds for which the node may hold the request back, in addition to the timeout."""
    patience: float = math.inf
    """The seconds of silence after which another node is tried, if that is less than a third of the timeout."""
    is_hedged: bool = False
    """The caller sends another call if this one is slow, so an attempt gets all of the time."""


class _NoAnswerError(Error):
    """An attempt failed after its request was sent."""


class Session:
    """Threads share a session without a lock. Each field is replaced whole, and a stale one only costs an attempt."""

    def __init__(self, settings: Settings) -> None:
        self.timeout, self._login = settings.timeout, settings.login
        # The nodes that have failed most recently come last.
        self._endpoints = settings.endpoints
        self._node: str | None = None
        self._leader: str | None = None
        # A node that has just refused a connection because it has too many. It still answers for its status.
        self._full_node: str | None = None
        # The fingerprint of the cluster, the endpoints that have belonged to it, and its id, which needs a login.
        self._cluster: str | None = None
        self._members: frozenset[str] = frozenset()
        self._cluster_id: str | None = None
        # An upgraded cluster accepts idempotency keys only at the price of its rollback.
        self._has_keys = False
        self._found_at = 0.0
        # `None` before the login, and empty if the cluster needs none.
        self._token: str | None = None
        # Until then, another call is logging in. Unlike a lock, a time is safe across a fork and a cancellation.
        self._login_ends_at = 0.0
        self._refusal: AuthError | None = None

    def call(self, call: Call, timeout: float | None = None) -> Steps[httpx.Response]:
        timeout = self.timeout if timeout is None else timeout
        deadline, pause = now() + call.wait + timeout, FIRST_PAUSE
        key: str | None = None
        doubt: Error | None = None
        wait_until, patience = now() + call.wait, min(timeout / 3, call.patience)
        # The node that has used up the time of an attempt.
        silent: str | None = None

        if not self._has_keys and now() > self._found_at + UPGRADE_SECONDS:
            self._node = None

        while True:
            node, due = None, math.inf
            try:
                node = self._node or (yield from self._find_node(deadline))
                if call.effect == "once" and key is None and self._has_keys:
                    key = uuid.uuid4().hex
                can_repeat = call.effect != "once" or key is not None
                # An attempt that can be repeated leaves time for another node, in case this one is paused. If the
                # search leads to the same node again, that one is alive and only slow.
                is_short = can_repeat and not call.is_hedged and node != silent
                rest = replace(call, wait=max(round(wait_until - now(), 2), 0)) if call.wait else call
                limit = min(deadline - now() - rest.wait, patience if is_short else timeout, LONGEST_ATTEMPT)
                due = now() + rest.wait + limit - FIRST_PAUSE
                return (yield from self._attempt(node, rest, key, max(limit, 0.001)))
            except RefusedError as error:
                if doubt is None or error.code in RESULTS:
                    raise
                raise OutcomeUnknownError(f"{doubt}; then: {error}") from None
            except (UnavailableError, _NoAnswerError) as error:
                self._leave(node)
                silent = node if now() >= due else None
                if isinstance(error, _NoAnswerError) and call.effect == "once":
                    doubt = doubt or error
                if doubt and (key is None or now() + pause >= deadline):
                    raise OutcomeUnknownError(f"the write may or may not have been applied: {doubt}") from None
                if now() + pause >= deadline:
                    raise UnavailableError(str(error), error.code) from None

            yield Sleep(pause)
            pause = min(pause * 2, LONGEST_PAUSE)

    @property
    def has_password_file(self) -> bool:
        return bool(self._login and self._login.file)

    def suspect_node(self) -> None:
        """Lets the next call look for the leader again."""
        self._leave(self._node)

    def _leave(self, node: str | None) -> None:
        self._node = None
        self._endpoints = sorted(self._endpoints, key=lambda other: other == node)

    def _find_node(self, deadline: float) -> Steps[str]:
        """Returns the leader, or else the first node that knows one, or else the first that answers."""
        answers = yield from self._survey(deadline)
        if self._cluster is None and len(_clusters(answers)) > 1:
            yield Sleep(REJOIN_SECONDS)
            answers = yield from self._survey(deadline)

        clusters = _clusters(answers)
        if clusters and self._cluster not in clusters:
            self._adopt(clusters)
        self._members |= frozenset(clusters.get(self._cluster or "", ()))

        answers = [it for it in answers if _fingerprint(it[1]) in (self._cluster, None)]
        full_node, self._full_node = self._full_node, None
        node, status = max(
            answers, key=lambda it: (bool(it[1].get("leaderId")), it[0] != full_node, it[1]["role"] == "leader")
        )
        self._node, self._leader, self._has_keys = node, status.get("leaderId"), bool(status.get("idempotencyKeys"))
        self._found_at = now()
        return node

    def _survey(self, deadline: float) -> Steps[list[tuple[str, Json]]]:
        """Returns the status of at least one endpoint. Once the cluster is known, its leader ends the search."""
        survey = _Survey(self._endpoints, deadline)
        while (answer := (yield from survey.next())) is not None:
            node, status = answer
            is_usable = status["role"] == "leader" and node != self._full_node
            if is_usable and self._cluster and _fingerprint(status) == self._cluster:
                break

        for node in survey.failures:
            self._leave(node)
        if not survey.answers:
            raise UnavailableError("; ".join(survey.failures.values()))
        return list(survey.answers.items())

    def _adopt(self, clusters: Mapping[str, list[str]]) -> None:
        """Begins with the only cluster that answers, or follows the one that has replaced this session's."""
        groups = " and ".join(",".join(nodes) for nodes in clusters.values())
        if self._cluster is None and len(clusters) > 1:
            raise RefusedError(f"the endpoints belong to different clusters: {groups}", "mixed-endpoints")

        fingerprint, nodes = next(iter(clusters.items()))
        if len(clusters) > 1 or len(nodes) <= len(self._members) // 2:
            raise UnavailableError(f"only nodes of another cluster answer: {groups}")
        self._cluster, self._members, self._cluster_id = fingerprint, frozenset(), None

    def _attempt(self, node: str, call: Call, key: str | None, limit: float) -> Steps[httpx.Response]:
        params = {**call.params, "timeout": f"{limit * 1000:.0f}ms"}
        if call.effect != "none":
            params["forward"] = "true"
        if call.wait:
            params["wait"] = f"{call.wait * 1000:.0f}ms"
        target = f"{call.path}?{httpx.QueryParams(params)}"
        headers = {**call.headers, **({"Idempotency-Key": key} if key else {})}
        # A node that has come to belong to another cluster then refuses the request.
        own_cluster = None if CLUSTER in call.headers else self._cluster_id
        if own_cluster:
            headers[CLUSTER] = own_cluster

        while True:
            token, is_fresh = self._token, False
            if self._login and token is None:
                token, is_fresh = (yield from self._get_token(node, self._login, max(limit, STATUS_SECONDS))), True
            if token:
                headers["Authorization"] = f"Bearer {token}"
            response = yield from _send(
                node, call.method, target, call.wait + limit + GRACE_SECONDS, call.body, headers
            )
            if response.status_code != 401 or not self._login or is_fresh:
                break
            # The token has expired, or authentication was turned on. Another call may have a new one by now.
            if self._token == token:
                self._token = None

        if not response.is_success:
            if response.status_code == 503 and response.headers.get("Connection") == "close":
                self._full_node = node
            failure = _failure(node, response)
            if own_cluster and failure.code == "other-cluster":
                self._cluster_id = None
                raise UnavailableError(f"{node} belongs to another cluster now")
            raise failure
        self._cluster_id = response.headers.get(CLUSTER, self._cluster_id)
        if response.headers.get("X-Bellwether-Leader", self._leader) != self._leader:
            self._node = None
        return response

    def _get_token(self, node: str, login: Login, limit: float) -> Steps[str]:
        """Logs in once for all calls that need a token at the same time."""
        deadline, earlier = now() + limit, self._refusal
        while (token := self._token) is None and now() < self._login_ends_at:
            if now() > deadline:
                raise UnavailableError("the login has not been answered")
            yield Sleep(FIRST_PAUSE)
        if token is not None:
            return token
        if self._refusal is not earlier:
            raise AuthError(str(self._refusal))

        self._login_ends_at = now() + limit
        try:
            token = self._token = yield from _log_in(node, login.fields(), limit)
            return token
        except AuthError as error:
            # Each waiting call would try the same password, and count as a guess.
            self._refusal = error
            raise
        finally:
            self._login_ends_at = 0.0


class _Survey:
    """Asks one endpoint after the other for its status, and the next one early if an answer is overdue.

    Silence alone does not tell a paused node from a slow link, so only the deadline ends the wait for the first answer.
    No request is cancelled: a late one still leaves an open connection for the next attempt.
    """

    def __init__(self, endpoints: Sequence[str], deadline: float) -> None:
        self.answers: dict[str, Json] = {}
        self.failures: dict[str, str] = {}
        self._endpoints = endpoints
        self._unasked = deque(endpoints)
        self._pending: set[str] = set()
        # Other threads append to this.
        self._results: deque[tuple[str, object]] = deque()
        self._began = self._asked_at = now()
        self._deadline = max(deadline, now() + GRACE_SECONDS)
        self._head_start = min(GRACE_SECONDS, (self._deadline - now()) / (2 * len(endpoints)))
        # How long after the last request the survey ends.
        self._grace = math.inf

    def next(self) -> Steps[tuple[str, Json] | None]:
        """Returns the next answer, or `None` at the end."""
        while self._pending or self._unasked:
            waited = now() - self._asked_at
            if self._results:
                node, result = self._results.popleft()
                if self._record(node, result):
                    return node, self.answers[node]
            elif self._unasked and (not self._pending or waited > self._head_start):
                yield self._ask(self._unasked.popleft())
            elif waited > self._grace or now() > self._deadline:
                break
            elif not self.answers and waited > STATUS_SECONDS + self._asked_at - self._began:
                # A node may be back, or a load balancer may choose another one.
                self._unasked.extend(self._endpoints)
            else:
                yield Sleep(min(0.001 + waited / 10, FIRST_PAUSE))
        return None

    def _ask(self, node: str) -> Begin:
        self._pending.add(node)
        self._asked_at = now()
        if node not in self.answers:
            self.failures.setdefault(node, f"{node} did not answer in time")
        timeout = httpx.Timeout(min(max(self._deadline - now(), CONNECT_SECONDS), LONGEST_ATTEMPT)).as_dict()
        request = httpx.Request("GET", f"{node}/status?limit=0", extensions={"timeout": timeout})
        return Begin(request, lambda result: self._results.append((node, result)))

    def _record(self, node: str, result: object) -> bool:
        self._pending.discard(node)
        try:
            status = _status(node, _response(node, result))
        except (UnavailableError, _NoAnswerError) as error:
            self.failures[node] = str(error)
            return False

        self.answers[node] = status
        self.failures.pop(node, None)
        # After the leader, a node is asked only for its cluster, which is not worth a long wait.
        grace = GRACE_SECONDS if status["role"] == "leader" else min(STATUS_SECONDS, (self._deadline - now()) / 2)
        self._grace = min(self._grace, now() - self._asked_at + grace)
        return True


def _send(
    node: str, method: str, target: str, limit: float, body: bytes = b"", headers: Mapping[str, str] | None = None
) -> Steps[httpx.Response]:
    # A node that cannot be reached must not use up the time for which a request may wait on the server.
    timeout = httpx.Timeout(limit, connect=min(limit, STATUS_SECONDS)).as_dict()
    result = yield httpx.Request(method, node + target, content=body, headers=headers, extensions={"timeout": timeout})
    return _response(node, result)


def _response(node: str, result: object) -> httpx.Response:
    if isinstance(result, httpx.Response):
        return result
    why = f"{node}: {str(result) or type(result).__name__}"
    if "mismatch, certificate is not valid for" in why:
        why += "; the node's certificate must list this host in subjectAltName, as those of `bellwether certs` do"
    raise UnavailableError(why) if isinstance(result, NOT_SENT) else _NoAnswerError(why)


def parse(response: httpx.Response) -> Json:
    try:
        return dict(response.json())
    except (ValueError, RecursionError) as error:
        raise Error(f"Python cannot read a value in the response, but `get_bytes` can: {error}") from None


def _fields(response: httpx.Response) -> Json:
    """A proxy's response need not be JSON."""
    try:
        fields = response.json()
    except (ValueError, RecursionError):
        return {}
    return fields if isinstance(fields, dict) else {}


def _message(node: str, response: httpx.Response) -> str:
    fields = _fields(response)
    parts = [str(fields[name]) for name in ("error", "hint") if fields.get(name)]
    return "; ".join(parts) or f"{node} responded with status {response.status_code}"


def _status(node: str, response: httpx.Response) -> Json:
    if "role" not in (status := _fields(response)):
        raise UnavailableError(f"{node} does not answer like a Bellwether node: {_message(node, response)}")
    return status


def _fingerprint(status: Json) -> str | None:
    """An older node has only the id itself, and shows it only if authentication is off."""
    if cluster_id := status.get("clusterId"):
        return hashlib.sha256(str(cluster_id).encode()).hexdigest()[:16]
    return str(fingerprint) if (fingerprint := status.get("clusterFingerprint")) else None


def _clusters(answers: list[tuple[str, Json]]) -> dict[str, list[str]]:
    """The endpoints of each cluster."""
    clusters: dict[str, list[str]] = {}
    for node, status in answers:
        if fingerprint := _fingerprint(status):
            clusters.setdefault(fingerprint, []).append(node)
    return clusters


def _log_in(node: str, login: Json, limit: float) -> Steps[str]:
    try:
        response = yield from _send(node, "POST", "/v3/auth/authenticate", limit, to_json(login))
    except _NoAnswerError as error:
        # The request that needs the login was not sent, so its outcome is not in doubt.
        raise UnavailableError(str(error)) from None
    token, message = _fields(response).get("token"), _message(node, response)
    if token or "authentication is not enabled" in message:
        return str(token or "")
    raise AuthError(message) if response.status_code in (400, 401, 403) else UnavailableError(message)


def _failure(node: str, response: httpx.Response) -> Error:
    fields, status = _fields(response), response.status_code
    message, code = _message(node, response), fields.get("code")
    if code == "answer-not-kept":
        return OutcomeUnknownError(message, code)
    # A proxy's 502 or 504 has no `outcome`, and says nothing about the write behind it.
    if fields.get("outcome") == "unknown" or (status >= 500 and fields.get("outcome") != "not_applied"):
        return _NoAnswerError(message, code)
    if status in (408, 429) or (status >= 500 and status != 507):
        return UnavailableError(message, code)
    return REFUSALS.get(status, RefusedError)(message, code)
