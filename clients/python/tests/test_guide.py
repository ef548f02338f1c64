"""Runs the code of the guides to clients and locks. The test `docs::every_guide` runs their shell commands."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from textwrap import indent

import pytest
from support import ROOT, build_go, fetch
from testkit import DEADLINE_SECONDS


def blocks(guide):
    return re.findall(r"^```(\w*)\n(.*?)^```", (ROOT / "docs/guides" / guide).read_text(), re.DOTALL | re.MULTILINE)


def code(language, cluster, is_wanted=lambda _: True, guide="clients.md"):
    text = "\n".join(block for kind, block in blocks(guide) if kind == language and is_wanted(block))
    assert text
    return re.sub(r"localhost:400(\d)", lambda it: cluster.endpoints[int(it[1]) - 1].partition("://")[2], text)


def run(*command, cwd=None):
    subprocess.run(command, cwd=cwd, check=True, timeout=2 * DEADLINE_SECONDS)


def test_each_language_has_a_test():
    assert {kind for kind, _ in blocks("clients.md")} == {"sh", "python", "rust", "go", "js", "java"}


def test_python(cluster, client, tmp_path):
    # pytest runs the module, and then the test in it.
    (tmp_path / "test_guide.py").write_text(code("python", cluster, lambda block: "cacert" not in block))
    run(sys.executable, "-m", "pytest", cwd=tmp_path)
    assert client.get("config/color") == "blue"


def test_python_locks(cluster, client):
    run(sys.executable, "-c", code("python", cluster, guide="locks.md"))
    assert client.get("backup/progress") == 2


def test_python_with_tls(secured, tmp_path):
    run(sys.executable, "-c", code("python", secured, lambda block: "cacert" in block), cwd=tmp_path)


def test_rust(cluster, client):
    # The example differs only in taking its endpoints from a variable.
    _, after_connecting = code("rust", cluster).split("\n", 1)
    assert indent(after_connecting, "    ") in (ROOT / "crates/client/examples/guide.rs").read_text()
    run(Path(os.environ["TARGET"]) / "debug/examples/guide")
    assert client.get("color") == "red"


def test_go(cluster, client, tmp_path):
    run(build_go(tmp_path, code("go", cluster)))
    assert client.list() == {"color": "red", "backup/progress": 1}


def node_program(source, directory):
    shutil.copytree(ROOT / "tests/etcd/clients/javascript", directory, dirs_exist_ok=True)
    fetch(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"], directory)
    (directory / "guide.mjs").write_text(f"import {{ Etcd3 }} from 'etcd3';\n{source}process.exit();")
    return directory / "guide.mjs"


def test_node(cluster, client, tmp_path):
    run("node", node_program(code("js", cluster), tmp_path))
    assert client.list() == {"config/color": "red", "seen": True}


# Each client chooses its nodes at random, so some of them depend on the frozen one.
FROZEN_NODE = """
import { execFileSync } from "node:child_process";
import { once } from "node:events";
const clients = Array.from({ length: 15 }, connect);
const watchers = await Promise.all(clients.map((client) => client.watch().key("a").create()));
const events = Promise.all(watchers.map((it) => Promise.race([once(it, "put"), once(it, "disconnected")])));
execFileSync(process.env.BELLWETHER, ["node", "pause", "node-2"]);
await Promise.all(clients.map((client) => client.put("a").value("1")));
await events;
"""


def test_node_notices_a_frozen_node(cluster, tmp_path):
    constructor = re.search(r"new Etcd3\(.*?^}\);", code("js", cluster), re.DOTALL | re.MULTILINE)[0]
    run("node", node_program(f"const connect = () => {constructor}{FROZEN_NODE}", tmp_path))


def test_java(cluster, client, tmp_path):
    shutil.copy(ROOT / "tests/etcd/clients/java/pom.xml", tmp_path)
    plugin = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1"
    fetch(["mvn", "--quiet", "--batch-mode", "-DoutputDirectory=jars", f"{plugin}:copy-dependencies"], tmp_path)
    (tmp_path / "Guide.java").write_text(f"""
        import io.etcd.jetcd.*;
        import io.etcd.jetcd.support.Observers;
        import static java.nio.charset.StandardCharsets.UTF_8;
        class Guide {{ public static void main(String[] words) {{
            try {{ {code("java", cluster)} System.exit(0); }}
            catch (Exception error) {{ error.printStackTrace(); System.exit(1); }}
        }} }}""")
    run("java", "-cp", "jars/*", "Guide.java", cwd=tmp_path)
    assert client.list() == {"color": "red"}


@pytest.mark.parametrize("source", ["{}/clients/python", "git+file://{}#subdirectory=clients/python"])
def test_pip_installs_it(source, tmp_path):
    checkout, installed = tmp_path / "checkout", tmp_path / "installed"
    shutil.copytree(ROOT / "clients/python", checkout / "clients/python")
    for words in ("init", "add .", "-c user.name=test -c user.email=test@example.org commit -m test"):
        run("git", *words.split(), cwd=checkout)
    run(sys.executable, "-m", "pip", "install", "--no-deps", "--target", installed, source.format(checkout))
    assert (installed / "bellwether/py.typed").exists()
