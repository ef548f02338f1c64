"""Names and values are anybody's: whatever they hold is shown as text, on every screen."""

import base64
import urllib.parse

import pytest
from playwright.sync_api import expect

HOSTILE = ["<script>alert(1)</script>", "<img src=x onerror=alert(1)>"]


@pytest.fixture
def poisoned(cluster):
    for text in HOSTILE:
        cluster.put(text, {text: "first"})
        cluster.put(text, {text: [text]})
        cluster.put(f"{text}/inside", text)
        lease = cluster.ask("POST", "/v3/lease/grant", {"TTL": 600})[1]["ID"]
        key = base64.b64encode(f"leased {text}".encode()).decode()
        assert cluster.ask("POST", "/v3/kv/put", {"key": key, "value": key, "lease": lease})[0] == 200
        assert cluster.ask("POST", "/v3/auth/role/add", {"name": text})[0] == 200
        assert cluster.ask("POST", "/v3/auth/user/add", {"name": text, "password": text})[0] == 200
    return cluster


def has_no_markup(page):
    """The page itself has two scripts and an import map, and no picture that is not drawn."""
    return page.locator("script").count() == 3 and page.locator("img").count() == 0


def test_hostile_names_and_values_stay_text(page, poisoned):
    for text in HOSTILE:
        page.goto(f"{poisoned.url}/#keys/{urllib.parse.quote(text, safe='')}")
        expect(page.get_by_role("heading", name=text, exact=True)).to_be_visible()
        page.get_by_text("History: 2 versions").click()
        expect(page.locator(".versions > li").first).to_contain_text(text)
        page.get_by_label("Prefix").fill("")
        page.get_by_label("flat list").check()
        expect(page.locator(".keys").get_by_text(text, exact=True)).to_be_visible()
        assert has_no_markup(page)
    page.goto(f"{poisoned.url}/#operate")
    page.get_by_role("button", name="Calculate").click()
    for text in HOSTILE:
        expect(page.locator(".share", has_text=text.split("/")[0]).first).to_be_visible()
        expect(page.get_by_role("listitem").filter(has_text=f"leased {text}")).to_be_visible()
        expect(page.get_by_role("listitem").get_by_text(text, exact=True)).to_have_count(2)
    assert has_no_markup(page)
