"""The first screen, for operators."""

import re

import pytest
from playwright.sync_api import expect
from support import LOGIN_REQUEST, Cluster, log_in
from testkit import eventually

LAPTOP = {"width": 1366, "height": 768}


@pytest.fixture
def seven(tmp_path):
    cluster = Cluster(tmp_path, nodes=7)
    yield cluster
    cluster.stop()


def see_the_first_screen(page):
    for part in [".health", ".capacity", ".member-rows"]:
        expect(page.locator(part)).to_be_in_viewport(ratio=1)


@pytest.mark.expects("net::ERR_", "status of 502")
def test_seven_members_and_a_finding_fit_on_a_laptop(page, seven, tmp_path):
    page.set_viewport_size(LAPTOP)
    page.goto(seven.url)
    expect(page.locator(".member-rows td.long")).to_have_text(["ready"] * 7)
    expect(page).to_have_title("The cluster is healthy · Bellwether")
    expect(page.locator(".capacity b")).to_have_text(["0", *[re.compile(r"^\d.* .?B$")] * 3, "3"])
    see_the_first_screen(page)

    seven.run("node", "kill", "node-7", "--data-dir", str(tmp_path / "data"))
    expect(page.locator(".health .badge")).to_have_text("Degraded")
    expect(page.get_by_role("heading", level=1)).to_contain_text("node-7")
    expect(page).to_have_title(re.compile("^! .*node-7"))
    expect(page.locator(".member-rows .is-serious, .member-rows .is-warning")).to_contain_text(["node-7"])
    see_the_first_screen(page)
    page.get_by_text("and what to do").click()
    expect(page.locator(".health code").first).to_be_visible()


def test_the_headline_is_the_diagnosis_although_all_members_follow_the_leader(page, plain):
    member = plain.ask("POST", "/v3/maintenance/status", {})[1]["header"]["member_id"]
    alarm = {"memberID": member, "alarm": "NOSPACE"}
    assert plain.ask("POST", "/v3/maintenance/alarm", {**alarm, "action": "ACTIVATE"})[0] == 200
    try:
        page.goto(plain.url)
        expect(page.locator(".health .badge")).to_have_text(re.compile("Degraded|Unavailable"))
        expect(page.get_by_role("heading", level=1)).to_have_text(plain.ask("GET", "/v1/diagnosis")[1]["headline"])
    finally:
        plain.ask("POST", "/v3/maintenance/alarm", {**alarm, "action": "DEACTIVATE"})
    expect(page.locator(".health .badge")).to_have_text("Healthy")


@pytest.mark.expects("status of 500")
def test_a_failed_diagnosis_is_no_good_news(page, plain):
    page.goto(plain.url)
    expect(page.locator(".health .badge")).to_have_text("Healthy")
    page.route("**/v1/diagnosis?*", lambda route: route.fulfill(status=500, json={"error": "broken"}))
    expect(page.locator(".health .badge")).to_have_text("Unknown")
    expect(page).not_to_have_title(re.compile("healthy"))


def test_the_charts_show_load_from_before_the_page_was_opened(page, plain):
    # The load goes to the leader, which earlier tests may have moved.
    leader = f"127.0.0.1:{plain.port + int(plain.leader()[-1]) - 1}"
    plain.run("bench", "put", "--rate", "50", "--keys", "5", "--duration", "2s", "--endpoint", leader)

    def is_recorded():
        series = [plain.ask("GET", "/v1/series", node=node)[1]["points"] for node in (1, 2, 3)]
        return any(point["writesPerSecond"] > 2 for points in series for point in points)

    eventually(is_recorded)
    page.goto(plain.url)
    chart = page.locator(".time-chart", has_text="Writes per second")
    expect(chart.locator(".scale span").first).not_to_have_text("1")
    expect(chart.locator(".readings span")).to_contain_text(["node-1", "node-2", "node-3"])
    # The lines of a young cluster fill the width.
    widths = chart.locator(".line").evaluate_all("lines => lines.map(line => line.getBBox().x)")
    assert min(widths) < 900


def test_a_lock_shows_the_process_that_holds_it_and_its_age(page, plain):
    status, held = plain.ask("POST", "/v1/locks/report?ttl=60s", {"host": "web-1", "pid": 4711, "label": "<i>weekly"})
    assert status == 200
    page.goto(plain.url)
    cells = page.get_by_role("region", name="Locks").get_by_role("row", name="report").get_by_role("cell")
    expect(cells.first).to_contain_text("web-1 pid 4711 “<i>weekly”")
    expect(cells.nth(1)).to_have_text(re.compile(r"^\d+ s$"))
    plain.ask("DELETE", f"/v1/leases/{held['lease']}")


def test_locks_show_their_holders_and_waiters_as_text(page, plain):
    holder, waiter = "<img src=x onerror=alert(1)>", "<b>second</b>"
    with plain.queue_for_lock("nightly", holder, waiter):
        page.goto(plain.url)
        row = page.get_by_role("region", name="Locks").get_by_role("row", name="nightly")
        expect(row.get_by_role("cell").first).to_contain_text(holder)
        expect(row.get_by_role("cell").last).to_contain_text(waiter)
    expect(page.get_by_text("No locks are held.")).to_be_visible()


def test_a_slow_request_is_listed_with_its_key(page, cluster):
    leader = int(cluster.leader()[-1])
    for node in {1, 2, 3} - {leader}:
        assert cluster.ask("PUT", f"/v1/lab/network/node-{node}", {"send": {"delayMs": 600}}, node=leader)[0] == 200
    cluster.put("<i>slow</i>", 1)
    page.goto(f"{cluster.url}/#overview")
    expect(page.get_by_role("region", name="Slow requests")).to_contain_text("<i>slow</i>")


@pytest.mark.expects(LOGIN_REQUEST)
def test_two_users_at_one_address_and_their_prefixes_have_rows_of_their_own(page, team):
    page.goto(team.url)
    log_in(page, "root", "change-me")
    expected = {
        "127.0.0.1 (alice)": "writes",
        "127.0.0.1 (bob)": "reads",
        "orders/": "writes",
        "stock/": "reads",
    }

    def shows_the_load():
        # A member counts only the last seconds, so the load goes on.
        team.as_user("alice").put("orders/a", 1)
        team.as_user("bob").get("stock/a")
        rows = [text.split("\t") for text in page.locator(".activity .columns tbody tr").all_inner_texts()]
        kinds = {(True, False): "reads", (False, True): "writes"}
        shown = {name.strip(): kinds.get((reads != "0.0", writes != "0.0")) for name, reads, writes, _ in rows}
        assert expected.items() <= shown.items()
        return True

    eventually(shows_the_load, ignoring=(AssertionError,))


def test_nothing_is_polled_for_a_hidden_screen_or_tab(page, plain):
    def polled():
        page.wait_for_timeout(1000)
        paths = set()

        def note(request):
            paths.update(re.findall("/v1/(diagnosis|series|top|locks)", request.url))

        page.on("request", note)
        page.wait_for_timeout(6000)
        page.remove_listener("request", note)
        return paths

    page.goto(plain.url)
    assert polled() >= {"diagnosis", "top", "locks"}
    # The title of the tab still shows the health.
    page.get_by_role("link", name="Operate").click()
    assert polled() == {"diagnosis"}
    page.get_by_role("link", name="Overview").click()
    page.evaluate("Object.defineProperty(document, 'hidden', { value: true })")
    page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
    assert polled() == set()
    expect(page).to_have_title("Bellwether")
