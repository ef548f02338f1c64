"""The settings, the HTTP server and the messages between nodes. You need not change this file.

Only one of your functions runs at a time, so they need no locks. They must not sleep, or the whole node stops.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import sys
import threading
import time
import traceback
import urllib.request
from collections.abc import Callable
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import parse_qsl, unquote, urlparse

Json = dict[str, Any]

NODE_ID = os.environ.get("NODE_ID", "node-1")
PORT = int(os.environ.get("PORT", "4000"))
PEERS = [url for url in os.environ.get("PEERS", "").split(",") if url]
"""The URLs of the other nodes."""
DATA_DIR = Path(os.environ.get("DATA_DIR", "."))
"""A directory whose files survive a restart."""
TIMEOUT = int(os.environ.get("GRADER_TIMEOUT_MS", "1000")) / 1000
"""The shortest election timeout, in seconds."""

_turn = threading.Condition()


class Handlers(Protocol):
    def status(self) -> Json: ...
    def on_tick(self) -> None: ...
    def on_message(self, kind: str, message: Json) -> Json: ...
    def on_key(self, method: str, key: str, value: Any, query: dict[str, str]) -> tuple[int, Json]: ...


def now() -> float:
    """The time in seconds, on a clock that never jumps."""
    return time.monotonic()


def send(peer: str, kind: str, message: Json, on_reply: Callable[[Json], None] | None = None) -> None:
    """Sends a message to `on_message` of one of the PEERS, and returns at once.

    `on_reply` runs when the reply arrives, and never if the peer does not answer within 3 * TIMEOUT. Your node's role
    and term may have changed by then.
    """
    body = json.dumps(message).encode()

    def exchange() -> None:
        request = urllib.request.Request(f"{peer}/internal/{kind}", body, {"Content-Type": "application/json"})
        try:
            with urllib.request.urlopen(request, timeout=3 * TIMEOUT) as response:
                reply = json.load(response)
        except (OSError, HTTPException, ValueError):
            return
        if on_reply:
            _run(lambda: on_reply(reply))

    threading.Thread(target=exchange, daemon=True).start()


def wait_until(condition: Callable[[], bool], seconds: float) -> bool:
    """Lets your other functions run until the condition holds. Returns False if the time is over first.

    The level `raft` needs this in `on_key`, to wait for a majority.
    """
    return _turn.wait_for(condition, seconds)


def _run(function: Callable[[], Any]) -> Any:
    """Runs one of your functions. An exception ends the node, so that the grader shows it to you."""
    with _turn:
        try:
            result = function()
        except Exception:  # noqa: BLE001
            traceback.print_exc()
            sys.stdout.flush()
            os._exit(1)
        _turn.notify_all()
        return result


def _route(node: Handlers, method: str, target: str, body: Any) -> tuple[int, Json]:
    url = urlparse(target)
    if method == "GET" and url.path == "/status":
        return 200, node.status()
    if method == "POST" and url.path.startswith("/internal/"):
        return 200, node.on_message(url.path.removeprefix("/internal/"), body)
    if method != "POST" and url.path.startswith("/key/"):
        return node.on_key(method, unquote(url.path.removeprefix("/key/")), body, dict(parse_qsl(url.query)))
    return 404, {"error": "Not found"}


def serve(node: Handlers) -> None:
    """Runs the node for ever."""

    class Handler(BaseHTTPRequestHandler):
        def answer(self) -> None:
            text = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            try:
                body = json.loads(text) if self.command in ("PUT", "POST") else None
            except ValueError:
                status, reply = 400, json.dumps({"error": "Invalid JSON"})
            else:
                status, reply = _run(lambda: self.encoded(*_route(node, self.command, self.path, body)))

            # The caller may have given up.
            with contextlib.suppress(OSError):
                self.send_response(status)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(reply)))
                self.end_headers()
                self.wfile.write(reply.encode())

        do_GET = do_PUT = do_DELETE = do_POST = answer

        def encoded(self, status: int, reply: Json) -> tuple[int, str]:
            return status, json.dumps(reply)

        def log_message(self, format: str, *args: Any) -> None:
            """Heartbeats would fill the log."""

    ThreadingHTTPServer.request_queue_size = 128
    # The server would look up its own name first, which takes half a minute on some Macs.
    socket.getfqdn = lambda name="": name
    server = ThreadingHTTPServer(("127.0.0.1", PORT), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    print(f"[{NODE_ID}] Store Node listening on port {PORT}")
    while True:
        _run(node.on_tick)
        time.sleep(TIMEOUT / 50)
