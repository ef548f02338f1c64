"""The console's own files."""

import pytest
from playwright.sync_api import expect

FILES = "performance.getEntriesByType('resource').filter((it) => it.name.includes('/ui/')).map((it) => it.toJSON())"


@pytest.mark.parametrize("path", ["/", "/ui/index.html"])
def test_files_are_compressed_and_then_cached(page, plain, path):
    def visit():
        page.goto("about:blank")
        page.goto(plain.url.rstrip("/") + path)
        expect(page.locator("#verdict")).to_be_visible()
        return page.evaluate(FILES)

    first, second = visit(), visit()
    assert 0 < sum(it["encodedBodySize"] for it in first) < sum(it["decodedBodySize"] for it in first) / 2
    assert len(second) == len(first)
    assert [it["name"] for it in second if it["transferSize"]] == []


def test_a_file_is_not_cached_under_the_hash_of_another_version(page, plain):
    response = page.request.get(plain.url.rstrip("/") + "/ui/main.js?v=0123456789abcdef")
    assert (response.status, response.headers["cache-control"]) == (200, "no-cache")


@pytest.mark.expects("status of 404")
def test_a_console_that_cannot_start_says_what_to_do(page, plain):
    advice = page.get_by_text("open the console at the address of one node")
    page.route("**/keys/keys.js*", lambda route: route.fulfill(status=404))
    page.goto(plain.url)
    expect(advice).to_be_visible()

    page.unroute("**/keys/keys.js*")
    page.reload()
    expect(advice).to_have_count(0)
