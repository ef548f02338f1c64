"""The Operate screen: what operators do."""

import re

import pytest
from playwright.sync_api import expect
from testkit import eventually

# In the first page of each file that etcd's tools read, behind the page's own header.
BOLT_MAGIC = bytes.fromhex("edda0ced")


@pytest.fixture
def page(page, cluster):
    page.goto(f"{cluster.url}/#operate")
    expect(page.locator(".members tbody tr")).to_have_count(3)
    return page


def press(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def answer(page, button, **fields):
    """Fills the open dialog and presses its button."""
    dialog = page.get_by_role("dialog")
    for label, value in fields.items():
        dialog.get_by_label(label, exact=True).fill(value)
    dialog.get_by_role("button", name=button, exact=True).click()


def told(page, text):
    return expect(page.locator(".note", has_text=text)).to_be_visible()


def test_all_members_are_listed_with_their_versions(page, cluster):
    for member in cluster.ask("GET", "/v1/members")[1]["members"]:
        row = page.get_by_role("row", name=member["nodeId"])
        expect(row).to_contain_text(member["url"])
        expect(row).to_contain_text(member["version"])


def test_leadership_is_handed_over(page, cluster):
    transferee = cluster.follower()
    page.get_by_role("row", name=transferee).get_by_role("button", name="Make leader").click()
    answer(page, "Transfer")
    told(page, f"{transferee} leads.")
    expect(page.get_by_role("row", name=transferee)).to_contain_text("leader")


@pytest.mark.expects("net::ERR_")
def test_a_dead_member_is_not_offered_the_leadership(page, cluster):
    dead = next(name for name in ["node-2", "node-3"] if name != cluster.leader())
    row = page.get_by_role("row", name=dead)
    expect(row.get_by_role("button", name="Make leader")).to_be_visible()
    cluster.node("kill", dead)
    expect(row).to_contain_text("unreachable")
    expect(row.get_by_role("button", name="Make leader")).to_have_count(0)


def test_old_versions_are_gone_after_a_compaction(page, cluster):
    old = cluster.put("compacted", "before")
    new = cluster.put("compacted", "after")
    press(page, "Compact history…")
    answer(page, "Compact", **{"Up to revision": str(new)})
    told(page, f"The history before revision {new} was deleted.")
    assert cluster.ask("GET", f"/key/compacted?revision={old}")[0] == 410
    assert cluster.get("compacted") == "after"


def test_a_backup_is_downloaded(page, cluster, tmp_path):
    cluster.put("saved", True)
    with page.expect_download() as download:
        press(page, "Download a backup")
    assert re.fullmatch(r"bellwether-.+\.db", download.value.suggested_filename)
    file = tmp_path / "backup.db"
    download.value.save_as(file)
    assert file.read_bytes()[16:20] == BOLT_MAGIC
    cluster.run("snapshot", "status", str(file))


def test_a_user_gets_a_role_that_may_read(page, cluster):
    press(page, "Add a role…")
    answer(page, "Add", Name="reader")
    roles = page.get_by_role("listitem").filter(has_text="reader")
    roles.get_by_role("button", name="Grant a permission…").click()
    answer(page, "Grant", Key="config/")
    expect(roles).to_contain_text("read config/…")
    press(page, "Add a user…")
    answer(page, "Add", Name="alice", Password="rabbit-hole")
    user = page.get_by_role("listitem").filter(has_text="alice")
    user.get_by_role("button", name="Grant a role…").click()
    page.get_by_role("dialog").get_by_role("combobox", name="Role").select_option("reader")
    answer(page, "Grant")
    told(page, "Role reader granted to user alice.")
    assert cluster.ask("POST", "/v3/auth/user/get", {"name": "alice"})[1]["roles"] == ["reader"]


def test_room_is_added_up_by_prefix(page, cluster):
    cluster.put("app/db/url", "x" * 2000)
    cluster.put("app/name", "shop")
    press(page, "Calculate")
    expect(page.locator(".share", has_text="app/")).to_contain_text("2.0 KB, 2 keys")
    press(page, "app/")
    expect(page.locator(".share", has_text="app/db/")).to_contain_text("1 key")


def test_a_lease_is_ended_with_its_keys(page, cluster):
    lease = cluster.ask("POST", "/v3/lease/grant", {"TTL": 600})[1]["ID"]
    put = {"key": "bG9jaw==", "value": "MQ==", "lease": lease}
    assert cluster.ask("POST", "/v3/kv/put", put)[0] == 200
    press(page, "Refresh")
    page.get_by_role("listitem").filter(has_text="of 600 s left, lock").get_by_role("button").click()
    answer(page, "Revoke")
    told(page, "The lease was revoked.")
    eventually(lambda: cluster.get("lock") is None)


def test_only_an_active_alarm_is_named(page, cluster):
    panel = page.locator(".panel", has=page.get_by_role("heading", name="Alarms"))
    expect(panel).to_contain_text("No alarms.")
    expect(panel).not_to_contain_text(re.compile("NOSPACE|CORRUPT"))
    member = cluster.ask("POST", "/v3/maintenance/status", {})[1]["header"]["member_id"]
    alarm = {"action": "ACTIVATE", "memberID": member, "alarm": "NOSPACE"}
    assert cluster.ask("POST", "/v3/maintenance/alarm", alarm)[0] == 200
    press(page, "Refresh")
    expect(panel).to_contain_text(f"NOSPACE of member {member}: not enough free space")
    press(page, "Clear…")
    answer(page, "Clear")
    expect(panel).to_contain_text("No alarms.")
