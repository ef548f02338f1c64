"""One address is enough for the console, and a login goes nowhere else."""

import re
import urllib.parse

import pytest
from forwarder import Forwarder
from playwright.sync_api import expect
from support import LOGIN_REQUEST, log_in
from testkit import eventually


@pytest.fixture
def requests(page):
    seen = []
    page.context.on("request", lambda request: seen.append(request))
    return seen


@pytest.fixture
def forward(page, requests):
    """Opens a forwarded port. The test fails if the page sends any request to another origin."""
    opened = []

    def open_port(*ports):
        opened.append(Forwarder(*ports))
        return opened[0]

    yield open_port
    page.goto("about:blank")
    opened[0].close()
    assert {urllib.parse.urlsplit(request.url).netloc for request in requests} == {opened[0].host}


@pytest.fixture
def secured(plain):
    plain.run("auth", "enable", text="change-me")
    yield plain
    plain.run("auth", "disable", "--user", "root", "--password-file", "-", text="change-me")
    plain.run("user", "delete", "root")


def open_screen(page, name):
    page.get_by_role("navigation", name="Screens").get_by_role("link", name=name).click()


def see_three_ready_members(page):
    expect(page.locator(".health .badge")).to_have_text("Healthy")
    expect(page.locator(".member-rows td.long")).to_have_text(["ready"] * 3)
    expect(page.locator(".member-rows").get_by_role("cell", name="follower")).to_have_count(2)


def use_the_console(page, cluster, url):
    see_three_ready_members(page)

    page.goto(f"{url}/#keys/tunnelled")
    page.get_by_label("Value", exact=True).fill('"through one port"')
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.locator(".replies")).to_contain_text("on the disk of")
    open_screen(page, "Overview")
    expect(page.get_by_role("region", name="Busiest clients")).to_contain_text("127.0.0.1")

    # Only the leader can transfer the leadership, so one of two transfers needs the relay.
    open_screen(page, "Operate")
    for _ in range(2):
        transferee = cluster.follower()
        page.get_by_role("row", name=transferee).get_by_role("button", name="Make leader").click()
        page.get_by_role("dialog").get_by_role("button", name="Transfer").click()
        expect(page.get_by_role("row", name=transferee).get_by_role("cell").first).to_have_text("leader")
        cluster.wait_until_whole()


@pytest.mark.parametrize("members", [1, 3], ids=["tunnel", "load balancer"])
def test_the_console_works_through_one_port(page, plain, forward, members):
    plain.put("tunnelled", "before")
    port = forward(*range(plain.port, plain.port + members))
    page.goto(port.url)
    use_the_console(page, plain, port.url)
    assert plain.get("tunnelled") == "through one port"


@pytest.mark.expects(LOGIN_REQUEST)
def test_the_console_works_through_one_port_with_a_login(page, plain, forward, request):
    plain.put("tunnelled", "before")
    request.getfixturevalue("secured")
    port = forward(plain.port + 1)
    page.goto(port.url)
    log_in(page, "root", "change-me")
    use_the_console(page, plain, port.url)


@pytest.mark.expects("net::ERR_")
def test_a_broken_tunnel_is_no_dead_cluster(page, plain, forward):
    port = forward(plain.port)
    page.goto(port.url)
    see_three_ready_members(page)

    port.break_down()
    expect(page.get_by_role("heading", level=1)).to_have_text(f"{port.host} does not answer")
    expect(page.locator(".member-rows td.long")).to_have_text(["unknown"] * 3)
    open_screen(page, "Operate")
    expect(page.locator("#banner")).to_contain_text("only address")
    expect(page.get_by_role("button", name="Remove…")).to_have_count(0)

    port.is_broken = False
    open_screen(page, "Overview")
    see_three_ready_members(page)


# The relay says that it cannot hear one member, as when only the link between those two is broken.
LOSE_MEMBER = r"""{
  const direct = fetch;
  window.fetch = async (url, options) => {
    const reply = await direct(url, options);
    if (!url.endsWith("members=all")) return reply;
    const gone = `data: {"nodeId":"LOST","event":"gone","data":{"why":"no route","outdated":false}}`;
    const change = (line) => (line.startsWith("data:") && JSON.parse(line.slice(5)).nodeId === "LOST" ? gone : line);
    let rest = "";
    const transform = (text, stream) => {
      const lines = (rest + text).split("\n");
      rest = lines.pop();
      for (const line of lines) stream.enqueue(`${change(line)}\n`);
    };
    const changed = reply.body.pipeThrough(new TextDecoderStream()).pipeThrough(new TransformStream({ transform }));
    return new Response(changed.pipeThrough(new TextEncoderStream()), reply);
  };
}"""


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_member_that_only_the_page_misses_is_not_dead(page, plain, forward, role):
    lost = getattr(plain, role)()
    page.add_init_script(LOSE_MEMBER.replace("LOST", lost))
    page.goto(f"{forward(plain.port + int(lost[-1]) % 3).url}/#cluster")
    expect(page.get_by_role("img", name=f"{lost} is running")).to_be_visible()
    expect(page.locator(".node.away")).to_have_count(0)
    open_screen(page, "Operate")
    expect(page.get_by_role("row", name=lost)).to_contain_text("running")
    expect(page.get_by_role("row", name=lost).get_by_role("button", name="Remove…")).to_have_count(0)


def test_both_sides_of_a_partition_are_seen_through_one_port(page, cluster, forward):
    old = cluster.leader()
    page.goto(f"{forward(cluster.port + int(old[-1]) - 1).url}/#lab")
    page.get_by_role("button", name=f"Isolate {old}").click()
    expect(page.get_by_role("img", name=f"{old}: leader without a majority")).to_be_visible()
    expect(page.get_by_role("heading", level=1)).to_have_text(re.compile(f"^(?!{old}).* leads, but not all"))


@pytest.mark.expects("net::ERR_", "status of 502", "status of 503")
def test_the_others_are_heard_directly_although_the_origin_once_knew_no_members(page, cluster, requests):
    cluster.node("kill", "node-2")
    cluster.node("kill", "node-3")
    cluster.node("wipe", "node-1")
    eventually(lambda: cluster.ask("GET", "/status")[1].get("members") == [])
    with page.expect_request(re.compile("/v1/events")):
        page.goto(cluster.url)
    cluster.node("start", "node-2")
    cluster.node("start", "node-3")
    cluster.wait_until_whole()

    def listens_to_the_others():
        page.wait_for_timeout(500)
        return {f"http://127.0.0.1:{cluster.port + n}/v1/events" for n in (1, 2)} <= {one.url for one in requests}

    eventually(listens_to_the_others)
    cluster.node("kill", "node-1")
    expect(page.get_by_role("img", name=re.compile("node-1 is unreachable.*: leader"))).to_be_visible()


@pytest.mark.expects(LOGIN_REQUEST)
def test_a_login_goes_to_no_other_port_of_this_machine(page, secured, requests):
    # The page cannot tell this from `ssh -L` with the same port on both ends.
    page.goto(secured.url)
    log_in(page, "root", "change-me")
    see_three_ready_members(page)
    page.wait_for_timeout(2500)
    assert [request.url for request in requests if not request.url.startswith(f"{secured.url}/")] == []
    # Without a login, the origin lists no members, however often it is asked.
    assert sum(request.url.endswith("/status?limit=1") for request in requests) <= 3


def test_a_stranger_at_an_advertised_address_is_not_taken_for_the_member(page, plain, requests):
    status = {**plain.states()["node-2"], "clusterId": "1"}
    stranger = f"http://127.0.0.1:{plain.port + 1}"
    page.route(f"{stranger}/**", lambda route: route.fulfill(json=status))
    page.goto(plain.url)
    see_three_ready_members(page)

    def listens_to_the_real_member():
        page.wait_for_timeout(500)
        return any(request.url == f"http://127.0.0.1:{plain.port + 2}/v1/events" for request in requests)

    eventually(listens_to_the_real_member)
    assert {request.url for request in requests if request.url.startswith(stranger)} == {f"{stranger}/status?limit=1"}
