"""Parts that all tests share: clusters, a browser, and a picture of each page that failed."""

import contextlib
import os
import re
import shutil
import signal

import pytest
from playwright.sync_api import Error, expect, sync_playwright
from programs import require
from support import SCREENSHOTS, WIDE, Cluster
from testkit import DEADLINE_SECONDS

# These make the pictures of the documentation, on request.
collect_ignore = [] if os.environ.get("PICTURES") else ["test_pictures.py"]

expect.set_options(timeout=DEADLINE_SECONDS * 1000)
# As after Ctrl-C, so that what runs is stopped.
signal.signal(signal.SIGTERM, signal.default_int_handler)


@pytest.fixture(scope="session")
def lab(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("lab"), "--lab")
    yield cluster
    cluster.stop()


@pytest.fixture
def cluster(lab):
    """A lab in which nothing is broken."""
    lab.repair()
    return lab


@pytest.fixture(scope="session")
def plain(tmp_path_factory):
    """A cluster as users have it: no lab."""
    cluster = Cluster(tmp_path_factory.mktemp("plain"))
    yield cluster
    cluster.stop()


@pytest.fixture(scope="module")
def team(tmp_path_factory):
    """One node with authentication, as its user root. The users alice and bob may do everything, too."""
    cluster = Cluster(tmp_path_factory.mktemp("team"), nodes=1)
    for user in ("alice", "bob"):
        cluster.add_user(user, "root")
    cluster.run("auth", "enable", text="change-me")
    yield cluster.as_user("root", "change-me")
    cluster.stop()


def find_chromium():
    names = [os.environ.get("CHROMIUM", "chromium"), "chromium-browser", "google-chrome"]
    return next(filter(None, map(shutil.which, names)), None)


@pytest.fixture(scope="session")
def browser():
    if not find_chromium():
        require("Chromium", "apt_install chromium")
    SCREENSHOTS.mkdir(parents=True, exist_ok=True)

    # Chromium's sandbox does not work for root.
    flags = ["--no-sandbox"]
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=find_chromium(), args=flags)
        yield browser
        browser.close()


@pytest.fixture
def page(browser, request):
    """A page that may complain of nothing but what the test expects."""
    context = browser.new_context(viewport=WIDE)
    context.set_default_timeout(DEADLINE_SECONDS * 1000)
    page = context.new_page()
    errors = []
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.on("console", lambda message: message.type == "error" and errors.append(f"{message.text} {message.location}"))

    def close(dialog):
        # The browser's own question before it drops an unsaved edit.
        if dialog.type == "beforeunload":
            dialog.accept()
        else:
            errors.append(f"A dialog opened: {dialog.message}")
            dialog.dismiss()

    page.on("dialog", close)
    yield page
    expected = [text for marker in request.node.iter_markers("expects") for text in marker.args]
    strange = [error for error in errors if not any(text in error for text in expected)]
    context.close()
    assert not strange


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.when == "call" and report.failed:
        if "page" in item.funcargs:
            path = SCREENSHOTS / f"{re.sub(r'[^a-z0-9]+', '-', item.name.lower()).strip('-')}.png"
            # A page that hangs has no picture.
            with contextlib.suppress(Error):
                item.funcargs["page"].screenshot(path=path, full_page=True)
                report.sections.append(("the page", str(path)))
        if cluster := item.funcargs.get("lab") or item.funcargs.get("plain") or item.funcargs.get("team"):
            lines = cluster.log.read_text().splitlines()[-20:]
            report.sections.append(("what the nodes said last", "\n".join(lines)))
    return report
