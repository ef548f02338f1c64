"""Gateways such as APISIX pass revisions through lua-cjson, which writes 14 digits."""

import base64
import contextlib
import json
import os
import subprocess
from pathlib import Path

import httpx
import pytest
from launcher import Launcher
from programs import require

WATCH_AFTER = """
local cjson = require "cjson"
local revision = tonumber(cjson.decode(io.read("*a")).header.revision)
print(cjson.encode({create_request = {key = "aw==", start_revision = revision + 1}}))
"""


@pytest.fixture(autouse=True)
def lua() -> None:
    require("Lua", "lua5.1 -e 'require \"cjson\"' 2>&- || apt_install lua5.1 lua-cjson")


def put(url: str, value: str) -> str:
    body = {"key": "aw==", "value": base64.b64encode(value.encode()).decode()}
    return httpx.post(f"{url}/v3/kv/put", json=body).raise_for_status().text


def first_change_after(url: str, response: str) -> str:
    lua = subprocess.run(["lua5.1", "-e", WATCH_AFTER], input=response, capture_output=True, text=True, check=True)
    with httpx.stream("POST", f"{url}/v3/watch", content=lua.stdout) as watch:
        events = next(filter(None, (json.loads(line)["result"].get("events") for line in watch.iter_lines())))
    return base64.b64decode(events[0]["kv"]["value"]).decode()


def test_a_watch_is_exact_after_two_restores(tmp_path: Path) -> None:
    node = Launcher(os.environ["BELLWETHER"], tmp_path, names=["node-1"])
    url, backup = node.urls[1], tmp_path / "backup.db"
    for restores in range(3):
        if restores:
            (tmp_path / "node-1").rename(tmp_path / f"before-{restores}")
            flags = ["--node-id=node-1", f"--port={node.ports[1]}", f"--data-dir={tmp_path / 'node-1'}"]
            subprocess.run([node.program, "snapshot", "restore", backup, *flags], check=True)
        with contextlib.closing(node):
            node.start()
            for turn in range(20):
                seen = put(url, "seen")
                put(url, f"next {turn}")
                assert first_change_after(url, seen) == f"next {turn}"
            subprocess.run([node.program, "snapshot", "save", backup, "--endpoint", url], check=True)
