"""A solution of the Python starter, as its README describes it.

Usage: node.py basic|raft [TASK...], where each TASK is the number of one to leave out.

Unlike the examples, it steps down after one timeout without a majority, and waits no longer than that for a write.
"""

import json
import random
import sys

import plumbing
from plumbing import NODE_ID, PEERS, TIMEOUT, now

MAJORITY = (len(PEERS) + 1) // 2 + 1
STATE_FILE = plumbing.DATA_DIR / "state.json"


def does(task):
    return str(task) not in sys.argv[2:]


class Elections:
    """What both levels share."""

    def __init__(self):
        self.role, self.term, self.leader_id, self.voted_for = "follower", 0, None, None
        self.data, self.answered = {}, {}
        self.heard = self.sent = now()
        self.restart_timer()

    def status(self):
        return {"nodeId": NODE_ID, "role": self.role, "term": self.term, "leaderId": self.leader_id}

    def restart_timer(self):
        self.deadline = now() + TIMEOUT * random.uniform(1, 2)

    def step_down(self):
        if self.role == "leader":
            self.restart_timer()
        self.role, self.leader_id = "follower", None

    def learn_term(self, term):
        if term > self.term:
            self.term, self.voted_for = term, None
            self.step_down()
            self.save()

    def on_tick(self):
        if self.role != "leader":
            if does(1) and now() > self.deadline:
                self.time_out()
        elif does(6) and 1 + sum(now() - at < TIMEOUT for at in self.answered.values()) < MAJORITY:
            self.step_down()
        elif now() - self.sent > TIMEOUT / 4:
            self.broadcast()

    def time_out(self):
        self.leader_id = None
        self.restart_timer()
        if does(9):
            self.poll("pre-vote", self.campaign)
        else:
            self.campaign()

    def campaign(self):
        self.role, self.term, self.voted_for = "candidate", self.term + 1, NODE_ID
        self.save()
        self.restart_timer()
        self.poll("vote", self.lead)

    def poll(self, kind, on_majority):
        term, votes = self.term, []

        def count(reply):
            self.learn_term(reply["term"])
            if reply["granted"] and self.leader_id is None and (self.term == term or not does(18)):
                votes.append(reply)
                if len(votes) == (MAJORITY if does(4) else len(PEERS) + 1):
                    on_majority()

        for peer in PEERS if does(2) else []:
            plumbing.send(peer, kind, {"term": term, "from": NODE_ID, "last": self.last()}, count)
        count({"term": term, "granted": True})

    def lead(self):
        self.role, self.leader_id = "leader", NODE_ID
        self.answered = dict.fromkeys(PEERS, now())
        self.broadcast()

    def broadcast(self, **fields):
        self.sent = now()
        for peer in PEERS:
            self.send(peer, {"term": self.term, "from": NODE_ID} | self.heartbeat(peer) | fields)

    def send(self, peer, request):
        def on_reply(reply):
            self.learn_term(reply["term"])
            if self.role == "leader" and (self.term == request["term"] or not does(18)):
                self.answered[peer] = now()
                self.on_reply(peer, request, reply)

        plumbing.send(peer, "heartbeat", request, on_reply)

    def on_message(self, kind, message):
        if kind == "pre-vote":
            misses_leader = self.role != "leader" and now() - self.heard > TIMEOUT
            return {"term": self.term, "granted": misses_leader and self.is_up_to_date(message["last"])}

        self.learn_term(message["term"])
        if kind == "vote":
            is_free = self.voted_for in (None, message["from"]) or not does(19)
            granted = message["term"] == self.term and is_free and self.is_up_to_date(message["last"])
            if granted:
                self.voted_for = message["from"]
                self.save()
                self.restart_timer()
            return {"term": self.term, "granted": granted}

        if message["term"] < self.term and does(17):
            return {"term": self.term, "success": False}
        self.role, self.leader_id, self.heard = "follower", message["from"], now()
        self.restart_timer()
        return {"term": self.term, "success": self.on_heartbeat(message)}

    def on_key(self, method, key, value, query):
        wants_newest = query.get("consistency") == "linearizable" and does(11)
        if (method != "GET" or wants_newest) and self.role != "leader":
            return 503, {"error": "Not the leader", "leaderId": self.leader_id}
        if method == "DELETE" and key not in self.data:
            return 404, {"error": "Key not found"}
        if (method != "GET" or (wants_newest and does(22))) and not self.execute([method, key, value]):
            return 504, {"error": "The outcome is unknown"}

        if method != "GET":
            return 200, {"success": True}
        if key not in self.data:
            return 404, {"error": "Key not found"}
        return 200, {"key": key, "value": self.data[key], "nodeRole": self.role}

    def apply(self, method, key, value):
        if method == "PUT":
            self.data[key] = value
        elif method == "DELETE":
            self.data.pop(key, None)


class Basic(Elections):
    """Tasks 1 to 9: each heartbeat has all data."""

    def __init__(self):
        super().__init__()
        self.version = [0, 0]
        self.copied_in = 0

    def save(self):
        """This level has no disk."""

    def on_reply(self, peer, request, reply):
        """No write waits for a follower."""

    def last(self):
        return self.version

    def is_up_to_date(self, version):
        return version >= self.version or not does(8)

    def heartbeat(self, peer):
        return {"version": self.version, "data": self.data} if does(5) else {}

    def on_heartbeat(self, message):
        if does(3) and "data" in message:
            is_newer = (message["term"], message["version"]) > (self.copied_in, self.version)
            if is_newer or not does(7):
                self.data, self.version, self.copied_in = message["data"], message["version"], message["term"]
        return True

    def execute(self, command):
        self.apply(*command)
        self.version = [self.term, self.version[1] + 1]
        self.broadcast(version=self.version, data=self.data)
        return True


class Raft(Elections):
    """Tasks 10 to 22. It has no no-op, which would make task 21 unnecessary."""

    def __init__(self):
        super().__init__()
        self.log, self.committed = [{"term": 0}], 0
        if does(10) and STATE_FILE.exists():
            self.log, self.term, self.voted_for = json.loads(STATE_FILE.read_text())
        if not does(20):
            self.term, self.voted_for = self.log[-1]["term"], None

    def save(self):
        unfinished = STATE_FILE.with_suffix(".new")
        unfinished.write_text(json.dumps([self.log, self.term, self.voted_for]))
        unfinished.replace(STATE_FILE)

    def last(self):
        return [self.log[-1]["term"] if does(13) else 0, len(self.log)]

    def is_up_to_date(self, last):
        return last >= self.last() or not does(12)

    def lead(self):
        self.next, self.matched = dict.fromkeys(PEERS, len(self.log)), dict.fromkeys(PEERS, 0)
        super().lead()

    def heartbeat(self, peer):
        first = self.next[peer]
        previous = {"prev_index": first - 1, "prev_term": self.log[first - 1]["term"]}
        return previous | {"entries": self.log[first:], "commit": self.committed}

    def on_heartbeat(self, message):
        previous, entries = message["prev_index"], message["entries"]
        if previous >= len(self.log) or (does(14) and self.log[previous]["term"] != message["prev_term"]):
            return False

        if not does(16):
            del self.log[previous + 1 :]
        for index, entry in enumerate(entries, previous + 1):
            if index == len(self.log) or (does(14) and self.log[index]["term"] != entry["term"]):
                self.log[index:] = [entry]
        if entries:
            self.save()
        self.commit(min(message["commit"], previous + len(entries)))
        return True

    def on_reply(self, peer, request, reply):
        if reply["success"]:
            last = request["prev_index"] + len(request["entries"]) if does(18) else len(self.log) - 1
            self.matched[peer] = max(self.matched[peer], last)
        self.next[peer] = self.matched[peer] + 1
        self.count_copies()

    def count_copies(self):
        index = sorted([len(self.log) - 1, *self.matched.values()])[-MAJORITY]
        if self.log[index]["term"] == self.term or not does(21):
            self.commit(index)

    def commit(self, index):
        while self.committed < index:
            self.committed += 1
            self.apply(*self.log[self.committed]["command"])

    def execute(self, command):
        term, index = self.term, len(self.log)
        self.log.append({"term": term, "command": command})
        self.save()
        self.broadcast()
        self.count_copies()

        is_committed = plumbing.wait_until(lambda: self.committed >= index, TIMEOUT)
        return is_committed and (self.log[index]["term"] == term or not does(15))


plumbing.serve({"basic": Basic, "raft": Raft}[sys.argv[1]]())
