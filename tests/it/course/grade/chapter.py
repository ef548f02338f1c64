"""A node that does what the course chapter asks, and nothing more.

The lowest name that answers leads, without votes. The leader sends all its data after each write, and a follower merges
it. It has one thread for requests, and knows only NODE_ID, PORT and PEERS.
"""

import contextlib
import json
import os
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer

NAME = os.environ["NODE_ID"]
PEERS = [url for url in os.environ["PEERS"].split(",") if url]
TIMEOUT = float(os.environ["TIMEOUT_SECONDS"])
status = {"node_id": NAME, "role": "follower", "term": 0, "leader_id": None}
data = {}
heard = time.time()


def ask_peers(path, message=None):
    for peer in PEERS:
        body = message and json.dumps(message).encode()
        with contextlib.suppress(OSError), urllib.request.urlopen(peer + path, body, timeout=1) as reply:
            yield json.load(reply)


def tell(entries):
    list(ask_peers("/internal", {"term": status["term"], "leader_id": NAME, "data": entries}))


def run():
    while True:
        time.sleep(TIMEOUT / 4)
        if status["role"] == "leader":
            tell({})
        elif time.time() - heard > TIMEOUT and all(NAME < peer["node_id"] for peer in ask_peers("/status")):
            status.update(role="leader", term=status["term"] + 1, leader_id=NAME)
            tell(data)


def answer(method, path, body):
    global heard
    key = path.removeprefix("/key/")
    if path == "/status":
        return 200, status
    if path == "/internal":
        if body["term"] >= status["term"]:
            heard = time.time()
            status.update(role="follower", term=body["term"], leader_id=body["leader_id"])
            data.update(body["data"])
        return 200, {}

    if method != "GET" and status["role"] != "leader":
        return 503, {"error": "Not the leader"}
    if method != "PUT" and key not in data:
        return 404, {"error": "Key not found"}
    if method == "GET":
        return 200, {"value": data[key]}
    if method == "PUT":
        data[key] = body
    else:
        del data[key]
    tell(data)
    return 200, {"success": True}


class Handler(BaseHTTPRequestHandler):
    def answer(self):
        try:
            body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "null")
        except ValueError:
            code, reply = 400, {"error": "Invalid JSON"}
        else:
            code, reply = answer(self.command, self.path, body)
        self.send_response(code)
        self.end_headers()
        self.wfile.write(json.dumps(reply).encode())

    do_GET = do_PUT = do_DELETE = do_POST = answer


threading.Thread(target=run, daemon=True).start()
HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
