"""The scenarios of tests/kubelet/run, which starts this file inside the namespaces of tests/kubelet/node.

Each scenario has a namespace that enforces the restricted Pod Security Standard.
"""

import base64
import http.client
import json
import os
import socket
import ssl
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import testkit

CHART = "packaging/helm/bellwether"
ALL_OPTIONS = "--values tests/kubelet/all-options.yaml"
# The commit of version 0.3.0, whose manifest was written by hand.
RELEASE = "d3958dc"
PASSWORD = "root-password"
# Generous, because the machine may be busy and DNS answers are cached.
PATIENCE_SECONDS = 180
SCRATCH = Path.home()

eventually = partial(testkit.eventually, seconds=PATIENCE_SECONDS, ignoring=(AssertionError, OSError), interval=0.5)


def run(command: str) -> str:
    done = subprocess.run(command, check=False, shell=True, text=True, capture_output=True, timeout=PATIENCE_SECONDS)
    assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
    return done.stdout


def refused(command: str, reason: str) -> None:
    assert reason in run(f"! ({command}) 2>&1"), command


class Cluster:
    """A StatefulSet, and a client of its Service that opens a connection for each request and never retries."""

    def __init__(self, name: str, is_secure: bool = False) -> None:
        self.name, self.is_secure = name, is_secure
        self.address = run(f"kubectl get service {name} -o jsonpath={{.spec.clusterIP}}")
        self.acknowledged: set[str] = set()

    def ask(self, method: str, path: str, body: str | None = None, password: str = PASSWORD) -> tuple[int, bytes]:
        connection, headers = http.client.HTTPConnection(self.address, 2379 if self.is_secure else 4000, 10), {}
        try:
            connection.connect()
            if self.is_secure:
                trust = ssl.create_default_context(cafile=SCRATCH / "certs/ca.crt")
                connection.sock = trust.wrap_socket(connection.sock, server_hostname=f"{self.name}.secure.svc")
            if self.is_secure and password:
                headers["Authorization"] = "Basic " + base64.b64encode(f"root:{password}".encode()).decode()
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def cli(self, words: str, ordinal: int = 0) -> str:
        return run(f"kubectl exec {self.name}-{ordinal} -c bellwether -- bellwether {words}")

    def settle(self, size: int) -> None:
        """Waits until exactly this many pods are up to date, ready, and the voters of one cluster."""

        def is_settled() -> bool:
            run(f"kubectl rollout status statefulset/{self.name} --timeout=5s")
            pods = json.loads(run(f"kubectl get pods -l app={self.name} -o json"))["items"]
            assert len(pods) == size and not any("deletionTimestamp" in pod["metadata"] for pod in pods)
            for ordinal in range(size):
                self.cli("status --ready", ordinal)
                members = self.cli("member list", ordinal).splitlines()[1:]
                assert [" yes " in line for line in members] == [True] * size, members
            return self.ask("GET", "/readyz")[0] == 200

        eventually(is_settled)

    def lost(self, size: int) -> set[str]:
        """The acknowledged keys that some pod does not return."""
        found = [json.loads(self.cli("export w/ --flat --full-keys", ordinal)) for ordinal in range(size)]
        return {key for key in self.acknowledged if not all(key in keys for keys in found)}

    @contextmanager
    def step(self, title: str, size: int = 3, may_fail: bool = False) -> Iterator[None]:
        """Writes during the block, and until the cluster has settled at this size."""
        failures, done, before, began = [], threading.Event(), len(self.acknowledged), time.monotonic()

        def write() -> None:
            while not done.wait(0.02):
                key = f"w/{time.time_ns()}"
                try:
                    status, body = self.ask("PUT", f"/key/{key}?forward=true", '{"value": 1}')
                    assert status in (200, 201), (status, body)
                    self.acknowledged.add(key)
                except (AssertionError, OSError, http.client.HTTPException) as error:
                    # The function tells a failed connection from a missing response.
                    place = traceback.extract_tb(error.__traceback__)[-1].name
                    failures.append(f"{time.strftime('%T')} {error!r} in {place}")

        writer = threading.Thread(target=write)
        writer.start()
        try:
            yield
            self.settle(size)
        finally:
            done.set()
            writer.join()
        written, lost, seconds = len(self.acknowledged) - before, self.lost(size), time.monotonic() - began
        print(f"        {title}: {written} writes, {len(failures)} failed, {len(lost)} lost, {seconds:.0f} s")
        assert written and not lost, sorted(lost)[:10]
        assert may_fail or not failures, failures[:10]

    def lose_volume(self, ordinal: int) -> None:
        run(f"kubectl delete pvc data-{self.name}-{ordinal} --wait=false")
        run(f"kubectl delete pod {self.name}-{ordinal}")


def upgrade(name: str, values: str) -> None:
    # After `kubectl scale`, Helm no longer owns the field `replicas`.
    run(f"helm upgrade {name} {CHART} --reuse-values --force-conflicts --set {values}")


def signal(ordinal: int, name: str) -> None:
    container = run(f"kubectl get pod kv-{ordinal} -o jsonpath='{{.status.containerStatuses[0].containerID}}'")
    run(f"ctr --namespace k8s.io tasks kill --signal {name} {container.split('/')[-1]}")


def lifecycle() -> None:
    run(f"helm install kv {CHART} --wait")
    cluster, secret = Cluster("kv"), "kubectl get secret kv -o jsonpath={.data}"
    cluster.settle(3)
    generated = run(secret)
    run("helm test kv")

    with cluster.step("rolling update"):
        upgrade("kv", "settings.LOG_TIME=true")
    with cluster.step("helm upgrade to 5", size=5):
        upgrade("kv", "replicas=5")
    with cluster.step("helm upgrade to 3"):
        upgrade("kv", "replicas=3")
    with cluster.step("kubectl scale to 5, on the old volumes", size=5):
        run("kubectl scale statefulset kv --replicas=5")
    with cluster.step("kubectl scale to 3"):
        run("kubectl scale statefulset kv --replicas=3")
    with cluster.step("the first pod loses its volume"):
        cluster.lose_volume(0)
    with cluster.step("all pods are deleted", may_fail=True):
        run("kubectl delete pods -l app=kv")

    refused(f"helm template kv {CHART} --show-only templates/secret.yaml | kubectl apply -f -", "immutable")
    assert run(secret) == generated
    with cluster.step("stopped and started", may_fail=True):
        upgrade("kv", "replicas=0")
        run("kubectl wait --for=delete pods -l app=kv --timeout=60s")
        refused("helm test kv", "failed")
        upgrade("kv", "replicas=3")

    with cluster.step("started too small, without the first volume", may_fail=True):
        upgrade("kv", "replicas=0")
        run("kubectl wait --for=delete pods -l app=kv --timeout=60s && kubectl delete pvc data-kv-0")
        upgrade("kv", "replicas=1")
        eventually(lambda: "data-kv-1" in run("kubectl logs kv-0") and "waiting" in run("kubectl logs kv-0"))
        upgrade("kv", "replicas=3")

    with cluster.step("a scale-down that would cost the quorum is refused", may_fail=True):
        signal(1, "STOP")
        run("kubectl wait --for=condition=Ready=false pod/kv-1 --timeout=60s")
        refused(f"helm upgrade kv {CHART} --reuse-values --force-conflicts --set replicas=2", "no quorum")
        signal(1, "CONT")


def secure() -> None:
    """All options, and a restore under another name."""
    hosts = [f"--host '{host}.secure.svc'" for host in ("kv", "*.kv-members", "new", "*.new-members")]
    run(f"""cd && image/bin/bellwether certs {" ".join(hosts)} && cd certs &&
        kubectl create secret generic tls --from-file=ca.crt,tls.crt=node-1.crt,tls.key=node-1.key""")
    run(f"kubectl create secret generic root --from-literal=password={PASSWORD}")
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"}, "spec": spec}
    run(f"echo '{json.dumps(claim)}' | kubectl create -f -")

    run(f"helm install kv {CHART} {ALL_OPTIONS}")
    old, statuses = Cluster("kv", is_secure=True), []
    # The very first response of the Service already demands a login.
    eventually(lambda: not statuses.append(old.ask("GET", "/key/a", password="")[0]))
    assert statuses == [401], statuses
    old.settle(3)
    run("helm test kv")
    with old.step("rolling update"):
        upgrade("kv", "settings.LOG_TIME=true")

    def backups(name: str) -> set[str]:
        return set(run(f"kubectl exec deployment/{name}-backup -- ls /backups").split())

    # The first new backup may have begun before the last write.
    earlier = backups("kv")
    eventually(lambda: len(backups("kv") - earlier) >= 2 and len(backups("kv")) == 3)
    upgrade("kv", "backup.every=1d")
    eventually(lambda: run("kubectl rollout status deployment/kv-backup"))
    restore = f"{CHART} {ALL_OPTIONS} --set restore={max(backups('kv'))}"
    run("helm uninstall kv --wait")

    refused(f"helm install new {restore}", "replicas=1")
    refused(f"helm install kv {restore},replicas=1", "earlier cluster")
    run(f"helm install new {restore},replicas=1 --wait")
    new = Cluster("new", is_secure=True)
    new.acknowledged = old.acknowledged
    new.settle(1)
    with new.step("restored, scaled too early, and restarted", size=1, may_fail=True):
        run("kubectl scale statefulset new --replicas=2")
        eventually(lambda: "remove the value restore" in run("kubectl logs new-1 -c restore"))
        run("kubectl scale statefulset new --replicas=1 && kubectl delete pod new-0")
    refused(f"helm upgrade new {CHART} --reuse-values --set replicas=3", "--set restore=")
    with new.step("the restore is finished", may_fail=True):
        upgrade("new", "restore=,replicas=3")
    with new.step("the restored pod loses its volume"):
        new.lose_volume(0)
    eventually(lambda: len(backups("new")) == 6)


def manifest() -> None:
    """The generated manifest replaces the released one."""
    run("kubectl create secret generic bellwether --from-literal=cluster=0123456789abcdef")
    # Only the image of this version is there.
    version = run(f"sed -n 's/^appVersion: //p' {CHART}/Chart.yaml").strip().strip('"')
    released = f"git show {RELEASE}:packaging/kubernetes/bellwether.yaml | sed s/:0.3.0/:{version}/"
    run(f"{released} | kubectl apply -f -")
    run("kubectl rollout status statefulset/bellwether")
    cluster = Cluster("bellwether")
    # The old pods have no preStop hook.
    with cluster.step("applied over the release", may_fail=True):
        run("kubectl apply -f packaging/kubernetes/bellwether.yaml")
    with cluster.step("kubectl scale to 4", size=4):
        run("kubectl scale statefulset bellwether --replicas=4")


def traefik() -> None:
    """Traefik reads its routes through etcd's API, and keeps following them when the leader is killed."""
    run(f"helm install kv {CHART} --set etcdPort=true --wait")
    cluster = Cluster("kv")
    cluster.settle(3)
    flags = [f"--providers.etcd.endpoints={cluster.address}:2379", "--entrypoints.web.address=127.0.0.1:8000"]
    flags += ["--ping.manualrouting", "--global.checknewversion=false"]

    def route(name: str) -> None:
        for key, value in ("rule", f"Path(`/{name}`)"), ("service", "ping@internal"):
            encoded = [base64.b64encode(it.encode()).decode() for it in (f"traefik/http/routers/{name}/{key}", value)]
            body = json.dumps(dict(zip(("key", "value"), encoded)))
            eventually(lambda body=body: cluster.ask("POST", "/v3/kv/put", body)[0] == 200)
        eventually(lambda: is_routed(name))

    def is_routed(name: str) -> bool:
        with socket.create_connection(("127.0.0.1", 8000), 10) as proxy:
            proxy.sendall(f"GET /{name} HTTP/1.0\r\n\r\n".encode())
            return b" 200 " in proxy.recv(100)

    with (SCRATCH / "traefik.log").open("w") as log:
        proxy = subprocess.Popen(["traefik", *flags], stdout=log, stderr=log)
    try:
        route("before")
        # Each pod in turn, because only one has Traefik's watch, and only one leads.
        for ordinal in range(3):
            with cluster.step(f"kv-{ordinal} is killed", may_fail=True):
                signal(ordinal, "KILL")
                route(f"after-{ordinal}")
                assert is_routed("before")
    finally:
        proxy.kill()


def main() -> None:
    assert "OUTER_NAMESPACES" in os.environ, "start this with tests/kubelet/run"
    scenarios = {it.__name__: it for it in (lifecycle, secure, manifest, traefik)}
    chosen = [scenarios[name] for name in sys.argv[1:] or scenarios]
    for scenario in chosen:
        name = scenario.__name__
        run(f"kubectl create namespace {name} && kubectl config set-context --current --namespace {name}")
        run(f"kubectl label namespace {name} pod-security.kubernetes.io/enforce=restricted")
        try:
            scenario()
        except Exception:
            print(run("kubectl get pods,pvc; kubectl events --types=Warning | tail -n 20"))
            print(f"FAILED  {name}; the logs are in {SCRATCH}. Run it alone: tests/kubelet/run {name}")
            raise
        print(f"ok      {name}")
        run(f"kubectl delete namespace {name} --wait=false")
    print(f"kubelet: {len(chosen)} passed, 0 failed")


main()
