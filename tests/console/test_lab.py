"""The fourth screen: members and links are broken and healed by its buttons."""

import re

import pytest
from lesson_steps import expect_lost_entries
from playwright.sync_api import expect
from testkit import eventually

# What the browser logs for a request to such a member: directly, through the relay, or while the member starts.
MEMBER_IS_DOWN = ["net::ERR_", "status of 502", "status of 503"]


@pytest.fixture
def page(page, cluster):
    page.goto(f"{cluster.url}/#lab")
    expect(page.get_by_role("heading", name="Lessons")).to_be_visible()
    expect(heading(page)).to_have_text(f"{cluster.leader()} leads")
    return page


def heading(page):
    return page.get_by_role("heading", level=1)


def press(page, name):
    # "Start" is not "Restart".
    page.get_by_role("button", name=re.compile(f"^{re.escape(name)}")).click()


def picture(page, text):
    """The ring's description has this in it."""
    return expect(page.get_by_role("img", name=text))


def test_a_leader_that_is_isolated_is_replaced_and_comes_back(page, cluster):
    old = cluster.leader()
    press(page, f"Isolate {old}")
    expect(heading(page)).to_have_text(re.compile(f"^(?!{old}).* leads, but not all members follow$"))
    expect(page.locator(".verdict:visible")).to_contain_text(f"{old} knows no leader")
    expect(page.locator(".links .broken")).not_to_have_count(0)
    expect(page.locator(".node.leader .aside")).to_have_text("")
    press(page, "Heal all links")
    expect(heading(page)).to_have_text(re.compile(f"^(?!{old}).* leads$"))
    picture(page, f"{old}: follower")
    expect(page.locator(".links .broken")).to_have_count(0)


@pytest.mark.expects(*MEMBER_IS_DOWN)
def test_no_button_moves_when_a_member_is_killed(page, cluster):
    one = cluster.follower()
    kill, start, wipe = (page.get_by_role("button", name=f"{action} {one}:") for action in ["Kill", "Start", "Wipe"])
    start = start.and_(page.locator(".toggle"))
    kill.scroll_into_view_if_needed()
    places = [kill.bounding_box(), wipe.bounding_box()]
    kill.click()
    expect(start).to_be_visible()
    assert [start.bounding_box(), wipe.bounding_box()] == places


def test_a_paused_member_answers_nobody_until_it_is_resumed(page, cluster):
    one = cluster.follower()
    press(page, f"Pause {one}")
    picture(page, f"{one} is unreachable").to_be_visible()
    press(page, f"Resume {one}")
    picture(page, f"{one}: follower").to_be_visible()


@pytest.mark.expects(*MEMBER_IS_DOWN)
def test_a_wiped_member_is_filled_again(page, cluster):
    cluster.put("before", "the wipe")
    one = cluster.follower()
    press(page, f"Wipe {one}")
    expect(page.get_by_role("dialog")).to_contain_text("All data of this member is deleted")
    page.get_by_role("dialog").get_by_role("button", name="Wipe").click()
    expect(page.get_by_role("status").last).to_contain_text(one)
    eventually(
        lambda: cluster.ask("GET", "/key/before?consistency=stale", node=int(one[-1]))[1].get("value") == "the wipe"
    )
    picture(page, f"{one}: follower").to_be_visible()


def test_a_link_is_cut_and_another_one_slowed(page, cluster):
    leader, one = cluster.leader(), cluster.follower()
    press(page, f"{leader} to {one}: open")
    page.get_by_label("Delay of log entries").fill("300")
    press(page, "Set")
    expect(page.get_by_role("button", name=f"{leader} to {one}: 300 ms delay")).to_be_visible()
    press(page, f"{one} to {leader}: open")
    page.get_by_label("Cut: no message arrives").check()
    press(page, "Set")
    expect(page.get_by_role("button", name=f"{one} to {leader}: cut")).to_be_visible()
    press(page, "Heal all links")
    expect(page.get_by_role("button", name=re.compile("to node-.: open"))).to_have_count(6)


def test_a_line_across_links_cuts_them(page, cluster):
    ring = page.locator(".ring").bounding_box()
    # Between the member at the top and the two others.
    height = ring["y"] + 0.45 * ring["height"]
    page.mouse.move(ring["x"] + 2, height)
    page.mouse.down()
    page.mouse.move(ring["x"] + ring["width"] - 2, height)
    page.mouse.up()
    for way in ["node-1 to node-2", "node-2 to node-1", "node-3 to node-1"]:
        expect(page.get_by_role("button", name=f"{way}: cut")).to_be_visible()
    expect(page.get_by_role("button", name="node-2 to node-3: open")).to_be_visible()


@pytest.mark.expects(*MEMBER_IS_DOWN)
def test_a_member_whose_disk_fails_ends(page, cluster):
    one = cluster.follower()
    press(page, f"Cause a fault on {one}")
    page.get_by_role("combobox", name="Fault").select_option("The disk fails at the next write")
    press(page, "Cause it")
    picture(page, f"{one} is unreachable").to_be_visible()
    press(page, f"Start {one}")
    picture(page, f"{one}: follower").to_be_visible()


def test_a_clock_that_jumps_disturbs_nobody(page, cluster):
    leader = cluster.leader()
    term = cluster.states()[leader]["term"]
    press(page, f"Cause a fault on {leader}")
    page.get_by_role("combobox", name="Fault").select_option("The clock jumps one hour ahead")
    press(page, "Cause it")
    expect(page.get_by_text("the clock is one hour ahead.")).to_be_visible()
    cluster.put("after", "the jump")
    assert (cluster.leader(), cluster.states()[leader]["term"]) == (leader, term)


def test_a_side_without_a_majority_cannot_write(page, cluster):
    leader = cluster.leader()
    press(page, "Split the cluster")
    page.get_by_role("dialog").get_by_label(leader).check()
    page.get_by_role("dialog").get_by_role("button", name="Split").click()
    expect(heading(page)).to_have_text(re.compile("not all members follow$"))
    status, reply = cluster.ask("PUT", "/key/lonely?timeout=1s", "write", node=int(leader[-1]))
    assert status in (503, 504), reply


def test_what_only_a_cut_off_leader_had_is_struck_out_after_a_long_partition(page, cluster):
    old = cluster.leader()
    page.get_by_role("button", name=f"Isolate {old}").click()
    expect(page.locator(".links .cut")).to_have_count(4)
    status, reply = cluster.ask("PUT", "/key/lost?ack=leader", 1, node=int(old[-1]))
    assert status == 200, reply
    expect(heading(page)).to_have_text(re.compile(f"(?!{old})node-. leads"))

    new = int(heading(page).inner_text().split()[0][-1])
    for number in range(1000):
        assert cluster.ask("PUT", "/key/later", number, node=new)[0] == 200
    page.get_by_role("button", name="Heal all links").click()
    page.goto(f"{cluster.url}/#cluster")
    expect_lost_entries(page.locator(".log"), old)


def test_a_link_that_carries_nothing_has_no_round_trip(page, cluster):
    times = page.locator(".round-trip")
    expect(times).to_have_text([re.compile(r"^[\d.]+ ms$")] * 3)
    press(page, "Isolate node-3")
    expect(times).to_have_text([re.compile(r"^[\d.]+ ms$"), "cut", "cut"])
    press(page, "Pause node-2")
    picture(page, "node-2 is unreachable").to_be_visible()
    assert times.all_text_contents() == ["", "cut", "cut"]


def test_a_single_write_can_be_watched_while_the_clients_rest(page, cluster):
    clients = page.get_by_role("switch", name="Background clients")
    clients.uncheck()
    expect(page.get_by_text("The clients rest.")).to_be_visible()
    before = cluster.states()[cluster.leader()]["lastLogIndex"]
    page.get_by_label("When the write is acknowledged").select_option("all")
    press(page, "Write once")
    expect(page.get_by_text("It is on the disks of node-1, node-2, node-3.")).to_be_visible()
    assert cluster.states()[cluster.leader()]["lastLogIndex"] == before + 1
    clients.check()
    expect(page.get_by_text("No contradiction.")).to_be_visible()


@pytest.mark.expects("status of 503", "status of 504")
def test_a_single_write_goes_to_either_side_of_a_partition(page, cluster):
    leader, alone = cluster.leader(), cluster.follower()
    (other,) = set(cluster.states()) - {leader, alone}
    press(page, f"Isolate {alone}")
    expect(page.locator(".verdict:visible")).to_contain_text(f"{alone} knows no leader")
    for name, result in [
        (alone, "was not made"),
        (other, f"forwarded the write to {leader}"),
        (leader, "acknowledged the write"),
    ]:
        page.get_by_label("Member that gets the write").select_option(name)
        press(page, "Write once")
        expect(page.locator(".written")).to_contain_text(f"{name} {result}")


@pytest.mark.expects("net::ERR_", "status of 503")
def test_the_member_behind_the_page_names_another_address_beside_its_buttons(page):
    note = page.locator(".lab-nodes .other-addresses")
    expect(note).to_contain_text("node-1 serves this page")
    address = note.get_by_role("link").first.get_attribute("href")
    press(page, "Actions of node-1")
    menu = page.get_by_role("group", name="Actions of node-1")
    expect(menu).to_contain_text(note.inner_text())
    menu.get_by_role("button", name="Kill node-1").click()
    picture(page, "node-1 is unreachable").to_be_visible()

    page.goto(address)
    press(page, "Start node-1")
    picture(page, "node-1: follower").to_be_visible()


@pytest.mark.expects("net::ERR_", "status of 400", "status of 503")
def test_everything_is_healed_at_once(page, cluster):
    leader, one = cluster.leader(), cluster.follower()
    press(page, f"Isolate {one}")
    expect(page.get_by_role("button", name=f"{one} to {leader}: cut")).to_be_visible()
    press(page, f"Kill {leader}")
    picture(page, f"{leader} is unreachable").to_be_visible()
    press(page, "Heal everything")
    message = page.get_by_text("Repaired: ")
    expect(message).to_contain_text(f"{leader} was started")
    expect(message).to_contain_text("the links are healed")
    assert cluster.leader()


@pytest.mark.parametrize(
    ("operations", "sentence"),
    [
        (
            [("put", 92, 1, 2), ("put", 111, 3, 4), ("get", 92, 5, 6)],
            "Client 1 had written 111 and was told that it is done; later, client 2 still read 92.",
        ),
        (
            [("put", 18, 1, 2), ("get", None, 3, 4)],
            "Client 0 had written 18 and was told that it is done; later, client 1 found no value.",
        ),
        (
            [("put", 0, 1, 2), ("put", 7, 3, 4), ("get", 0, 5, 6)],
            "Client 1 had written 7 and was told that it is done; later, client 2 still read 0.",
        ),
        # The write of 5 may have come last, so the read alone contradicts nothing.
        ([("put", 5, 1, 4), ("put", 6, 2, 3), ("get", 5, 5, 6)], "No order explains it."),
    ],
)
def test_a_contradiction_is_told_in_one_sentence(page, operations, sentence):
    found = [
        {"client": client, "action": action, "value": value, "from": begin, "to": end}
        | {"outcome": "not_found" if value is None else "done", "impossible": client == len(operations) - 1}
        for client, (action, value, begin, end) in enumerate(operations)
    ]
    tell = """async (violation) => (await import("/ui/lab/contradiction.js")).tellContradiction(violation).sentence"""
    assert page.evaluate(tell, {"why": "no order explains it", "operations": found}) == sentence
