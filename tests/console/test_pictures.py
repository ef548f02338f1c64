"""Makes the pictures of the documentation.

Usage: PICTURES=docs/pictures tests/pytest tests/console -k pictures
"""

import os
import re
import subprocess

import pytest
from playwright.sync_api import expect
from support import BELLWETHER, LOGIN_REQUEST, log_in

PLACE = os.environ.get("PICTURES")
pytestmark = pytest.mark.expects("net::ERR_")
SIZE = {"width": 1200, "height": 860}


def take(page, name):
    page.screenshot(path=f"{PLACE}/{name}.png")


def test_overview(page, plain):
    page.set_viewport_size({"width": 1366, "height": 768})
    with plain.queue_for_lock("nightly-report", "worker-1", "worker-2"):
        # The charts need some minutes of history.
        for kind, rate, seconds in [("put", 100, 60), ("put", 300, 50), ("get", 500, 50), ("put", 200, 70)]:
            plain.run("bench", kind, "--rate", str(rate), "--keys", "500", "--duration", f"{seconds}s")
        page.goto(plain.url)
        page.get_by_label("Time span").select_option(label="Last 5 minutes")
        page.wait_for_timeout(3000)
        take(page, "overview")


def test_cluster(page, plain):
    page.set_viewport_size(SIZE)
    page.goto(f"{plain.url}/#cluster")
    load = ["bench", "put", "--rate", "300", "--clients", "8", "--keys", "50", "--duration", "40s"]
    environment = {**os.environ, "BELLWETHER_ENDPOINT": f"http://127.0.0.1:{plain.port}"}
    bench = subprocess.Popen([BELLWETHER, *load], env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    page.wait_for_timeout(25_000)
    take(page, "cluster")
    bench.kill()


def test_partition(page, cluster):
    page.set_viewport_size(SIZE)
    page.goto(f"{cluster.url}/#lab")
    page.get_by_role("button", name=f"Isolate {cluster.leader()}").click()
    page.get_by_role("link", name="Cluster", exact=True).click()
    expect(page.get_by_role("heading", level=1)).to_have_text(re.compile("not all members follow$"))
    # The picture shows an election much slower than it happens.
    page.wait_for_timeout(10_000)
    take(page, "partition")


def test_violation(page, cluster):
    page.set_viewport_size({**SIZE, "height": 1250})
    page.goto(f"{cluster.url}/#lab")
    title = page.get_by_text("8. An acknowledged write is lost", exact=True)
    page.get_by_role("listitem").filter(has=title).get_by_role("button", name="Begin").click()
    for step in range(3):
        page.locator(".steps > li").nth(step).locator("button.primary").click()
    expect(page.locator(".bars .impossible")).to_be_visible()
    expect(page.locator(".question")).to_be_visible()
    page.locator(".bars").first.evaluate("bars => bars.closest('.panel').scrollIntoView(false)")
    take(page, "violation")


@pytest.mark.expects(LOGIN_REQUEST)
def test_changes(page, plain):
    for user in ("deploy", "ops"):
        plain.run("user", "add", user, text="rabbit")
        plain.run("user", "grant-role", user, "root")
    plain.run("auth", "enable", text="change-me")
    for user, *command in [
        ("deploy", "put", "shop/db", '{"host":"db.internal","pool":{"min":5,"max":50}}'),
        ("deploy", "put", "shop/currency", '"EUR"'),
        ("ops", "put", "shop/db", '{"host":"db.internal","pool":{"min":5,"max":5}}'),
        ("deploy", "put", "shop/banner", '"Winter sale"'),
    ]:
        plain.run(*command, "--user", f"{user}:rabbit")

    page.set_viewport_size({"width": 1366, "height": 600})
    page.goto(f"{plain.url}/#keys?prefix=shop/")
    log_in(page, "ops", "rabbit")
    expect(page.locator(".changes .author")).to_have_count(4)
    expect(page.get_by_text("Healthy", exact=True)).to_be_visible()
    take(page, "changes")
