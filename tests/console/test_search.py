"""Finding keys among many: by a part of their name, or page by page."""

import os
import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import Locator, Page, Route, expect
from support import LOGIN_REQUEST, Cluster, log_in
from test_keys import names, put_many, row, rows, store
from testkit import DEADLINE_SECONDS, eventually

FOLDERS, KEYS_PER_FOLDER, KEYS_PER_TXN = 40, 2500, 125
# Only a release build is held to the promised time.
SEARCH_SECONDS = 5 if "release" in os.environ["BELLWETHER"] else DEADLINE_SECONDS


@pytest.fixture(scope="module")
def large(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("large"), nodes=1)
    try:
        keys = [f"team-{folder:02}/Service-{key:04}" for folder in range(FOLDERS) for key in range(KEYS_PER_FOLDER)]
        for first in range(0, len(keys), KEYS_PER_TXN):
            puts = [{"put": key, "value": 1} for key in keys[first : first + KEYS_PER_TXN]]
            assert cluster.ask("POST", "/v1/txn", {"then": puts})[0] == 200
        yield cluster
    finally:
        cluster.stop()


def search(page: Page, text: str) -> None:
    page.get_by_label("Search names").fill(text)


def summary(page: Page) -> Locator:
    return page.locator(".pages p")


def test_a_search_finds_any_part_of_a_name_below_the_folder(page: Page, cluster: Cluster) -> None:
    for key in ["shop/eu/DataBase", "shop/base", "shop/workshop", "shops/base"]:
        cluster.put(key, "base")
    page.goto(f"{cluster.url}/#keys?prefix=shop/")
    for text, found in [("shop", ["workshop"]), ("shop/base", ["base"]), ("bASE", ["base", "eu/DataBase"])]:
        search(page, text)
        expect(names(page)).to_have_text(found)
    expect(page.get_by_role("button", name="Delete all…")).to_have_count(0)

    row(page, "eu/DataBase").click()
    page.reload()
    expect(page.get_by_label("Value")).to_have_value('"base"')
    expect(summary(page)).to_have_text("2 matches in 3 keys.")
    page.get_by_role("button", name="New key").click()
    page.get_by_label("Key", exact=True).fill("shop/rebase")
    store(page, "1")
    expect(summary(page)).to_have_text("3 matches in 4 keys.")
    search(page, "")
    expect(names(page)).to_have_text(["base", "eu/", "rebase", "workshop"])


def test_odd_characters_stay_text(page: Page, cluster: Cluster) -> None:
    texts = ["<img src=x onerror=alert(1)>", ".*", "[\\", "100%", "a+b c", "&flat&search=#", "école", "οδοσ", "🐑"]
    for text in texts:
        cluster.put(f"strange/x{text}x", 1)
    page.goto(f"{cluster.url}/#keys?prefix=strange/")
    for text in texts:
        search(page, text.upper())
        expect(names(page)).to_have_text([f"x{text}x"])
        page.reload()
        expect(page.get_by_label("Search names")).to_have_value(text.upper())
        expect(names(page)).to_have_text([f"x{text}x"])
        expect(page.locator("img")).to_have_count(0)


def test_100_000_keys_are_searched_in_time_while_the_page_takes_input(page: Page, large: Cluster) -> None:
    page.goto(f"{large.url}/#keys")
    expect(summary(page)).to_have_text("100,000 keys")
    page.get_by_role("button", name="New key").click()
    page.evaluate("""() => {
        window.blockedMs = [0];
        const note = (tasks) => blockedMs.push(...tasks.getEntries().map((task) => task.duration));
        new PerformanceObserver(note).observe({ type: "longtask" });
    }""")
    began = time.monotonic()
    search(page, "service")
    page.get_by_label("Value").press_sequentially("12345", delay=50)
    expect(summary(page)).to_have_text("100,000 matches in 100,000 keys. Showing the first 500.")
    seconds, blocked_ms = time.monotonic() - began, max(page.evaluate("blockedMs"))
    print(f"the search took {seconds:.1f} s, and blocked the page for at most {blocked_ms} ms")
    assert seconds < SEARCH_SECONDS and blocked_ms / 1000 < SEARCH_SECONDS / 10
    expect(page.get_by_label("Value")).to_have_value("12345")
    expect(rows(page)).to_have_count(500)


@pytest.mark.expects("status of 503")
def test_a_search_shows_its_progress_and_stops_when_the_text_changes(page: Page, large: Cluster) -> None:
    held: list[Route] = []
    page.route("**/v1/keys?*keys_only=true&start=*", lambda route: held.append(route))
    page.goto(f"{large.url}/#keys")
    for text, found in [("-0007", 4), ("-000", 40)]:
        search(page, text)
        expect(summary(page)).to_have_text(f"{found} matches in 10,000 of 100,000 keys…")
        expect(rows(page)).to_have_count(found)

    # Playwright delivers events only during one of its calls.
    eventually(lambda: page.title() and len(held) == 2)
    with page.expect_request_finished(lambda request: request == held[0].request):
        held[0].continue_()
    held[1].fulfill(status=503, json={"error": "Busy"})
    expect(summary(page)).to_contain_text("Cannot finish the search: Busy")
    expect(rows(page)).to_have_count(40)
    assert not any("team-07" in route.request.url for route in held)


@pytest.mark.expects(LOGIN_REQUEST)
def test_a_reader_of_one_prefix_searches_it(page: Page, large: Cluster) -> None:
    large.run("role", "add", "team")
    large.run("role", "grant-permission", "team", "read", "team-1", "--prefix")
    large.run("user", "add", "carol", text="rabbit")
    large.run("user", "grant-role", "carol", "team")
    large.run("auth", "enable", text="change-me")
    try:
        page.goto(f"{large.url}/#keys")
        log_in(page, "carol", "rabbit")
        expect(page.get_by_label("Prefix")).to_have_value("team-1")
        search(page, "2499")
        expect(summary(page)).to_have_text("10 matches in 25,000 keys.")
    finally:
        large.run("auth", "disable", "--user", "root:change-me")


def test_large_folders_share_a_page(page: Page, large: Cluster) -> None:
    page.goto(f"{large.url}/#keys")
    expect(page.locator(".keys small")).to_have_text(["2,500 keys"] * FOLDERS)
    expect(summary(page)).to_have_text("100,000 keys")
    expect(page.get_by_role("button", name="Next")).to_have_count(0)


def test_the_counts_hold_across_pages(page: Page, cluster: Cluster) -> None:
    for prefix, count in [("paged/a", 99), ("paged/b/", 120), ("paged/c", 5)]:
        put_many(cluster, prefix, count)
    page.goto(f"{cluster.url}/#keys?prefix=paged/")
    expect(row(page, "b/")).to_contain_text("120 keys")
    page.get_by_role("button", name="Next").click()
    expect(rows(page)).to_have_count(5)
    expect(summary(page)).to_have_text("224 keys")
