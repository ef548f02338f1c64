"""A cluster that is no lab, and pages from elsewhere."""

import functools
import http.server
import threading

import pytest
from playwright.sync_api import expect


def test_nothing_offers_to_break_it(page, plain):
    page.goto(plain.url)
    expect(page.get_by_role("heading", level=1)).to_have_text("The cluster is healthy.")
    expect(page.get_by_role("navigation", name="Screens").get_by_role("link")).to_have_text(
        ["Overview", "Cluster", "Keys", "Operate"]
    )
    expect(page.get_by_label("Warning")).to_be_hidden()
    assert plain.ask("GET", "/v1/lab/nodes")[0] == 404


@pytest.fixture
def elsewhere(tmp_path):
    """The address of an empty page that has nothing to do with the cluster."""
    # Otherwise the browser asks for /favicon.ico, and reports the 404 whenever it arrives before the test ends.
    (tmp_path / "index.html").write_text('<link rel="icon" href="data:,">')
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=tmp_path)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://localhost:{server.server_port}"
        server.shutdown()


@pytest.mark.expects("status of 403")
def test_a_page_from_elsewhere_hears_no_events(page, plain, elsewhere):
    ask = "url => fetch(`${url}/v1/events`).then(reply => reply.status)"
    page.goto(plain.url)
    assert page.evaluate(ask, plain.url) == 200
    page.goto(elsewhere)
    assert page.evaluate(ask, plain.url) == 403
