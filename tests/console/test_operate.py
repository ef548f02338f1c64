"""The Operate screen: what operators do."""

import contextlib
import os
import pathlib
import random
import re
import subprocess
import threading

import pytest
from forwarder import Forwarder
from playwright.sync_api import expect
from support import BELLWETHER, LOGIN_REQUEST, Cluster, answer, hold, log_in, lose_response, until
from support import press_button as press
from test_reads import isolate, url_of
from testkit import eventually, free_ports

# In the first page of each file that etcd's tools read, behind the page's own header.
BOLT_MAGIC = bytes.fromhex("edda0ced")


@pytest.fixture
def page(page, cluster):
    page.goto(f"{cluster.url}/#operate")
    expect(page.locator(".members tbody tr")).to_have_count(3)
    return page


def told(page, text):
    return expect(page.locator(".note", has_text=text)).to_be_visible()


def test_all_members_are_listed_with_their_versions(page, cluster):
    for member in cluster.ask("GET", "/v1/members")[1]["members"]:
        row = page.get_by_role("row", name=member["nodeId"])
        expect(row).to_contain_text(member["url"])
        expect(row).to_contain_text(member["version"])


def test_leadership_is_handed_over(page, cluster):
    transferee = cluster.follower()
    page.get_by_role("row", name=transferee).get_by_role("button", name="Make leader").click()
    answer(page, "Transfer")
    told(page, f"{transferee} leads.")
    expect(page.get_by_role("row", name=transferee)).to_contain_text("leader")


@pytest.mark.expects("net::ERR_")
def test_a_dead_member_is_not_offered_the_leadership(page, cluster):
    dead = next(name for name in ["node-2", "node-3"] if name != cluster.leader())
    row = page.get_by_role("row", name=dead)
    expect(row.get_by_role("button", name="Make leader")).to_be_visible()
    cluster.node("kill", dead)
    expect(row).to_contain_text("unreachable")
    expect(row.get_by_role("button", name="Make leader")).to_have_count(0)


def test_old_versions_are_gone_after_a_compaction(page, cluster):
    old = cluster.put("compacted", "before")
    new = cluster.put("compacted", "after")
    press(page, "Compact history…")
    answer(page, "Compact", **{"Up to revision": str(new)})
    told(page, f"The history before revision {new} was deleted.")
    assert cluster.ask("GET", f"/key/compacted?revision={old}")[0] == 410
    assert cluster.get("compacted") == "after"


def test_a_backup_is_downloaded(page, cluster, tmp_path):
    cluster.put("saved", True)
    with page.expect_download() as download:
        press(page, "Download a backup")
    assert re.fullmatch(r"bellwether-.+\.db", download.value.suggested_filename)
    # The browser streams a link to its disk, but holds a blob.
    assert download.value.url == f"{cluster.url}/v1/snapshot"
    file = tmp_path / "backup.db"
    download.value.save_as(file)
    assert file.read_bytes()[16:20] == BOLT_MAGIC
    cluster.run("snapshot", "status", str(file))


def test_a_user_gets_a_role_that_may_read(page, cluster):
    press(page, "Add a role…")
    answer(page, "Add", Name="reader")
    roles = page.get_by_role("listitem").filter(has_text="reader")
    roles.get_by_role("button", name="Grant a permission…").click()
    answer(page, "Grant", Prefix="config/")
    expect(roles).to_contain_text("read config/…")
    press(page, "Add a user…")
    answer(page, "Add", Name="alice", Password="rabbit-hole")
    user = page.get_by_role("listitem").filter(has_text="alice")
    user.get_by_role("button", name="Grant a role…").click()
    page.get_by_role("dialog").get_by_role("combobox", name="Role").select_option("reader")
    answer(page, "Grant")
    told(page, "Role reader granted to user alice.")
    assert cluster.ask("POST", "/v3/auth/user/get", {"name": "alice"})[1]["roles"] == ["reader"]


def test_room_is_added_up_by_prefix(page, cluster):
    cluster.put("app/db/url", "x" * 2000)
    cluster.put("app/name", "shop")
    press(page, "Calculate")
    expect(page.locator(".share", has_text="app/")).to_contain_text("2.0 KB, 2 keys")
    press(page, "app/")
    expect(page.locator(".share", has_text="app/db/")).to_contain_text("1 key")


def test_a_lease_is_ended_with_its_keys(page, cluster):
    lease = cluster.ask("POST", "/v3/lease/grant", {"TTL": 600})[1]["ID"]
    put = {"key": "bG9jaw==", "value": "MQ==", "lease": lease}
    assert cluster.ask("POST", "/v3/kv/put", put)[0] == 200
    # A lesson may have left the same key with another lease.
    row = page.get_by_role("listitem").filter(has_text=f"{int(lease):x}").filter(has_text="of 10 min left, lock")
    row.get_by_role("button").click()
    assert cluster.ask("POST", "/v3/kv/put", {**put, "key": "bW9yZQ=="})[0] == 200
    answer(page, "Revoke")
    expect(page.get_by_role("alert")).to_contain_text("it has got another key")
    assert cluster.get("more") == 1

    answer(page, "Close")
    row.filter(has_text="more").get_by_role("button").click()
    answer(page, "Revoke")
    told(page, "The lease was revoked.")
    eventually(lambda: cluster.get("lock") is None)


def test_only_an_active_alarm_is_named(page, cluster):
    panel = page.locator(".panel", has=page.get_by_role("heading", name="Alarms"))
    expect(panel).to_contain_text("No alarms.")
    expect(panel).not_to_contain_text(re.compile("NOSPACE|CORRUPT"))
    member = cluster.ask("POST", "/v3/maintenance/status", {})[1]["header"]["member_id"]
    alarm = {"action": "ACTIVATE", "memberID": member, "alarm": "NOSPACE"}
    assert cluster.ask("POST", "/v3/maintenance/alarm", alarm)[0] == 200
    press(page, "Refresh")
    expect(panel).to_contain_text("NOSPACE of node-1: not enough free space")
    press(page, "Clear…")
    answer(page, "Clear")
    expect(panel).to_contain_text("No alarms.")


def grant(page, role, permission, scope, **fields):
    press(role, "Grant a permission…")
    page.get_by_role("combobox", name="Permission").select_option(label=permission)
    page.get_by_role("combobox", name="For").select_option(label=scope)
    answer(page, "Grant", **fields)


def test_a_grant_keeps_the_other_permissions_and_ranges_are_shown_as_such(page, cluster):
    cluster.run("role", "add", "grower")
    role = page.get_by_role("listitem").filter(has=page.locator("b", has_text="grower"))
    press(role, "Grant a permission…")
    # A colleague is faster than this dialog.
    cluster.run("role", "grant-permission", "grower", "read", "app/", "--prefix")
    page.get_by_role("combobox", name="Permission").select_option(label="write")
    answer(page, "Grant", Prefix="app/")
    expect(role.locator(".tag")).to_have_text(["read and write app/…×"])

    grant(page, role, "write", "a range of keys", **{"First key": "m", "End": "b"})
    expect(page.get_by_role("alert")).to_have_text("The end must come after the first key.")
    answer(page, "Grant", End="p")
    grant(page, role, "read", "one key", Key="z")
    grant(page, role, "read", "all keys")
    words = ["read all keys", "read and write app/…", "write from m to before p", "read z"]
    expect(role.locator(".tag")).to_have_text([f"{one}×" for one in words])
    granted = cluster.ask("POST", "/v3/auth/role/get", {"role": "grower"})[1]["perm"]
    assert (granted[0], granted[1]["permType"]) == ({"key": "AA==", "range_end": "AA=="}, "READWRITE")


@pytest.mark.expects("status of 400", "status of 502", "net::ERR_FAILED")
def test_an_error_keeps_its_dialog_and_its_input(page, cluster):
    cluster.add_user("taken")
    press(page, "Add a user…")
    answer(page, "Add", Name="taken", Password="rabbit-hole")
    problem = page.get_by_role("alert")
    expect(problem).to_have_text("The change was not made: user name already exists")

    for body in ["<html><h1>Bad Gateway</h1></html>", '{"fault":{"code":7}}']:
        page.route("**/user/add", lambda route, _, body=body: route.fulfill(status=502, body=body), times=1)
        with page.expect_response("**/user/add"):
            answer(page, "Add")
        expect(problem).to_have_text("The change may have been made: the server answered with status 502")

    lose_response(page, "**/user/add")
    answer(page, "Add", Name="free")
    expect(problem).to_have_text("The change may have been made: No answer from the member")
    expect(page.get_by_label("Password")).to_have_value("rabbit-hole")
    assert "free" in cluster.run("user", "list")


@pytest.mark.expects("status of 400")
def test_a_slow_dialog_sends_one_request_and_reports_it_after_it_was_closed(page, cluster):
    cluster.run("role", "add", "slow")
    held = hold(page, "**/role/add")
    press(page, "Add a role…")
    page.get_by_label("Name", exact=True).fill("slow")
    for _ in range(2):
        page.keyboard.press("Enter")
    answer(page, "Close")
    until(page, lambda: held)
    held.release()
    told(page, "The change was not made: role name already exists")
    assert len(held) == 1


@pytest.mark.expects("status of 503", "status of 504")
def test_each_list_recovers_from_an_outage_and_follows_changes(page, plain):
    # The lab's own clients would add to the history all the time.
    page.goto(f"{plain.url}/#operate")
    for number in range(3):
        plain.put("churn/a", number)
    lists = re.compile("/v3/(auth|lease|maintenance)/|/v1/usage")
    page.route(lists, lambda route: route.fulfill(status=503, json={"error": "etcdserver: no leader"}))
    press(page, "Calculate")
    errors = page.get_by_text("Not available: no leader")
    expect(errors).to_have_count(4)
    page.unroute(lists)
    expect(errors).to_have_count(0)

    expect(page.locator(".share", has_text="old version")).to_be_visible()
    plain.run("role", "add", "newcomer")
    plain.run("compact", "--at", str(plain.put("churn/b", 1)), "--yes")
    expect(page.get_by_role("listitem").filter(has_text="newcomer")).to_be_visible()
    expect(page.locator(".share", has_text="churn/")).to_contain_text("2 keys")
    expect(page.locator(".share", has_text="old version")).to_have_count(0)


@pytest.mark.expects("status of 500")
@pytest.mark.parametrize("fails", [False, True], ids=["succeeds", "fails"])
@pytest.mark.parametrize("path", ["/v1/usage", "/v3/lease/leases"], ids=["space", "leases"])
def test_a_costly_list_rests_in_proportion_to_its_last_read(page, plain, path, fails):
    page.clock.install()
    page.goto(f"{plain.url}/#operate")
    press(page, "Calculate")
    expect(page.get_by_text("No leases.")).to_be_visible()
    reads, polls = [], []

    def take_long(route):
        reads.append(route)
        page.clock.run_for(2000)
        route.fulfill(**({"status": 500, "json": {"error": "too much"}} if fails else {"response": route.fetch()}))

    page.route(re.compile(path), take_long)
    with page.expect_response(re.compile(path)):
        press(page, "Refresh")
    page.on("request", lambda request: request.url.endswith("/alarm") and polls.append(request))
    until(page, lambda: polls)
    before = len(reads)
    until(page, lambda: len(polls) == 3)
    assert len(reads) == before
    page.clock.fast_forward(600_000)
    until(page, lambda: len(reads) > before)
    page.unroute_all(behavior="wait")


@pytest.mark.expects("status of 503", "status of 504")
def test_a_backup_without_a_leader_has_the_warning_of_the_command(page, cluster):
    name = cluster.follower()
    page.goto(f"{url_of(cluster, name)}/#operate")
    expect(page.get_by_text("No alarms.")).to_be_visible()
    backup = page.locator(".backup")
    press(page, "Download a backup")
    expect(backup).to_contain_text("in the downloads of your browser")
    expect(backup).not_to_contain_text("Warning")

    isolate(cluster, name)
    expect(page.locator("#banner")).to_be_visible()
    eventually(lambda: not cluster.states()[name]["leaderId"])
    expect(page.get_by_role("row", name=name)).not_to_contain_text("follower")
    with page.expect_download():
        press(page, "Download a backup")
    expect(backup).to_contain_text("may lack writes that were acknowledged")


def is_kept_open(page):
    return page.evaluate("!dispatchEvent(new Event('beforeunload', {cancelable: true}))")


@pytest.mark.expects(LOGIN_REQUEST, "status of 400")
@pytest.mark.parametrize("ends", [True, False], ids=["slow", "silent"])
def test_a_backup_shows_its_progress_and_times_out_only_in_silence(page, team, tmp_path, ends):
    team.put("bulk", random.randbytes(900_000))
    parts = threading.Semaphore(0)

    def trickle(request, _):
        if b"/v1/snapshot" in request:
            parts.acquire()

    with contextlib.closing(Forwarder(team.port, on_response=trickle)) as tunnel:
        page.clock.install()
        page.goto(f"{tunnel.url}/#operate")
        log_in(page, "alice", "rabbit")
        expect(page.get_by_text("No alarms.")).to_be_visible()
        press(page, "Download a backup")
        progress = page.locator(".backup p")
        for _ in range(4):
            before = progress.inner_text()
            parts.release()
            expect(progress).not_to_have_text(before)
            expect(progress).to_have_text(re.compile(r"B of \d"))
            page.clock.fast_forward(40_000)

        assert is_kept_open(page)
        if ends:
            with page.expect_download() as download:
                parts.release(10_000)
            download.value.save_as(tmp_path / "backup.db")
            team.as_user(None).run("snapshot", "status", str(tmp_path / "backup.db"))
        else:
            page.clock.fast_forward(40_000)
            expect(progress).to_contain_text("The backup failed: Timed out")
            parts.release(10_000)
        assert not is_kept_open(page)
        page.goto("about:blank")


@pytest.mark.expects("net::ERR_", "status of 50", "status of 404")
def test_the_command_for_a_new_member_stays_and_works_when_pasted(page, tmp_path):
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    with contextlib.closing(Cluster(tmp_path)) as own:
        # The directory from which a user has run `bellwether up`.
        (tmp_path / "bellwether-data").mkdir()
        (tmp_path / "bellwether-data/cluster").symlink_to(tmp_path / "data")
        (port,) = free_ports(1)
        page.goto(f"{own.url}/#operate")
        press(page, "Add a member…")
        answer(page, "Add", **{"URL of the new member": f"http://127.0.0.1:{port}"})
        command = page.get_by_role("dialog").locator("code")
        for member in own.ask("GET", "/v1/members")[1]["members"]:
            expect(command).to_contain_text(member["url"])
        shown = command.inner_text()
        answer(page, "Close")

        row = page.get_by_role("row", name=f"127.0.0.1-{port}")
        expect(row).to_contain_text("not started")
        press(row, "Start…")
        press(page, "Copy the command")
        assert eventually(lambda: page.evaluate("navigator.clipboard.readText()")) == shown

        (tmp_path / "bellwether").symlink_to(pathlib.Path(BELLWETHER))
        environment = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"}
        with subprocess.Popen(["sh", "-c", f"exec {shown}"], cwd=tmp_path, env=environment) as node:
            try:
                eventually(lambda: sum(one["voter"] for one in own.ask("GET", "/v1/members")[1]["members"]) == 4)
                page.goto("about:blank")
            finally:
                node.kill()


@pytest.mark.parametrize(("host", "listen"), [("node-4", "0.0.0.0"), ("[2001:db8::4]", "::"), ("localhost", None)])
def test_a_new_member_without_a_secret_listens_where_the_others_reach_it(page, host, listen):
    # The cluster never hears of this member, so it does not try to reach it.
    added = {"memberId": "4", "members": [{"memberId": "4", "peerUrl": f"http://{host}:4000"}]}
    page.route("**/v1/members?url=*", lambda route: route.fulfill(json=added))
    press(page, "Add a member…")
    answer(page, "Add", **{"URL of the new member": f"http://{host}:4000"})
    command = page.get_by_role("dialog").locator("code")
    expect(command).to_contain_text("--port 4000 --cluster-secret-file")
    expect(command).not_to_contain_text("--listen")
    page.get_by_label("File with the cluster's secret").fill("")
    assert command.inner_text().endswith(f"--port 4000 --listen {listen}" if listen else "--port 4000")
