"""Asks the endpoints for their status, which tells a session where to send its requests."""

from collections import deque
from collections.abc import Callable, Sequence

from ._errors import UnavailableError
from ._http import Request, Response, fields_of, message_of
from ._steps import Begin, Sleep, Steps, now
from ._values import Json

# A node that takes this much longer for its status than another is probably paused or cut off.
STATUS_SECONDS = 2.0
# The time for a node's answer before the next node is asked, too.
HEAD_START_SECONDS = 0.25
# A request has at least this long to open its connection, from which the next call profits if need be.
SHORTEST_REQUEST = 5.0
LONGEST_REQUEST = 60.0
LONGEST_SLEEP = 0.01


class Survey:
    """Asks one endpoint after the other for its status, and the next one early if an answer is overdue.

    Silence alone does not tell a paused node from a slow link, so only the deadline ends the wait for the first answer.
    No request is cancelled: a late one still leaves an open connection for the next attempt.

    `needed_by` returns the earliest deadline of the calls that wait. The survey leaves them half of their time.
    """

    def __init__(self, endpoints: Sequence[str], deadline: float, needed_by: Callable[[], float]) -> None:
        self.answers: dict[str, Json] = {}
        self.failures: dict[str, str] = {}
        self._endpoints = endpoints
        self._deadline = deadline
        self._needed_by = needed_by
        self._unasked = deque(endpoints)
        self._pending: set[str] = set()
        # Other threads append to this.
        self._results: deque[tuple[str, Json | Exception]] = deque()
        self._began = self._round_began = self._asked_at = self._answered_at = now()
        # How long the other nodes may take once one has answered.
        self._grace = STATUS_SECONDS

    def next(self) -> Steps[tuple[str, Json] | None]:
        """Returns the next answer, or `None` at the end."""
        while self._pending or self._unasked:
            waited = now() - self._asked_at
            if self._results:
                node, result = self._results.popleft()
                if self._record(node, result):
                    return node, self.answers[node]
            elif self._unasked and (not self._pending or waited > self._head_start()):
                yield self._ask(self._unasked.popleft())
            elif now() > self._ends_at():
                break
            elif not self.answers and waited > HEAD_START_SECONDS and (due := self._ask_again()):
                self._unasked.extend(due)
            else:
                yield Sleep(min(0.001 + waited / 10, LONGEST_SLEEP))
        return None

    def _ask_again(self) -> Sequence[str]:
        """A node that has refused may be back. Behind a silent endpoint, a load balancer may choose another node."""
        # Each request to a silent endpoint keeps a connection, so the pause between those doubles.
        if now() - self._round_began > STATUS_SECONDS + self._round_began - self._began:
            self._round_began = now()
            return self._endpoints
        return [node for node in self._endpoints if node not in self._pending]

    def _spare_seconds(self, since: float) -> float:
        # A call that has already given up must not leave the others with the first node that answers.
        return max(self._needed_by() - since, HEAD_START_SECONDS) / 2

    def _head_start(self) -> float:
        return min(HEAD_START_SECONDS, self._spare_seconds(self._began) / len(self._endpoints))

    def _ends_at(self) -> float:
        if not self.answers or self._unasked:
            return self._deadline
        since = max(self._asked_at, self._answered_at)
        return min(self._deadline, since + min(self._grace, self._spare_seconds(since)))

    def _ask(self, node: str) -> Begin:
        self._pending.add(node)
        self._asked_at = now()
        if node not in self.answers:
            self.failures.setdefault(node, f"{node} did not answer in time")
        timeout = min(max(self._deadline - now(), SHORTEST_REQUEST), LONGEST_REQUEST)
        return Begin(_status(node, timeout), lambda result: self._results.append((node, result)))

    def _record(self, node: str, result: Json | Exception) -> bool:
        self._pending.discard(node)
        if isinstance(result, Exception):
            self.failures[node] = str(result)
            return False

        if node not in self.answers:
            self._answered_at = now()
        self.answers[node] = result
        self.failures.pop(node, None)
        if result["role"] == "leader":
            # After the leader, a node is asked only for its cluster, which is not worth a long wait.
            self._grace = HEAD_START_SECONDS
        return True


def _status(node: str, timeout: float) -> Steps[Json]:
    response: Response = yield Request(node, "GET", "/status?limit=0", timeout, b"", {}, is_patient=True)
    if "role" not in (status := fields_of(response)):
        raise UnavailableError(f"{node} does not answer like a Bellwether node: {message_of(node, response)}")
    return status
