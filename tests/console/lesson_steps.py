"""Takes a lesson on the page, as a student does."""

import pathlib
import re
import tomllib

from playwright.sync_api import expect

# The page plays the steps of the other file by itself.
FILES = sorted(pathlib.Path("lessons").glob("[!_]*.toml"))
LESSONS = {file.stem: tomllib.loads(file.read_text()) for file in FILES}
# Members come and go. A request that is relayed to a dead one gets status 502.
ERRORS = ["net::ERR_", "status of 400", "status of 502", "status of 503"]
LAPTOP = {"width": 1366, "height": 650}
LOST_PAYMENT = "Client 5 had written 100 and was told that it is done; later, client 5 still read 0."


def begin(page, lesson):
    row = page.get_by_role("listitem").filter(has=page.get_by_text(re.compile(rf"^\d+\. {lesson['title']}$")))
    row.get_by_role("button", name="Begin").click()


def expect_nodes_in_view(page):
    nodes = page.locator("#screen-lab .ring circle.body:visible")
    assert nodes.count() >= 3
    # Members come and go, so all are measured at one moment.
    outside = (
        "nodes => nodes.map((it) => it.getBoundingClientRect()).filter((it) => it.top < 0 || it.bottom > innerHeight)"
    )
    assert nodes.evaluate_all(outside) == []


def expect_lost_entries(log, loser):
    """They are struck out in one row, below the entries that all members now have in their place."""
    expect(log).to_contain_text(f"A new leader overwrote entries of {loser}")
    expect(log.locator(".log-row", has_text=loser).locator("s:not(:empty)").first).to_be_visible()
    expect(log.locator(".log-cells b:not(.committed)")).to_have_count(0)


def play(page, lesson, count=None, look=None):
    """Plays the first steps of the open lesson, and answers their questions.

    `look(number, item)` is called when a step has its results, before its question is answered.
    """
    for place, step in enumerate(lesson["step"][:count]):
        item = page.locator(".steps > li").nth(place)
        expect(item).to_contain_text(step["say"])
        expect(item).to_contain_text(f"Step {place + 1} of {len(lesson['step'])}")
        expect_nodes_in_view(page)
        if "do" in step:
            item.locator("button.primary").click()
        expect(item.locator(".trace > li").first).to_be_visible()
        assert not item.locator(".warning").all_text_contents()

        if look:
            look(place + 1, item)
        if {"verdict": "broken"} in step.get("expect", []):
            expect(page.locator(".checked.bad")).to_have_text(LOST_PAYMENT)
            expect(page.locator(".bars .impossible")).to_contain_text("impossible result")
        if ask := step.get("ask"):
            item.get_by_role("button", name=ask["answers"][ask["right"] - 1]).click()
            expect(item).to_contain_text(f"Correct. {ask['because']}")
    expect_nodes_in_view(page)
