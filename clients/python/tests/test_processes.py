"""A client through the life of a process: forks, event loops, settings and its end."""

import asyncio
import inspect
import os
import pydoc
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import anyio
import bellwether
import httpx
import pytest
from bellwether.testing import Cluster
from testkit import DEADLINE_SECONDS, eventually, free_ports

# The tests fork on purpose while background threads run.
pytestmark = pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")

SERVICE = """
import os
import bellwether
from flask import Flask

client = bellwether.Client()
config = client.view("config/")
client.register("services/web/a", {"pid": os.getpid()}, ttl=600)
app = Flask(__name__)

@app.get("/")
def index():
    visits = client.increment("visits")
    return {"pid": os.getpid(), "color": config["color"], "error": repr(config.error), "visits": visits}
"""


def in_child(work):
    """Runs `work` after a fork, and fails if that does."""
    if not (child := os.fork()):
        try:
            work()
        except BaseException:  # noqa: BLE001 - the child must not return into pytest
            sys.excepthook(*sys.exc_info())
            os._exit(1)
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0


def test_flask_under_gunicorn_registers_itself_and_reloads_its_configuration(client, start, tmp_path):
    client.put("config/color", "red")
    (tmp_path / "service.py").write_text(SERVICE)
    [port] = free_ports(1)
    flags = ["--preload", "--workers=2", f"--bind=127.0.0.1:{port}", f"--chdir={tmp_path}", "service:app"]
    master = start(sys.executable, "-m", "gunicorn", *flags)

    def workers_that_show(color):
        seen = set()

        def ask():
            reply = httpx.get(f"http://127.0.0.1:{port}", trust_env=False).raise_for_status().json()
            seen.update([reply["pid"]] if (reply["color"], reply["error"]) == (color, "None") else [])
            return len(seen) == 2

        eventually(ask, ignoring=(httpx.TransportError,), interval=0.01)
        return seen

    try:
        workers = workers_that_show("red")
        registered = client.entry("services/web/a")
        assert registered.value == {"pid": master.pid}
        client.put("config/color", "blue")
        assert workers_that_show("blue") == workers

        # A worker that ends takes nothing with it, and its successor is current.
        os.kill(min(workers), signal.SIGTERM)
        eventually(lambda: not os.path.exists(f"/proc/{min(workers)}"))
        assert workers_that_show("blue") != workers
        assert client.entry("services/web/a") == registered
    finally:
        master.terminate()
        master.wait(DEADLINE_SECONDS)
    assert client.list("services/") == {}


def test_a_child_has_its_parents_views_but_not_its_locks(client):
    client.put("c/a", 1)
    seen = []
    view = client.view("c/", on_change=lambda view: seen.append(view["a"]))

    def child():
        with bellwether.Client() as other:
            other.put("c/a", 2)
        # Nothing here has touched the parent's client.
        eventually(lambda: seen == [2])
        assert view.error is None and lock.is_lost and registration.error
        registration.close()
        client.close()

    with client.register("me", 1) as registration, client.lock("job") as lock:
        in_child(child)
        lock.put("c/b", 1)
        assert client.get("me") == 1


DAEMON = """
import os, sys, time
import bellwether

client, seen = bellwether.Client(), []
view = client.view("c/", on_change=(lambda view: seen.append(view["a"])) if sys.argv[2] == "callback" else None)
if os.fork():
    sys.exit(os.wait()[1] != 0)

def change(value):
    with bellwether.Client() as other:
        other.put("c/a", value)
    while sys.argv[2] == "callback" and value not in seen:
        time.sleep(0.01)

change(1)
os.closerange(3, 1024)
files = [open(f"{sys.argv[1]}/{number}.journal", "w") for number in range(12)]
change(2)
change(3)
while view.get("a") != 3:
    time.sleep(0.01)
for file in files:
    with file:
        file.write("intact")
"""


@pytest.mark.parametrize("kind", ["plain", "callback"])
def test_a_view_leaves_the_files_of_a_daemon_alone(client, tmp_path, kind):
    subprocess.run([sys.executable, "-c", DAEMON, tmp_path, kind], check=True, timeout=DEADLINE_SECONDS)
    assert [file.read_text() for file in tmp_path.glob("*.journal")] == ["intact"] * 12


def test_a_registration_keeps_its_new_value_and_still_ends(cluster, client):
    with client.register("me", 1, ttl=60) as registration:
        client.put("me", 2)
        eventually(lambda: "outlive" in str(registration.error))
        registration.update(3)
        eventually(lambda: registration.error is None)
        client.delete("me")
        assert eventually(lambda: client.get("me")) == 3
    assert client.list() == {}
    with pytest.raises(bellwether.ClosedError):
        registration.update(4)


def test_a_user_who_may_only_write_can_register(secured):
    login = {"cacert": secured.env["BELLWETHER_CACERT"], "password": "rabbit-hole"}
    grant = "role grant-permission backup write services/ --prefix --user=root --password-file=-"
    subprocess.run(
        [os.environ["BELLWETHER"], *grant.split()], env=os.environ | secured.env, input=b"rabbit-hole", check=True
    )
    alice, root = (bellwether.Client(secured.endpoints, user=name, **login) for name in ("alice", "root"))
    with alice, root, alice.register("services/a", 1):
        assert root.get("services/a") == 1


def test_a_cancel_scope_around_a_client_leaves_no_lock_behind(client):
    async def main():
        with anyio.CancelScope() as scope:
            async with bellwether.AsyncClient() as own, own.lock("job", ttl=600):
                scope.cancel()
                await anyio.sleep_forever()

    anyio.run(main)
    assert client.list() == {}


def test_a_callback_that_forks_does_not_run_in_its_child(client):
    calls, ended = [], []

    def child():
        client.put("c/a", 2)
        eventually(lambda: view["a"] == 2)
        client.put("c/a", 3)
        eventually(lambda: view["a"] == 3)
        assert calls == [1]

    def on_change(view):
        calls.append(view["a"])
        if calls == [1]:
            ended.append(in_child(child))

    view = client.view("c/", on_change=on_change)
    client.put("c/a", 1)
    eventually(lambda: ended)


def test_an_asyncio_view_goes_on_in_the_next_loop_and_in_a_child(cluster, client):
    own = bellwether.AsyncClient()
    view = asyncio.run(own.view("c/"))

    async def sees(value):
        await own.put("c/a", value)
        while view.get("a") != value:
            await asyncio.sleep(0.01)

    in_child(lambda: asyncio.run(asyncio.wait_for(sees(1), DEADLINE_SECONDS)))
    asyncio.run(asyncio.wait_for(sees(2), DEADLINE_SECONDS))
    asyncio.run(own.close())
    assert isinstance(view.error, bellwether.ClosedError)


def test_closing_a_client_gives_up_everything(cluster, client):
    own, told = bellwether.Client(), []
    view, watch = own.view("c/"), own.watch("c/")
    own.register("me", 1, ttl=600)
    with pytest.raises(bellwether.LockLostError), own.lock("job", ttl=600, on_lost=lambda: told.append("lost")):
        own.close()
        assert client.list() == {} and told == ["lost"]
    assert view.error and list(watch) == []
    with pytest.raises(bellwether.ClosedError):
        own.get("a")

    async def main():
        async with bellwether.AsyncClient() as own:
            await own.register("me", 1, ttl=600)
            async with own.lock("job", ttl=600, cancel_on_loss=True):
                await own.close()

    with pytest.raises(bellwether.LockLostError):
        asyncio.run(main())
    assert client.list() == {}


def test_a_registration_wakes_nobody_and_comes_back(cluster, client):
    with client.watch("me") as changes, client.register("me", 1, ttl=2) as registration:
        assert next(changes).value == 1
        version = client.entry("me")
        client.put("clock", 1, ttl=3)
        eventually(lambda: client.get("clock") is None)
        assert client.entry("me") == version

        client.delete("me")
        assert next(changes).deleted and next(changes).value == 1
        [lease] = httpx.get(f"{cluster.endpoints[0]}/v1/leases", trust_env=False).json()["leases"]
        cluster.cli("lease", "revoke", lease["lease"])
        assert next(changes).deleted and next(changes).value == 1
        eventually(lambda: registration.error is None)

        with client.register("me", 2):
            eventually(lambda: "somebody else" in str(registration.error))
        eventually(lambda: client.get("me") == 1 and registration.error is None)
    assert client.list() == {}


def test_concurrent_calls_log_in_once(secured, monkeypatch):
    logins, send = [], httpx.Client.send

    def count(http, request):
        logins.extend([request] if request.url.path.endswith("authenticate") else [])
        return send(http, request)

    monkeypatch.setattr(httpx.Client, "send", count)
    cacert = secured.env["BELLWETHER_CACERT"]
    client = bellwether.Client(secured.endpoints, cacert=cacert, user="alice", password="rabbit-hole")
    with client, ThreadPoolExecutor(20) as threads:
        assert list(threads.map(client.get, ["backup/a"] * 20)) == [None] * 20
    # The token of this cluster lives for one second, so it may expire once.
    assert 1 <= len(logins) <= 2


def test_a_client_without_arguments_uses_the_context_of_the_command_line(cluster, client, tmp_path, monkeypatch):
    [nobody] = free_ports(1)
    contexts = (
        f'context = "gone"\n[gone]\nendpoints = ["127.0.0.1:{nobody}"]\n[here]\nendpoints = {cluster.endpoints}\n'
    )
    (tmp_path / "bellwether.toml").write_text(contexts)
    monkeypatch.chdir(tmp_path)
    client.put("a", 1)
    assert bellwether.Client().get("a") == 1, "the variable overrides the default context"

    monkeypatch.delenv("BELLWETHER_ENDPOINT")
    with pytest.raises(bellwether.UnavailableError, match=str(nobody)):
        bellwether.Client(timeout=0.2).get("a")
    assert bellwether.Client(context="here").get("a") == 1
    monkeypatch.setenv("BELLWETHER_CONTEXT", "here")
    assert bellwether.Client().get("a") == 1
    monkeypatch.setenv("BELLWETHER_CONTEXT", "hear")
    with pytest.raises(ValueError, match="unknown context hear"):
        bellwether.Client()


def test_a_test_cluster_ignores_forks_and_the_variables_of_the_application(monkeypatch):
    monkeypatch.setenv("BELLWETHER_URL", "of the application")
    with Cluster("--nodes=1") as cluster:
        in_child(cluster.close)
        cluster.cli("put", "a", "1")
        lingering = subprocess.Popen(["sleep", "1000"], stdin=cluster._up.stdin)
    lingering.kill()
    lingering.wait()


@pytest.mark.parametrize("kind", [bellwether.Client, bellwether.AsyncClient, bellwether.Lock])
def test_help_shows_the_signatures_that_callers_use(kind):
    text = pydoc.render_doc(kind, renderer=pydoc.plaintext)
    assert not any(word in text for word in ("Generator", "session", "(place", "list_keys"))
    signature = inspect.signature(kind.put)
    assert list(signature.parameters)[:3] == ["self", "key", "value"] and signature.return_annotation is int
