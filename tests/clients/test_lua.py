"""Gateways such as APISIX pass revisions through lua-cjson, which writes 14 digits."""

import base64
import contextlib
import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from testkit import eventually, free_ports

pytestmark = pytest.mark.skipif(not shutil.which("lua5.1"), reason="Lua is not installed")
WATCH_AFTER = """
local cjson = require "cjson"
local revision = tonumber(cjson.decode(io.read("*a")).header.revision)
print(cjson.encode({create_request = {key = "aw==", start_revision = revision + 1}}))
"""


@contextlib.contextmanager
def serving(flags: list[str], url: str) -> Iterator[None]:
    with subprocess.Popen([os.environ["BELLWETHER"], "serve", *flags]) as process:
        try:
            eventually(lambda: httpx.get(f"{url}/readyz").is_success, ignoring=(httpx.TransportError,))
            yield
        finally:
            process.terminate()


def put(url: str, value: str) -> str:
    body = {"key": "aw==", "value": base64.b64encode(value.encode()).decode()}
    return httpx.post(f"{url}/v3/kv/put", json=body).raise_for_status().text


def first_change_after(url: str, response: str) -> str:
    lua = subprocess.run(["lua5.1", "-e", WATCH_AFTER], input=response, capture_output=True, text=True, check=True)
    with httpx.stream("POST", f"{url}/v3/watch", content=lua.stdout) as watch:
        events = next(filter(None, (json.loads(line)["result"].get("events") for line in watch.iter_lines())))
    return base64.b64decode(events[0]["kv"]["value"]).decode()


def test_a_watch_is_exact_after_two_restores(tmp_path: Path) -> None:
    [port], backup = free_ports(1), tmp_path / "backup.db"
    url = f"http://127.0.0.1:{port}"
    for restores in range(3):
        flags = ["--node-id=node-1", "--listen=127.0.0.1", f"--port={port}", f"--data-dir={tmp_path / str(restores)}"]
        if restores:
            subprocess.run([os.environ["BELLWETHER"], "snapshot", "restore", backup, *flags], check=True)
        with serving(flags, url):
            for turn in range(20):
                seen = put(url, "seen")
                put(url, f"next {turn}")
                assert first_change_after(url, seen) == f"next {turn}"
            subprocess.run([os.environ["BELLWETHER"], "snapshot", "save", backup, "--endpoint", url], check=True)
