"""A cluster under the kubelet of tests/deployment/kubelet/node, and a client that writes to it."""

import base64
import http.client
import json
import ssl
import subprocess
import threading
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import testkit

CHART = "packaging/helm/bellwether"
ALL_OPTIONS = "--values tests/deployment/kubelet/all-options.yaml"
OPEN = "--set allowAnonymous=true"
PASSWORD = "root-password"
# Generous, because the machine may be busy and DNS answers are cached.
TIMEOUT_SECONDS = 180
SCRATCH = Path.home()

eventually = partial(testkit.eventually, seconds=TIMEOUT_SECONDS, ignoring=(AssertionError, OSError), interval=0.5)


def run(command: str) -> str:
    done = subprocess.run(command, check=False, shell=True, text=True, capture_output=True, timeout=TIMEOUT_SECONDS)
    assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
    return done.stdout


def refused(command: str, reason: str) -> None:
    assert reason in run(f"! ({command}) 2>&1"), command


def namespace() -> str:
    return run("kubectl config view --minify -o jsonpath={..namespace}")


def create_claim(name: str) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}
    run(f"echo '{json.dumps(claim)}' | kubectl create -f -")


class Cluster:
    """A StatefulSet, and a client of its Service that opens a connection for each request and never retries."""

    def __init__(self, name: str, is_secure: bool = False) -> None:
        self.name, self.is_secure = name, is_secure
        self.address = run(f"kubectl get service {name} -o jsonpath={{.spec.clusterIP}}")
        self.namespace = namespace()
        self.acknowledged: set[str] = set()
        self.cluster_ids: set[str] = set()

    def ask(self, method: str, path: str, body: str | None = None, password: str = PASSWORD) -> tuple[int, bytes]:
        connection, headers = http.client.HTTPConnection(self.address, 2379 if self.is_secure else 4000, 10), {}
        try:
            connection.connect()
            if self.is_secure:
                trust = ssl.create_default_context(cafile=SCRATCH / "certs/ca.crt")
                connection.sock = trust.wrap_socket(
                    connection.sock, server_hostname=f"{self.name}.{self.namespace}.svc"
                )
            # An open cluster ignores the login.
            if password:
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
            pods = json.loads(run(f"kubectl get pods -l app={self.name},apps.kubernetes.io/pod-index -o json"))["items"]
            assert len(pods) == size and not any("deletionTimestamp" in pod["metadata"] for pod in pods)
            for ordinal in range(size):
                self.cli("status --ready", ordinal)
                members = self.cli("member list", ordinal).splitlines()[1:]
                assert [" yes " in line for line in members] == [True] * size, members
            # The Service chooses a pod at random, and kube-proxy may still have one that is gone.
            replies = [self.ask("GET", "/v1/facts") for _ in range(4 * size)]
            assert all(status == 200 for status, _ in replies), replies
            self.cluster_ids |= {json.loads(facts)["clusterId"] for _, facts in replies}
            return self.ask("GET", "/readyz")[0] == 200

        eventually(is_settled)
        assert len(self.cluster_ids) == 1, f"a second cluster has started: {self.cluster_ids}"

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
