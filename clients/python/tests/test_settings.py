"""Which cluster a client chooses, and as which user. No request goes to the made-up nodes."""

import os
import subprocess
from pathlib import Path

import pytest
from bellwether import Client
from bellwether._settings import resolve
from bellwether.testing import Cluster
from testkit import free_ports

CONTEXTS = """
context = "default"
default = { endpoints = ["default:1"], user = "dora", password_file = "dora" }
production = { endpoints = ["localhost:1", "two:1"], user = "paul", password_file = "paul", cacert = "production.crt" }
same = { endpoints = ["https://127.0.0.1:1/"] }
staging = { endpoints = ["staging:1"] }
asks = { endpoints = ["localhost:1"], user = "ann" }
"""
PARENT = """{
    "context": {"endpoints": ["a:1"], "user": "al", "password_file": "vera", "cacert": "parent.crt"},
    "kept": [null, null, "in-its-directory"]
}"""
CHILD = {"CONTEXT": "in-its-directory", "PARENT": PARENT}
LOGIN = {"USER": "vera", "PASSWORD_FILE": "vera"}
SHELL = {"ENDPOINT": "localhost:1", "CACERT": "shell.crt", **LOGIN}


@pytest.fixture
def choose(tmp_path, monkeypatch):
    """Returns the first URL, the user with the password, and the CA file."""
    (tmp_path / "config/bellwether").mkdir(parents=True)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.chdir(tmp_path)
    Path("config/bellwether/bellwether.toml").write_text(CONTEXTS)
    for file in ("config/bellwether/dora", "config/bellwether/paul", "vera"):
        Path(file).write_text(f"of-{Path(file).name}\n")
    monkeypatch.setattr("bellwether._settings.ReloadingContext", lambda cacert, *_: cacert and Path(cacert).name)

    def choose(variables, endpoints=None, context=None, user=None, password=None):
        for name, value in variables.items():
            monkeypatch.setenv(f"BELLWETHER_{name}", value)
        settings = resolve(endpoints, 1, context, user, password, None, None, None)
        return settings.endpoints[0], settings.login and ":".join(settings.login.fields().values()), settings.tls

    return choose


@pytest.mark.parametrize(
    ("variables", "arguments", "expected"),
    [
        ({}, {}, ("http://default:1", "dora:of-dora", None)),
        (SHELL, {}, ("https://localhost:1", "vera:of-vera", "shell.crt")),
        ({"ENDPOINTS": "other:1"}, {}, ("http://other:1", None, None)),
        # A context argument.
        (SHELL, {"context": "staging"}, ("http://staging:1", None, None)),
        (SHELL, {"context": "same"}, ("https://127.0.0.1:1", "vera:of-vera", "shell.crt")),
        (SHELL, {"context": "production"}, ("https://localhost:1", "vera:of-vera", "shell.crt")),
        (LOGIN, {"context": "production"}, ("https://localhost:1", "paul:of-paul", "production.crt")),
        ({"CONTEXT": "production", **LOGIN}, {"context": "staging"}, ("http://staging:1", None, None)),
        ({"CONTEXT": "unknown", **LOGIN}, {"context": "staging"}, ("http://staging:1", None, None)),
        ({}, {"context": "production", "endpoints": "new:1"}, ("https://new:1", "paul:of-paul", "production.crt")),
        (
            {"PASSWORD_FILE": "vera"},
            {"context": "asks", "endpoints": "default:1"},
            ("http://default:1", "ann:of-vera", None),
        ),
        # An endpoints argument.
        ({}, {"endpoints": "default:1"}, ("http://default:1", None, None)),
        (SHELL, {"endpoints": "localhost:2"}, ("https://localhost:2", None, "shell.crt")),
        (SHELL, {"endpoints": iter(["a:1", "127.0.0.1:1"])}, ("https://a:1", "vera:of-vera", "shell.crt")),
        (SHELL, {"endpoints": "a:1", "user": "al", "password": "x"}, ("https://a:1", "al:x", "shell.crt")),
        ({"ENDPOINT": "ftp://a:1", **LOGIN}, {"endpoints": "a:1"}, ("http://a:1", None, None)),
        ({"ENDPOINTS": "other:1", **LOGIN}, {"endpoints": "a:1"}, ("http://a:1", None, None)),
        ({"CONTEXT": "production", **LOGIN}, {"endpoints": "a:1"}, ("https://a:1", None, "production.crt")),
        ({"CONTEXT": "production"}, {"endpoints": "TWO:1"}, ("https://TWO:1", "paul:of-paul", "production.crt")),
        # Under `bellwether lock`.
        (CHILD, {}, ("https://a:1", "al:of-vera", "parent.crt")),
        (CHILD | {"CACERT": "shell.crt", **LOGIN}, {"context": "staging"}, ("http://staging:1", None, None)),
        (CHILD | LOGIN, {"endpoints": "default:1"}, ("http://default:1", None, None)),
        ({"CONTEXT": "staging", "PARENT": PARENT}, {}, ("http://staging:1", None, None)),
        ({"ENDPOINT": "a:1", "PARENT": PARENT}, {}, ("https://a:1", "al:of-vera", "parent.crt")),
        ({"ENDPOINT": "b:1", "PARENT": PARENT}, {}, ("http://b:1", None, None)),
        ({"ENDPOINT": "a:1", "PARENT": PARENT}, {"endpoints": "b:1"}, ("http://b:1", None, None)),
        # Variables that name no cluster.
        (LOGIN, {}, ("http://default:1", "vera:of-vera", None)),
        (LOGIN, {"endpoints": "default:1"}, ("http://default:1", "vera:of-vera", None)),
        (LOGIN, {"endpoints": "a:1"}, ("http://a:1", None, None)),
        (LOGIN, {"context": "staging"}, ("http://staging:1", None, None)),
        # Variables come before their context.
        ({"CONTEXT": "production", "ENDPOINT": "two:1"}, {}, ("https://two:1", "paul:of-paul", "production.crt")),
        ({"CONTEXT": "production", **SHELL}, {}, ("https://localhost:1", "vera:of-vera", "shell.crt")),
        ({"CONTEXT": "staging", "ENDPOINTS": "other:1"}, {}, ("http://staging:1", None, None)),
        ({"CONTEXT": "staging", **SHELL}, {"context": "staging"}, ("http://staging:1", None, None)),
    ],
)
def test_the_choice(choose, variables, arguments, expected):
    assert choose(variables, **arguments) == expected


@pytest.mark.parametrize(
    ("variables", "arguments", "error"),
    [
        ({"CONTEXT": "staging", **SHELL}, {}, "different clusters"),
        (LOGIN, {"context": "asks"}, "both user and password"),
        (SHELL, {"endpoints": "a:1", "user": "al"}, "both user and password"),
        ({}, {"context": ""}, "unknown context"),
        ({"ENDPOINT": " "}, {}, "no endpoint given"),
    ],
)
def test_a_doubtful_choice_is_refused(choose, variables, arguments, error):
    with pytest.raises(ValueError, match=error):
        choose(variables, **arguments)


def test_a_running_up_beats_a_default_context_for_other_nodes(choose):
    [port] = free_ports(1)
    command = [os.environ["BELLWETHER"], "up", "--nodes=1", f"--port={port}", "--output=json", "--run=read -r line"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as up:
        assert up.stdout.readline()
        assert choose({}) == (f"http://127.0.0.1:{port}", None, None)

        own = Path("bellwether.toml")
        own.write_text(f'context = "own"\nown = {{ endpoints = ["localhost:{port}"], cacert = "own.crt" }}')
        assert choose({}) == (f"https://localhost:{port}", None, "own.crt")
        own.unlink()

    Path("bellwether-data/cluster/control.sock").touch()
    assert choose({})[0] == "http://default:1"


def test_a_test_cluster_ignores_the_context_of_the_developer(monkeypatch):
    with Cluster("--nodes=1") as cluster, Client(cluster.endpoints) as client:
        monkeypatch.setenv("BELLWETHER_CONTEXT", "production")
        cluster.cli("put", "a", "1")
        assert client.get("a") == 1
