"""The console loses no work, and claims nothing that did not happen.

Alice works in the browser, while Bob writes at the worst moment, and responses are slow or lost.
"""

import contextlib
import json
import shlex

import pytest
from forwarder import Forwarder
from playwright.sync_api import expect
from support import LOGIN_REQUEST, answer, hold, log_in, lose_response, press_button, until
from test_keys import put_many, row, store, stored_bytes

pytestmark = pytest.mark.expects(LOGIN_REQUEST, "status of 404", "status of 412")
SAVE = "**/key/**?ack=*"


@pytest.fixture
def bob(team):
    return team.as_user("bob")


def visit(page, cluster, place):
    page.goto(f"{cluster.url}/#{place}")
    log_in(page, "alice", "rabbit")


def edit(page, bob, key, value="first"):
    """Opens a key that Bob has written, and returns its field."""
    bob.put(key, value)
    visit(page, bob, f"keys/{key}")
    expect(page.get_by_label("Value")).to_have_value(json.dumps(value))
    return page.get_by_label("Value")


def version(cluster, key):
    return cluster.ask("GET", f"/key/{key}")[1]["version"]


def count(cluster, prefix):
    return cluster.ask("GET", f"/v1/keys?prefix={prefix}&limit=1")[1]["count"]


def choose_file(page, content):
    file = {"name": "keys.json", "mimeType": "application/json", "buffer": json.dumps(content).encode()}
    page.get_by_label("File to import").set_input_files(file)


def preview_import(page, cluster, prefix, content):
    visit(page, cluster, f"keys?prefix={prefix}")
    expect(page.get_by_role("button", name="Import…")).to_be_visible()
    choose_file(page, content)
    return page.get_by_role("dialog")


def numbered(keys, value=1):
    return {f"k{number:05}": value for number in range(keys)}


def test_a_conflict_names_its_author_shows_the_difference_and_is_saved_anyway(page, bob):
    field = edit(page, bob, "conflict/a")
    field.fill('"mine"')
    revision = bob.put("conflict/a", "theirs")
    conflict = page.locator(".conflict")
    expect(conflict).to_contain_text("changed by bob")
    expect(conflict).to_contain_text(f"revision {revision}")
    expect(conflict.locator(".diff span")).to_have_text(['- "theirs"', '+ "mine"'])
    press_button(page, "Save")
    expect(page.get_by_text("This save has changed nothing")).to_be_visible()

    # Saving anyway overwrites only the value that the conflict has shown.
    held = hold(page, SAVE)
    press_button(page, "Save anyway")
    until(page, lambda: held)
    bob.put("conflict/a", "newer")
    held.release()
    expect(conflict.locator(".diff span")).to_have_text(['- "newer"', '+ "mine"'])
    assert bob.get("conflict/a") == "newer"

    press_button(page, "Save anyway")
    expect(page.get_by_text("Saved.")).to_be_visible()
    expect(conflict).to_be_hidden()
    assert bob.get("conflict/a") == "mine"


def test_a_conflict_in_many_places_hides_none(page, bob):
    text = "\n".join(f"line {number:02}" for number in range(1, 61))
    bob.put("conflict/many", text.encode())
    visit(page, bob, "keys/conflict/many")
    expect(page.get_by_label("Value")).to_have_value(text)
    page.get_by_label("Value").fill(text.replace("line 03", "mine"))
    bob.put("conflict/many", text.replace("0\n", "0 theirs\n").encode())
    press_button(page, "Save")
    expect(page.locator(".conflict")).to_contain_text("in 6 places")
    assert page.locator(".conflict .diff").evaluate("box => box.scrollHeight <= box.clientHeight")


def test_an_import_shows_first_what_it_overwrites(page, bob):
    bob.put("overwrite/z", 1)
    preview_import(page, bob, "overwrite/", numbered(30) | {"z": 2})
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("Overwritten: 1 key.")
    expect(dialog.locator(".diff > span").first).to_contain_text("~ overwrite/z")


def test_a_conflict_in_a_long_value_shows_both_changes_on_a_laptop(page, bob):
    text = "\n".join(f"line {number:02}" for number in range(1, 41))
    bob.put("conflict/long", text.encode())
    page.set_viewport_size({"width": 1366, "height": 650})
    visit(page, bob, "keys/conflict/long")
    expect(page.get_by_label("Value")).to_have_value(text)
    page.get_by_label("Value").fill(text.replace("line 03", "mine"))
    bob.put("conflict/long", text.replace("line 30", "theirs").encode())
    press_button(page, "Save")
    conflict = page.locator(".conflict")
    expect(conflict).to_contain_text("in 2 places")
    for line in ("+ mine", "- theirs", "+ line 30"):
        expect(conflict.get_by_text(line)).to_be_in_viewport(ratio=0.9)


@pytest.mark.parametrize("later", ["put", "del", "own"])
def test_saved_goes_with_the_value_that_was_saved(page, bob, later):
    key = f"outdated/{later}"
    edit(page, bob, key)
    store(page, "2")
    expect(page.locator(".saved")).to_have_text("Saved.")
    if later == "put":
        bob.put(key, 3)
    elif later == "del":
        bob.run("del", key)
    else:
        press_button(page, "Delete")
        answer(page, "Delete")
    expect(page.locator(".saved")).to_have_text("")


def test_a_save_that_is_overwritten_before_its_response_says_so(page, bob):
    field = edit(page, bob, "overtaken/a")
    held = hold(page, SAVE)
    store(page, "2")
    until(page, lambda: held)
    response = held[0].fetch()
    bob.put("overtaken/a", 3)
    held.release(response)
    expect(page.locator(".saved")).to_have_text("Saved, but the key has changed again since.")
    expect(field).to_have_value("3")


def test_a_draft_outlives_the_deletion_of_its_key(page, bob):
    bob.run("put", "gone/a", "1", "--ttl", "1h")
    visit(page, bob, "keys/gone/a")
    expect(page.get_by_label("Value")).to_have_value("1")
    page.get_by_label("Value").fill("2")
    bob.run("del", "gone/a")
    expect(page.locator(".conflict")).to_contain_text("deleted by bob")
    press_button(page, "Save anyway")
    expect(page.get_by_text("Saved.")).to_be_visible()
    assert bob.get("gone/a") == 2


@pytest.mark.parametrize("kept", [1, 2], ids=["theirs", "mine"])
def test_a_new_key_that_a_colleague_creates_first_is_a_conflict(page, bob, kept):
    key = f"both-{kept}/a"
    visit(page, bob, f"keys?prefix=both-{kept}/")
    press_button(page, "New key")
    page.get_by_label("Key", exact=True).fill(key)
    bob.put(key, 1)
    # A name is typed text, too.
    row(page, "a").click()
    answer(page, "Cancel")
    store(page, "2")
    expect(page.locator(".conflict")).to_contain_text("created by bob")
    expect(page.get_by_text("because the key exists already")).to_be_visible()
    if kept == 1:
        press_button(page, "Load the current value")
        answer(page, "Discard")
    else:
        press_button(page, "Save anyway")
    expect(page.get_by_role("heading", name=key)).to_be_visible()
    expect(row(page, "a")).to_have_attribute("aria-selected", "true")
    expect(page.get_by_label("Value")).to_have_value(str(kept))
    assert bob.get(key) == kept


@pytest.mark.parametrize(("button", "result"), [("Load the current value", "theirs"), ("Restore this version", "old")])
def test_typed_text_is_replaced_only_after_a_question(page, bob, button, result):
    key = f"asked/{result}"
    bob.put(key, "old")
    field = edit(page, bob, key)
    page.get_by_text("History: 2 versions").click()
    field.fill('"mine"')
    bob.put(key, "theirs")
    expect(page.locator(".conflict")).to_be_visible()

    press_button(page, button)
    answer(page, "Cancel")
    expect(field).to_have_value('"mine"')
    assert bob.get(key) == "theirs"
    press_button(page, button)
    answer(page, "Discard")
    expect(field).to_have_value(f'"{result}"')
    assert bob.get(key) == result


@pytest.mark.parametrize("is_alone", [True, False])
def test_text_that_is_typed_during_a_slow_save_stays(page, bob, is_alone):
    key = f"slow/{is_alone}"
    field = edit(page, bob, key)
    held = hold(page, SAVE)
    store(page, '"second"')
    until(page, lambda: held)
    response = held[0].fetch()
    field.fill('"third"')
    if not is_alone:
        bob.put(key, "theirs")
    held.release(response)
    expect(page.get_by_text("Saved, without what you have typed since.")).to_be_visible()
    expect(field).to_have_value('"third"')

    press_button(page, "Save")
    expect(page.get_by_text("Saved." if is_alone else "This save has changed nothing")).to_be_visible()
    assert bob.get(key) == ("third" if is_alone else "theirs")


def test_text_that_is_typed_while_a_new_key_is_saved_stays(page, bob):
    visit(page, bob, "keys")
    press_button(page, "New key")
    page.get_by_label("Key", exact=True).fill("young/a")
    held = hold(page, SAVE)
    store(page, "1")
    until(page, lambda: held)
    page.get_by_label("Value").fill("12")
    held.release()
    expect(page).to_have_url(f"{bob.url}/#keys/young%2Fa?prefix=")
    expect(page.get_by_text("Saved, without what you have typed since.")).to_be_visible()
    expect(page.get_by_label("Value")).to_have_value("12")


@pytest.mark.expects("net::ERR_FAILED")
def test_a_lost_save_that_has_happened_is_no_conflict(page, bob):
    edit(page, bob, "found/a")
    lose_response(page, SAVE)
    store(page, "2")
    expect(page.get_by_text("The key has this value now.")).to_be_visible()
    expect(page.locator(".conflict")).to_be_hidden()


@pytest.mark.expects("net::ERR_FAILED")
@pytest.mark.parametrize("ack", ["quorum", "leader"])
def test_a_save_builds_on_the_last_one_although_the_read_after_it_failed(page, bob, ack):
    key = f"unread/{ack}"
    field = edit(page, bob, key)
    if ack == "leader":
        # Only the response to such a write has no revision.
        page.get_by_text("Request options").click()
        page.get_by_label("Acknowledgement").select_option(ack)
        page.get_by_label("write only if nobody else").uncheck()
    page.route(f"**/key/{key}?consistency=*", lambda route: route.abort())
    field.fill('"second"')
    for times in (2, 3):
        with page.expect_response(SAVE):
            press_button(page, "Save")
        expect(page.get_by_text("Saved.")).to_be_visible()
        expect(field).to_have_value('"second"')
        assert (bob.get(key), version(bob, key)) == ("second", times)
    page.unroute(f"**/key/{key}?consistency=*")
    expect(page.get_by_text("written 3 times")).to_be_visible()
    expect(page.get_by_text("Cannot read the key again")).to_be_hidden()


@pytest.mark.expects("net::ERR_FAILED")
def test_a_time_to_live_stays_although_the_read_after_its_save_failed(page, bob):
    edit(page, bob, "unread/ttl")
    page.route("**/key/unread/ttl?consistency=*", lambda route: route.abort())
    page.get_by_role("combobox", name="Time to live").select_option("set it to")
    page.get_by_label("Seconds").fill("600")
    for times in (2, 3, 4):
        store(page, str(times))
        expect(page.get_by_text(f"written {times} times")).to_be_visible()
        expect(page.get_by_text("Saved.")).to_be_visible()
        assert bob.ask("GET", "/key/unread/ttl")[1]["lease"]


def test_several_changes_of_the_url_ask_once_and_lead_to_the_last(page, bob):
    bob.put("moved/c", "last")
    field = edit(page, bob, "moved/a")
    field.fill('"mine"')
    for name in "bc":
        change = "hash => new Promise((done) => { onhashchange = () => done(); location.hash = hash; })"
        page.evaluate(change, f"keys/moved/{name}")
    expect(page.locator("dialog")).to_have_count(1)
    answer(page, "Discard")
    expect(field).to_have_value('"last"')


def begin_to_restore(page, key):
    expect(page.get_by_role("heading", name=key)).to_be_visible()
    page.get_by_text("History: 2 versions").click()
    page.get_by_label("Value").fill('"mine"')
    press_button(page, "Restore this version")
    expect(page.get_by_role("dialog")).to_contain_text(f"{key} is not saved.")


def test_a_restore_spares_a_value_that_was_saved_behind_its_dialog(page, bob):
    bob.put("restored/a", "old")
    field = edit(page, bob, "restored/a")
    begin_to_restore(page, "restored/a")
    bob.put("restored/a", "theirs")
    expect(page.locator(".conflict")).to_be_visible()
    answer(page, "Discard")
    expect(page.get_by_text("This save has changed nothing")).to_be_visible()
    expect(field).to_have_value('"old"')
    expect(page.locator(".conflict .diff span")).to_have_text(['- "theirs"', '+ "old"'])
    assert bob.get("restored/a") == "theirs"
    press_button(page, "Save anyway")
    expect(page.get_by_text("Saved.")).to_be_visible()
    assert bob.get("restored/a") == "old"


@pytest.mark.parametrize("old", [b' {"a":1}\n', b"\xff\x00", b"long " * 5000], ids=["padded", "binary", "cut"])
def test_a_refused_restore_is_saved_anyway_with_its_exact_bytes(page, bob, old):
    key = f"refused/{len(old)}"
    bob.put(key, old)
    edit(page, bob, key)
    page.get_by_text("History: 2 versions").click()
    held = hold(page, SAVE)
    press_button(page, "Restore this version")
    until(page, lambda: held)
    bob.put(key, "theirs")
    held.release()
    expect(page.get_by_text("This save has changed nothing")).to_be_visible()
    press_button(page, "Save anyway")
    expect(page.get_by_text("Saved.")).to_be_visible()
    assert stored_bytes(bob, key) == old


def test_a_restore_never_writes_a_key_that_was_opened_behind_its_dialog(page, bob):
    # Both keys exist at the revision that is restored.
    field = edit(page, bob, "left/b")
    for value in ("old", "new"):
        bob.put("left/a", value)
    row(page, "a").click()
    begin_to_restore(page, "left/a")
    page.go_back()
    expect(page.locator("dialog")).to_have_count(2)
    press_button(page.locator("dialog").last, "Discard")
    expect(field).to_have_value('"first"')
    answer(page, "Discard")
    store(page, '"second"')
    until(page, lambda: bob.get("left/b") == "second")
    assert (version(bob, "left/a"), version(bob, "left/b")) == (2, 2)


def test_a_slow_save_and_a_double_click_each_send_one_request(page, bob):
    field = edit(page, bob, "twice/a")
    writes = []
    page.on("request", lambda request: request.method == "PUT" and writes.append(request.post_data))
    held = hold(page, SAVE)
    field.fill("1")
    field.press("Control+Enter")
    field.press("Control+Enter")
    until(page, lambda: held)
    held.release()
    expect(page.get_by_text("written 2 times")).to_be_visible()

    # This time, the member answers between the two clicks.
    field.fill("2")
    page.get_by_role("button", name="Save", exact=True).hover()
    for click in (1, 2):
        page.mouse.down(click_count=click)
        page.mouse.up(click_count=click)
        expect(page.get_by_text("Saved.")).to_be_visible()
    store(page, "3")
    until(page, lambda: bob.get("twice/a") == 3)
    assert writes == ["1", "2", "3"]


@pytest.mark.expects("net::ERR_FAILED", "status of 503")
def test_a_lost_save_may_have_happened_and_its_repetition_finds_out(page, bob):
    visit(page, bob, "keys")
    press_button(page, "New key")
    page.get_by_label("Key", exact=True).fill("lost/a")
    lose_response(page, SAVE)
    store(page, "1")
    expect(page.get_by_text("The key may have been saved: No answer")).to_be_visible()

    refusal = {"error": "No leader", "outcome": "not_applied"}
    page.route(SAVE, lambda route: route.fulfill(status=503, json=refusal), times=1)
    press_button(page, "Save")
    expect(page.get_by_text("The key may have been saved: No leader")).to_be_visible()
    press_button(page, "Save")
    expect(page.get_by_text("Saved.")).to_be_visible()
    assert version(bob, "lost/a") == 1


def test_a_save_that_the_browser_repeats_by_itself_is_no_conflict(page, team):
    responses = []

    def lose_the_first(request, _):
        if request.startswith(b"PUT"):
            responses.append(request)
            if len(responses) == 1:
                raise ConnectionResetError

    bob = team.as_user("bob")
    bob.put("repeated/a", 1)
    with contextlib.closing(Forwarder(team.port, on_response=lose_the_first)) as tunnel:
        visit(page, tunnel, "keys/repeated/a")
        expect(page.get_by_label("Value")).to_have_value("1")
        store(page, "2")
        expect(page.get_by_text("Saved.")).to_be_visible()
        page.goto("about:blank")
    assert len(responses) > 1
    assert version(bob, "repeated/a") == 2


def test_a_deletion_spares_a_value_that_its_dialog_has_not_shown(page, bob):
    field = edit(page, bob, "spared/a")
    press_button(page, "Delete")
    bob.put("spared/a", "theirs")
    # The editor follows the key behind the dialog.
    expect(field).to_have_value('"theirs"')
    answer(page, "Delete")
    expect(page.get_by_role("alert")).to_contain_text("Nothing was deleted. This key was changed by bob")
    assert bob.get("spared/a") == "theirs"


@pytest.mark.parametrize("name", ["000", "new"])
def test_delete_all_spares_a_folder_that_was_written_since_its_dialog(page, bob, name):
    prefix = f"all-{name}/"
    put_many(bob, prefix, 2)
    visit(page, bob, f"keys?prefix={prefix}")
    press_button(page, "Delete all…")
    expect(page.get_by_role("dialog")).to_contain_text("Delete 2 keys?")
    bob.put(prefix + name, "theirs")
    answer(page, "Delete 2 keys")
    expect(page.get_by_role("alert")).to_contain_text("Nothing was deleted")
    assert (bob.get(prefix + name), bob.get(f"{prefix}001")) == ("theirs", 1)

    answer(page, "Close")
    keys = count(bob, prefix)
    press_button(page, "Delete all…")
    expect(page.get_by_role("dialog")).to_be_visible()
    bob.put(prefix.replace("/", "0"), "just behind the folder")
    answer(page, f"Delete {keys} keys")
    expect(page.get_by_text(f"{keys} keys deleted.")).to_be_visible()
    assert (count(bob, prefix), count(bob, prefix[:-1])) == (0, 1)
    expect(page.locator(".changes .author").first).to_have_text("by alice")


@pytest.mark.expects("net::ERR_FAILED")
def test_delete_all_has_the_request_options_and_takes_effect_once(page, bob):
    put_many(bob, "once/", 2)
    visit(page, bob, "keys?prefix=once/")
    page.get_by_text("Request options").click()
    page.get_by_label("Acknowledgement").select_option("all")
    lose_response(page, "**/v1/keys?*since=*&ack=all&*")
    press_button(page, "Delete all…")
    answer(page, "Delete 2 keys")
    expect(page.get_by_role("alert")).to_contain_text("The folder may have been deleted")
    bob.put("once/later", 1)
    answer(page, "Delete 2 keys")
    expect(page.get_by_text("2 keys deleted.")).to_be_visible()
    assert (count(bob, "once/"), bob.get("once/later")) == (1, 1)


def test_an_import_is_one_revision_that_one_undo_takes_back(page, bob):
    bob.put("one/kept", 1)
    preview_import(page, bob, "one/", numbered(300))

    def write_first(route):
        bob.put("one/theirs", 1)
        route.continue_()

    page.route("**/v1/txn?*", write_first)
    answer(page, "Import 300 keys")
    expect(page.get_by_text("300 keys imported.")).to_be_visible()
    rows = bob.ask("GET", "/v1/keys?prefix=one/k0&limit=1000")[1]["keys"]
    assert (len(rows), len({row["revision"] for row in rows})) == (300, 1)

    entry = page.locator(".changes > ol > li", has_text="300 keys written")
    entry.get_by_role("button", name="Undo only this").click()
    answer(page, "Undo 300 keys")
    expect(page.get_by_text("300 of 300 keys reverted.")).to_be_visible()
    assert bob.run("ls", "one/").split() == ["one/kept", "1", "one/theirs", "1"]


def test_an_import_writes_nothing_if_a_key_has_changed_since_its_preview(page, bob):
    dialog = preview_import(page, bob, "raced/", numbered(300))
    expect(dialog).to_contain_text("Import 300 keys")
    bob.put("raced/k00299", "theirs")
    answer(page, "Import 300 keys")
    expect(dialog).to_contain_text("Nothing was imported")
    assert (count(bob, "raced/"), bob.get("raced/k00299")) == (1, "theirs")


@pytest.mark.expects("net::ERR_FAILED", "status of 422")
def test_the_largest_import_may_have_happened_after_a_lost_response(page, bob):
    dialog = preview_import(page, bob, "largest/", numbered(10_000))
    expect(dialog).to_contain_text("Import 10,000 keys")
    lose_response(page, "**/v1/txn?*")
    answer(page, "Import 10,000 keys")
    expect(dialog).to_contain_text("The file may have been imported")
    assert count(bob, "largest/") == 10_000
    answer(page, "Import 10,000 keys")
    expect(page.get_by_text("10,000 keys imported.")).to_be_visible()
    assert version(bob, "largest/k00000") == 1


@pytest.mark.parametrize(("keys", "size"), [(10_001, 1), (4, 790_000)], ids=["keys", "bytes"])
def test_a_file_that_does_not_fit_is_refused_with_a_command_that_imports_it(
    page, bob, tmp_path, monkeypatch, keys, size
):
    prefix, content = f"too large {keys}/", numbered(keys, "x" * size)
    dialog = preview_import(page, bob, prefix, content)
    expect(dialog).to_contain_text("too large for the console")
    expect(dialog).to_contain_text("up to 10,000 keys and 3 MiB")
    if size > 1:
        expect(dialog).to_contain_text("needs 4 keys and 3.1 MiB")
    assert bob.run("ls", prefix, "--count") == "0\n"

    program, *words = shlex.split(dialog.locator("code").inner_text())
    assert (program, words[0]) == ("bellwether", "import")
    (tmp_path / "keys.json").write_text(json.dumps(content))
    (tmp_path / "password").write_text("rabbit")
    monkeypatch.chdir(tmp_path)
    bob.as_user(None).run(*words, "--password-file", "password")
    assert bob.run("ls", prefix, "--count") == f"{keys}\n"


@pytest.mark.parametrize(
    ("before", "old", "new", "after"),
    [
        ("8080\n", "8080", "9090", "9090\n"),
        (' {"a":1,"b":[1,2]}\r\n', '"a": 1', '"a": "x, y"', ' {"a":"x, y","b":[1,2]}\r\n'),
        ('{"a": 1, "b": 2}', "2", "3", '{"a": 1, "b": 3}'),
        ('{\n\t"a" : 1\n}', "1", "2", '{\n\t"a" : 2\n}'),
        ("a\r\nb\nc\rd", "b", "x\ny", "a\r\nx\ny\nc\rd"),
    ],
    ids=["number", "compact", "spaced", "own layout", "line ends"],
)
def test_bytes_that_were_not_edited_stay(page, bob, request, before, old, new, after):
    key = f"bytes/{request.node.callspec.id.replace(' ', '-')}"
    bob.put(key, before.encode())
    visit(page, bob, f"keys/{key}")
    expect(page.get_by_text("written once")).to_be_visible()
    page.get_by_role("combobox", name="Time to live").select_option("set it to")
    page.get_by_label("Seconds").fill("2592000")
    press_button(page, "Save")
    expect(page.get_by_text("Deleted in 29 d, unless")).to_be_visible()
    assert stored_bytes(bob, key) == before.encode()

    store(page, page.get_by_label("Value").input_value().replace(old, new))
    expect(page.get_by_text("written 3 times")).to_be_visible()
    assert stored_bytes(bob, key) == after.encode()

    page.get_by_text("History: 3 versions").click()
    page.get_by_role("button", name="Restore this version").last.click()
    expect(page.get_by_text("written 4 times")).to_be_visible()
    assert stored_bytes(bob, key) == before.encode()
