"""A replicated key-value store that passes the basic level of `bellwether lab grade`.

It is as simple as that level allows. The data is in memory, and each heartbeat carries all of it, so a follower that
has missed anything is whole again after the next one. The leader answers a write before any follower has it, so a
failover can lose the last writes. Only the election is Raft's: random timeouts, pre-votes and votes.
"""

import contextlib
import json
import os
import random
import socket
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import urlparse

Json = dict[str, Any]

NAME = os.environ.get("NODE_ID", "node-1")
PEERS = [url for url in os.environ.get("PEERS", "").split(",") if url]
TIMEOUT = float(os.environ.get("TIMEOUT_SECONDS") or int(os.environ.get("GRADER_TIMEOUT_MS", "6000")) / 1000)
HEARTBEAT = TIMEOUT / 6


def is_majority(others: int) -> bool:
    """Whether this node and so many others are more than half of the cluster."""
    return (others + 1) * 2 > len(PEERS) + 1


def send(peer: str, path: str, message: Json) -> Json:
    """Returns the reply, which is empty if the peer does not answer in time."""
    request = urllib.request.Request(peer + path, json.dumps(message).encode(), {"Content-Type": "application/json"})
    with contextlib.suppress(OSError, HTTPException), urllib.request.urlopen(request, timeout=HEARTBEAT) as response:
        reply: Json = json.load(response)
        return reply
    return {}


class Node:
    """The lock guards all fields. It is never held while a message is under way."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.role, self.term = "follower", 0
        self.leader: str | None = None
        self.voted_for: str | None = None
        self.data: Json = {}
        # The term of the last write, and the number of all writes. A later term wins, however many writes it has.
        self.version = [0, 0]
        # The time of the last heartbeat from the leader, and on the leader the time of each peer's last answer.
        self.heard = 0.0
        self.answered: dict[str, float] = {}
        self.restart_timer()

    def restart_timer(self) -> None:
        # The wait is random, so that one node usually wins before the next one asks.
        self.deadline = time.monotonic() + TIMEOUT * random.uniform(1, 1.5)

    def follow(self, term: int, leader: str | None) -> None:
        if term > self.term:
            self.term, self.voted_for = term, None
        self.role, self.leader = "follower", leader

    # ---- Timers

    def run(self) -> None:
        while True:
            if self.role == "leader":
                self.lead()
                time.sleep(HEARTBEAT)
            elif time.monotonic() > self.deadline:
                self.campaign()
            else:
                time.sleep(HEARTBEAT / 20)

    def campaign(self) -> None:
        with self.lock:
            self.role, self.leader = "candidate", None
            self.restart_timer()
            request = {"term": self.term + 1, "candidate": NAME, "version": self.version}
        # A pre-vote changes no term, so a node that is only cut off does not depose the leader when it returns.
        if not self.wins("/internal/pre-vote", request):
            return

        with self.lock:
            if self.role != "candidate":
                return
            self.term, self.voted_for = self.term + 1, NAME
            request["term"] = self.term
        if not self.wins("/internal/vote", request):
            return

        with self.lock:
            if self.role == "candidate" and self.term == request["term"]:
                self.role, self.leader = "leader", NAME
                self.answered = dict.fromkeys(PEERS, time.monotonic())
                print(f"[{NAME}] Became LEADER for term {self.term}")

    def wins(self, path: str, request: Json) -> bool:
        with ThreadPoolExecutor() as pool:
            replies = list(pool.map(lambda peer: send(peer, path, request), PEERS))
        for reply in replies:
            self.learn_term(reply)
        return is_majority(sum(reply.get("granted", False) for reply in replies))

    def lead(self) -> None:
        with self.lock:
            # A leader that is cut off never hears of its successor, so it must give up by itself.
            if not is_majority(sum(time.monotonic() - at < TIMEOUT for at in self.answered.values())):
                print(f"[{NAME}] No majority answers: stepping down")
                self.follow(self.term, None)
                self.restart_timer()
            self.broadcast()

    def broadcast(self) -> None:
        """Sends the whole state to all followers, without waiting for them. The caller holds the lock."""
        message = {"term": self.term, "leader": NAME, "version": self.version, "data": dict(self.data)}
        for peer in PEERS if self.role == "leader" else []:
            threading.Thread(target=self.send_heartbeat, args=(peer, message), daemon=True).start()

    def send_heartbeat(self, peer: str, message: Json) -> None:
        reply = send(peer, "/internal/heartbeat", message)
        self.learn_term(reply)
        with self.lock:
            if reply:
                self.answered[peer] = time.monotonic()

    def learn_term(self, reply: Json) -> None:
        with self.lock:
            if reply.get("term", 0) > self.term:
                self.follow(reply["term"], None)
                self.restart_timer()

    # ---- Requests. The caller holds the lock.

    def on_heartbeat(self, message: Json) -> Json:
        if message["term"] >= self.term:
            is_new_leader = (message["term"], message["leader"]) != (self.term, self.leader)
            self.follow(message["term"], message["leader"])
            self.heard = time.monotonic()
            self.restart_timer()
            # Messages overtake each other, so an older state must not replace a newer one of the same leader.
            if is_new_leader or message["version"] > self.version:
                self.data, self.version = message["data"], message["version"]
        return {"term": self.term}

    def on_pre_vote(self, request: Json) -> Json:
        has_leader = self.role == "leader" or time.monotonic() - self.heard < TIMEOUT
        is_qualified = request["term"] > self.term and request["version"] >= self.version
        return {"term": self.term, "granted": is_qualified and not has_leader}

    def on_vote(self, request: Json) -> Json:
        if request["term"] > self.term:
            self.follow(request["term"], None)
        granted = request["term"] == self.term and self.voted_for is None and request["version"] >= self.version
        if granted:
            self.voted_for = request["candidate"]
            self.restart_timer()
        return {"term": self.term, "granted": granted}

    def on_key(self, method: str, key: str, value: Any) -> tuple[int, Json]:
        if method != "GET" and self.role != "leader":
            return 503, {"error": "Not the leader", "currentRole": self.role, "leaderId": self.leader or "Unknown"}
        if method != "PUT" and key not in self.data:
            return 404, {"error": "Key not found", "key": key}
        if method == "GET":
            return 200, {"key": key, "value": self.data[key], "nodeRole": self.role}

        if method == "PUT":
            self.data[key] = value
        else:
            del self.data[key]
        self.version = [self.term, self.version[1] + 1]
        self.broadcast()
        return 200, {"success": True, "key": key, "leaderId": NAME}

    def on_request(self, method: str, path: str, body: Any) -> tuple[int, Json]:
        internal = {"heartbeat": self.on_heartbeat, "pre-vote": self.on_pre_vote, "vote": self.on_vote}
        if method == "POST" and (handler := internal.get(path.removeprefix("/internal/"))):
            return 200, handler(body)
        if method == "GET" and path == "/status":
            return 200, {"nodeId": NAME, "role": self.role, "term": self.term, "leaderId": self.leader}
        if method != "POST" and path.startswith("/key/"):
            return self.on_key(method, path.removeprefix("/key/"), body)
        return 404, {"error": "Not found"}


node = Node()


class Handler(BaseHTTPRequestHandler):
    def answer(self) -> None:
        text = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        try:
            body = json.loads(text) if self.command in ("PUT", "POST") else None
        except ValueError:
            status, reply = 400, {"error": "Invalid JSON"}
        else:
            with node.lock:
                status, reply = node.on_request(self.command, urlparse(self.path).path, body)

        # The caller may have given up.
        with contextlib.suppress(OSError):
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(reply).encode())

    do_GET = do_PUT = do_DELETE = do_POST = answer

    def log_message(self, format: str, *args: Any) -> None:
        """Heartbeats would fill the log."""


if __name__ == "__main__":
    # The server would look up its own name first, which takes half a minute on some Macs.
    socket.getfqdn = lambda name="": name
    server = ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", "4000"))), Handler)
    print(f"[{NAME}] Store Node listening on port {server.server_port}")
    threading.Thread(target=node.run, daemon=True).start()
    server.serve_forever()
