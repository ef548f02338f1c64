"""A folder is taken back to an earlier time."""

import base64
import datetime
import time
import zoneinfo

import pytest
from playwright.sync_api import expect
from testkit import eventually

HOSTILE = "<img src=x onerror=alert(1)>\n\x1b[2J"
ZONE = "America/New_York"


def preview(page, cluster, prefix, at):
    page.goto(f"{cluster.url}/#keys")
    page.get_by_label("Prefix").fill(prefix)
    page.get_by_role("button", name="Revert…").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Time or revision").fill(str(at))
    dialog.get_by_role("button", name="Preview").click()
    return dialog


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def test_a_folder_is_reverted_except_for_the_keys_that_are_named(page, cluster):
    lease = cluster.ask("POST", "/v3/lease/grant", {"TTL": 600})[1]["ID"]
    assert cluster.ask("POST", "/v3/kv/put", {"key": encoded("back/lock"), "lease": lease})[0] == 200
    for name in (HOSTILE, "color", "raced"):
        at = cluster.put(f"back/{name}", "old")
    cluster.run("del", "--prefix", "back/")
    assert cluster.ask("POST", "/v3/lease/revoke", {"ID": lease})[0] == 200
    for name in ("color", "new"):
        cluster.put(f"back/{name}", "new")

    dialog = preview(page, cluster, "back/", at)
    expect(dialog.locator(".diff span")).to_have_text(
        [
            '- back/new "new"',
            "! back/lock stays: its old lease has ended",
            r'+ back/<img src=x onerror=alert(1)>\u000a\u001b[2J "old"',
            '~ back/color "new" → "old"',
            '+ back/raced "old"',
        ]
    )
    cluster.put("back/raced", "theirs")
    dialog.get_by_role("button", name="Revert 4 keys").click()
    expect(dialog).to_contain_text("3 of 4 keys reverted.")
    expect(dialog).to_contain_text("back/raced stays: it was changed meanwhile")
    values = [cluster.get(f"back/{name}") for name in (HOSTILE, "color", "new", "raced", "lock")]
    assert values == ["old", "old", None, "theirs", None]


@pytest.mark.expects("status of 400", "status of 410")
def test_a_large_folder_is_reverted_to_a_local_time(page, cluster):
    page.context.new_cdp_session(page).send("Emulation.setTimezoneOverride", {"timezoneId": ZONE})
    lines = "".join(f'{{"key":"{number}","value":1}}\n' for number in range(10_200))
    cluster.run("import", "--format", "jsonl", "--prefix", "large/", text=lines)
    # The lab writes all the time, so a recorded time is exact only to a second.
    second = int(time.time()) + 1
    eventually(lambda: time.time() > second + 1)
    cluster.run("del", "--prefix", "large/")

    # The second time occurs twice in this zone.
    for refused, why in [("9 days ago", "the oldest available time is"), ("2025-11-02 01:30", "has no zone")]:
        preview(page, cluster, "large/", refused)
        expect(page.get_by_role("alert")).to_contain_text(why)
        expect(page.get_by_label("Time or revision")).to_have_value(refused)
        page.keyboard.press("Escape")
    local = datetime.datetime.fromtimestamp(second, zoneinfo.ZoneInfo(ZONE))
    dialog = preview(page, cluster, "large/", f"{local:%F %T}")
    expect(dialog).to_contain_text("too much for one transaction, and takes")
    expect(dialog).to_contain_text("and 10,000 more")
    dialog.get_by_role("button", name="Revert 10,200 keys").click()
    expect(page.get_by_text("10,200 of 10,200 keys reverted.")).to_be_visible()
    assert cluster.run("ls", "large/", "--count", "--linearizable") == "10200\n"
    cluster.run("del", "--prefix", "large/")


@pytest.mark.expects("net::ERR_FAILED")
def test_a_revert_that_stopped_goes_on_from_the_same_preview(page, cluster):
    at = cluster.put("again/taken", 1)
    cluster.run("del", "again/taken")
    clusters = []

    def lose_answer(route):
        if route.request.method != "POST" or clusters:
            return route.continue_()
        clusters.append(route.request.headers.get("x-bellwether-cluster"))
        route.fetch()
        return route.abort()

    page.route("**/v1/revert?*", lose_answer)
    dialog = preview(page, cluster, "again/", at)
    dialog.get_by_role("button", name="Revert 1 key").click()
    expect(dialog).to_contain_text("The change may have been reverted")
    cluster.run("del", "again/taken")
    dialog.get_by_role("button", name="Revert 1 key").click()
    expect(dialog).to_contain_text("again/taken stays: it was changed meanwhile")
    assert cluster.get("again/taken") is None
    assert clusters == [cluster.states()["node-1"]["clusterId"]]


def test_a_long_preview_counts_and_shows_its_deletions_first(page, cluster):
    lines = "".join(f'{{"key":"{number}","value":1}}\n' for number in range(250))
    cluster.run("import", "--format", "jsonl", "--prefix", "hides/", text=lines)
    at = cluster.put("hides/marker", 1)
    cluster.run("del", "--prefix", "hides/")
    cluster.put("hides/zzz", "later")

    dialog = preview(page, cluster, "hides/", at)
    expect(dialog).to_contain_text("251 to restore, 0 to change, 1 to delete")
    expect(dialog.locator(".diff span").first).to_have_text('- hides/zzz "later"')


def test_a_preview_shows_the_whole_difference_where_the_excerpts_leave_some_out(page, cluster):
    def rules(port, allow):
        return [{"port": port}, *({"name": f"unchanged rule {number}"} for number in range(20)), {"allow": allow}]

    cluster.put("whole/short", 1)
    at = cluster.put("whole/rules", rules(100, "office"))
    cluster.put("whole/short", 2)
    cluster.put("whole/rules", rules(200, "public"))
    dialog = preview(page, cluster, "whole/", at)
    expect(dialog).to_contain_text("(and more)")
    whole = dialog.locator(".diff .diff")
    expect(whole).to_have_count(1)
    expect(whole.locator(".removed")).to_have_text(['- "port": 200', '- "allow": "public"'])
    expect(whole.locator(".added")).to_have_text(['+ "port": 100', '+ "allow": "office"'])
