"""The manual's recipes for nginx, with the real program."""

import base64
import os
import pathlib
import re
import socket
import subprocess

import pytest
from playwright.sync_api import expect
from programs import require
from support import LOGIN_REQUEST, Cluster, log_in
from testkit import eventually, free_ports


@pytest.fixture(scope="module", autouse=True)
def nginx():
    os.environ["PATH"] += ":/usr/sbin"
    require("nginx", "need nginx nginx-light")


def recipe(page, word, directory):
    blocks = re.findall(r"```\w+\n(.*?)```", pathlib.Path("docs", page).read_text(), re.DOTALL)
    return next(block for block in blocks if word in block).replace("/etc/nginx", str(directory))


@pytest.fixture
def etc(tmp_path):
    """A configuration that needs nothing outside of the test's directory."""
    etc = tmp_path / "nginx"
    (etc / "conf.d").mkdir(parents=True)
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = "".join(f"{kind}_temp_path {tmp_path}/{kind};" for kind in kinds)
    (etc / "nginx.conf").write_text(
        f"daemon off; master_process off; pid {tmp_path}/pid; error_log stderr; events {{}}\n"
        f"http {{ access_log off; {paths} include {etc}/conf.d/*.conf; }}\n"
    )
    return etc


@pytest.fixture
def own(tmp_path):
    cluster = Cluster(tmp_path)
    yield cluster
    cluster.stop()


@pytest.fixture
def proxy(etc, own, request):
    """Its parameter, if it has one, is a login that it adds to each request."""
    (port,) = free_ports(1)
    server = recipe("reference/networking.md", "auth_basic", etc)
    server = server.replace("node-1:4000", f"127.0.0.1:{own.port}").replace("listen 80", f"listen 127.0.0.1:{port}")
    if login := getattr(request, "param", None):
        header = f'proxy_set_header Authorization "Basic {base64.b64encode(login.encode()).decode()}";'
        server = server.replace("proxy_buffering", f"{header} proxy_buffering")
    (etc / "conf.d/kv.conf").write_text(server)
    (etc / "users").write_text("office:{PLAIN}door\n")
    with subprocess.Popen(["nginx", "-c", etc / "nginx.conf"]) as nginx:
        eventually(lambda: socket.create_connection(("127.0.0.1", port)), ignoring=(OSError,)).close()
        yield f"127.0.0.1:{port}/kv"
        nginx.terminate()


@pytest.mark.expects(LOGIN_REQUEST, "favicon.ico")
@pytest.mark.parametrize("has_users", [False, True])
def test_the_console_works_below_a_path_behind_a_login(page, own, proxy, has_users):
    key = "a//b%c"
    own.run("put", key, "1")
    if has_users:
        own.run("auth", "enable", text="change-me")

    # The browser remembers this password, and nobody would type it again.
    page.goto(f"http://office:door@{proxy}/livez")
    page.goto(f"http://{proxy}/#keys/a%2F%2Fb%25c")
    if has_users:
        log_in(page, "root", "change-me")
    expect(page.get_by_label("Value")).to_have_value("1")
    page.get_by_label("Value").fill("2")
    page.get_by_role("button", name="Save", exact=True).click()
    eventually(lambda: own.run("get", key, "--user", "root:change-me") == "2\n")


@pytest.mark.expects(LOGIN_REQUEST, "favicon.ico")
@pytest.mark.parametrize(("proxy", "is_right"), [("guest:rabbit", True), ("guest:wrong", False)], indirect=["proxy"])
def test_the_console_tries_the_login_that_a_proxy_adds(page, own, proxy, is_right):
    own.run("put", "a", "1")
    own.run("role", "add", "reader")
    own.run("role", "grant-permission", "reader", "read", "", "--prefix", "--all")
    own.run("user", "add", "guest", text="rabbit")
    own.run("user", "grant-role", "guest", "reader")
    own.run("auth", "enable", text="change-me")
    logins = []
    page.on("request", lambda request: logins.append(request.headers.get("x-bellwether-authorization")))

    page.goto(f"http://office:door@{proxy}/livez")
    page.goto(f"http://{proxy}/#keys/a")
    if is_right:
        expect(page.get_by_label("Value")).to_have_value("1")
        expect(page.get_by_role("dialog")).to_have_count(0)
        page.get_by_role("button", name="Log in").click()

    log_in(page, "root", "change-me")
    expect(page.get_by_role("button", name="root: log out")).to_be_visible()
    expect(page.get_by_label("Value")).to_have_value("1")
    page.get_by_label("Value").fill("2")
    page.get_by_role("button", name="Save", exact=True).click()
    eventually(lambda: own.run("get", "a", "--user", "root:change-me") == "2\n")
    assert is_right or logins.count("proxy") == 1


@pytest.mark.expects(LOGIN_REQUEST, "favicon.ico", "503")
@pytest.mark.parametrize("proxy", ["root:change-me"], indirect=True)
def test_an_outage_is_no_refusal_of_the_login_of_the_proxy(page, own, proxy):
    def fail_login(route):
        if route.request.headers.get("x-bellwether-authorization") == "proxy":
            route.fulfill(status=503)
        else:
            route.continue_()

    own.run("put", "a", "1")
    own.run("auth", "enable", text="change-me")
    page.route("**/v1/members", fail_login)
    page.goto(f"http://office:door@{proxy}/livez")
    page.goto(f"http://{proxy}/#keys/")
    page.get_by_role("dialog").get_by_role("button", name="Cancel").click()

    page.unroute("**/v1/members")
    page.goto(f"http://{proxy}/#keys/a")
    expect(page.get_by_label("Value")).to_have_value("1")


@pytest.mark.expects("status of 403", "favicon.ico")
def test_another_site_cannot_write_with_the_login_of_the_proxy(page, own, proxy, plain):
    page.goto(f"http://office:door@{proxy}/livez")
    page.goto(f"http://127.0.0.1:{plain.port}/livez")
    options = {
        "method": "POST",
        "mode": "no-cors",
        "credentials": "include",
        "body": '{"then":[{"put":"a","value":1}]}',
    }
    with page.expect_response("**/v1/txn*") as reply:
        page.evaluate("([url, options]) => fetch(url, options)", [f"http://{proxy}/v1/txn?forward=true", options])
    assert (reply.value.status, own.get("a")) == (403, None)


def test_the_check_of_a_file_in_conf_d_rejects_a_typo_and_accepts_its_correction(etc, plain, tmp_path):
    check, template, installed = tmp_path / "check", tmp_path / "app.tmpl", etc / "conf.d/app.conf"
    check.write_text(recipe("guides/command-line.md", "mktemp", etc))
    check.chmod(0o755)
    (etc / "conf.d/0.conf").write_text("log_format short $status;")
    template.write_text("access_log /dev/null short; gzip {{ get('gzip') }};")

    def render(value):
        plain.put("gzip", value)
        plain.run("template", template, "--file", installed, "--check", check)

    render("on")
    with pytest.raises(subprocess.CalledProcessError) as rejected:
        render("of")
    assert "invalid value" in rejected.value.stderr
    assert "gzip on;" in installed.read_text()
    render("off")
    assert "gzip off;" in installed.read_text()
