"""The second screen: keys are read, written, compared and brought back."""

import base64
import datetime
import re

import pytest
from playwright.sync_api import expect
from support import eventually


def open_key(page, cluster, key):
    page.goto(f"{cluster.url}/#keys/{key}")
    expect(page.get_by_role("heading", name=key, exact=True)).to_be_visible()


def store(page, value):
    page.get_by_label("Value").fill(value)
    page.get_by_role("button", name="Save", exact=True).click()


def reply(page):
    """The newest one."""
    return expect(page.get_by_label("Replies").get_by_role("listitem").first)


def test_a_new_key_is_stored_and_read_from_another_member(page, cluster):
    page.goto(f"{cluster.url}/#keys")
    page.get_by_label("Key", exact=True).fill("new/color")
    store(page, '"blue"')
    reply(page).to_contain_text("on the disk of")
    assert cluster.get("new/color") == "blue"
    page.get_by_role("combobox", name="Member").select_option(cluster.follower())
    page.get_by_role("button", name="New key").click()
    page.get_by_role("button", name="new/").click()
    page.get_by_role("button", name="color").click()
    expect(page.get_by_label("Value")).to_have_value('"blue"')


@pytest.mark.expects("status of 412")
def test_a_write_does_not_undo_what_somebody_else_stored_meanwhile(page, cluster):
    cluster.put("conflict", "first")
    open_key(page, cluster, "conflict")
    expect(page.get_by_label("Value")).to_have_value('"first"')
    page.get_by_label("Value").fill('"mine"')
    theirs = cluster.put("conflict", "theirs")
    expect(page.get_by_text(f"The key has a newer revision: {theirs}.")).to_be_visible()
    expect(page.get_by_label("Value")).to_have_value('"mine"')
    store(page, '"mine"')
    reply(page).to_contain_text("412")
    assert cluster.get("conflict") == "theirs"
    page.get_by_role("button", name="Load the current value").click()
    expect(page.get_by_label("Value")).to_have_value('"theirs"')


def test_the_history_shows_differences_and_leads_back(page, cluster):
    cluster.put("limits", {"max": 10, "min": 1})
    cluster.put("limits", {"max": 12, "min": 1})
    open_key(page, cluster, "limits")
    page.get_by_text("History: 2 versions").click()
    newest = page.locator(".versions > li").first
    expect(newest.locator(".removed")).to_contain_text('"max": 10')
    expect(newest.locator(".added")).to_contain_text('"max": 12')
    expect(newest.get_by_role("time")).to_contain_text(str(datetime.datetime.now().year))
    page.get_by_role("button", name="Restore this version").click()
    expect(page.get_by_text("History: 3 versions")).to_be_visible()
    assert cluster.get("limits") == {"max": 10, "min": 1}


# The page may look at the key once more.
@pytest.mark.expects("status of 404")
def test_a_key_is_deleted_once_somebody_has_said_so(page, cluster):
    cluster.put("old", 1)
    open_key(page, cluster, "old")
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_role("dialog").get_by_role("button", name="Cancel").click()
    assert cluster.get("old") == 1
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    expect(page.get_by_role("heading", name="New key")).to_be_visible()
    expect(page.get_by_role("button", name=re.compile("^old"))).to_have_count(0)
    assert cluster.get("old") is None


@pytest.mark.expects("status of 503")
def test_a_follower_that_is_asked_alone_refuses_to_write(page, cluster):
    page.goto(f"{cluster.url}/#keys")
    page.get_by_role("combobox", name="Member").select_option(cluster.follower())
    page.get_by_label("do not forward writes").check()
    page.get_by_label("Key", exact=True).fill("alone")
    store(page, "1")
    reply(page).to_contain_text("Not the leader")
    reply(page).to_contain_text("outcome not applied")
    assert cluster.get("alone") is None
    page.get_by_label("do not forward writes").uncheck()
    store(page, "1")
    reply(page).to_contain_text("on the disk of")
    eventually(lambda: cluster.get("alone") == 1)


def lease(cluster, key):
    return cluster.ask("GET", f"/key/{key}?consistency=linearizable")[1].get("lease")


def test_a_time_to_live_stays_until_somebody_changes_it(page, cluster):
    cluster.ask("PUT", "/key/session?ttl=600s&forward=true", "Alice")
    before = lease(cluster, "session")
    open_key(page, cluster, "session")
    expect(page.get_by_text("unless a client renews its lease")).to_contain_text(re.compile("in 5.. seconds"))
    store(page, '"Bob"')
    eventually(lambda: cluster.get("session") == "Bob")
    assert lease(cluster, "session") == before
    choice = page.get_by_role("combobox", name="Time to live")
    choice.select_option("set it to")
    page.get_by_label("Seconds").fill("9000")
    store(page, '"Bob"')
    expect(page.get_by_text("unless a client renews its lease")).to_contain_text(re.compile("in 8,... seconds"))
    choice.select_option("remove it")
    store(page, '"Bob"')
    eventually(lambda: lease(cluster, "session") is None)
    expect(choice).to_have_value("none")


def answer(page, button):
    page.get_by_role("dialog").get_by_role("button", name=button, exact=True).click()


def test_a_folder_is_exported_deleted_and_imported(page, cluster, tmp_path):
    cluster.put("folder/a", {"long": 12345678901234567890})
    cluster.put("folder/b/c", "text")
    cluster.put("folders", "stays")
    page.goto(f"{cluster.url}/#keys")
    page.get_by_role("button", name="folder/").click()
    with page.expect_download() as download:
        page.get_by_role("button", name="Export").click()
    file = tmp_path / download.value.suggested_filename
    download.value.save_as(file)
    page.get_by_role("button", name="Delete all…").click()
    answer(page, "Delete 2 keys")
    expect(page.get_by_text("2 keys deleted.")).to_be_visible()
    assert (cluster.get("folder/a"), cluster.get("folders")) == (None, "stays")
    page.get_by_label("File to import").set_input_files(file)
    answer(page, "Import 2 keys")
    expect(page.get_by_text("2 keys imported.")).to_be_visible()
    assert (cluster.get("folder/a"), cluster.get("folder/b/c")) == ({"long": 12345678901234567890}, "text")
    # The program reads and writes the same file.
    assert cluster.run("export", "folder/", "--format", "jsonl") == file.read_text()


def test_the_list_shows_the_beginning_of_each_value(page, cluster):
    for name, value in [("long", "x" * 100_000), ("number", 12345678901234567890), ("sub/a", 1)]:
        cluster.put(f"listed/{name}", value)
    page.goto(f"{cluster.url}/#keys")
    page.get_by_label("Prefix").fill("listed/")
    expect(page.locator(".keys small")).to_have_text([f'"{"x" * 59}…', "12345678901234567890", "1 key"])


def test_a_folder_whose_name_fits_into_no_url_is_listed(page, cluster):
    folder = f"wide/{'é' * 12_000}/"
    for number in range(120):
        # Only etcd's API writes such long keys.
        key = base64.b64encode(f"{folder}{number}".encode()).decode()
        assert cluster.ask("POST", "/v3/kv/put", {"key": key, "value": "MQ=="})[0] == 200
    page.goto(f"{cluster.url}/#keys")
    page.get_by_label("Prefix").fill("wide/")
    expect(page.locator(".keys small")).to_have_text(["120 keys"])
    cluster.run("del", "--prefix", "wide/")
