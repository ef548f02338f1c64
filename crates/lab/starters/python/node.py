"""One node of a replicated key-value store. README.md has your tasks, and plumbing.py what you can use:

    plumbing.NODE_ID, plumbing.PEERS, plumbing.TIMEOUT, plumbing.now()
    plumbing.send(peer, "vote", {"term": self.term}, on_reply)

Whatever you `print` appears in the grader's diagram.
"""

from __future__ import annotations

from typing import Any

import plumbing
from plumbing import Json


class Node:
    def __init__(self) -> None:
        self.role = "follower"  # Or "candidate", or "leader".
        self.term = 0
        self.leader_id: str | None = None
        self.data: Json = {}

    def status(self) -> Json:
        """Answers GET /status. A leader names itself as `leaderId`."""
        return {"nodeId": plumbing.NODE_ID, "role": self.role, "term": self.term, "leaderId": self.leader_id}

    def on_tick(self) -> None:
        """Runs about fifty times in each TIMEOUT."""
        # TODO (task 1): start an election if no leader has been heard for too long.
        # TODO (task 2): as a candidate, ask each peer for its vote. As the leader, send heartbeats.

    def on_message(self, kind: str, message: Json) -> Json:
        """Receives what a peer has sent with `plumbing.send`, and returns the reply."""
        # TODO (task 2): answer requests for votes, and heartbeats.
        # TODO (tasks 3 and 5): store what the leader sends.
        return {"term": self.term}

    def on_key(self, method: str, key: str, value: Any, query: dict[str, str]) -> tuple[int, Json]:
        """Answers GET, PUT and DELETE on /key/{key} with a status and a body."""
        if method != "GET" and self.role != "leader":
            return 503, {"error": "Not the leader", "currentRole": self.role, "leaderId": self.leader_id or "Unknown"}
        if method != "PUT" and key not in self.data:
            return 404, {"error": "Key not found", "key": key}
        if method == "GET":
            return 200, {"key": key, "value": self.data[key], "nodeRole": self.role}

        if method == "PUT":
            self.data[key] = value
        else:
            del self.data[key]
        # TODO (task 3): get this write to the followers.
        return 200, {"success": True, "key": key, "leaderId": plumbing.NODE_ID}


if __name__ == "__main__":
    plumbing.serve(Node())
