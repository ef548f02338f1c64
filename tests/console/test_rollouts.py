"""The console lists the instances of a group, and shows a halt beside the changes of their folder."""

import contextlib
import json
import subprocess

from playwright.sync_api import expect
from support import BELLWETHER, press_button
from testkit import eventually

HOSTILE = "<img src=x onerror=alert(1)>"


@contextlib.contextmanager
def instance(cluster, ready):
    flags = ["--watch", "--group", "prod/shop", "--ready", f'grep -qx "$MODE" {ready}', "--endpoint", cluster.url]
    server = f'[ "$MODE" != crash ] || exit 9; echo "$MODE" > {ready}; exec sleep 600'
    with subprocess.Popen([BELLWETHER, "run", "shop/", *flags, "--", "sh", "-c", server]) as process:
        try:
            yield
        finally:
            process.terminate()


def listed_states(cluster):
    return sorted(row["state"] for row in json.loads(cluster.run("rollout", "prod/shop", "--json")))


def test_a_halt_is_shown_until_it_is_undone(page, plain, tmp_path):
    plain.put("shop/mode", "good")
    with instance(plain, tmp_path / "a"), instance(plain, tmp_path / "b"):
        eventually(lambda: listed_states(plain) == ["current"] * 2, ignoring=(subprocess.CalledProcessError,))
        plain.put("shop/mode", "crash")
        eventually(lambda: listed_states(plain) == ["failed", "halted"])

        page.goto(f"{plain.url}/#operate")
        rows = page.locator(".instances tbody tr")
        expect(rows.filter(has_text="failed: the command exited with code 9")).to_have_count(1)
        expect(rows.filter(has_text="halted")).to_have_count(1)
        expect(page.locator(".halt:visible")).to_contain_text("bellwether rollout prod/shop --retry --wait")

        page.goto(f"{plain.url}/#keys?prefix=shop/")
        halt = page.locator(".changes .halt")
        expect(halt).to_contain_text("The group prod/shop has halted")
        plain.put("shop/mode", "good")
        expect(halt).to_have_count(0)

        eventually(lambda: listed_states(plain) == ["current"] * 2)
        page.goto(f"{plain.url}/#operate")
        press_button(page, "Refresh")
        expect(rows.filter(has_text="current")).to_have_count(2)


def test_foreign_keys_below_groups_stay_text(page, plain):
    read = {"revision": 1, "folders": [{"prefix": HOSTILE, "keys": 1, "newest": 1}]}
    status = {"instance": {"id": "1", "host": HOSTILE, "pid": 1}, "read": read, "runs": 1, "state": "current"}
    records = {"odd/instances/1": status, "odd/instances/2": {"read": 1}, "odd/attempt": None, "admins/alice": 1}
    for key, value in records.items():
        plain.run("put", f"groups/{key}", json.dumps(value))

    page.goto(f"{plain.url}/#operate")
    row = page.locator(".instances tbody tr").filter(has_text="odd")
    expect(row).to_contain_text(HOSTILE)
    expect(row).to_contain_text("outdated")
    plain.run("del", "--prefix", "groups/", "--yes")
