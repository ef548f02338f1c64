"""The console shows every acknowledged write, or says that it may not."""

import re
from pathlib import Path

import pytest
from playwright.sync_api import expect
from support import SCREENSHOTS
from testkit import eventually

OWN_DATA = "This is its own data, which may be old."
LINEARIZABLE = re.compile("consistency=linearizable")
# The page gives a request up after 20 s.
SOONER_THAN_A_TIMEOUT_MS = 15_000


def isolate(cluster, name):
    """Returns the number of another node, once that one can write."""
    number = int(name[-1])
    others = [other for other in (1, 2, 3) if other != number]
    for other in others:
        rules = {"send": {"cut": True}, "receive": {"cut": True}}
        assert cluster.ask("PUT", f"/v1/lab/network/node-{other}", rules, node=number)[0] == 200
    return others[0]


def url_of(cluster, name):
    return f"http://localhost:{cluster.port + int(name[-1]) - 1}"


def warnings(page):
    return page.locator(".notice:visible", has_text=OWN_DATA)


def test_reads_are_linearizable_unless_the_user_chooses_otherwise(page, cluster):
    cluster.put("fresh/a", 1)
    levels = {}

    def note(request):
        if found := re.search(r"(/key/|/v1/keys|/v1/history).*consistency=(\w+)", request.url):
            levels.setdefault(found[1], set()).add(found[2])

    def all_ask_for(level):
        # Playwright delivers events only during one of its calls.
        return page.title() and levels == {route: {level} for route in ("/key/", "/v1/keys", "/v1/history")}

    page.on("request", note)
    page.goto(f"{cluster.url}/#keys/fresh/a")
    eventually(lambda: all_ask_for("linearizable"))
    options = page.locator("summary", has_text="Request options")
    expect(options).to_have_text("Request options")

    options.click()
    page.get_by_label("Consistency").select_option("local")
    expect(options).to_have_text("Request options local reads")
    eventually(lambda: page.title() and all("local" in asked for asked in levels.values()))


@pytest.mark.expects("status of 503", "status of 504")
def test_a_node_without_a_leader_shows_its_own_data_and_says_so(page, cluster):
    name = cluster.follower()
    cluster.put("cut/color", "red")
    page.goto(f"{url_of(cluster, name)}/#keys/cut/color")
    expect(page.get_by_label("Value")).to_have_value('"red"')
    expect(warnings(page)).to_have_count(0)

    other = isolate(cluster, name)
    assert cluster.ask("PUT", "/key/cut/color?forward=true", "blue", node=other)[0] == 200
    warning = f"{name} has no leader. {OWN_DATA}"
    expect(warnings(page)).to_have_text([warning] * 3)

    # A new page does not know of the outage at first, and must not wait for the answers to its first reads.
    held = []
    page.route(LINEARIZABLE, lambda route: held.append(route))
    page.reload()
    expect(warnings(page)).to_have_text([warning] * 3, timeout=SOONER_THAN_A_TIMEOUT_MS)
    assert held
    page.unroute(LINEARIZABLE)
    expect(page.get_by_label("Value")).to_have_value('"red"')
    expect(page.locator(".key-name")).to_have_text(["color"])
    expect(page.locator(".changes")).to_contain_text('created: "red"')
    page.screenshot(path=SCREENSHOTS / "leaderless-keys.png", full_page=True)

    asked = []
    page.on("request", lambda request: asked.append(request.url))
    page.get_by_label("Search names").fill("col")
    expect(page.locator(".browser")).to_contain_text("1 match")
    expect(page.locator(".browser")).to_contain_text(warning)
    assert [url for url in asked if "linearizable" in url] == []

    cluster.repair()
    expect(page.get_by_label("Value")).to_have_value('"blue"')
    expect(warnings(page)).to_have_count(0)


@pytest.mark.expects("status of 503", "status of 504")
def test_without_a_leader_the_locks_and_an_export_have_the_warning_and_nothing_is_deleted(page, cluster):
    name = cluster.follower()
    cluster.put("saved/a", 1)
    with cluster.queue_for_lock("nightly", "web-1"):
        page.goto(f"{url_of(cluster, name)}/#overview")
        locks = page.get_by_role("region", name="Locks")
        expect(locks).to_contain_text("nightly")
        isolate(cluster, name)
        expect(warnings(page)).to_have_text([f"{name} has no leader. {OWN_DATA}"])
        expect(locks).to_contain_text("nightly")
        page.screenshot(path=SCREENSHOTS / "leaderless-locks.png", full_page=True)

        page.goto(f"{url_of(cluster, name)}/#keys?prefix=saved/")
        with page.expect_download() as download:
            page.get_by_role("button", name="Export").click()
        assert Path(download.value.path()).read_text() == '{"key":"a","value":1}\n'
        expect(page.locator("#notes")).to_contain_text(OWN_DATA)
        page.get_by_role("button", name="Delete all").click()
        expect(page.locator("#notes")).to_contain_text("Cannot count the keys")

        cluster.repair()
        page.get_by_role("link", name="Overview").click()
        expect(locks).to_be_visible()
        expect(warnings(page)).to_have_count(0)


@pytest.mark.expects("status of 504")
def test_a_read_that_no_quorum_confirms_is_repeated(page, cluster):
    cluster.put("slow/a", 1)
    page.route(LINEARIZABLE, lambda route: route.fulfill(status=504, json={"error": "Timed out"}))
    page.goto(f"{cluster.url}/#keys/slow/a")
    expect(warnings(page)).to_have_text([f"node-1 cannot confirm this read. {OWN_DATA}"] * 3)
    expect(page.get_by_label("Value")).to_have_value("1")

    page.unroute(LINEARIZABLE)
    expect(warnings(page)).to_have_count(0)
