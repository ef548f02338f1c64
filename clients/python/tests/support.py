"""What the tests share: waiting, faults, and programs in other languages."""

import json
import os
import shutil
import socket
import subprocess
import threading
from contextlib import suppress
from pathlib import Path

import pytest
from testkit import eventually

ROOT = Path(__file__).parents[3]


def kill_leader(cluster, client):
    """Kills the leader, and starts it again when another one serves."""
    leader = leader_of(cluster)
    cluster.cli("node", "kill", leader)
    client.get("anything")
    cluster.cli("node", "start", leader)


def leader_of(cluster):
    def find():
        table = subprocess.run(
            [os.environ["BELLWETHER"], "status"],
            env=os.environ | cluster.env,
            check=False,
            capture_output=True,
            text=True,
        ).stdout
        return next((words[0] for words in map(str.split, table.splitlines()) if words[1:2] == ["leader"]), None)

    return eventually(find)


def fetch(command, directory):
    """Downloads a library, or skips the test."""
    if not shutil.which(command[0]):
        pytest.skip(f"{command[0]} is not installed")
    done = subprocess.run(command, cwd=directory, check=False, capture_output=True, text=True, timeout=300)
    if done.returncode:
        pytest.skip(f"{command[0]} cannot fetch the library: {done.stderr[-200:]}")


def build_go(directory, body):
    """Builds a program in which each assignment to `err` is checked."""
    for name in ("go.mod", "go.sum"):
        shutil.copy(ROOT / "bench/client" / name, directory)
    fetch(["go", "mod", "download"], directory)
    check = "\nif err != nil { panic(err) }"
    lines = [line + check * ("err =" in line or "err :=" in line) for line in body.splitlines()]
    imports = ["context", "fmt", "go.etcd.io/etcd/client/v3", "go.etcd.io/etcd/client/v3/concurrency"]
    # Go refuses an import that is not used.
    optional = ["time", "google.golang.org/grpc", "google.golang.org/grpc/backoff"]
    imports += [it for it in optional if it.rpartition("/")[2] + "." in body]
    head = ["package main", *(f"import {json.dumps(it)}" for it in imports), "func main() {", "ctx := context.TODO()"]
    (directory / "main.go").write_text("\n".join([*head, *lines, "}"]))
    subprocess.run(["go", "build", "-o", "program"], cwd=directory, env=os.environ | {"CGO_ENABLED": "0"}, check=True)
    return directory / "program"


class LossyProxy:
    """Passes everything on to a node, but swallows the responses to the next `losses` requests with this text.

    `before` runs before each request with the text is passed on, and `on_loss` before the client notices a loss.
    """

    def __init__(self, endpoint, text, losses, before=lambda: None, on_loss=lambda: None):
        self._before, self._on_loss = before, on_loss
        self.losses, self._text, self._port = losses, text, int(endpoint.rpartition(":")[2])
        self._server = socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"127.0.0.1:{self._server.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        while True:
            threading.Thread(target=self._serve, args=[self._server.accept()[0]], daemon=True).start()

    def _serve(self, client):
        node, is_doomed = socket.create_connection(("127.0.0.1", self._port)), threading.Event()

        def respond():
            with suppress(OSError):
                while (data := node.recv(65536)) and not is_doomed.is_set():
                    client.sendall(data)
                if is_doomed.is_set():
                    self._on_loss()
                client.shutdown(socket.SHUT_RDWR)

        threading.Thread(target=respond, daemon=True).start()
        with client, node, suppress(OSError):
            while data := client.recv(65536):
                if self._text in data:
                    self._before()
                if self._text in data and self.losses:
                    self.losses -= 1
                    is_doomed.set()
                node.sendall(data)
