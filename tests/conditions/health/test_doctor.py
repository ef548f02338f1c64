"""Each fault returns the node to ask, and the cause and the nodes that the first finding must have.

Meanwhile a separate client uses every node. Whenever most of its requests to one fail, the verdict must not be healthy.
"""

import base64
import contextlib
import itertools
import json
import os
import pathlib
import resource
import socket
import subprocess
import tempfile
import time

import pytest
from hosts import run
from nodes import PORT, Nodes, Witness
from testkit import eventually

PROMISED_SECONDS = 15
ROUNDS = int(os.environ.get("TEST_HEALTH_ROUNDS", "1"))
ANY = None
ANY_CAUSE = "any"
SCENARIOS = {}


def scenario(round_trips_ms=0):
    def add(function):
        SCENARIOS[function.__name__] = function, round_trips_ms
        return function

    return add


@scenario()
def alarm(nodes, leader, *_):
    nodes.ask(leader, "POST", "/v3/maintenance/alarm", '{"action": "ACTIVATE", "alarm": "NOSPACE"}')
    return leader, "alarm", []


@scenario()
def large_packets(nodes, leader, *_):
    nodes.write(leader)
    for i in range(3):
        nodes.drop(i, "meta length > 1000")
    return leader, "large-packets", ANY


@scenario()
def no_entries(nodes, leader, follower, _):
    nodes.write(leader)
    nodes.drop(follower, "meta length > 1000")
    eventually(lambda: not nodes.is_ready(follower), PROMISED_SECONDS)
    return leader, "large-packets", ANY


@scenario()
def packet_loss(nodes, leader, follower, _):
    nodes.write(leader)
    for i in range(3):
        on_link = "" if i == follower else f"ip saddr {nodes.hosts.far(follower)}"
        nodes.drop(i, f"{on_link} numgen random mod 100 < 15")
    return leader, "packet-loss", [follower]


@scenario()
def crash_loop(nodes, leader, follower, _):
    nodes.repeat(lambda: (nodes.kill(follower), nodes.spawn(follower)), 4)
    return leader, "restarts", [follower]


@scenario()
def leaders_crash(nodes, leader, *_):
    for _ in range(6):
        victim = nodes.roles()[0]
        nodes.kill(victim)
        nodes.spawn(victim)
        eventually(lambda victim=victim: nodes.is_ready(victim))
        time.sleep(1)
    return leader, "restarts", ANY


def preloaded(fault, cause):
    def inject(nodes, leader, follower, _):
        nodes.write(leader)
        nodes.path(follower, fault).touch()
        return leader, cause, [follower]

    SCENARIOS[fault] = inject, 0


preloaded("stall", "slow-disk")
preloaded("table", "hung-disk")
preloaded("clock", "clock")


@scenario()
def cpu_quota(nodes, leader, follower, _):
    root = pathlib.Path("/sys/fs/cgroup")
    is_unified = (root / "cgroup.controllers").exists()
    parent = root if is_unified else root / "cpu"
    try:
        group = pathlib.Path(tempfile.mkdtemp(dir=parent, prefix="bellwether-"))
        nodes.callback(lambda: (nodes.end(), group.rmdir()))
        (group / ("cpu.max" if is_unified else "cpu.cfs_quota_us")).write_text("2000")
        (group / "cgroup.procs").write_text(str(nodes.running[follower].pid))
    except OSError as error:
        pytest.skip(f"no control group can be made: {error}")
    nodes.write(leader, pause=0.01)
    return leader, "cpu-starved", [follower]


@scenario()
def inodes(nodes, leader, follower, _):
    with contextlib.suppress(OSError):
        for number in itertools.count():
            nodes.path(follower, f"disk/{number}").touch()
    return leader, "disk-space", [follower]


@scenario()
def audit_disk(nodes, leader, *_):
    run("mount", "-o", "remount,size=8k", nodes.path(leader, "audit"))
    nodes.write(leader, pause=0.01)
    return leader, "audit-log", [leader]


@scenario()
def lost_disks(nodes, leader, *followers):
    for i in followers:
        nodes.kill(i)
        nodes.wipe(i)
    eventually(lambda: not nodes.is_ready(leader))
    for i in followers:
        nodes.spawn(i)
    try:
        eventually(lambda: "bellwether recover" in json.dumps(nodes.doctor(leader)), PROMISED_SECONDS)
    except AssertionError as error:
        logs = [nodes.log(i).read_text()[-1500:] for i in range(3)]
        raise AssertionError(nodes.doctor(leader)["findings"], *logs) from error
    return leader, "no-quorum", list(followers)


@scenario()
def refill(nodes, leader, follower, _):
    for number in range(20):
        nodes.ask(leader, "PUT", f"/key/{number}", json.dumps("x" * 500_000))
    nodes.kill(follower)
    nodes.wipe(follower)
    nodes.hosts.limit(300_000)
    nodes.spawn(follower)
    return leader, "refilling", [follower]


@scenario()
def wrong_secret(nodes, leader, follower, _):
    nodes.stop(follower)
    nodes.path(follower, "secret").write_text("the secret of another cluster")
    nodes.spawn(follower)
    return leader, "wrong-secret", [follower]


@scenario([[0, 0, 400], [0, 0, 400], [400, 400, 0]])
def slow_leader_and_far_follower(nodes, *_):
    eventually(lambda: nodes.roles()[0] == 0 or not nodes.ask(nodes.roles()[0], "POST", "/v1/leader?to=node-1"))
    nodes.write(0)
    nodes.path(0, "slow").touch()
    eventually(lambda: "slow-disk" in json.dumps(nodes.doctor(0)), PROMISED_SECONDS)
    assert "leader move" not in json.dumps(nodes.doctor(0))
    return 0, "slow-disk", [0]


def hold_open(nodes, i, request):
    """Sends a request, and keeps its connection until the scenario ends."""
    with contextlib.suppress(OSError):
        nodes.enter_context(socket.create_connection((nodes.hosts.near(i), PORT), timeout=2)).sendall(request)


@scenario()
def leaked_watches(nodes, leader, follower, _):
    nodes.restart(follower, max_connections=64)
    nodes.repeat(lambda: hold_open(nodes, follower, b"GET /v1/watch HTTP/1.1\r\nHost: a\r\n\r\n"), 0.05)
    return leader, "connections", [follower]


@scenario()
def stalled_bodies(nodes, leader, follower, _):
    nodes.restart(follower, max_inflight_requests=8)
    head = b"PUT /key/a HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n"
    nodes.repeat(lambda: hold_open(nodes, follower, head), 0.1)
    return leader, "requests-fail", [follower]


@scenario(40)
def tiny_timeout(nodes, leader, follower, _):
    nodes.restart(follower, request_timeout_ms=10)
    return leader, "requests-fail", [follower]


@scenario()
def no_file_descriptors(nodes, leader, follower, _):
    # The connections of the members stay open, including the one on which the leader relays requests.
    nodes.doctor(leader)
    resource.prlimit(nodes.running[follower].pid, resource.RLIMIT_NOFILE, (3, 3))
    return leader, "requests-fail", [follower]


@scenario()
def filtered_clients(nodes, leader, follower, _):
    nodes.drop(follower, f"tcp dport {PORT}", source='iifname != "wan"')
    return (leader, follower), "endpoint", []


@scenario()
def other_token_key(nodes, leader, follower, _):
    for i in range(3):
        key = nodes.path(follower if i == follower else leader, "token.key")
        if not key.exists():
            run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)
        nodes.restart(i, auth_token=f"jwt,sign-method=ES256,priv-key={key}")

    root = {"name": "root", "password": "root"}
    for path, body in [("user/add", root), ("user/grant", {"user": "root", "role": "root"}), ("enable", {})]:
        assert nodes.ask(leader, "POST", f"/v3/auth/{path}", json.dumps(body))[0] == 200
    token = json.loads(nodes.ask(leader, "POST", "/v3/auth/authenticate", json.dumps(root))[1])["token"]
    nodes.path(leader, "password").write_text("root")
    nodes.headers = {"Authorization": f"Bearer {token}"}
    nodes.login = ["--user=root", f"--password-file={nodes.path(leader, 'password')}"]
    return leader, "logins", [follower]


@scenario()
def revoked_role(nodes, leader, *_):
    users = [("user/add", {"name": name, "password": name}) for name in ("root", "app")]
    for path, body in [*users, ("user/grant", {"user": "root", "role": "root"}), ("enable", {})]:
        assert nodes.ask(leader, "POST", f"/v3/auth/{path}", json.dumps(body))[0] == 200
    nodes.path(leader, "password").write_text("root")
    nodes.headers = {"Authorization": f"Basic {base64.b64encode(b'app:app').decode()}"}
    nodes.login = ["--user=root", f"--password-file={nodes.path(leader, 'password')}"]
    return leader, "client-errors", ANY


@scenario()
def rate_limit(nodes, leader, *_):
    for i in range(3):
        limits = ["rate", "100kbit", "burst", "3kb", "latency", "2s"]
        run(*nodes.hosts.inside(i), "tc", "qdisc", "replace", "dev", "wan", "root", "tbf", *limits)
    for _ in range(5):
        findings = nodes.doctor(leader)["findings"]
        assert "large-packets" not in json.dumps(findings), findings
    return leader, ANY_CAUSE, ANY


@scenario()
def quiet_idle(nodes, leader, follower, _):
    nodes.repeat(lambda: nodes.ask(follower, "GET", "/key/a?min_revision=999999&timeout=2s"), 0)
    return leader, None, []


@scenario()
def quiet_loaded(nodes, leader, *_):
    for i in range(3):
        nodes.write(i, pause=0.005)
    return leader, None, []


@scenario(250)
def quiet_far(nodes, leader, follower, _):
    nodes.write(follower)
    nodes.repeat(lambda: nodes.ask(follower, "GET", "/key/load?consistency=linearizable"), 0.05)
    return leader, None, []


@scenario()
def quiet_after_rolling_restarts(nodes, leader, *_):
    nodes.write(leader)
    for i in [0, 1, 2] * 2:
        nodes.stop(i)
        nodes.spawn(i)
        eventually(lambda i=i: nodes.is_ready(i))
    return leader, None, []


def paste(nodes, asked, finding):
    """Runs the advice if it is a command of ours that ends by itself. Returns what was wrong, or None."""
    command = finding["command"]
    if not command.startswith("bellwether ") or "--watch" in command or " top" in command:
        return None
    # This command is meant to show the error.
    if finding["cause"] == "endpoint":
        return None
    done = subprocess.run(
        ["sh", "-c", f'"$0" {command.removeprefix("bellwether ")}', nodes.program], capture_output=True, check=False
    )
    if done.returncode:
        return {"its advice fails": command, "with": done.stderr}
    if finding["cause"] == "alarm":
        eventually(lambda: nodes.ask(asked, "PUT", "/key/a?forward=true", "1")[0] == 200)
    return None


def check_first_finding(nodes, asked, cause, faulty):
    names = faulty and sorted(f"node-{i + 1}" for i in faulty)
    deadline = time.monotonic() + PROMISED_SECONDS
    while time.monotonic() < deadline:
        findings = nodes.doctor(*asked)["findings"]
        if cause is None and findings != []:
            return findings or "no report"
        first = (findings or [None])[0]
        if first and names is not ANY and not set(first["nodes"]) <= set(names):
            return {"blames a healthy node": first}
        if first and first["cause"] == cause and names in (ANY, sorted(first["nodes"])):
            return paste(nodes, asked[0], first)
        time.sleep(0.5)
    return cause and (findings or "no findings")


def check_verdict(nodes, asked, witness, began):
    """Asks for as long as the witness fails, until it has done so for some seconds more than it must."""
    while witness.failing(seconds=7) and time.monotonic() < began + Witness.SECONDS + 6:
        is_due = time.monotonic() >= began + Witness.SECONDS and witness.failing()
        if nodes.doctor(*asked)["verdict"] == "healthy" and is_due and witness.failing():
            return {"healthy, although the witness fails at": witness.failing()}
        time.sleep(0.5)
    return None


def play(name, library):
    """Returns what was wrong, or None."""
    inject, round_trips_ms = SCENARIOS[name]
    with Nodes(round_trips_ms, library) as nodes:
        time.sleep(3)
        asked, cause, faulty = inject(nodes, *nodes.roles())
        asked = asked if isinstance(asked, tuple) else (asked,)
        if cause is None:
            return check_first_finding(nodes, asked, cause, faulty)

        witness, began = Witness(nodes), time.monotonic()
        wrong = cause != ANY_CAUSE and check_first_finding(nodes, asked, cause, faulty)
        # The first request to a node that does not answer ends only now.
        time.sleep(max(0, began + 7 - time.monotonic()))
        return wrong or check_verdict(nodes, asked, witness, began)


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    file = tmp_path_factory.mktemp("faults") / "faults.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", file, pathlib.Path(__file__).with_name("faults.c")], check=True)
    return file


@pytest.mark.parametrize("name", SCENARIOS)
def test_doctor_is_right_nine_times_in_ten(name, library):
    wrong = [problem for _ in range(ROUNDS) if (problem := play(name, library))]
    assert len(wrong) * 10 <= ROUNDS, wrong
