"""The manual's recipes for nginx, with the real program."""

import base64
import contextlib
import os
import pathlib
import re
import socket
import subprocess

import pytest
from playwright.sync_api import expect
from programs import require
from support import BELLWETHER, LOGIN_REQUEST, Cluster, answer, log_in, press_button
from test_work import choose_file, numbered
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
    with serving(port, "nginx", "-c", etc / "nginx.conf"):
        yield f"127.0.0.1:{port}/kv"


@contextlib.contextmanager
def serving(port, *command):
    with subprocess.Popen(command) as process:
        try:
            eventually(lambda: socket.create_connection(("127.0.0.1", port)), ignoring=(OSError,)).close()
            yield
        finally:
            process.terminate()


@pytest.fixture
def with_tls(page, etc, tmp_path):
    """A node with TLS and users, behind a proxy with TLS and nginx's default limit of 1 MiB for a body.

    Yields the proxy's URL, and a function that runs a command at the node as the user bob.
    """
    node, port = free_ports(2)
    url, certificate, key = f"https://localhost:{port}", tmp_path / "node.crt", tmp_path / "node.key"
    extensions = ["-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=CA:FALSE"]
    issue = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost", *extensions]
    subprocess.run([*issue, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    page.context.new_cdp_session(page).send("Security.setIgnoreCertificateErrors", {"ignore": True})

    server = recipe("reference/networking.md", "auth_basic", etc)
    server = re.sub(".*(auth_basic|client_max_body_size).*", "", server).replace("http://", "https://")
    listen = f"listen 127.0.0.1:{port} ssl; ssl_certificate {certificate}; ssl_certificate_key {key}"
    (etc / "conf.d/kv.conf").write_text(server.replace("node-1:4000", f"127.0.0.1:{node}").replace("listen 80", listen))

    def run(*words, text="", login=("--user", "bob:rabbit")):
        command = [BELLWETHER, *words, "--endpoint", f"https://localhost:{node}", "--cacert", certificate, *login]
        return subprocess.run(command, input=text, check=True, capture_output=True, text=True).stdout

    flags = ["--port", str(node), "--advertise-url", f"https://localhost:{node}", "--data-dir", tmp_path / "data"]
    flags += ["--cert-file", certificate, "--key-file", key, "--cors-origins", url]
    with serving(node, BELLWETHER, "serve", *flags), serving(port, "nginx", "-c", etc / "nginx.conf"):
        eventually(lambda: run("put", "shop/a", "1", login=()), ignoring=(subprocess.CalledProcessError,))
        run("user", "add", "bob", text="rabbit", login=())
        run("user", "grant-role", "bob", "root", login=())
        run("auth", "enable", text="change-me", login=())
        yield f"{url}/kv", run
        page.goto("about:blank")


@pytest.mark.expects(LOGIN_REQUEST, "favicon.ico", "status of 413", "status of 400", "status of 404")
def test_no_work_is_lost_with_tls_behind_a_proxy(page, with_tls, tmp_path):
    url, bob = with_tls
    page.goto(f"{url}/#keys/shop/a")
    log_in(page, "root", "change-me")
    expect(page.get_by_label("Value")).to_have_value("1")
    page.get_by_label("Value").fill("2")
    bob("put", "shop/a", "3")
    expect(page.locator(".conflict")).to_contain_text("changed by bob")
    press_button(page, "Save anyway")
    expect(page.get_by_text("Saved.")).to_be_visible()
    assert bob("get", "shop/a") == "2\n"

    choose_file(page, numbered(3, "x" * 500_000))
    answer(page, "Import 3 keys")
    refusal = "The file was not imported: the server answered with status 413. For a file that is too large, use"
    expect(page.get_by_role("alert")).to_have_text(f'{refusal} "bellwether import".')
    answer(page, "Close")
    choose_file(page, numbered(300))
    answer(page, "Import 300 keys")
    press_button(page, "Delete all…")
    answer(page, "Delete 301 keys")
    expect(page.get_by_text("301 keys deleted.")).to_be_visible()

    page.get_by_role("link", name="Operate").click()
    with page.expect_download() as download:
        press_button(page, "Download a backup")
    download.value.save_as(tmp_path / "backup.db")
    subprocess.run([BELLWETHER, "snapshot", "status", tmp_path / "backup.db"], check=True, capture_output=True)

    bob("user", "passwd", "root", text="changed")
    answer(page, "Cancel")
    expect(page.locator("main")).not_to_contain_text("bob")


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
    press_button(page, "Log in")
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
