"""A replicated key-value store on Raft, which passes all levels of `bellwether lab grade`.

It follows figure 2 of the paper "In Search of an Understandable Consensus Algorithm" (Ongaro and Ousterhout, 2014),
and the comments name its sections. It has no snapshots, no changes of the membership and no pre-vote, and it saves its
whole log at each change, so it is for reading and not for real data.
"""

import contextlib
import json
import os
import random
import socket
import threading
import time
import urllib.request
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import urlparse

Json = dict[str, Any]

NAME = os.environ.get("NODE_ID", "node-1")
PEERS = [url for url in os.environ.get("PEERS", "").split(",") if url]
STATE_FILE = Path(os.environ.get("DATA_DIR", ".")) / "state.json"
TIMEOUT = float(os.environ.get("TIMEOUT_SECONDS") or int(os.environ.get("GRADER_TIMEOUT_MS", "6000")) / 1000)
HEARTBEAT = TIMEOUT / 5
MAJORITY = (len(PEERS) + 1) // 2 + 1


def send(peer: str, path: str, message: Json) -> Json | None:
    """Returns the reply, unless the peer does not answer in time."""
    request = urllib.request.Request(peer + path, json.dumps(message).encode(), {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=3 * TIMEOUT) as response:
            reply: Json = json.load(response)
    except (OSError, HTTPException, ValueError):
        return None
    return reply


def spawn(function: Any, *arguments: Any) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()


class Node:
    """The lock guards all fields. It is never held while a message is under way."""

    def __init__(self) -> None:
        self.lock = threading.Condition()

        # These three survive a crash. The log begins with an entry that all nodes share, so real ones count from 1.
        saved = json.loads(STATE_FILE.read_text()) if STATE_FILE.exists() else {}
        self.term: int = saved.get("term", 0)
        self.voted_for: str | None = saved.get("voted_for")
        self.log: list[Json] = saved.get("log", [{"term": 0}])

        self.role = "follower"
        self.leader: str | None = None
        self.commit_index = 0
        self.data: Json = {}
        # For each applied entry: whether its key existed before it, and its value then.
        self.results: list[tuple[bool, Any]] = [(False, None)]
        self.votes: set[str] = set()
        self.next_index: dict[str, int] = {}
        self.match_index: dict[str, int] = {}
        self.restart_timer()

    def save(self) -> None:
        """A crash leaves either the old file or the new one."""
        unfinished = STATE_FILE.with_suffix(".new")
        with unfinished.open("w") as file:
            file.write(json.dumps({"term": self.term, "voted_for": self.voted_for, "log": self.log}))
            file.flush()
            os.fsync(file.fileno())
        unfinished.replace(STATE_FILE)

    def restart_timer(self) -> None:
        # The wait is random, so that one node usually wins before the next one asks (5.2).
        self.deadline = time.monotonic() + TIMEOUT * random.uniform(1, 2)

    def learn_term(self, term: int) -> None:
        """Every request and every reply has a term, and a later one ends whatever this node was doing (5.1)."""
        if term > self.term:
            if self.role == "leader":
                self.restart_timer()
            self.term, self.voted_for = term, None
            self.role, self.leader = "follower", None
            self.save()

    def run(self) -> None:
        while True:
            with self.lock:
                if self.role == "leader":
                    self.replicate()
                elif time.monotonic() >= self.deadline:
                    self.campaign()
                pause = HEARTBEAT if self.role == "leader" else min(HEARTBEAT, self.deadline - time.monotonic())
            time.sleep(max(pause, 0))

    # ---- Leader election (5.2)

    def campaign(self) -> None:
        self.term, self.voted_for = self.term + 1, NAME
        self.role, self.leader, self.votes = "candidate", None, set()
        self.save()
        self.restart_timer()

        request = {"term": self.term, "from": NAME, "last_term": self.log[-1]["term"], "last_index": len(self.log) - 1}
        for peer in PEERS:
            spawn(self.ask_for_vote, peer, request)
        self.count_vote(NAME)

    def ask_for_vote(self, peer: str, request: Json) -> None:
        if reply := send(peer, "/raft/vote", request):
            with self.lock:
                self.learn_term(reply["term"])
                if reply["granted"] and self.role == "candidate" and self.term == request["term"]:
                    self.count_vote(peer)

    def count_vote(self, voter: str) -> None:
        self.votes.add(voter)
        if len(self.votes) >= MAJORITY:
            print(f"[{NAME}] Became LEADER for term {self.term}")
            self.role, self.leader = "leader", NAME
            self.next_index = dict.fromkeys(PEERS, len(self.log))
            self.match_index = dict.fromkeys(PEERS, 0)
            self.replicate()

    def on_vote(self, request: Json) -> Json:
        self.learn_term(request["term"])
        is_free = self.voted_for in (None, request["from"])
        granted = request["term"] == self.term and is_free and self.is_up_to_date(request)
        if granted:
            self.voted_for = request["from"]
            self.save()
            self.restart_timer()
        return {"term": self.term, "granted": granted}

    def is_up_to_date(self, request: Json) -> bool:
        """A majority has each committed entry, so a candidate without one cannot win (5.4.1)."""
        return (request["last_term"], request["last_index"]) >= (self.log[-1]["term"], len(self.log) - 1)

    # ---- Log replication (5.3)

    def replicate(self) -> None:
        for peer in PEERS:
            self.send_entries(peer)

    def send_entries(self, peer: str) -> None:
        """Sends the entries that the peer may lack. Without any, the message is a heartbeat."""
        previous = self.next_index[peer] - 1
        request = {"term": self.term, "from": NAME, "prev_index": previous, "prev_term": self.log[previous]["term"]}
        spawn(self.await_reply, peer, request | {"commit": self.commit_index, "entries": self.log[previous + 1 :]})

    def await_reply(self, peer: str, request: Json) -> None:
        if not (reply := send(peer, "/raft/append", request)):
            return
        with self.lock:
            self.learn_term(reply["term"])
            if self.role != "leader" or self.term != request["term"]:
                return

            # The log may have grown since the request, so only the request tells what the peer has.
            if reply["success"]:
                self.match_index[peer] = max(self.match_index[peer], request["prev_index"] + len(request["entries"]))
                self.next_index[peer] = self.match_index[peer] + 1
                self.advance_commit()
            elif self.next_index[peer] == request["prev_index"] + 1:
                self.next_index[peer] = max(1, min(request["prev_index"], reply["length"]))
                self.send_entries(peer)

    def on_append(self, request: Json) -> Json:
        self.learn_term(request["term"])
        refusal = {"term": self.term, "success": False, "length": len(self.log)}
        if request["term"] < self.term:
            return refusal
        self.role, self.leader = "follower", request["from"]
        self.restart_timer()

        # If one entry is the same in two logs, so are all before it.
        previous = request["prev_index"]
        if previous >= len(self.log) or self.log[previous]["term"] != request["prev_term"]:
            return refusal

        # The request may be a late one, so only a conflict removes entries.
        for index, entry in enumerate(request["entries"], previous + 1):
            if index == len(self.log) or self.log[index]["term"] != entry["term"]:
                self.log[index:] = [entry]
        if request["entries"]:
            self.save()

        self.commit(min(request["commit"], previous + len(request["entries"])))
        return {"term": self.term, "success": True}

    def advance_commit(self) -> None:
        on_majority = sorted([len(self.log) - 1, *self.match_index.values()], reverse=True)[MAJORITY - 1]
        # An entry of an earlier term can still be overwritten, even if a majority has it (5.4.2, figure 8).
        if self.log[on_majority]["term"] == self.term:
            self.commit(on_majority)

    def commit(self, index: int) -> None:
        while self.commit_index < index:
            self.commit_index += 1
            self.apply(self.log[self.commit_index])
        self.lock.notify_all()

    def apply(self, entry: Json) -> None:
        method, key = entry.get("method"), entry.get("key", "")
        self.results.append((key in self.data, self.data.get(key)))
        if method == "PUT":
            self.data[key] = entry["value"]
        elif method == "DELETE":
            self.data.pop(key, None)

    # ---- Clients (8)

    def execute(self, command: Json) -> tuple[bool, Any] | None:
        """Appends a command, and returns its result. Without one, nobody knows yet whether it takes effect."""
        term, index = self.term, len(self.log)
        self.log.append({"term": term} | command)
        self.save()
        self.replicate()
        self.advance_commit()

        # A later leader may have committed another entry at this index.
        is_committed = self.lock.wait_for(lambda: self.commit_index >= index, 10 * TIMEOUT)
        return self.results[index] if is_committed and self.log[index]["term"] == term else None

    def on_key(self, method: str, key: str, value: Any, is_linearizable: bool) -> tuple[int, Json]:
        # This node may have been replaced without knowing it, so a read of the newest value goes through the log.
        result: tuple[bool, Any] | None
        if method == "GET" and not is_linearizable:
            result = key in self.data, self.data.get(key)
        elif self.role == "leader":
            result = self.execute({"method": method, "key": key, "value": value})
        else:
            return 503, {"error": "Not the leader", "currentRole": self.role, "leaderId": self.leader or "Unknown"}

        if result is None:
            return 504, {"error": "The outcome is unknown"}
        existed, old_value = result
        if method != "PUT" and not existed:
            return 404, {"error": "Key not found", "key": key}
        if method == "GET":
            return 200, {"key": key, "value": old_value, "nodeRole": self.role}
        return 200, {"success": True, "key": key, "leaderId": NAME}

    def on_request(self, method: str, target: str, body: Any) -> tuple[int, Json]:
        url = urlparse(target)
        if method == "POST" and url.path == "/raft/vote":
            return 200, self.on_vote(body)
        if method == "POST" and url.path == "/raft/append":
            return 200, self.on_append(body)
        if method == "GET" and url.path == "/status":
            return 200, {"nodeId": NAME, "role": self.role, "term": self.term, "leaderId": self.leader}
        if method != "POST" and url.path.startswith("/key/"):
            return self.on_key(method, url.path.removeprefix("/key/"), body, "consistency=linearizable" in url.query)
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
                status, reply = node.on_request(self.command, self.path, body)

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
    ThreadingHTTPServer.request_queue_size = 128
    # The server would look up its own name first, which takes half a minute on some Macs.
    socket.getfqdn = lambda name="": name
    server = ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", "4000"))), Handler)
    print(f"[{NAME}] Store Node listening on port {server.server_port}")
    spawn(node.run)
    server.serve_forever()
