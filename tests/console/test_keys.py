"""The Keys screen: keys are found, read, written, compared and brought back."""

import base64
import datetime
import json
import pathlib
import re
import urllib.parse

import pytest
from playwright.sync_api import expect
from support import answer
from testkit import eventually


def open_key(page, cluster, key):
    page.goto(f"{cluster.url}/#keys/{key}")
    expect(page.get_by_role("heading", name=key, exact=True)).to_be_visible()


def store(page, value):
    page.get_by_label("Value").fill(value)
    page.get_by_role("button", name="Save", exact=True).click()


def reply(page):
    """The newest one."""
    return expect(page.get_by_label("Replies").locator("li").first)


def rows(page):
    return page.get_by_role("listbox").get_by_role("option")


def row(page, name):
    return rows(page).filter(has=page.get_by_text(name, exact=True))


def names(page):
    return page.locator(".key-name")


def press(page, *keys):
    for key in keys:
        page.keyboard.press(key)


def test_a_new_key_is_stored_and_read_from_another_member(page, cluster):
    page.goto(f"{cluster.url}/#keys")
    page.get_by_role("button", name="New key").click()
    page.get_by_label("Key", exact=True).fill("new/color")
    store(page, '"blue"')
    reply(page).to_contain_text("on the disk of")
    assert cluster.get("new/color") == "blue"
    expect(page.get_by_text("Saved.")).to_be_visible()
    page.get_by_text("Request options").click()
    page.get_by_role("combobox", name="Member").select_option(cluster.follower())
    page.get_by_role("button", name="New key").click()
    expect(page.get_by_label("Key", exact=True)).to_be_focused()
    row(page, "new/").click()
    row(page, "color").click()
    expect(page.get_by_label("Value")).to_have_value('"blue"')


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
    expect(page.get_by_text("This key does not exist.")).to_be_visible()
    expect(row(page, "old")).to_have_count(0)
    assert cluster.get("old") is None


@pytest.mark.expects("status of 503")
def test_a_follower_that_is_asked_alone_refuses_to_write(page, cluster):
    page.goto(f"{cluster.url}/#keys")
    page.get_by_text("Request options").click()
    page.get_by_role("combobox", name="Member").select_option(cluster.follower())
    page.get_by_label("do not forward writes").check()
    page.get_by_role("button", name="New key").click()
    page.get_by_label("Key", exact=True).fill("alone")
    store(page, "1")
    expect(page.get_by_text("The key was not saved: Not the leader")).to_be_visible()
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
    expect(page.get_by_text("unless a client renews its lease")).to_contain_text("in 9 min")
    store(page, '"Bob"')
    eventually(lambda: cluster.get("session") == "Bob")
    assert lease(cluster, "session") == before
    choice = page.get_by_role("combobox", name="Time to live")
    choice.select_option("set it to")
    page.get_by_label("Seconds").fill("9000")
    store(page, '"Bob"')
    expect(page.get_by_text("unless a client renews its lease")).to_contain_text("in 2 h")
    choice.select_option("remove it")
    store(page, '"Bob"')
    eventually(lambda: lease(cluster, "session") is None)
    expect(choice).to_have_value("none")


@pytest.mark.parametrize("is_registration", [False, True])
def test_a_restored_version_loses_a_ttl_but_no_lease_of_a_program(page, cluster, is_registration):
    key = f"hotfixed/{is_registration}"
    cluster.put(key, 1)
    holder = cluster.run("lease", "grant", "--ttl", "1h").strip()
    cluster.run("put", key, "2", *(["--lease", holder] if is_registration else ["--ttl", "1h"]))
    open_key(page, cluster, key)
    page.get_by_text("History: 2 versions").click()
    page.get_by_role("button", name="Restore this version").click()
    expect(page.get_by_text("Saved." if is_registration else "Saved, without a time to live.")).to_be_visible()
    assert (cluster.get(key), lease(cluster, key)) == (1, holder if is_registration else None)


def test_a_folder_is_exported_deleted_and_imported(page, cluster, tmp_path):
    cluster.put("folder/a", {"long": 12345678901234567890})
    cluster.put("folder/b/c", "text")
    cluster.put("folders", "stays")
    page.goto(f"{cluster.url}/#keys")
    row(page, "folder/").click()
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
    assert cluster.run("export", "folder/", "--output", "jsonl") == file.read_text()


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


LONG_NAMES = {
    "end": ["x" * 199 + end for end in "abc"],
    "middle": ["x" * 100 + middle + "x" * 99 for middle in "abc"],
    # The second and the fifth name differ from their neighbours in the same way.
    "twice": ["x" * 60 + first + "x" * 80 + second + "x" * 58 for first in "ab" for second in "abc"],
    "length": ["x" * length for length in (100, 199, 200, 201)],
    "emoji": ["x" + "🐑" * 50 + middle + "🐑" * 50 for middle in "🐐🐏"],
    "markup": ["<img src=x onerror=alert(1)>" * 7 + end for end in "ab"],
}


@pytest.mark.parametrize("kind", LONG_NAMES)
def test_long_names_stay_distinguishable(page, cluster, kind):
    keys = sorted(f"long-{kind}/{name}" for name in LONG_NAMES[kind])
    for key in keys:
        cluster.put(key, 1)
    page.goto(f"{cluster.url}/#keys?prefix=long-{kind}/")
    expect(names(page)).to_have_count(len(keys))
    shown = names(page).all_inner_texts()
    assert len(set(shown)) == len(keys)
    assert all(len(name) <= 60 and name.isprintable() for name in shown), shown
    assert names(page).evaluate_all("all => all.every(name => name.scrollWidth <= name.clientWidth)")
    rows(page).last.click()
    expect(page.get_by_role("heading", name=keys[-1], exact=True)).to_be_visible()
    expect(page.locator("img")).to_have_count(0)


def test_a_long_key_leaves_its_value_on_the_screen(page, cluster):
    key = f"tall/{'x' * 4000}"
    cluster.put(key, 1)
    open_key(page, cluster, key)
    expect(page.get_by_role("button", name="Save", exact=True)).to_be_in_viewport()


@pytest.mark.parametrize("character", ["\n", "\u202e"], ids=["newline", "right-to-left override"])
def test_control_characters_cannot_disguise_a_key(page, cluster, character):
    key, shown = f"disguised/a{character}b", f"a\\u{ord(character):04x}b"
    cluster.put(key, 1)
    page.goto(f"{cluster.url}/#keys?prefix=disguised/")
    row(page, shown).click()
    page.get_by_role("button", name="Delete", exact=True).click()
    expect(page.locator(".editor h2")).to_have_text(f"disguised/{shown}")
    expect(page.get_by_role("dialog")).to_contain_text(f"Delete disguised/{shown}?")


@pytest.mark.parametrize("key", [".", ".."])
def test_a_key_that_fits_into_no_path_is_explained(page, cluster, key):
    open_key(page, cluster, key)
    expect(page.get_by_text("Cannot read the key: a browser cannot put this name into a URL")).to_be_visible()
    store(page, "1")
    expect(page.get_by_text("The key was not saved: a browser cannot")).to_be_visible()


def test_a_folder_has_a_url(page, cluster):
    for key in ["site/eu/paris", "site/us/austin"]:
        cluster.put(key, key)
    page.goto(f"{cluster.url}/#keys")
    row(page, "site/").click()
    row(page, "eu/").click()
    expect(page).to_have_url(f"{cluster.url}/#keys?prefix=site/eu/")
    page.reload()
    row(page, "paris").click()
    expect(page).to_have_url(f"{cluster.url}/#keys/site%2Feu%2Fparis")
    page.get_by_label("Value").fill('"a draft"')
    page.get_by_role("button", name="site/", exact=True).click()
    page.get_by_label("flat list").check()
    expect(names(page)).to_have_text(["eu/paris", "us/austin"])
    expect(page.get_by_label("Value")).to_have_value('"a draft"')

    with page.expect_event("dialog"):
        page.reload()
    expect(names(page)).to_have_text(["eu/paris", "us/austin"])
    expect(page.get_by_label("Value")).to_have_value('"site/eu/paris"')
    for listed in [["eu/", "us/"], ["paris"], ["paris"], ["eu/", "us/"]]:
        page.go_back()
        expect(names(page)).to_have_text(listed)
    expect(page.get_by_role("heading", name="Recent changes")).to_be_in_viewport()
    page.go_forward()
    expect(names(page)).to_have_text(["paris"])
    expect(page.get_by_label("Prefix")).to_have_value("site/eu/")


def test_a_typed_prefix_is_one_entry_in_the_history(page, cluster):
    cluster.put("typed/a", 1)
    page.goto(f"{cluster.url}/#keys")
    for prefix in ["t", "typ", "typed/"]:
        page.get_by_label("Prefix").fill(prefix)
        expect(page).to_have_url(f"{cluster.url}/#keys?prefix={prefix}")
    page.go_back()
    expect(page).to_have_url(f"{cluster.url}/#keys")
    expect(page.get_by_label("Prefix")).to_have_value("")


@pytest.mark.parametrize("folder", ["a b+c", "100%", "?prefix=x&flat", "#", "..", "two\nlines", "<b>é"])
def test_any_name_survives_in_a_url(page, cluster, folder):
    key = f"odd/{folder}/key"
    cluster.put(key, "found")
    page.goto(f"{cluster.url}/#keys/{urllib.parse.quote(key, safe='')}")
    expect(page.get_by_label("Value")).to_have_value('"found"')
    page.get_by_role("button", name="New key").click()
    page.reload()
    expect(names(page)).to_have_text(["key"])


@pytest.mark.parametrize("key", ["hand/written", "hand/what?now", "hand/100%"])
def test_a_link_that_was_written_by_hand_opens_its_key(page, cluster, key):
    cluster.put(key, 1)
    open_key(page, cluster, key)
    expect(row(page, key.removeprefix("hand/"))).to_have_attribute("aria-selected", "true")


def test_expert_controls_are_folded_away_but_their_effects_are_not(page, cluster):
    cluster.put("expert", 1)
    open_key(page, cluster, "expert")
    for label in ["Member", "Consistency", "Acknowledgement", "do not forward", "If-Match", "Replies"]:
        expect(page.locator(".expert").get_by_label(label).first).to_be_hidden()
    options = page.locator("summary", has_text="Request options")
    options.click()
    page.get_by_label("Acknowledgement").select_option("all")
    page.get_by_label("If-Match").uncheck()
    options.click()
    expect(options).to_have_text("Request options ack=all · unconditional writes")

    page.get_by_label("Value").fill("3")
    cluster.put("expert", 2)
    store(page, "3")
    expect(page.get_by_text("Saved.")).to_be_visible()
    assert cluster.get("expert") == 3
    page.get_by_text("Recent requests").click()
    expect(page.get_by_text(re.compile("curl .*ack=all"))).to_be_visible()


@pytest.mark.expects("status of 504")
def test_a_write_without_a_response_is_not_called_a_failure(page, cluster):
    cluster.put("doubt", 1)
    open_key(page, cluster, "doubt")
    page.route("**/key/doubt?ack=*", lambda route: route.fulfill(status=504, json={"error": "T", "outcome": "unknown"}))
    store(page, "2")
    expect(page.get_by_text("The key may have been saved")).to_be_visible()


def put_many(cluster, folder, count):
    puts = [{"put": f"{folder}{number:03}", "value": number} for number in range(count)]
    assert cluster.ask("POST", "/v1/txn?forward=true", {"then": puts})[0] == 200


def test_the_list_is_one_tab_stop(page, cluster):
    put_many(cluster, "tabs/", 120)
    page.goto(f"{cluster.url}/#keys/tabs%2F050")
    expect(rows(page)).to_have_count(100)
    page.get_by_role("button", name="tabs/", exact=True).focus()
    press(page, "Tab")
    expect(row(page, "050")).to_be_focused()
    for key, name in [("ArrowDown", "051"), ("End", "099"), ("ArrowDown", "099"), ("PageUp", "089"), ("Home", "000")]:
        press(page, key)
        expect(row(page, name)).to_be_focused()
        expect(row(page, name)).to_be_in_viewport()
    # Next, and the four buttons of the folder.
    press(page, *["Tab"] * 6)
    expect(page.get_by_label("Value")).to_be_focused()

    page.get_by_role("button", name="Next").press("Enter")
    expect(row(page, "100")).to_be_focused()


# The page may look at the deleted key once more.
@pytest.mark.expects("status of 404")
def test_a_key_is_found_changed_and_deleted_with_the_keyboard(page, cluster):
    for key in ["board/a/x", "board/b/x", "board/b/y", "board/b/z"]:
        cluster.put(key, 1)
    page.goto(f"{cluster.url}/#keys")
    page.get_by_label("Prefix").fill("board/")
    walk = [("ArrowDown", "a/"), ("ArrowDown", "b/"), ("Enter", "x"), ("ArrowLeft", "b/"), ("ArrowRight", "x")]
    for key, name in [*walk, ("ArrowDown", "y")]:
        press(page, key)
        expect(row(page, name)).to_be_focused()

    press(page, "Enter")
    expect(page.get_by_label("Value")).to_be_focused()
    press(page, "Control+a", "2", "Control+Enter")
    expect(page.get_by_text("Saved.")).to_be_visible()
    assert cluster.get("board/b/y") == 2
    press(page, "Escape")
    expect(row(page, "y")).to_be_focused()

    page.get_by_role("button", name="Delete", exact=True).press("Enter")
    page.get_by_role("dialog").get_by_role("button", name="Delete").press("Enter")
    expect(row(page, "z")).to_be_focused()


def test_the_focus_stays_in_a_list_that_others_change(page, cluster):
    put_many(cluster, "live/", 4)
    page.goto(f"{cluster.url}/#keys?prefix=live/")
    row(page, "002").focus()
    for deleted, focused in [("000", "002"), ("002", "003"), ("003", "001")]:
        cluster.run("del", f"live/{deleted}")
        expect(row(page, deleted)).to_have_count(0)
        expect(row(page, focused)).to_be_focused()
    cluster.run("del", "live/001")
    expect(page.get_by_label("Prefix")).to_be_focused()


def stored_bytes(cluster, key):
    request = {"key": base64.b64encode(key.encode()).decode()}
    return base64.b64decode(cluster.ask("POST", "/v3/kv/range", request)[1]["kvs"][0]["value"])


def test_plain_text_is_created_and_keeps_its_bytes(page, cluster):
    page.goto(f"{cluster.url}/#keys")
    page.get_by_role("button", name="New key").click()
    page.get_by_label("Key", exact=True).fill("plain/new")
    page.get_by_label("Plain text").check()
    store(page, "Host(`a`)")
    expect(page.get_by_text("Saved.")).to_be_visible()
    assert stored_bytes(cluster, "plain/new") == b"Host(`a`)"

    for key, value in [("plain/lines", "a\r\nb\r"), ("plain/json", '{"a":1}')]:
        cluster.run("put", key, "--raw", value)
        open_key(page, cluster, key)
        page.get_by_role("button", name="Save", exact=True).click()
        expect(page.get_by_text("written 2 times")).to_be_visible()
        assert stored_bytes(cluster, key) == value.encode()


def test_an_unsaved_edit_is_not_dropped_without_a_question(page, cluster):
    cluster.put("unsaved/a", 1)
    cluster.put("unsaved/b", 2)
    open_key(page, cluster, "unsaved/a")
    page.get_by_label("Value").fill("7")
    row(page, "b").click()
    answer(page, "Cancel")
    page.get_by_role("link", name="Cluster", exact=True).click()
    page.get_by_role("link", name="Keys").click()
    expect(page.get_by_label("Value")).to_have_value("7")
    row(page, "b").click()
    answer(page, "Discard")
    expect(page.get_by_label("Value")).to_have_value("2")
    assert cluster.get("unsaved/a") == 1


def test_an_import_keeps_plain_text_and_makes_no_lock_or_ttl_permanent(page, cluster, tmp_path):
    cluster.run("put", "moved/rule", "--raw", "web")
    cluster.run("put", "moved/url", "--raw", "http://app:80")
    cluster.run("put", "moved/session", "1", "--ttl", "1h")
    holder = lease(cluster, "moved/session")
    cluster.run("put", f"moved/lock/{holder.lstrip('0')}", "1", "--lease", holder)
    page.goto(f"{cluster.url}/#keys?prefix=moved/")
    with page.expect_download() as download:
        page.get_by_role("button", name="Export").click()
    file = tmp_path / "moved.jsonl"
    download.value.save_as(file)
    assert cluster.run("export", "moved/", "--output", "jsonl") == file.read_text()

    cluster.run("lease", "revoke", holder)
    page.get_by_label("File to import").set_input_files(file)
    expect(page.get_by_text("Nothing to import.")).to_contain_text("with a lease: 1 key")
    edited = tmp_path / "edited.json"
    edited.write_text(cluster.run("export", "moved/").replace(":80", ":81"))
    page.get_by_label("File to import").set_input_files(edited)
    expect(page.get_by_role("dialog")).to_contain_text("http://app:81 (plain text)")
    answer(page, "Import 1 key")
    expect(page.get_by_text("1 key imported.")).to_be_visible()
    assert [stored_bytes(cluster, f"moved/{name}") for name in ("rule", "url")] == [b"web", b"http://app:81"]
    assert cluster.run("ls", "moved/", "--count") == "2\n"


def test_an_import_names_the_fields_that_it_erases(page, cluster, tmp_path):
    cluster.run("put", "partial/db", '{"host":"a","pool":{"idle":1,"max":2}}')
    file = tmp_path / "keys.json"
    file.write_text('{"db":{"pool":{"max":9}}}')
    page.goto(f"{cluster.url}/#keys?prefix=partial/")
    expect(page.get_by_label("Prefix")).to_have_value("partial/")
    page.get_by_label("File to import").set_input_files(file)
    expect(page.get_by_role("dialog")).to_contain_text("partial/db loses 2 fields: host, pool.idle.")


IMPORTS = pathlib.Path("tests/it/cli/data/imports.jsonl").read_text().splitlines()


@pytest.mark.parametrize("example", [json.loads(line) for line in IMPORTS], ids=lambda example: example["name"])
def test_an_import_does_what_the_command_line_does(page, cluster, tmp_path, example):
    prefix = f"imports/{example['name'].replace(' ', '-')}/"
    for name, value in example["stored"].items():
        cluster.run("put", prefix + name, "--raw", value)
    file = tmp_path / example.get("file", "keys.json")
    file.write_text(example["text"], encoding=example.get("encoding", "utf-8"))
    page.goto(f"{cluster.url}/#keys?prefix={prefix}")
    expect(page.get_by_label("Prefix")).to_have_value(prefix)

    if changes := example.get("changes", {}):
        page.get_by_label("File to import").set_input_files(file)
        answer(page, f"Import {len(changes)} key{'s' * (len(changes) > 1)}")
        expect(page.get_by_text("imported.")).to_be_visible()
    page.get_by_label("File to import").set_input_files(file)
    expect(page.get_by_text(example.get("refusal", "Nothing to import."))).to_be_visible()

    rows = cluster.ask("GET", f"/v1/keys?prefix={prefix}&consistency=linearizable")[1]["keys"]
    found = {row["key"]: stored_bytes(cluster, row["key"]).decode() for row in rows}
    assert found == {prefix + name: value for name, value in (example["stored"] | changes).items()}
