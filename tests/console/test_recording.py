"""Recordings are played slowly, event by event, and without a cluster."""

import json
import re
from contextlib import contextmanager

import pytest
from playwright.sync_api import expect


def heading(page):
    return page.get_by_role("heading", level=1)


def see_the_election(page, said=""):
    """Goes through the recording event by event until somebody has won, and the lesson has said this."""
    player = page.get_by_label("Recording")
    expect(player).to_contain_text("Recording")
    won = page.locator(".elections > li", has_text="won").first
    for _ in range(200):
        player.get_by_role("button", name="Next event").click()
        if won.is_visible() and said in player.inner_text():
            break
    expect(player).to_contain_text(said)
    expect(won).to_contain_text("asked for votes")


def steps(page):
    """Goes back to the beginning, and then through all events. Returns them in words, with the page's heading."""
    page.get_by_role("slider", name="Event").fill("0")
    count = int(page.get_by_role("slider", name="Event").get_attribute("max"))
    told = []
    for number in range(1, count + 1):
        page.get_by_role("button", name="Next event").click()
        expect(page.locator(".moment")).to_contain_text(f"event {number} of {count},")
        told.append(page.locator(".narration").inner_text().strip())
    return told


def check_order(told, winner, voter):
    """Each cause is told before its effect."""
    story = [
        f"{winner} asks {voter} for its vote",
        f"{voter} votes for {winner}",
        f"{winner}: 👑 Became LEADER",
        f"{voter}: Following {winner}",
    ]
    places = [max(place for place, text in enumerate(told) if text.startswith(part)) for part in story]
    assert places == sorted(places), told


@contextmanager
def events_of(file):
    """Yields the events of a saved recording, and writes their changes back."""
    head, rest = file.read_text().split('id="recording">')
    lines, tail = rest.split("</script>", 1)
    events = [json.loads(line) for line in lines.splitlines()]
    yield events
    changed = "\n".join(json.dumps(event).replace("<", "\\u003c") for event in events)
    file.write_text(f'{head}id="recording">{changed}</script>{tail}')


def put_ahead(file, name, ms):
    """Changes the recording as if the clock of this member were ahead."""
    with events_of(file) as events:
        url = next(one["url"] for one in events if one["event"] == "node" and one["data"]["nodeId"] == name)
        for event in events:
            # The line of `tell_at_the_beginning` has no time.
            if event["url"] == url and event["event"] in ("asked", "vote", "told") and "ms" in event["data"]:
                event["data"]["ms"] += ms


def tell_at_the_beginning(file, line):
    """Adds a line of a member's log that arrives together with the first report."""
    with events_of(file) as events:
        place = next(place for place, one in enumerate(events) if one["event"] == "node")
        events.insert(place + 1, {**events[place], "event": "told", "data": {"line": line}})


@pytest.mark.expects("net::ERR_", "status of 502")
def test_causes_come_before_effects_and_one_can_go_back(page, cluster, tmp_path):
    old = cluster.leader()
    page.goto(cluster.url)
    expect(heading(page)).to_have_text(f"{old} leads")
    cluster.node("pause", old)
    expect(heading(page)).to_have_text(re.compile(f"^(?!{old}).* leads$"))
    new = heading(page).inner_text().split()[0]
    voter = next(name for name in ["node-1", "node-2", "node-3"] if name not in (old, new))
    expect(page.get_by_label("Events of all members")).to_contain_text(f"Following {new}")
    with page.expect_download() as download:
        page.get_by_role("button", name="Save as a file").click()
    file = tmp_path / "recording.html"
    download.value.save_as(file)
    # `steps` must be able to go back to before it.
    tell_at_the_beginning(file, "The first line")
    for ahead in [0, 5000]:
        put_ahead(file, new, ahead)
        page.goto(file.as_uri())
        told = steps(page)
        check_order(told, new, voter)
    # The recording may begin with elections from before this test.
    leads = max(place for place, text in enumerate(told) if text.startswith(f"{new}: 👑 Became LEADER"))
    page.get_by_role("slider", name="Event").fill(str(leads + 1))
    expect(page.locator(".moment")).to_contain_text(f"event {leads + 1} of")
    expect(page.get_by_role("img", name=f"{new}: leader")).to_be_visible()
    page.get_by_role("button", name="Previous event").click()
    expect(page.get_by_role("img", name=f"{new}: candidate")).to_be_visible()


def test_the_last_minute_is_watched_slowly_and_saved(page, cluster, tmp_path, browser):
    transferee = cluster.follower()
    page.goto(cluster.url)
    expect(heading(page)).to_have_text(f"{cluster.leader()} leads")
    cluster.run("leader", "move", transferee)
    expect(heading(page)).to_have_text(f"{transferee} leads")
    with page.expect_popup() as popup:
        page.get_by_role("button", name="Replay the last minute").click()
    see_the_election(popup.value)
    with page.expect_download() as download:
        page.get_by_role("button", name="Save as a file").click()
    file = tmp_path / "recording.html"
    download.value.save_as(file)
    play_file(page, file)


@pytest.mark.expects("net::ERR_")
def test_the_member_that_served_the_page_may_have_died(page, cluster):
    if cluster.leader() != "node-1":
        cluster.run("leader", "move", "node-1")
    page.goto(cluster.url)
    expect(heading(page)).to_have_text("node-1 leads")
    cluster.node("kill", "node-1")
    expect(heading(page)).to_have_text(re.compile("node-[23] leads"))
    with page.expect_popup() as popup:
        page.get_by_role("button", name="Replay the last minute").click()
    see_the_election(popup.value, "asks")


def play_file(page, file, said=""):
    """Without a cluster, and without a word to anybody."""
    # The live page asks the members for their facts until it is left.
    page.goto("about:blank")
    asked = []
    page.on("request", lambda request: asked.append(request.url))
    page.goto(file.as_uri())
    expect(heading(page)).to_have_text(re.compile(" leads"))
    see_the_election(page, said)
    assert [url for url in asked if not url.startswith(("data:", "file:"))] == []


def test_a_lesson_is_sent_as_a_file(page, cluster, tmp_path):
    file = tmp_path / "lesson.html"
    cluster.run("lab", "run", "2-leader-fails", "--record", str(file))
    play_file(page, file, "Another node leads")
