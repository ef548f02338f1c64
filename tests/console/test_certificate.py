"""A browser that logs in with a client certificate."""

import contextlib
import subprocess

import pytest
from playwright.sync_api import expect
from support import BELLWETHER, WIDE, answer, log_in, press_button
from test_nginx import serving
from testkit import DEADLINE_SECONDS, eventually, free_ports


def issue(place, name, *flags):
    files = place / f"{name}.crt", place / f"{name}.key"
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}", *flags]
    subprocess.run([*command, "-out", files[0], "-keyout", files[1]], check=True, capture_output=True)
    return files


@pytest.fixture
def page(browser, tmp_path):
    """The console of a node with the key app/a, for the holder of root's certificate."""
    (port,) = free_ports(1)
    url = f"https://localhost:{port}"
    ca, ca_key = issue(tmp_path, "ca")
    signed = ["-CA", ca, "-CAkey", ca_key, "-addext", "basicConstraints=CA:FALSE"]
    node, node_key = issue(tmp_path, "localhost", *signed, "-addext", "subjectAltName=DNS:localhost")
    root, root_key = issue(tmp_path, "root", *signed)

    def run(*words, text=""):
        command = [BELLWETHER, *words, "--endpoint", url, "--cacert", ca, "--cert", root, "--key", root_key]
        return subprocess.run(command, input=text, check=True, capture_output=True, text=True)

    flags = ["--port", str(port), "--advertise-url", url, "--data-dir", tmp_path / "data"]
    flags += ["--cert-file", node, "--key-file", node_key, "--trusted-ca-file", ca, "--client-cert-auth"]
    with serving(port, BELLWETHER, "serve", *flags):
        eventually(lambda: run("put", "app/a", "1"), ignoring=(subprocess.CalledProcessError,))
        run("auth", "enable", text="change-me")
        login = {"origin": url, "certPath": root, "keyPath": root_key}
        options = {"base_url": url, "viewport": WIDE, "ignore_https_errors": True, "client_certificates": [login]}
        with contextlib.closing(browser.new_context(**options)) as context:
            context.set_default_timeout(DEADLINE_SECONDS * 1000)
            yield context.new_page()


def test_a_certificate_deletes_a_folder_and_is_told_what_needs_a_password(page):
    page.goto("/#keys?prefix=app/")
    press_button(page, "Delete all…")
    answer(page, "Delete 1 key")
    expect(page.get_by_text("1 key deleted.")).to_be_visible()

    page.get_by_role("link", name="Operate").click()
    expect(page.get_by_text("Not available: this needs a login with a password")).to_have_count(3)
    press_button(page, "Log in")
    log_in(page, "root", "change-me")
    for text in ("No alarms.", "No leases.", "Authentication is on."):
        expect(page.get_by_text(text)).to_be_visible()
