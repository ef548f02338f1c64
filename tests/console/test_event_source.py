"""A page that follows keys with the browser's own EventSource."""

import pytest
from playwright.sync_api import Page
from support import Cluster

FOLLOW = """() => {
  window.heard = [];
  const source = new EventSource("/v1/watch?key=followed&since=1&initial=true");
  source.addEventListener("error", (event) => event.data && heard.push(JSON.parse(event.data).code));
  source.addEventListener("key", (event) => heard.push(JSON.parse(event.data).value));
  source.addEventListener("change", (event) => heard.push(JSON.parse(event.data).changes[0].value));
}"""


@pytest.mark.expects("favicon.ico")
def test_it_goes_on_after_a_refusal(page: Page, plain: Cluster) -> None:
    for value in (1, 2, 3):
        _, written = plain.ask("PUT", "/key/followed?forward=true&ack=all", value)
    assert plain.ask("POST", f"/v1/compact?revision={written['revision']}&forward=true")[0] == 200
    assert plain.ask("GET", "/key/followed?consistency=linearizable")[0] == 200

    page.goto(f"{plain.url}/status")
    page.evaluate(FOLLOW)
    page.wait_for_function("heard.includes(3)")
    plain.ask("PUT", "/key/followed?forward=true", 4)
    page.wait_for_function("heard.includes(4)")
    assert page.evaluate("heard") == ["compacted", 3, 4]
