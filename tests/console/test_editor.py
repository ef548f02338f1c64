"""The editor of the Keys screen helps with mistakes, and causes none."""

import pytest
from playwright.sync_api import Page, expect
from support import Cluster, answer
from test_keys import open_key, put_many, row, store
from test_screens import PHONE

# Returns the texts, among all with one character inserted or replaced, about which the two parsers disagree.
DISAGREEMENTS = r"""async () => {
    const { findSyntaxError } = await import("./ui/keys/syntax.js");
    const { isJson } = await import("./ui/keys/text.js");
    const valid = String.raw` {"a": [1, -0.5e+3, true, null, {}, [ ]], "é🐑\n\u00e9": {"b": ""}} `;
    const texts = ["", "[".repeat(50000) + "]".repeat(50000), JSON.stringify("\n".repeat(500000))];
    for (let at = 0; at <= valid.length; at++) {
        for (const typed of ["", ...'{}[]:,"\\/ \t\n\u00a0\u007f0-+.eux']) {
            for (const end of [at, at + 1, Infinity]) texts.push(valid.slice(0, at) + typed + valid.slice(end));
        }
    }
    return texts.filter((text) => isJson(text) !== (findSyntaxError(text) === null));
}"""


@pytest.mark.parametrize(
    ("before", "after", "message"),
    [
        ('{\n  "port": 5433', ",\n}", "Line 2, column 15: trailing comma."),
        ('["🐑" ', "2]", "Line 1, column 6: expected a comma or ]."),
        ("", 'x{"port": 1}', "Line 1, column 1: expected a value."),
        ("[\n" + "1,\n" * 99, "True]", "Line 101, column 1: expected a value."),
    ],
    ids=["trailing comma", "missing comma", "before the object", "far down"],
)
def test_a_typo_gets_the_cursor(page: Page, cluster: Cluster, before: str, after: str, message: str) -> None:
    cluster.put("typo", {"port": 5432})
    open_key(page, cluster, "typo")
    store(page, before + after)
    expect(page.get_by_text(f"The key was not saved: this is not JSON. {message}", exact=True)).to_be_visible()
    expect(page.get_by_role("button", name="convert it")).to_have_count(0)
    page.keyboard.type("|")
    expect(page.get_by_label("Value")).to_have_value(f"{before}|{after}")
    assert cluster.get("typo") == {"port": 5432}


def test_the_editor_accepts_the_same_json_as_the_browser(page: Page, cluster: Cluster) -> None:
    page.goto(f"{cluster.url}/#keys")
    assert page.evaluate(DISAGREEMENTS) == []


def test_only_bare_words_are_offered_quotes(page: Page, cluster: Cluster) -> None:
    page.goto(f"{cluster.url}/#keys")
    page.get_by_role("button", name="New key").click()
    page.get_by_label("Value").fill('{"a": 1,}')
    expect(page.get_by_role("button", name="convert it")).to_have_count(0)
    page.get_by_label("Value").fill("Hello {name}")
    page.get_by_role("button", name="convert it").click()
    expect(page.get_by_label("Value")).to_have_value('"Hello {name}"')


def test_a_new_key_is_saved_in_the_open_folder(page: Page, cluster: Cluster) -> None:
    page.goto(f"{cluster.url}/#keys")
    page.get_by_label("Prefix").fill("inside/")
    page.get_by_role("button", name="New key").click()
    expect(page.get_by_label("Key", exact=True)).to_have_value("inside/")
    store(page, "")
    expect(page.get_by_text("Enter a name for the key.")).to_be_visible()
    for name in ["first", "second"]:
        page.get_by_role("button", name="New key").click()
        expect(page.get_by_label("Key", exact=True)).to_be_focused()
        page.keyboard.type(name)
        store(page, "1")
        expect(page.get_by_text("Saved.")).to_be_visible()
        assert cluster.get(f"inside/{name}") == 1


@pytest.mark.expects("status of 404")
@pytest.mark.parametrize("reloads", [False, True])
def test_a_deleted_key_is_restored_from_its_history(page: Page, cluster: Cluster, reloads: bool) -> None:
    key = f"regretted/{reloads}"
    cluster.put(key, {"a": 1})
    open_key(page, cluster, key)
    page.get_by_role("button", name="Delete", exact=True).click()
    answer(page, "Delete")
    expect(page.locator(".version-head b")).to_have_text(["Deleted", "Version 1"])
    if reloads:
        page.reload()
    page.get_by_role("button", name="Restore this version").click()
    expect(page.get_by_text("Saved.")).to_be_visible()
    assert cluster.get(key) == {"a": 1}

    with page.expect_response("**/v1/history/regretted/never?*"):
        open_key(page, cluster, "regretted/never")
    expect(page.locator(".history")).to_be_hidden()


def test_a_key_opens_on_the_screen_of_a_phone(page: Page, cluster: Cluster) -> None:
    put_many(cluster, "phone/", 120)
    page.set_viewport_size(PHONE)
    open_key(page, cluster, "phone/001")
    expect(page.get_by_label("Value")).to_be_in_viewport(ratio=1)
    page.evaluate("scrollTo(0, 0)")
    row(page, "002").click()
    expect(page.get_by_label("Value")).to_have_value("2")
    expect(page.get_by_label("Value")).to_be_in_viewport(ratio=1)
