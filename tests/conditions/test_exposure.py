"""Starts a node in each way that we ship, and asks what a stranger and a page of another site get.

The node runs on a host of its own, and the test is the other machine. The settings come from the shipped files.
"""

import json
import os
import re
import shlex
import subprocess
from contextlib import closing, contextmanager
from pathlib import Path

import bellwether
import grpc
import pytest
import yaml
from hosts import Hosts
from launcher import spawn_logged, tail
from programs import require
from testkit import TARGET, eventually

PROGRAM = os.environ["BELLWETHER"]
PASSWORD = "made-up-password"
VALUE = "made-up-value"
KEY = "db/password"
# Each of these would show the key's name or its value, also in base64.
READS = [
    [f"/key/{KEY}"],
    ["/v1/keys"],
    ["/status"],
    ["/v1/snapshot"],
    ["/v1/history/db/?prefix=true"],
    ["/v3/kv/range", "--data", '{"key": "AA==", "range_end": "AA=="}'],
]
MARKS = re.compile(f"{VALUE}|{KEY}|ZGIvcGFzc3dvcmQ=")


def unit():
    text = Path("packaging/bellwether.service").read_text().replace("%S/bellwether/", "")
    return dict(re.findall(r"(?m)^Environment=(\w+)=(\S+)$", text))


def image():
    [line] = re.findall(r"(?m)^ENV (.*)$", Path("Dockerfile").read_text())
    return dict(pair.split("=") for pair in shlex.split(line)) | {"BELLWETHER_DEFAULT_DATA_DIR": "data"}


def compose():
    services = yaml.safe_load(Path("docker-compose.yml").read_text())["services"]
    assert all(port.startswith("127.0.0.1:") for service in services.values() for port in service["ports"])
    return image() | services["node1"]["environment"] | {"PEERS": "", "BELLWETHER_CLUSTER_SECRET_FILE": "secret"}


def render(*values):
    require("Helm", 'conda_unpack "$target/helm" kubernetes-helm=4.2.0', TARGET / "helm/bin")
    command = ["helm", "template", "kv", "packaging/helm/bellwether", *(f"--set={value}" for value in values)]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def pod(manifest):
    """Without the variables that only Kubernetes can fill in or answer."""
    [members] = (one for one in yaml.safe_load_all(manifest) if one and one["kind"] == "StatefulSet")
    variables = {it["name"]: it.get("value") for it in members["spec"]["template"]["spec"]["containers"][0]["env"]}
    fixed = {name: value for name, value in variables.items() if value is not None and "$(" not in value}
    return image() | fixed | {"BELLWETHER_FOLLOW_STATEFUL_SET": "false", "BELLWETHER_CLUSTER_SECRET_FILE": "secret"}


ETCD = "etcd --listen-client-urls=http://{0}:4000 --advertise-client-urls=http://{0}:4000"
# The command, its variables, and while authentication is off, who gets the keys: a stranger on another machine, and a
# page whose name has come to lead to the node. Engines publish the ports of compose only on loopback.
WAYS = {
    "serve": ("serve", dict, "no connection", "refused"),
    "serve, opened": ("serve --listen=::", dict, "keys", "keys"),
    "up": ("up --nodes=1 --port=4000", dict, "no connection", "refused"),
    "the unit": ("serve", unit, "refused", "refused"),
    "the unit, opened": ("serve --listen=0.0.0.0", unit, "keys", "keys"),
    "the image": ("serve", image, "keys", "refused"),
    "compose": ("serve", compose, "keys", "refused"),
    "the chart": ("serve", lambda: pod(render("rootPasswordSecret=root").stdout), "refused", "refused"),
    "the chart, opened": ("serve", lambda: pod(render("allowAnonymous=true").stdout), "keys", "keys"),
    "the manifest": (
        "serve",
        lambda: pod(Path("packaging/kubernetes/bellwether.yaml").read_text()),
        "refused",
        "refused",
    ),
    "etcd": (ETCD.format("127.0.0.1"), dict, "no connection", "refused"),
    "etcd, opened": (ETCD.format("0.0.0.0"), dict, "keys", "keys"),
}


@pytest.fixture
def hosts():
    with closing(Hosts(0)) as hosts:
        yield hosts


def ask(url, *flags, on=()):
    """The status and the whole response. The status is 0 without a connection."""
    command = [
        *on,
        "curl",
        "--silent",
        "--include",
        "--noproxy",
        "*",
        "--max-time",
        "20",
        "--write-out",
        "%{http_code}",
    ]
    text = subprocess.run([*command, url, *flags], capture_output=True, check=False).stdout.decode("latin-1")
    return int(text[-3:]), text


def outcome(base, *flags, on=()):
    replies = [ask(base + path, *more, *flags, on=on) for path, *more in READS]
    shown = [bool(MARKS.search(text)) for _, text in replies]
    assert all(shown) or not any(shown), replies
    if not any(shown):
        assert ask(f"{base}/v1/keys?all=true", "--request", "DELETE", *flags, on=on)[0] in (0, 401, 403, 503)
    return "keys" if all(shown) else "refused" if replies[0][0] else "no connection"


def command(*words, on=(), stdin=""):
    environment = {"PATH": os.environ["PATH"], "HOME": "/nonexistent"}
    return subprocess.run(
        [*on, PROGRAM, *words], input=stdin, capture_output=True, text=True, env=environment, check=False
    )


@contextmanager
def running(directory, words, variables=None, on=()):
    directory.mkdir(exist_ok=True)
    environment = {"PATH": os.environ["PATH"], "BELLWETHER_LOG_SEGMENT_BYTES": "2097152", **(variables or {})}
    process = spawn_logged([*on, PROGRAM, *words.split()], directory / "log", environment)
    try:
        yield directory / "log"
    finally:
        process.terminate()
        process.wait()
        print(tail(directory / "log"))


def put_the_key(on):
    eventually(lambda: command("put", KEY, f'"{VALUE}"', "--endpoint=localhost:4000", on=on).returncode == 0)


@pytest.mark.parametrize("way", WAYS)
def test_nothing_is_open_unless_its_operator_has_opened_it(way, hosts, tmp_path):
    words, variables, for_a_stranger, for_a_rebound_page = WAYS[way]
    there, outside, local = hosts.inside(0), f"http://{hosts.near(0)}:4000", "http://localhost:4000"

    def seen():
        return {
            "stranger": outcome(outside),
            "rebound page": outcome(local, "--header", "Host: news.test:4000", on=there),
            "other site": outcome(local, "--header", "Origin: http://news.test", on=there),
            "file": outcome(local, "--header", "Origin: null", on=there),
            "local page": outcome(local, "--header", "Origin: http://localhost:3000", on=there),
        }

    with running(tmp_path / "node", words, variables(), on=there):
        put_the_key(there)
        assert list(seen().values()) == [for_a_stranger, for_a_rebound_page, "refused", "refused", "keys"], seen()

        assert command("auth", "enable", "--endpoint", local, on=there, stdin=PASSWORD).returncode == 0
        is_reachable = for_a_stranger != "no connection"
        assert list(seen().values()) == ["refused" if is_reachable else "no connection"] + 4 * ["refused"], seen()
        assert (
            outcome(outside, "--user", f"root:{PASSWORD}", "--header", "Host: any.name") == "keys" or not is_reachable
        )

        # A stranger's node gets no further, not even on the same machine.
        members = "http://127.0.0.1:2380" if way.startswith("etcd") else "http://127.0.0.1:4000"
        with running(tmp_path / "guest", f"serve --port=4100 --join={members}", on=there) as log:
            eventually(lambda: "secret" in log.read_text().lower(), what="the guest is told why")
        listed = command("member", "list", "--output=jsonl", "--endpoint", local, f"--user=root:{PASSWORD}", on=there)
        assert len(listed.stdout.splitlines()) == 1, listed


def test_the_chart_needs_a_password_or_a_word_that_the_store_is_open():
    rendered = render()
    assert rendered.returncode and not rendered.stdout
    assert "rootPasswordSecret" in rendered.stderr and "allowAnonymous" in rendered.stderr


def test_a_protected_node_says_why_and_keeps_its_probes(hosts, tmp_path):
    there, outside = hosts.inside(0), f"http://{hosts.near(0)}:4000"
    words = f"serve --advertise-url={outside} --listen-metrics-urls=http://0.0.0.0:4001"
    with running(tmp_path, words, unit(), on=there):
        put_the_key(there)
        for path in [f"/key/{KEY}", "/readyz", "/readyz/replica", "/readyz?verbose", "/health", "/v1/events"]:
            status, text = ask(outside + path)
            assert status == 503 and "auth enable" in text and "listen =" in text, (path, text)
        for url in [f"{outside}/livez", f"{outside}/livez?verbose", f"{outside}/metrics", outside[:-1] + "1/readyz"]:
            assert ask(url)[0] == 200, url

        # An empty message is a valid call, as far as it gets.
        with grpc.insecure_channel(outside.removeprefix("http://"), [("grpc.enable_http_proxy", 0)]) as channel:
            for call in ["KV/Range", "KV/Put", "Watch/Watch", "Maintenance/Snapshot"]:
                ended = channel.stream_stream(f"/etcdserverpb.{call}")(iter([b""]), timeout=20)
                assert ended.code() == grpc.StatusCode.UNAVAILABLE and "BELLWETHER_LISTEN" in ended.details(), call

        def is_diagnosed():
            assert outcome(outside) == "refused"
            return "clients on other machines are refused" in command("doctor", on=there).stdout

        eventually(is_diagnosed, what="doctor on the node names the cause")

        assert outcome(outside, on=there) == "keys", "the node's own address is its machine"
        assert outcome(outside, "--header", "X-Forwarded-For: 127.0.0.1", "--header", "Host: localhost") == "refused"
        _, headers = ask("http://localhost:4000/status", on=there)
        assert "access-control-allow-origin: *" in headers and "vary: Origin" in headers


@pytest.mark.parametrize("is_advertised", [False, True])
def test_a_client_url_on_one_address_opens_only_itself(hosts, tmp_path, is_advertised):
    urls = [f"http://{hosts.far(i)}:4000" for i in hosts.all]
    opened = [f"http://{hosts.near(i)}:2379" for i in hosts.all]
    (tmp_path / "secret").write_text(PASSWORD)

    def node(i):
        shared = f"--peers={','.join(urls)} --cluster-secret-file={tmp_path}/secret --election=lowest-id"
        own = f"--node-id=node-{i} --advertise-url={urls[i]} --listen-client-urls={opened[i]}"
        advertised = f"--advertise-client-urls={opened[i]}" if is_advertised else ""
        return running(tmp_path / str(i), f"serve {own} {shared} {advertised}", on=hosts.inside(i))

    with node(0), node(1), node(2):
        # This node is a follower, and the leader's own port refuses the command.
        follower, rebound = opened[1], ["--header", "Host: news.test"]
        eventually(lambda: command("put", KEY, f'"{VALUE}"', "--endpoint", follower).returncode == 0)
        assert outcome(follower) == outcome(follower, *rebound) == "keys"

        if not is_advertised:
            assert outcome(f"http://{hosts.near(1)}:4000") == "refused"
            assert outcome("http://localhost:4000", *rebound, on=hosts.inside(1)) == "refused"
        else:
            assert ask(f"http://{hosts.near(1)}:4000/key/{KEY}")[0] == 404
            eventually(lambda: command("status", "--all-ready", "--endpoint", follower).returncode == 0)
            redirected = ask(f"{follower}/key/a?redirect=true", "--location", "--request", "PUT", "--data", "1")
            assert '"success":true' in redirected[1], redirected


def test_a_verified_certificate_lets_a_client_in(hosts, tmp_path):
    address, certs = hosts.near(0), tmp_path / "certs"
    assert command("certs", str(certs), "--host", address).returncode == 0
    files = f"--cert-file={certs}/node-1.crt --key-file={certs}/node-1.key"
    client = ["--cacert", f"{certs}/ca.crt", "--cert", f"{certs}/root.crt", "--key", f"{certs}/root.key"]

    for flag, status in [("", 503), (f"--trusted-ca-file={certs}/ca.crt", 404)]:
        with running(tmp_path, f"serve {files} {flag}", unit(), on=hosts.inside(0)):
            eventually(lambda: ask("https://localhost:4000/readyz", *client, on=hosts.inside(0))[0] == 200)
            assert ask(f"https://{address}:4000/key/a", *client)[0] == status


def test_clients_go_through_the_open_nodes_while_the_leader_is_protected(hosts, tmp_path):
    """As in the middle of an upgrade."""
    urls = [f"http://{hosts.far(i)}:4000" for i in hosts.all]
    endpoints = ",".join(f"http://{hosts.near(i)}:4000" for i in hosts.all)
    (tmp_path / "secret").write_text(PASSWORD)

    def node(i, flags):
        shared = f"--peers={','.join(urls)} --cluster-secret-file={tmp_path}/secret --election=lowest-id"
        words = f"serve --node-id=node-{i} --advertise-url={urls[i]} {shared} {flags}"
        return running(tmp_path / str(i), words, on=hosts.inside(i))

    with node(0, ""), node(1, "--listen=::"), node(2, "--listen=::"):
        eventually(lambda: command("status", "--all-ready", on=hosts.inside(0)).returncode == 0)
        eventually(lambda: '"role":"leader"' in ask(f"http://{hosts.near(0)}:4000/status")[1])

        gate = command("status", "--all-ready", "--endpoint", endpoints)
        assert gate.returncode and "auth enable" in gate.stdout and "listen =" in gate.stderr, gate
        report = command("doctor", "--endpoint", endpoints).stdout
        assert "authentication is off" in report and "3 of 3 voters" in report, report
        gate = command("status", "--all-ready", "--endpoint", f"http://{hosts.near(1)}:4000")
        assert gate.returncode and "listen =" in gate.stdout, f"through an open node: {gate}"
        gate = command("status", "--all-ready", on=hosts.inside(1))
        assert gate.returncode and "node-0 is not ready: authentication is off" in gate.stderr, gate
        assert command("put", "a", "1", "--endpoint", endpoints).returncode == 0
        with bellwether.Client(endpoints) as client:
            assert client.increment("a") == 2
        assert json.loads(command("get", "a", "--linearizable", "--endpoint", endpoints).stdout) == 2

        # A follower's own machine needs no access to the leader.
        assert command("auth", "enable", on=hosts.inside(1), stdin=PASSWORD).returncode == 0
        login = ["--endpoint", endpoints, f"--user=root:{PASSWORD}"]
        eventually(lambda: command("status", "--all-ready", *login).returncode == 0)
