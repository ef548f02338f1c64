"""Every lesson at the pace of a student who reads, on a small screen.

One after the other, the lessons would take 40 minutes. So `.ci/full lessons` runs them side by side, and the name of
this file keeps them out of the other tests of the console.
"""

import re

import pytest
from lesson_steps import ERRORS, LAPTOP, LESSONS, begin, expect_lost_entries, play
from playwright.sync_api import expect

pytestmark = pytest.mark.expects(*ERRORS)
READING_MS = 30_000

# What the texts point to in the picture, by lesson and step.
PICTURES = {
    ("3-majority", 2): ".ring .aside:text-is('without a majority')",
    ("4-stale-read", 2): ".round-trip:text-is('1000 ms delay')",
    ("5-election-by-votes", 1): ".dots .prevote[visibility=visible]",
    ("5-election-by-votes", 3): ".ring .node.away",
    ("disk-fails", 1): ".ring .node.away",
    ("experiment-two-leaders", 1): ".other-city",
    ("experiment-two-leaders", 2): ".cities td:text-is('\"Bob\"')",
}
# What the replay of an election must tell, in this order.
REPLAYS = {
    ("2-leader-fails", 2): ["for its vote", "votes for"],
    ("split-vote", 2): ["refuses .* its vote", "votes for"],
    ("split-vote", 6): ["refuses .* its vote", "votes for"],
}


def expect_crown(page, item, wanted):
    """The picture still has the leader that the step has found."""
    found = [] if wanted == "nobody" else re.findall(r"(node-\d) (?:leads|won an election)", item.inner_text())[-1:]
    expect(page.locator(".ring-frame .node.leader .name")).to_have_text(found)


def watch_replay(item, sentences):
    button = item.get_by_role("button", name="Replay the last election")
    expect(button).to_be_in_viewport(ratio=1)
    button.click()
    for sentence in [*sentences, "All that took"]:
        expect(item.locator(".slow-election")).to_contain_text(re.compile(sentence))


@pytest.mark.parametrize("name", LESSONS)
def test_lesson(page, cluster, name):
    lesson = LESSONS[name]

    def look(number, item):
        step = lesson["step"][number - 1]
        page.wait_for_timeout(READING_MS)
        expect(item.locator(".trace > li").last).to_be_in_viewport()
        for wanted in step.get("expect", []):
            if "leader" in wanted:
                expect_crown(page, item, wanted["leader"])
        if {"verdict": "broken"} not in step.get("expect", []):
            expect(page.locator(".checked.bad")).to_have_count(0)
        if selector := PICTURES.get((name, number)):
            expect(page.locator(selector).first).to_be_in_viewport()
        if step.get("show") == "log":
            expect(item.locator(".log")).to_be_in_viewport(ratio=1)
            expect_lost_entries(item.locator(".log"), re.search(r"(node-\d) is cut off", page.inner_text(".steps"))[1])
        if step.get("show") == "election":
            watch_replay(item, REPLAYS[name, number])

    page.set_viewport_size(LAPTOP)
    page.goto(f"{cluster.url}/#lab")
    begin(page, lesson)
    expect(page.get_by_text("Step 1 of")).to_be_visible()
    page.wait_for_timeout(READING_MS)
    play(page, lesson, look=look)
    expect(page.locator(".steps > li").last).to_contain_text("End of the lesson.")
