"""The page of `bellwether lab up`, with the example nodes."""

import os
import pathlib
import re
import shutil
import subprocess
import sys
import urllib.request

import pytest
from playwright.sync_api import expect
from support import BELLWETHER, SCREENSHOTS
from testkit import eventually, free_ports


@pytest.fixture
def url(tmp_path, example):
    ports = free_ports(4)
    shutil.copy(f"examples/{example}/node.py", tmp_path)
    command = [
        pathlib.Path(BELLWETHER).resolve(),
        "lab",
        "up",
        "--port",
        str(ports[0]),
        "--",
        sys.executable,
        "node.py",
    ]
    with subprocess.Popen(command, cwd=tmp_path, env=os.environ | {"TIMEOUT_SECONDS": "1"}) as lab:
        try:
            eventually(lambda: urllib.request.urlopen(f"http://127.0.0.1:{ports[3]}/state").read(), ignoring=(OSError,))
            yield f"http://localhost:{ports[3]}/"
        finally:
            lab.terminate()


@pytest.mark.parametrize("example", ["node", "raft"])
def test_an_idle_leader_sends_only_heartbeats(page, url):
    page.goto(url)
    rates = page.locator(".legend li")
    expect(rates.filter(has_text="heartbeat")).to_contain_text("/s")
    expect(rates.filter(has_text="log entries")).to_have_text("log entries")


@pytest.mark.parametrize("example", ["raft"])
def test_a_students_cluster_is_shown_and_broken(page, url):
    page.goto(url)
    leader = page.locator(".ring .node.leader .name")
    expect(leader).to_have_count(1)
    old = leader.text_content()

    page.get_by_label("Node", exact=True).select_option(old)
    page.get_by_label("Value").fill("<b>Alice</b>")
    page.get_by_role("button", name="Write").click()
    expect(page.locator("pre[role=status]")).to_have_text(re.compile("<b>Alice</b>.*acknowledged"))

    page.get_by_role("button", name="Pause the lists").click()
    paused = page.get_by_label("Messages", exact=True).text_content()
    page.get_by_role("listitem", name=old).get_by_role("button", name="Isolate").click()
    expect(page.locator(".links .cut")).to_have_count(4)
    expect(page.get_by_role("heading", level=1)).to_have_text(re.compile(r"leads term \d+, and node-\d leads term"))
    assert page.get_by_label("Messages", exact=True).text_content() == paused
    page.get_by_role("button", name="Continue the lists").click()
    expect(page.get_by_label("Messages", exact=True)).not_to_have_text(paused)
    expect(page.get_by_text("granted=true")).to_be_visible()

    page.get_by_role("listitem", name=old).get_by_role("button", name="Kill").click()
    expect(page.locator(".ring .node.away .name")).to_have_text(old)
    page.get_by_role("button", name="Heal everything").click()
    expect(page.locator(".ring .node.away, .links .cut")).to_have_count(0)
    page.screenshot(path=SCREENSHOTS / "student.png")
