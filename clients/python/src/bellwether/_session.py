"""Sends a request to the right node, and again where that is safe.

Requests go to the leader if it is among the endpoints, and otherwise to a node that forwards them. The addresses that
nodes advertise are never used, so a tunnel or a load balancer is enough, and the login goes nowhere else.

A write that got no response may have been applied. It is repeated only with its idempotency key, by which the cluster
applies it once. From then on, only the cluster's log can say that it failed; every other error means *unknown*. A release
or a revert has a revision in place of that key. No refusal of its repetition says what became of the first attempt.

Calls wait in a queue for their turn, and share one search for the leader and one login (`_sharing`).

A session refuses endpoints that belong to different clusters, because these have different keys and locks. Once it has
begun, it stays with its cluster and skips strangers, unless another cluster has replaced that at most endpoints.
"""

import math
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Literal, TypeAlias
from urllib.parse import urlencode

from ._errors import AuthError, Error, OutcomeUnknownError, RefusedError, UnavailableError
from ._http import NoAnswerError, Request, Response, failure_of, fields_of, message_of
from ._settings import Login, Settings
from ._sharing import Queue, SharedWork
from ._steps import Sleep, Steps, now
from ._survey import STATUS_SECONDS, Survey
from ._values import Json, to_json

# The pauses between attempts double. The longest is much shorter than an election.
FIRST_PAUSE, LONGEST_PAUSE = 0.01, 0.2
# During an outage, some call always wants another search. This pause between two of them spares the nodes.
SEARCH_PAUSE = 0.05
# The client waits longer than the node does, because the node's response says more than a timeout.
GRACE_SECONDS = 0.25
# The `patience` of a small request on which a waiter or a view depends.
PROMPT_SECONDS = 1.0
# The longest `timeout` that a node accepts.
LONGEST_ATTEMPT = 60.0
# The share of its timeout that a call may spend in a queue. Without a rest, the oldest calls of a backlog would take
# all connections for attempts that cannot succeed.
QUEUED_SHARE = 0.9
# While writes keep failing, a search ends at least this often.
LEADERLESS_SECONDS = 10.0

# An emptied node may have a cluster of its own for this long, before it rejoins the one that calls it.
REJOIN_SECONDS = 0.5

CLUSTER = "x-bellwether-cluster"
REVISION = "x-bellwether-revision"
# Results that the cluster stores with the idempotency key, so a repetition gets them only if the first attempt did.
RESULTS = ("precondition-failed", "key-not-found", "no-integer")

IN_DOUBT = "the write may or may not have been applied: "

QueueName: TypeAlias = Literal["ordinary", "grants", "local"] | None


@dataclass(frozen=True)
class Call:
    method: str
    path: str
    params: Mapping[str, str | int] = field(default_factory=dict)
    body: bytes = b""
    headers: Mapping[str, str] = field(default_factory=dict)
    effect: Literal["none", "harmless", "conditional", "once"] = "none"
    """A harmless write, such as a renewal, may be applied twice. A conditional one has a revision that prevents it."""
    wait: float = 0
    """The seconds for which the node may hold the request back, in addition to the timeout."""
    patience: float = math.inf
    """The seconds of silence after which another node is tried, if that is less than a third of the timeout."""
    is_hedged: bool = False
    """The caller sends another call if this one is slow, so an attempt gets all of the time."""
    queue: QueueName = "ordinary"
    """`None` for the calls of a lock, a watch or a registration, which has only one or two at a time."""


class Session:
    """Threads share a session without a lock. Each field is replaced whole, and a stale one only costs an attempt."""

    def __init__(self, settings: Settings) -> None:
        self.timeout, self._login = settings.timeout, settings.login
        # The nodes that have failed most recently come last.
        self._endpoints = settings.endpoints
        self._node: str | None = None
        self._leader: str | None = None
        # The result of the last search, if that has found no leader.
        self._leaderless_node: str | None = None
        # Unlike `_leader`, this stays during an election.
        self._last_leader: str | None = None
        # A node that has just refused a connection because it has too many. It still answers for its status.
        self._full_node: str | None = None
        # The fingerprint of the cluster, the endpoints that have belonged to it, and its id, which needs a login.
        self._cluster: str | None = None
        self._members: frozenset[str] = frozenset()
        self._cluster_id: str | None = None
        self._found_at = 0.0
        # `None` before the login, and empty if the cluster needs none.
        self._token: str | None = None
        # The end of the last search, and what the present or last one says about each endpoint without an answer.
        self._searched_at = -math.inf
        self._failures: Mapping[str, str] = {}
        self.forget_calls()

    def forget_calls(self) -> None:
        """After a fork or the end of an event loop, the calls that were running will never finish."""
        ordinary = Queue()
        self._queues = {"ordinary": ordinary, "grants": Queue(), "local": Queue(beside=ordinary)}
        self._searches: SharedWork[str] = SharedWork()
        self._logins: SharedWork[str] = SharedWork()
        # The earliest deadline of the calls that wait for a search.
        self._needed_by = math.inf

    def call(self, call: Call, timeout: float | None = None) -> Steps[Response]:
        timeout = self.timeout if timeout is None else timeout
        attempts = self._retry(call, timeout, now())
        if call.queue is None:
            return attempts
        return self._queues[call.queue].run(attempts, begin_by=now() + timeout * QUEUED_SHARE)

    def _retry(self, call: Call, timeout: float, began: float) -> Steps[Response]:
        deadline, pause = began + call.wait + timeout, FIRST_PAUSE
        key: str | None = None
        doubt: Error | None = None
        wait_until, patience = began + call.wait, min(timeout / 3, call.patience)
        # The node that has used up the time of an attempt.
        silent: str | None = None
        failed: str | None = None
        # Why the last search has found no node.
        refusals: str | None = None

        while True:
            node, due = None, math.inf
            try:
                is_first_local = call.queue == "local" and failed is None and refusals is None
                node = self._node_for_local_read() if is_first_local else self._node
                node = node or (yield from self._join_search(deadline, timeout, refusals))
                if call.effect == "once" and key is None:
                    key = uuid.uuid4().hex
                # An attempt leaves time for another node, in case this one is paused. If the
                # search leads to the same node again, that one is alive and only slow.
                is_short = not call.is_hedged and node != silent
                rest = replace(call, wait=max(round(wait_until - now(), 2), 0)) if call.wait else call
                limit = min(deadline - now() - rest.wait, patience if is_short else timeout, LONGEST_ATTEMPT)
                due = now() + rest.wait + limit - FIRST_PAUSE
                return (yield from self._attempt(node, rest, key, max(limit, 0.001), is_patient=node == failed))
            except RefusedError as error:
                if doubt is None or (key and error.code in RESULTS):
                    raise
                raise OutcomeUnknownError(f"{IN_DOUBT}{doubt}; then: {error}") from None
            except (UnavailableError, NoAnswerError) as error:
                self._leave(node)
                silent = node if now() >= due else None
                failed = node
                refusals = None if node else str(error)
                if isinstance(error, NoAnswerError) and call.effect in ("conditional", "once"):
                    doubt = doubt or error
                if doubt and now() + pause >= deadline:
                    raise OutcomeUnknownError(f"{IN_DOUBT}{doubt}") from None
                if now() + pause >= deadline:
                    raise UnavailableError(str(error), error.code) from None

            yield Sleep(pause)
            pause = min(pause * 2, LONGEST_PAUSE)

    def _node_for_local_read(self) -> str | None:
        """Without a quorum, each failed write begins another search, which waits for the nodes that are silent."""
        return self._node or (self._leaderless_node if now() < self._found_at + LEADERLESS_SECONDS else None)

    @property
    def has_password_file(self) -> bool:
        return bool(self._login and self._login.file)

    def suspect_node(self) -> None:
        """Lets the next call look for the leader again."""
        self._leave(self._node)

    def _leave(self, node: str | None) -> None:
        # The late failure of a former node says nothing about the present one.
        if self._node == node:
            self._node = None
        self._endpoints = sorted(self._endpoints, key=lambda other: other == node)

    def _join_search(self, deadline: float, timeout: float, refusals: str | None) -> Steps[str]:
        deadline = max(deadline, now() + GRACE_SECONDS)
        self._needed_by = min(self._needed_by, deadline)
        # Later calls will wait for this search, too.
        search = self._search(max(deadline, now() + timeout))
        if node := (yield from self._searches.join("leader", search, deadline)):
            return node
        # A search that the deadline cuts short says less than the one before, such as that a certificate is wrong.
        raise UnavailableError(refusals or "; ".join(self._failures.values()) or "no node answered in time")

    def _search(self, deadline: float) -> Steps[str]:
        try:
            if (pause := self._searched_at + SEARCH_PAUSE - now()) > 0:
                yield Sleep(pause)
            return (yield from self._find_node(deadline))
        finally:
            self._searched_at = now()
            self._needed_by = math.inf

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
        # Other threads send as soon as there is a node, so that is set last.
        self._leader = status.get("leaderId")
        self._found_at = now()
        self._leaderless_node = None if self._leader else node
        self._node = node

        if self._leader and self._leader != self._last_leader:
            if self._last_leader:
                for queue in self._queues.values():
                    queue.overtake_running()
            self._last_leader = self._leader
        return node

    def _survey(self, deadline: float) -> Steps[list[tuple[str, Json]]]:
        """Returns the status of at least one endpoint. Once the cluster is known, its leader ends the search."""
        survey = Survey(self._endpoints, deadline, lambda: self._needed_by)
        self._failures = survey.failures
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

    def _attempt(self, node: str, call: Call, key: str | None, limit: float, *, is_patient: bool) -> Steps[Response]:
        params = {**call.params, "timeout": f"{limit * 1000:.0f}ms"}
        if call.effect != "none":
            params["forward"] = "true"
        if call.wait:
            params["wait"] = f"{call.wait * 1000:.0f}ms"
        target = f"{call.path}?{urlencode(params)}"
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
            timeout = call.wait + limit + GRACE_SECONDS
            response: Response = yield Request(
                node, call.method, target, timeout, call.body, headers, is_patient, call.queue
            )
            if response.status != 401 or not self._login or is_fresh:
                break
            # The token has expired, or authentication was turned on. Another call may have a new one by now.
            if self._token == token:
                self._token = None

        if not 200 <= response.status < 300:
            if response.status == 503 and response.headers.get("connection") == "close":
                self._full_node = node
            failure = failure_of(node, response)
            if own_cluster and failure.code == "other-cluster":
                self._cluster_id = None
                raise UnavailableError(f"{node} belongs to another cluster now")
            raise failure
        self._cluster_id = response.headers.get(CLUSTER, self._cluster_id)
        if response.headers.get("x-bellwether-leader", self._leader) != self._leader:
            self._node = None
        return response

    def _get_token(self, node: str, login: Login, limit: float) -> Steps[str]:
        """Logs in once for all calls that need a token at the same time."""
        # A node that has become silent must not hold up the login at its successor.
        token = yield from self._logins.join(node, self._log_in(node, login, limit), now() + limit)
        if token is None:
            raise UnavailableError(f"{node} did not answer the login in time")
        return token

    def _log_in(self, node: str, login: Login, limit: float) -> Steps[str]:
        # Another login may have ended just before this one began.
        if (known := self._token) is not None:
            return known
        try:
            response: Response = yield Request(
                node, "POST", "/v3/auth/authenticate", limit, to_json(login.fields()), {}
            )
        except NoAnswerError as error:
            # The request that needs the login was not sent, so its outcome is not in doubt.
            raise UnavailableError(str(error)) from None

        token, message = str(fields_of(response).get("token") or ""), message_of(node, response)
        if not token and "authentication is not enabled" not in message:
            raise AuthError(message) if response.status in (400, 401, 403) else UnavailableError(message)
        self._token = token
        return token


def in_cluster(cluster: str | None) -> dict[str, str]:
    """The headers of a request with a revision, which would select another state in any other cluster."""
    return {CLUSTER: cluster} if cluster else {}


def _fingerprint(status: Json) -> str | None:
    return str(fingerprint) if (fingerprint := status.get("clusterFingerprint")) else None


def _clusters(answers: list[tuple[str, Json]]) -> dict[str, list[str]]:
    """The endpoints of each cluster."""
    clusters: dict[str, list[str]] = {}
    for node, status in answers:
        if fingerprint := _fingerprint(status):
            clusters.setdefault(fingerprint, []).append(node)
    return clusters
