"""Lessons are played from the page: in order on one cluster, and also by learners who leave them halfway."""

import os
import pty
import re
import select
import subprocess

import pytest
from lesson_steps import ERRORS, LAPTOP, LESSONS, begin, expect_lost_entries, expect_nodes_in_view, play
from playwright.sync_api import Page, expect
from support import BELLWETHER, Cluster
from testkit import DEADLINE_SECONDS, eventually

pytestmark = pytest.mark.expects(*ERRORS)
CROWN_WATCH = """() => {
  Object.assign(window, { votesSeen: 0, earlyCrowns: 0 });
  const look = () => {
    const hasVotes = document.querySelector(".dots .granted[visibility=visible]");
    const crowned = document.querySelector(".ring .node.leader .name")?.textContent;
    window.votesSeen += Boolean(hasVotes);
    window.earlyCrowns += Boolean(hasVotes && crowned && crowned !== old);
    requestAnimationFrame(look);
  };
  const old = document.querySelector(".ring .node.leader .name").textContent;
  look();
}"""
IS_UNCOVERED = """(element) => {
  const { left, top } = element.getBoundingClientRect();
  return document.elementFromPoint(left + 1, top + 1) === element;
}"""
# Scrolls only the page, until nothing covers or clips the element. `scrollIntoView` would also move an inner scrollbar.
SCROLL_DOWN_TO = """(element) => {
  for (let y = scrollY; y < document.documentElement.scrollHeight; y += 20) {
    scrollTo(0, y);
    const { left, top, bottom } = element.getBoundingClientRect();
    if ([top + 1, bottom - 1].every((at) => document.elementFromPoint(left + 1, at) === element)) return true;
  }
  return false;
}"""


def test_all_lessons_are_taken_by_next_lesson_alone(page, cluster):
    assert len(LESSONS) == 13
    page.set_viewport_size(LAPTOP)
    page.goto(f"{cluster.url}/#lab")
    begin(page, LESSONS["1-replication"])
    for number, lesson in enumerate(LESSONS.values(), 1):
        if number > 1:
            page.get_by_role("button", name="Next lesson").click()
        expect(page.get_by_role("heading", name=f"Lesson {number} of 13: {lesson['title']}")).to_be_visible()
        play(page, lesson)
        expect(page.locator(".steps > li").last).to_contain_text(f"End of the lesson. {lesson['takeaway']}")
        expect(page.get_by_role("progressbar")).to_have_attribute("value", str(len(lesson["step"])))
        # One result for each request, however often it was retried.
        requests = [act for step in lesson["step"] for act in step.get("do", []) if "request" in act]
        expect(page.locator(".trace details")).to_have_count(len(requests))
    page.get_by_role("button", name="Back to the list").click()
    expect(page.locator(".lessons .finished")).to_have_count(13)


@pytest.mark.parametrize(("width", "height"), [(1366, 650), (390, 664)], ids=["laptop", "phone"])
def test_the_verdict_is_reached_by_scrolling_the_page(page: Page, cluster: Cluster, width: int, height: int) -> None:
    page.set_viewport_size({"width": width, "height": height})
    page.goto(f"{cluster.url}/#lab")
    begin(page, LESSONS["8-lost-write"])
    assert page.get_by_text("Step 1 of").evaluate(IS_UNCOVERED)
    play(page, LESSONS["8-lost-write"], 3)
    assert page.locator(".checked.bad").evaluate(SCROLL_DOWN_TO)
    expect_nodes_in_view(page)
    page.get_by_role("button", name="All lessons").click()
    expect(page.locator(".checked.good")).to_be_visible()


def test_the_picture_agrees_with_the_lessons(page, cluster):
    page.goto(f"{cluster.url}/#lab")

    def take(name, steps):
        if page.locator(".steps").count():
            page.get_by_role("button", name="All lessons").click()
        begin(page, LESSONS[name])
        play(page, LESSONS[name], steps)

    take("4-stale-read", 2)
    expect(page.locator(".round-trip.slow")).to_have_text(["1000 ms delay"] * 3)
    expect(page.locator(".links .slow")).to_have_count(6)

    # After the test above, the indexes have five digits.
    overflows = "cells => cells.filter((cell) => cell.scrollWidth > cell.clientWidth).length"
    assert page.locator("#screen-lab .log-head > span").evaluate_all(overflows) == 0

    # In every frame, a new leader's crown waits until the votes for it have arrived.
    expect(page.locator(".ring .node.leader")).to_have_count(1)
    page.evaluate(CROWN_WATCH)
    take("2-leader-fails", 2)
    expect(page.locator(".ring .node.leader")).to_have_count(1)
    assert page.evaluate("[window.votesSeen > 0, window.earlyCrowns]") == [True, 0]
    page.locator(".steps").get_by_role("button", name="Replay the last election slowly").click()
    expect(page.locator(".steps .slow-election")).to_contain_text(re.compile(r"node-\d votes for node-\d"))

    take("8-lost-write", 3)
    expect_lost_entries(page.locator(".steps .log"), re.search(r"(node-\d) is cut off", page.inner_text(".steps"))[1])

    take("disk-fails", 1)
    expect(page.locator("#screen-lab .story")).to_contain_text("Disk failure!")


def test_a_lesson_that_is_left_halfway_does_not_harm_the_next_one(page, cluster):
    page.goto(f"{cluster.url}/#lab")
    for lesson in LESSONS.values():
        begin(page, lesson)
        play(page, lesson, len(lesson["step"]) // 2 + 1)
        page.get_by_role("button", name="All lessons").click()

    # Half of the last lesson leaves nothing to repair, but this leaves a dead node.
    begin(page, LESSONS["split-vote"])
    play(page, LESSONS["split-vote"], 1)
    page.get_by_role("button", name="All lessons").click()
    expect(page.get_by_text(re.compile(r"Repaired: node-\d was started")).last).to_be_visible()
    assert set(cluster.lab_nodes().values()) == {"running"}
    cluster.wait_until_whole()


@pytest.mark.parametrize("button", ["Heal everything", "Heal all links"])
def test_a_lesson_whose_faults_were_healed_offers_to_begin_again(page, cluster, button):
    lesson = LESSONS["8-lost-write"]
    page.goto(f"{cluster.url}/#lab")
    begin(page, lesson)
    play(page, lesson, 2)
    expect(page.locator(".links .cut")).to_have_count(4)
    page.get_by_role("button", name=button, exact=True).click()
    expect(page.locator(".steps button.primary")).to_have_text(["Begin the lesson again"])
    page.get_by_role("button", name="Begin the lesson again").click()
    play(page, lesson)


def test_a_step_that_fails_offers_to_begin_again(page, cluster):
    lesson = LESSONS["9-synchronous"]
    page.goto(f"{cluster.url}/#lab")
    begin(page, lesson)
    play(page, lesson, 2)
    # With both followers down, the read of the next step cannot succeed.
    running = [name for name, state in cluster.states().items() if state["role"] == "follower"]
    cluster.node("kill", running[0])
    page.locator(".steps button.primary").click()
    page.get_by_role("button", name="Begin the lesson again").click()
    play(page, lesson, 1)


def test_a_contradiction_from_before_the_fault_does_not_count(tmp_path):
    file = tmp_path / "lesson.toml"
    # Without the delay, a read would seldom be faster than the commit.
    file.write_text("""
        title = "Blame"
        about = "A stale read, and then an innocent fault"
        [[step]]
        say = "Reads miss writes."
        do = [{ delay-ms = 200 }, { workload-ack = "leader" }]
        expect = [{ verdict = "broken" }]
        [[step]]
        say = "The follower is to blame."
        do = [{ kill = "follower" }]
        expect = [{ verdict = "broken" }]
    """)
    command = [BELLWETHER, "lab", "run", file]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode != 0
    assert "is older than the last fault" in done.stderr


def test_a_step_that_kills_the_member_behind_the_page_names_the_others(page, cluster):
    leader, successor = cluster.leader(), cluster.follower()
    page.goto(f"http://localhost:{cluster.port + int(leader[-1]) - 1}/#lab")
    begin(page, LESSONS["2-leader-fails"])
    play(page, LESSONS["2-leader-fails"], 1)
    note = page.locator(".steps .other-addresses:visible")
    expect(note).to_contain_text(f"{leader} serves this page")
    expect(note).to_contain_text(f":{cluster.port + int(successor[-1]) - 1}")
    assert cluster.ask("POST", f"/v1/leader?to={successor}", node=int(leader[-1]))[0] == 200
    expect(note).to_have_count(0)


def test_a_cluster_gets_its_own_election_policy_back(page, tmp_path):
    cluster = Cluster(tmp_path, "--lab", "--", "--election", "highest-id")
    try:
        page.goto(f"{cluster.url}/#lab")
        # It ends with an old leader that stays a follower, which the bully algorithm would not allow.
        begin(page, LESSONS["2-leader-fails"])
        expect(page.locator(".lesson .notice")).to_contain_text("with the election policy raft")
        play(page, LESSONS["2-leader-fails"])
        page.get_by_role("button", name="All lessons").click()
        expect(page.get_by_text("with the election policy highest-id")).to_be_visible()
        eventually(lambda: cluster.leader() == "node-3")
    finally:
        cluster.stop()


def test_a_majority_that_returns_is_an_election_only_in_a_new_term(page, cluster):
    page.goto(f"{cluster.url}/#lab")
    before = cluster.states()[cluster.leader()]["term"]
    begin(page, LESSONS["3-majority"])
    play(page, LESSONS["3-majority"])
    after = max(state["term"] for state in cluster.states().values())
    told = "there was no election" if after == before else "won an election"
    expect(page.locator(".steps > li").nth(4)).to_contain_text(told)


def test_both_clusters_of_the_experiment_are_drawn(page, cluster):
    page.goto(f"{cluster.url}/#lab")
    begin(page, LESSONS["experiment-two-leaders"])
    play(page, LESSONS["experiment-two-leaders"], 2)
    other = page.get_by_role("img", name="The second cluster: leader. The link between the cities is cut.")
    expect(other).to_be_visible()
    expect(page.get_by_role("row", name="shared/seat").get_by_role("cell")).to_have_text(['"Alice"', '"Bob"'])
    page.get_by_role("button", name="All lessons").click()
    expect(page.get_by_text("the second cluster has ended")).to_be_visible()
    expect(page.get_by_role("img", name="The second cluster")).to_have_count(0)


def test_a_reload_ends_the_faults_and_begins_the_lesson_again(page, cluster):
    page.goto(f"{cluster.url}/#lab")
    begin(page, LESSONS["4-stale-read"])
    play(page, LESSONS["4-stale-read"], 2)
    expect(page.get_by_role("button", name=re.compile("1000 ms delay"))).to_have_count(6)
    page.reload()
    expect(page.locator(".lesson .notice")).to_contain_text("The page was reloaded")
    expect(page.get_by_role("button", name=re.compile("to node-.: open"))).to_have_count(6)
    play(page, LESSONS["4-stale-read"], 1)


def test_a_page_that_is_left_starts_the_member_that_served_it(page, cluster):
    leader = cluster.leader()
    page.goto(f"http://localhost:{cluster.port + int(leader[-1]) - 1}/#lab")
    begin(page, LESSONS["2-leader-fails"])
    play(page, LESSONS["2-leader-fails"], 2)
    assert cluster.lab_nodes()[leader] == "ended"
    page.goto("about:blank")
    cluster.wait_until_whole()


def test_in_a_terminal_a_lesson_names_its_page_and_waits_for_enter(page):
    terminal, device = pty.openpty()
    process = subprocess.Popen([BELLWETHER, "lab", "run", "2"], stdin=device, stdout=device)
    os.close(device)

    def read_until(text):
        shown = b""
        while text.encode() not in shown:
            assert select.select([terminal], [], [], DEADLINE_SECONDS)[0], shown
            shown += os.read(terminal, 4096)
        return shown.decode()

    def type_line(line, until):
        os.write(terminal, f"{line}\n".encode())
        return read_until(until)

    try:
        page.goto(re.search(r"http://\S+", read_until("Press Enter"))[0])
        heading = page.get_by_role("heading", level=1)
        type_line("", until="Press Enter")
        expect(heading).to_have_text("node-1 leads")
        assert "won an election" in type_line("", until="Press Enter")
        expect(heading).to_have_text(re.compile("node-[23] leads"))
        type_line("", until="Press Enter")
        type_line("", until="Press Enter")
        type_line("", until="Type the number")
        assert "Correct." in type_line("1", until="Press Enter to stop")
        type_line("", until="\n")
        assert process.wait(DEADLINE_SECONDS) == 0
    finally:
        process.terminate()
        process.wait()
        os.close(terminal)


def test_up_names_the_page_of_the_lessons(page, cluster):
    page.goto(eventually(lambda: re.search(r"The lessons are at (\S+)", cluster.log.read_text()))[1])
    expect(page.get_by_role("heading", name="Lessons")).to_be_visible()


def test_a_step_says_what_it_will_do(page, cluster):
    page.goto(f"{cluster.url}/#lab")
    begin(page, LESSONS["2-leader-fails"])
    page.get_by_role("button", name="Write city = NYC").click()
    expect(page.get_by_role("button", name=f"Kill {cluster.leader()}", exact=True)).to_be_visible()
    successor = cluster.follower()
    assert cluster.ask("POST", f"/v1/leader?to={successor}", node=int(cluster.leader()[-1]))[0] == 200
    expect(page.get_by_role("button", name=f"Kill {successor}", exact=True)).to_be_visible()


def test_a_technical_word_is_explained_where_it_stands(page, cluster):
    page.goto(f"{cluster.url}/#lab")
    word = page.get_by_role("button", name="pre-vote", exact=True).first
    meaning = page.get_by_text("It does not begin a new term.")
    word.click()
    expect(meaning).to_be_visible()
    page.keyboard.press("Escape")
    expect(meaning).to_be_hidden()
    word.press("Enter")
    expect(meaning).to_be_visible()
