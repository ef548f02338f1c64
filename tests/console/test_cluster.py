"""The Cluster screen: the leader, the state of each member, and the last events."""

import re
from contextlib import closing

import pytest
from launcher import Launcher, tail
from playwright.sync_api import expect
from support import BELLWETHER
from testkit import eventually


def cells(page, label):
    """A row of the table of views, by the member's name."""
    row = page.locator(".views tbody tr", has=page.get_by_role("rowheader", name=label, exact=True))
    # In one step, because the page adds a column whenever it hears of a member.
    names, texts = row.evaluate(
        """row => [row.closest(".views").querySelectorAll("thead th"), row.querySelectorAll("td")]
            .map(cells => [...cells].map(cell => cell.innerText))"""
    )
    return dict(zip(names, texts, strict=True))


def choose(page, member, action):
    """Uses the menu of a member in the picture."""
    page.get_by_role("button", name=f"Actions of {member}").click()
    menu = page.get_by_role("group", name=f"Actions of {member}")
    # From the beginning of the name, because "Start" is also in "Restart".
    menu.get_by_role("button", name=re.compile(f"^{action} {member}")).click()


def test_shows_the_leader_and_what_each_member_says(page, plain):
    page.goto(f"{plain.url}/#cluster")
    leader = plain.leader()
    expect(page.get_by_role("heading", level=1)).to_have_text(f"{leader} leads")
    expect(page).to_have_title("The cluster is healthy · Bellwether")
    states = plain.states()
    follows = {name: "–" if name == leader else leader for name in states}
    eventually(lambda: cells(page, "Follows") == follows)
    for name, state in states.items():
        assert state["role"] in cells(page, "Role")[name]
        assert cells(page, "Term")[name] == str(state["term"])
    # The page's probes add entries.
    eventually(lambda: cells(page, "Last entry") == {n: str(s["lastLogIndex"]) for n, s in plain.states().items()})


def test_shows_writes_as_they_happen(page, plain):
    page.goto(f"{plain.url}/#cluster")
    writes = page.locator(".chart", has_text="Requests per second").locator(".writes b")
    expect(writes).to_have_text("0")
    plain.run("bench", "put", "--rate", "50", "--keys", "5", "--clients", "2", "--duration", "2s", "--warmup", "1ms")
    expect(writes).to_have_text(re.compile("[1-9]"))
    expect(page.locator(".log-cells").first.locator(".committed").last).to_be_visible()


# The reports of the member on this port reach the page a second late, as over a slow link.
DELAY_REPORTS = """{
  const direct = fetch;
  window.fetch = async (url, options) => {
    const reply = await direct(url, options);
    if (!url.endsWith(":PORT/v1/events")) return reply;
    const transform = (chunk, stream) => void setTimeout(() => stream.enqueue(chunk), 1000);
    return new Response(reply.body.pipeThrough(new TransformStream({ transform })), reply);
  };
}"""


def test_no_follower_seems_to_be_ahead_of_the_leader(page, plain):
    # The events of the member that serves the page cannot be delayed apart from the others.
    if plain.leader() == "node-1":
        plain.run("leader", "move", "node-2")
    leader = plain.wait_until_whole()
    column = sorted(plain.states()).index(leader)
    page.add_init_script(DELAY_REPORTS.replace("PORT", str(plain.port + column)))
    page.goto(f"{plain.url}/#cluster")
    expect(page.get_by_role("heading", level=1)).to_have_text(f"{leader} leads")
    eventually(lambda: list(cells(page, "Follows").values()).count(leader) == 2)
    page.evaluate(
        """() => {
          window.rows = [];
          const table = document.querySelector(".views:not(.cities)");
          const look = () => rows.push(...[...table.rows].map(row => [...row.cells].map(cell => cell.textContent)));
          new MutationObserver(look).observe(table, { subtree: true, childList: true });
        }"""
    )

    def drawn_under_load():
        load = ["--rate", "50", "--keys", "5", "--duration", "2s", "--warmup", "1ms"]
        plain.run("bench", "put", "--endpoint", f"127.0.0.1:{plain.port + column}", *load)
        rows = [row[1:] for row in page.evaluate("rows") if row[0] in ("Last entry", "Committed", "Applied")]
        rows = [[int(cell.replace(",", "")) for cell in row] for row in rows]
        return len({row[column] for row in rows}) > 3 and rows

    rows = eventually(drawn_under_load)
    assert [row for row in rows if max(row) > row[column]] == []


@pytest.mark.expects("net::ERR_", "status of 503")
def test_shows_the_election_after_the_leader_was_killed(page, cluster):
    page.goto(cluster.url)
    old = cluster.leader()
    choose(page, old, "Kill")
    heading = page.get_by_role("heading", level=1)
    expect(heading).to_have_text(re.compile(f"^(?!{old}).* leads$"))
    new = heading.inner_text().split()[0]
    election = page.locator(".elections > li", has_text=f"{new} won").first
    expect(election).to_contain_text(f"{new} asked for votes")
    expect(page.get_by_role("img", name=f"{old} is unreachable")).to_be_visible()
    expect(page.get_by_label("Events of all members")).to_contain_text("Became LEADER")

    choose(page, old, "Start")
    expect(page.get_by_role("img", name=f"{old}: follower")).to_be_visible()


@pytest.mark.expects("net::ERR_", "status of 503")
def test_an_open_menu_follows_the_state_of_its_member(page, cluster):
    page.goto(cluster.url)
    follower = cluster.follower()
    page.get_by_role("button", name=f"Actions of {follower}").click()
    menu = page.get_by_role("group", name=f"Actions of {follower}")
    expect(menu.get_by_role("button", name=f"Kill {follower}")).to_be_enabled()

    cluster.node("kill", follower)
    menu.get_by_role("button", name=re.compile(f"^Start {follower}")).click()
    expect(page.get_by_role("img", name=f"{follower}: follower")).to_be_visible()


def test_a_leader_without_a_majority_is_called_that(page, cluster):
    page.goto(cluster.url)
    old = cluster.leader()
    choose(page, old, "Isolate")
    expect(page.locator(".links .cut")).to_have_count(4)
    expect(page.get_by_role("img", name=f"{old}: leader without a majority")).to_be_visible()
    eventually(lambda: cells(page, "Role").get(old) == "leader without a majority")


def test_a_ring_runs_out_while_a_member_hears_no_leader(page, cluster):
    page.goto(cluster.url)
    leader = cluster.leader()
    # Without a majority the ring stays empty. Otherwise an election may refill it between two looks.
    choose(page, max(name for name in cluster.states() if name != leader), "Pause")
    choose(page, leader, "Pause")
    expect(page.locator(".timer.due").first).to_be_visible()


def test_links_show_their_round_trip(page, plain):
    page.goto(f"{plain.url}/#cluster")
    expect(page.locator(".round-trip")).to_have_text([re.compile(r"^[\d.]+ ms$")] * 3)


def test_the_headline_names_a_slow_link(page, cluster):
    page.goto(cluster.url)
    findings = page.locator(".findings")
    expect(findings).to_contain_text("survives 1 more failure")
    leader, follower = cluster.leader(), cluster.follower()
    delay = {"send": {"delayMs": 1000}}
    assert cluster.ask("PUT", f"/v1/lab/network/{follower}", delay, node=int(leader[-1]))[0] == 200

    def is_named():
        cluster.put("slow", 1)
        return f"Serious: The network from {leader} to {follower} is slow." in findings.inner_text()

    eventually(is_named)
    findings.locator("summary").click()
    expect(findings.locator("code").first).to_have_text("ping -c 5 127.0.0.1")


def test_charts_show_reads_and_timeouts_and_survive_a_reload(page, plain):
    page.goto(f"{plain.url}/#cluster")
    revision = plain.put("read", 1)

    def shows(series, path):
        plain.ask("GET", path)
        return re.search("[1-9]", page.locator(f".value.{series} b").inner_text())

    eventually(lambda: shows("reads", "/key/read"))
    for series in ["errors", "timeouts"]:
        eventually(lambda series=series: shows(series, f"/key/read?min_revision={revision + 1000}&timeout=50"))

    # No request has failed since, so only old samples can give this chart a scale.
    top = page.locator(".chart", has_text="Failures per second").locator(".top")
    expect(page.locator(".value.errors b")).to_have_text("0")
    scale = top.inner_text()
    page.reload()
    expect(top).to_have_text(scale)
    assert scale


@pytest.fixture
def pods(tmp_path):
    """The URL of a cluster whose members are named like the pods of a StatefulSet."""
    names = [f"production-bellwether-{index}" for index in range(3)]
    with closing(Launcher(BELLWETHER, tmp_path, "--advertise-url={url}", names=names)) as nodes:
        nodes.start()
        yield nodes.urls[1]
    print(tail(*tmp_path.glob("*.log")))


@pytest.mark.expects("net::ERR_")
def test_members_with_long_names_stay_distinguishable(page, pods):
    page.goto(f"{pods}/#cluster")
    expect(page.locator(".ring .node .name")).to_have_text([f"…llwether-{index}" for index in range(3)])
