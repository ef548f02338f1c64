"""The recent changes of a folder lead to their keys, and to an undo."""

import json
import re

import pytest
from playwright.sync_api import expect
from support import LOGIN_REQUEST, log_in
from testkit import eventually

HOSTILE = "<img src=x onerror=alert(1)>"


def fill(cluster, prefix, count):
    cluster.run(
        "import", "-", "--into", prefix, "--format", "json", text=json.dumps({f"k{n}": n for n in range(count)})
    )


def entries_of(page, cluster, prefix):
    page.goto(f"{cluster.url}/#keys?prefix={prefix}")
    page.get_by_role("button", name="Recent changes").click()
    return page.locator(".changes > ol > li")


@pytest.mark.expects("status of 404")
def test_two_changes_among_500_keys_are_found_and_undone(page, cluster):
    fill(cluster, "found/", 500)
    cluster.put(f"found/{HOSTILE}", {"port": 1, "same": 1})
    entries = entries_of(page, cluster, "found/")
    expect(entries.first).to_contain_text("created")

    cluster.put(f"found/{HOSTILE}", {"port": HOSTILE, "same": 1})
    cluster.run("del", "found/k77")
    for number in range(30):
        assert cluster.ask("PUT", "/key/found/alive?ttl=1h&forward=true", number)[0] == 200
    cluster.run("del", "found/alive")
    expect(entries.first).to_contain_text("found/k77 deleted")
    expect(entries.nth(1)).to_contain_text(f'found/{HOSTILE} port 1 → "{HOSTILE}"')
    page.get_by_label("hide keys with a time to live or a lease").uncheck()
    expect(entries.filter(has_text="found/alive")).to_have_count(20)
    page.get_by_label("hide keys with a time to live or a lease").check()

    entries.first.get_by_role("button", name="found/k77").click()
    expect(page.get_by_text("History of the deleted key")).to_be_in_viewport()
    expect(page.locator(".versions > li")).to_have_count(2)
    entries.nth(1).get_by_role("button", name="Revert to before this").click()
    expect(page.get_by_role("dialog")).to_contain_text("includes any keys with a time to live")
    page.get_by_role("dialog").get_by_role("button", name="Revert 2 keys").click()
    expect(entries.first).to_contain_text("found/k77 created: 77")
    assert cluster.get(f"found/{HOSTILE}") == {"port": 1, "same": 1}


def test_a_large_deletion_is_one_line_that_stays_open(page, cluster):
    fill(cluster, "mass/", 10_000)
    cluster.run("del", "--prefix", "mass/", "--yes")
    entries = entries_of(page, cluster, "mass/")
    entries.first.get_by_text("10,000 keys deleted").click()
    expect(entries.first.locator("li")).to_have_count(103)

    cluster.put("mass/new", 1)
    expect(page.get_by_role("button", name="Show newer changes")).to_be_visible()
    entries.first.get_by_role("button", name="Show more").click()
    expect(entries.first.locator("li")).to_have_count(203)
    page.get_by_role("button", name="Show newer changes").click()
    expect(entries.first).to_contain_text("mass/new")


def test_the_list_ends_where_the_history_is_compacted(page, cluster):
    revisions = [cluster.put("ends/a", number) for number in range(30)]
    cluster.run("compact", "--at", str(revisions[5]), "--yes")
    eventually(lambda: cluster.ask("GET", "/v1/history/ends/a")[1]["oldestRevision"] == revisions[5])
    entries = entries_of(page, cluster, "ends/")
    page.get_by_role("button", name="Show earlier changes").click()
    expect(entries).to_have_count(25)
    expect(page.get_by_role("button", name="Revert to before this")).to_have_count(24)
    expect(page.locator(".changes")).to_contain_text(f"compacted at revision {revisions[5]}")


def test_the_open_key_does_not_wait_for_the_list(page, cluster):
    cluster.put("waits/a", 0)
    page.goto(f"{cluster.url}/#keys/waits%2Fa")
    held = []
    page.route("**/v1/keys?*", lambda route: held.append(route))
    failed = []
    page.on("requestfailed", lambda request: "/v1/keys" in request.url and failed.append(request))
    for value in range(1, 4):
        cluster.put("waits/a", value)
        expect(page.get_by_label("Value")).to_have_value(str(value))
    assert held and not failed
    for route in held:
        route.continue_()


def test_a_key_at_the_top_is_reverted_without_those_that_begin_like_it(page, plain):
    for key, value in [("top", 1), ("top", 2), ("topics/a", 1)]:
        plain.put(key, value)
    entries_of(page, plain, "")
    undo = page.get_by_role("button", name="Revert only top to before this").first
    undo.hover()
    place = undo.bounding_box()
    plain.put("top2", 1)
    expect(page.get_by_role("button", name="Show newer changes")).to_be_visible()
    assert undo.bounding_box() == place

    undo.click()
    page.get_by_role("dialog").get_by_role("button", name="Revert 1 key").click()
    eventually(lambda: [plain.get(key) for key in ("top", "top2", "topics/a")] == [1, 1, 1])


def test_a_folder_opens_on_its_changes_with_old_and_new_values_apart(page, cluster):
    page.set_viewport_size({"width": 1366, "height": 650})
    page.context.new_cdp_session(page).send("Emulation.setTimezoneOverride", {"timezoneId": "America/St_Johns"})
    for size in (50, 5):
        cluster.put("opens/shop", {"db": {"host": "x" * 100, "pool": {"max": size}}})

    page.goto(f"{cluster.url}/#keys?prefix=opens/")
    entry = page.locator(".changes > ol > li").first
    expect(entry).to_be_in_viewport(ratio=1)
    expect(page.get_by_label("Value")).to_be_hidden()
    expect(entry).to_contain_text("db.pool.max 50 → 5")
    expect(entry.locator("del")).to_have_css("text-decoration-line", "line-through")
    expect(entry.locator("time")).to_have_text(re.compile(r"^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d-0[23]:30$"))


@pytest.mark.expects(LOGIN_REQUEST)
def test_a_third_user_sees_who_did_what_and_undoes_only_the_import(page, plain):
    for user in (HOSTILE, "editor", "third"):
        plain.run("user", "add", user, text="rabbit")
        plain.run("user", "grant-role", user, "root")
    plain.run("auth", "enable", text="change-me")
    try:
        file = json.dumps({f"k{n:03}": n for n in range(100)})
        plain.run("import", "-", "--into", "who/", "--user", f"{HOSTILE}:rabbit", text=file)
        for key in ("k000", "new", "other"):
            plain.run("put", f"who/{key}", "99", "--user", "editor:rabbit")

        page.goto(f"{plain.url}/#keys?prefix=who/")
        log_in(page, "third", "rabbit")
        entries = page.locator(".changes > ol > li")
        expect(entries.locator(".author")).to_have_text(["by editor"] * 3 + [f"by {HOSTILE}"])
        entries.nth(3).get_by_role("button", name="Undo only this").click()
        dialog = page.get_by_role("dialog")
        expect(dialog).to_contain_text("0 to restore, 0 to change, 99 to delete; 1 left out")
        expect(dialog).to_contain_text("who/k000 stays")
        dialog.get_by_role("button", name="Undo 99 keys").click()
        dialog.get_by_role("button", name="Close").click()
        expect(entries.first).to_contain_text("by third")

        entries.filter(has_text="who/new").get_by_role("button", name="Undo only this").click()
        dialog.get_by_role("button", name="Undo 1 key").click()
        expect(entries.first).to_contain_text("who/new deleted")
        assert plain.run("ls", "who/", "--linearizable", "--user", "editor:rabbit") == "who/k000  99\nwho/other  99\n"
    finally:
        plain.run("auth", "disable", "--user", "root:change-me")
