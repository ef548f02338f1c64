"""A login lasts while its tab is open, and nothing of it stays once it has ended."""

import contextlib
import time

import pytest
from playwright.sync_api import expect
from support import LOGIN_REQUEST, Cluster, answer, hold, log_in, press_button, until
from test_work import choose_file

pytestmark = pytest.mark.expects(LOGIN_REQUEST, "status of 400")
TOKEN = "sessionStorage.getItem('bellwether.token')"
TOKEN_SECONDS = 15


def open_secret(page, team, user="alice"):
    team.put("vault/key", "classified")
    page.goto(f"{team.url}/#keys/vault/key")
    log_in(page, user, "rabbit")
    expect(page.get_by_label("Value")).to_have_value('"classified"')


def expect_nothing(page):
    expect(page.get_by_role("heading", level=1)).to_have_text("Log in to see the cluster")
    expect(page.locator("textarea")).to_have_count(0)
    assert [word for word in ("classified", "vault/", "bob") if word in page.content()] == []


def duplicate(page):
    """Like the browser's own command, this copies sessionStorage."""
    with page.expect_popup() as popup:
        page.evaluate("void open(location.href)")
    expect(popup.value.get_by_label("Value")).to_have_value('"classified"')
    return popup.value


def test_a_login_that_has_ended_shows_nothing_but_keeps_a_draft_for_its_user(page, team):
    team.add_user("dora", "root")
    open_secret(page, team, "dora")
    page.get_by_label("Value").fill('"classified draft"')
    page.get_by_role("link", name="Operate").click()
    page.get_by_role("listitem").filter(has_text="bob").get_by_role("button", name="Delete…").click()

    team.run("user", "passwd", "dora", text="hare")
    login = page.get_by_role("dialog", name="Log in")
    expect(login).to_contain_text("Your login has ended")
    expect_nothing(page)
    login.get_by_role("button", name="Cancel").click()
    page.get_by_role("link", name="Keys").click()
    expect_nothing(page)

    press_button(page, "Log in")
    log_in(page, "dora", "hare")
    expect(page.get_by_label("Value")).to_have_value('"classified draft"')
    press_button(page, "Save")
    expect(page.get_by_text("Saved.")).to_be_visible()
    assert team.get("vault/key") == "classified draft"


@pytest.mark.parametrize(("user", "value"), [("fay", "new"), ("gus", "classified")], ids=["dialog", "message"])
def test_a_response_after_the_end_of_a_login_shows_nothing(page, team, user, value):
    team.add_user(user, "root")
    open_secret(page, team, user)
    held = hold(page, "**/v1/txn?*")
    choose_file(page, {"key": value})
    until(page, lambda: held)
    response = held[0].fetch()
    team.run("user", "passwd", user, text="hare")
    expect(page.get_by_role("dialog", name="Log in")).to_be_visible()
    with page.expect_request_finished(lambda request: "/v1/txn" in request.url):
        held.release(response)

    answer(page, "Cancel")
    expect_nothing(page)
    assert page.locator("dialog, .note").all_inner_texts() == []


def test_a_logout_ends_the_login_of_every_tab(page, team):
    open_secret(page, team)
    other, away = duplicate(page), duplicate(page)
    # This tab keeps its sessionStorage, but hears of no logout.
    away.goto(f"{team.url}/livez")
    # This one refuses to reload, because of its draft.
    other.on("dialog", lambda dialog: dialog.dismiss())
    other.get_by_label("Value").press_sequentially("1")

    press_button(page, "alice: log out")
    away.goto(f"{team.url}/#keys/vault/key")
    for tab in (page, other, away):
        expect(tab.get_by_role("dialog", name="Log in")).to_be_visible()
        expect_nothing(tab)
        assert tab.evaluate(TOKEN) is None


def test_another_user_gets_a_new_page_although_a_draft_has_stopped_the_logout(page, team):
    open_secret(page, team)
    # Unlike `page`, this tab answers every question of the browser with Stay.
    tab = duplicate(page)
    tab.on("dialog", lambda dialog: dialog.dismiss())
    tab.get_by_label("Value").press_sequentially("1")
    press_button(tab, "alice: log out")
    log_in(tab, "bob", "rabbit")
    expect(tab.get_by_role("button", name="bob: log out")).to_be_visible()
    expect(tab.get_by_label("Value")).to_have_value('"classified"')


@pytest.mark.expects("net::ERR_", "status of 503")
def test_a_login_outlives_its_first_token_and_a_restart(page, tmp_path):
    with contextlib.closing(Cluster(tmp_path, "--", "--auth-token-ttl", str(TOKEN_SECONDS), nodes=1)) as own:
        own.put("a", 1)
        own.run("auth", "enable", text="change-me")
        page.goto(f"{own.url}/#keys/a")
        log_in(page, "root", "change-me")
        expect(page.get_by_label("Value")).to_have_value("1")
        expired_at = time.monotonic() + TOKEN_SECONDS
        until(page, lambda: time.monotonic() > expired_at)

        # A token that is new leaves the restart the most time.
        token = page.evaluate(TOKEN)
        until(page, lambda: page.evaluate(TOKEN) != token)
        own.node("kill", "node-1")
        own.node("start", "node-1")
        own.wait_until_whole()
        own.run("put", "a", "2", "--user", "root:change-me")
        expect(page.get_by_label("Value")).to_have_value("2")
        expect(page.get_by_role("button", name="root: log out")).to_be_visible()
        page.goto("about:blank")


def test_a_wrong_password_keeps_the_name(page, team):
    page.goto(team.url)
    log_in(page, "alice", "wrong")
    expect(page.get_by_role("alert")).to_have_text("Login failed: authentication failed, invalid user ID or password")
    expect(page.get_by_role("dialog").get_by_label("User")).to_have_value("alice")
    page.get_by_label("Password").fill("rabbit")
    answer(page, "Log in")
    expect(page.get_by_role("button", name="alice: log out")).to_be_visible()


def test_a_user_is_offered_each_folder_and_a_new_role_takes_effect(page, team):
    for folder in ("eu", "us"):
        team.put(f"{folder}/of-{folder}", 1)
        team.run("role", "add", folder)
        team.run("role", "grant-permission", folder, "read", f"{folder}/", "--prefix")
    team.add_user("erin", "eu", "us")
    page.goto(f"{team.url}/#keys")
    log_in(page, "erin", "rabbit")
    folders = page.get_by_role("navigation", name="Folders that you may read").get_by_role("button")
    expect(folders).to_have_text(["eu/", "us/"])
    expect(page.locator(".key-name")).to_have_text(["of-eu"])
    folders.last.click()
    expect(page.locator(".key-name")).to_have_text(["of-us"])

    page.get_by_role("link", name="Operate").click()
    expect(page.get_by_text("No leases.")).to_be_visible()
    expect(page.get_by_text("Users and roles")).to_be_hidden()
    team.run("user", "grant-role", "erin", "root")
    expect(page.get_by_text("Authentication is on.")).to_be_visible()


def test_root_is_not_offered_what_authentication_forbids(page, team):
    page.goto(f"{team.url}/#operate")
    log_in(page, "alice", "rabbit")
    root = page.get_by_role("listitem").filter(has_text="keeps the role root while authentication is on")
    expect(root.get_by_role("button", name="Password…")).to_be_visible()
    for name in ("Revoke the role root", "Delete…"):
        expect(root.get_by_role("button", name=name)).to_have_count(0)
    expect(page.get_by_role("button", name="Revoke the role root from bob")).to_be_visible()


def test_the_dialog_for_a_new_member_names_its_condition_and_shows_no_backticks(page, team):
    refusal = {"error": "refused", "hint": "run `bellwether doctor`"}
    page.route("**/v1/members?url=*", lambda route: route.fulfill(status=400, json=refusal))
    page.goto(f"{team.url}/#operate")
    log_in(page, "alice", "rabbit")
    press_button(page, "Add a member…")
    expect(page.get_by_role("dialog")).to_contain_text("removed before needs an empty data directory")
    answer(page, "Add", **{"URL of the new member": team.url})
    expect(page.get_by_role("alert")).to_contain_text('run "bellwether doctor"')
    assert "`" not in page.locator("body").text_content()
