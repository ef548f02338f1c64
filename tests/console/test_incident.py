"""An operator who opens the console during an outage, and habits that used to break the page."""

import base64
import os
import re
import subprocess

import pytest
from playwright.sync_api import expect
from support import BELLWETHER, LOGIN_REQUEST, SCREENSHOTS, Cluster, log_in
from testkit import eventually

PHONE = {"width": 390, "height": 844}
DOWN_SINCE = re.compile(r"down since \d\d:\d\d:\d\d")


@pytest.fixture
def outage(tmp_path):
    """Authentication is on, and only node-1 is left."""
    cluster = Cluster(tmp_path, "--", "--cluster-name", "payments", "--election-timeout-ms", "1000")
    cluster.put("config/color", "green")
    cluster.run("auth", "enable", text="change-me")
    eventually(lambda: cluster.ask("GET", "/v1/keys")[0] == 401)
    eventually(lambda: cluster.ask("GET", "/status")[1]["uptimeSeconds"] > 5)
    for name in ("node-2", "node-3"):
        cluster.run("node", "kill", name, "--data-dir", str(tmp_path / "data"))
    eventually(lambda: not cluster.ask("GET", "/status")[1]["ready"])
    yield cluster
    cluster.stop()


@pytest.mark.expects(LOGIN_REQUEST, "status of 50", "net::ERR_")
def test_without_a_quorum_an_operator_logs_in_finds_the_dead_nodes_and_copies_a_command(page, outage, tmp_path):
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    page.goto(outage.url)
    log_in(page, "root", "wrong")
    expect(page.get_by_role("dialog")).to_contain_text("the user or the password is wrong")
    log_in(page, "root", "change-me")

    expect(page.get_by_role("heading", level=1)).to_contain_text("no quorum")
    members = page.get_by_role("region", name="Members")
    for name in ("node-2", "node-3"):
        expect(members.get_by_role("row", name=name)).to_contain_text(DOWN_SINCE)
        expect(page.get_by_role("list", name="Events")).to_contain_text(f"{name} stopped answering")
    for scheme in ("light", "dark"):
        page.emulate_media(color_scheme=scheme)
        page.screenshot(path=SCREENSHOTS / f"incident-{scheme}.png", full_page=True)

    members.get_by_role("button", name="node-3").click()
    expect(page.get_by_role("dialog")).to_contain_text("Connection refused")
    page.screenshot(path=SCREENSHOTS / "incident-member.png")
    page.keyboard.press("Escape")

    page.get_by_role("button", name="Copy the command").first.click()
    command = eventually(lambda: page.evaluate("navigator.clipboard.readText()"))
    (tmp_path / "password").write_text("change-me")
    environment = {**os.environ, "BELLWETHER_PASSWORD_FILE": str(tmp_path / "password")}
    # Without --watch, the command ends by itself.
    pasted = f'"$0" {command.removeprefix("bellwether ").replace(" --watch", "")}'
    table = subprocess.run(
        ["sh", "-c", pasted, BELLWETHER], env=environment, capture_output=True, text=True, check=False
    )
    assert re.search(rf"node-2 +silent.*:{outage.port + 1}", table.stdout), table

    for screen in ("Cluster", "Keys", "Operate"):
        page.get_by_role("link", name=screen, exact=True).click()
        expect(page.locator("#verdict")).to_have_text("payments Unavailable")
    expect(page.locator("#banner")).to_contain_text("no quorum")
    expect(page.get_by_role("button", name="Remove…")).to_have_count(0)
    page.screenshot(path=SCREENSHOTS / "incident-operate.png", full_page=True)

    page.set_viewport_size(PHONE)
    page.get_by_role("link", name="Show the findings").click()
    for cell in members.get_by_role("row", name="node-1").locator("td").all():
        box = cell.bounding_box()
        assert box["x"] + box["width"] <= PHONE["width"]
    page.screenshot(path=SCREENSHOTS / "incident-phone.png", full_page=True)

    outage.run("node", "start", "node-2", "--data-dir", str(tmp_path / "data"))
    expect(page.locator("#verdict")).to_contain_text("Degraded")
    expect(page.get_by_role("list", name="Events")).to_contain_text("node-2 started after a crash")
    expect(page.locator(".health")).not_to_contain_text("No rule knows")


def test_eight_tabs_all_work(page, plain):
    tabs = [page, *(page.context.new_page() for _ in range(7))]
    for tab in tabs:
        tab.goto(plain.url)
        expect(tab.locator("#verdict")).to_contain_text("Healthy")
    for tab in tabs:
        tab.bring_to_front()
        tab.get_by_role("link", name="Keys").click()
        expect(tab.locator("#verdict")).to_contain_text("Healthy")


def test_a_key_that_is_not_utf_8_stays_in_its_folder(page, plain):
    for key in (b"bin/a", b"bin/b\xff", b"bin/c"):
        assert plain.ask("POST", "/v3/kv/put", {"key": base64.b64encode(key).decode(), "value": ""})[0] == 200
    page.goto(f"{plain.url}/#keys?prefix=bi")
    for number in range(3):
        plain.put(f"big{number}", number)
        expect(page.locator(".key-name")).to_have_text([*(f"big{n}" for n in range(number + 1)), "bin/"])
    expect(page.locator(".keys .folder")).to_contain_text("3 keys")
    plain.run("del", "--prefix", "bi")


def test_many_leases_do_not_hide_the_backup_and_their_client_has_details(page, plain):
    leases = [plain.ask("POST", "/v3/lease/grant", {"TTL": 600})[1]["ID"] for _ in range(80)]
    try:
        page.goto(f"{plain.url}/#operate")
        expect(page.get_by_text("and 30 more")).to_be_attached()
        expect(page.get_by_role("button", name="Download a backup")).to_be_in_viewport()
        page.get_by_role("link", name="Overview").click()
        page.get_by_role("region", name="Connections by address").get_by_role("button", name="127.0.0.1").click()
        expect(page.get_by_role("dialog")).to_contain_text("leases 80")
    finally:
        for lease in leases:
            plain.ask("POST", "/v3/lease/revoke", {"ID": lease})


def test_the_details_of_a_lock_have_the_command_that_releases_it(page, plain):
    assert plain.ask("POST", "/v1/locks/it's?ttl=60s", {"host": "web-1"})[0] == 200
    page.goto(plain.url)
    page.get_by_role("region", name="Locks").get_by_role("button", name="it's").click()
    command = page.get_by_role("dialog").locator("code").inner_text()
    subprocess.run(["sh", "-c", f'"$0" {command.removeprefix("bellwether ")}', BELLWETHER], input=b"", check=True)
    assert plain.ask("GET", "/v1/locks")[1]["locks"] == []
