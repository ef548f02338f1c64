"""The page while authentication is on."""

import pytest
from playwright.sync_api import expect
from support import LOGIN_REQUEST, log_in

pytestmark = pytest.mark.expects(LOGIN_REQUEST)
LONG_USER = "x" * 200


@pytest.fixture(scope="module")
def secured(plain):
    """Root may do everything, bob may only read, and carol may only read one prefix."""
    plain.put("config/color", "green")
    plain.put("secret", "classified")
    plain.run("user", "add", LONG_USER, text="rabbit")
    plain.run("role", "add", "reader")
    plain.run("role", "grant-permission", "reader", "read", "", "--prefix", "--all")
    plain.run("user", "add", "bob", text="rabbit")
    plain.run("user", "grant-role", "bob", "reader")
    plain.run("role", "add", "configured")
    plain.run("role", "grant-permission", "configured", "read", "config/", "--prefix")
    plain.run("user", "add", "carol", text="rabbit")
    plain.run("user", "grant-role", "carol", "configured")
    plain.run("auth", "enable", text="change-me")
    yield plain
    plain.run("auth", "disable", "--user", "root", "--password-file", "-", text="change-me")


def is_denial(reply):
    return reply.status == 403 and "www-authenticate" not in reply.headers


def store(page, value):
    page.get_by_label("Value").fill(value)
    page.get_by_role("button", name="Save", exact=True).click()


@pytest.mark.expects("status of 400", "status of 403")
def test_a_reader_sees_no_button_that_would_be_refused(page, secured):
    page.goto(f"{secured.url}/#keys/config%2Fcolor")
    log_in(page, "bob", "wrong")
    expect(page.get_by_role("dialog")).to_contain_text("Login failed")
    log_in(page, "bob", "rabbit")
    expect(page.get_by_label("Value")).to_have_value('"green"')
    expect(page.get_by_text("You may only read this key")).to_be_visible()
    expect(page.get_by_label("Value")).not_to_be_editable()
    for name in ["Save", "Delete", "New key", "Import…"]:
        expect(page.get_by_role("button", name=name, exact=True)).to_have_count(0)
    expect(page.get_by_role("button", name="Export")).to_be_visible()
    page.get_by_role("link", name="Operate").click()
    expect(page.get_by_role("row", name="node-1")).to_be_visible()
    for name in ["Remove…", "Add a member…", "Download a backup", "Add a user…"]:
        expect(page.get_by_role("button", name=name, exact=True)).to_have_count(0)


@pytest.mark.expects("status of 403")
def test_a_reader_of_one_prefix_begins_there_and_sees_no_button_for_other_keys(page, secured):
    page.goto(f"{secured.url}/#keys")
    log_in(page, "carol", "rabbit")
    expect(page.get_by_label("Prefix")).to_have_value("config/")
    expect(page.locator(".browser button:visible")).to_have_text(["config/", "Export"])
    expect(page.locator(".key-name")).to_have_text(["color"])
    page.get_by_label("Prefix").fill("")
    expect(page.get_by_text("Enter a prefix that your role may read")).to_be_visible()
    expect(page.locator(".browser button:visible")).to_have_text(["config/"])
    page.get_by_role("link", name="Operate").click()
    expect(page.get_by_role("row", name="node-1")).to_be_visible()
    expect(page.get_by_role("button", name="Calculate")).to_have_count(0)


def test_root_writes_and_sees_the_users(page, secured):
    page.goto(f"{secured.url}/#keys/config%2Fcolor")
    log_in(page, "root", "change-me")
    expect(page.get_by_label("Value")).to_have_value('"green"')
    store(page, '"blue"')
    expect(page.get_by_label("Replies")).to_contain_text("on the disk of")
    page.get_by_role("link", name="Operate").click()
    expect(page.get_by_text("Authentication is on.")).to_be_visible()
    expect(page.get_by_role("listitem").filter(has_text="bob")).to_be_visible()
    page.get_by_role("button", name="root: log out").click()
    expect(page.get_by_role("button", name="log out")).to_have_count(0)


def test_a_reader_gets_explanations_instead_of_denied_requests(page, secured):
    denied = []
    page.on("response", lambda reply: is_denial(reply) and denied.append(reply.url))
    page.goto(secured.url)
    log_in(page, "carol", "rabbit")
    expect(page.locator(".health .badge")).to_have_text("Healthy")
    expect(page.locator(".activity").get_by_text("Only users with the role root")).to_have_count(4)
    expect(page.get_by_text("Only users who may read the prefix locks/")).to_be_visible()
    page.get_by_role("link", name="Operate").click()
    expect(page.get_by_text("No leases.")).to_be_visible()
    page.wait_for_timeout(1000)
    assert denied == []


def test_a_declined_login_is_not_asked_for_again(page, secured):
    page.goto(secured.url)
    page.get_by_role("dialog").get_by_role("button", name="Cancel").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Log in to see the cluster")
    asked = []
    page.on("request", lambda request: asked.append(request.url))
    page.wait_for_timeout(3000)
    assert asked == []
    page.get_by_role("button", name="Log in").click()
    log_in(page, "root", "change-me")
    expect(page.locator(".health .badge")).to_have_text("Healthy")


@pytest.mark.expects("status of 403")
@pytest.mark.parametrize("end", ["logout", "expiry"])
def test_the_next_user_sees_nothing_that_the_previous_one_has_read(page, secured, end):
    page.goto(f"{secured.url}/#keys/secret")
    log_in(page, "root", "change-me")
    expect(page.get_by_label("Value")).to_have_value('"classified"')
    if end == "logout":
        page.get_by_role("button", name="root: log out").click()
        expect(page.get_by_role("dialog")).to_be_visible()
        expect(page.get_by_text("classified")).to_have_count(0)
    else:
        page.evaluate("sessionStorage.setItem('bellwether.token', 'expired')")
        # Any request opens the dialog now, so it may already cover the button.
        page.get_by_text("Export", exact=True).dispatch_event("click")

    log_in(page, "carol", "rabbit")
    expect(page.get_by_text("Cannot read the key: Permission denied for user carol")).to_be_visible()
    expect(page.get_by_label("Value")).to_have_value("")


def test_a_long_user_name_leaves_the_logout_on_the_screen(page, secured):
    page.goto(secured.url)
    log_in(page, LONG_USER, "rabbit")
    expect(page.get_by_role("button", name="log out")).to_be_in_viewport(ratio=1)
