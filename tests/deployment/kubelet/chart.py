"""The scenarios of tests/deployment/kubelet/run, which starts this file inside the namespaces of tests/deployment/kubelet/node.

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
from contextlib import closing
from functools import partial

import incidents
from harness import (
    ALL_OPTIONS,
    CHART,
    OPEN,
    PASSWORD,
    SCRATCH,
    Cluster,
    create_claim,
    eventually,
    refused,
    run,
    signal,
    upgrade,
)

LAST_RELEASE = run("bash -c 'source bench/releases.sh && echo $LAST_RELEASE'").strip()


def lifecycle() -> None:
    refused(f"helm install kv {CHART}", "allowAnonymous=true")
    assert not run("kubectl get all,secrets --output name")
    run(f"helm install kv {CHART} {OPEN} --wait")
    cluster, secret = Cluster("kv"), "kubectl get secret kv -o jsonpath={.data}"
    cluster.settle(3)
    generated = run(secret)
    assert "No findings" in run("helm test kv --logs")
    assert "kv-test" not in run("kubectl get pods")
    # An import from a pipe needs a temporary file, and a drain refuses a pod with an emptyDir.
    run("""echo '{"piped": 1}' | kubectl exec --stdin kv-0 -- bellwether import -""")
    run("kubectl drain $(kubectl get nodes --output name) --pod-selector app=kv --dry-run=client")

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
    # Without a ready pod, the Service also leads to one that is just ending.
    with cluster.step("all pods are deleted", may_fail=True):
        run("kubectl delete pods -l app=kv")

    refused(f"helm template kv {CHART} {OPEN} --show-only templates/secret.yaml | kubectl apply -f -", "immutable")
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

    run("helm uninstall kv && kubectl wait --for=delete pods -l app=kv --timeout=90s")
    run(f"helm install other {CHART} {OPEN} --set name=kv --wait")
    assert run(secret) == generated and not cluster.lost(3)


def first_responses(pod: str) -> set[int]:
    """The statuses that a stranger gets at a new pod's own address, up to the first demand for a login."""
    address = eventually(lambda: run(f"kubectl get pod {pod} -o jsonpath={{.status.podIP}}"))
    trust, statuses = ssl.create_default_context(), set()
    trust.check_hostname, trust.verify_mode = False, ssl.CERT_NONE

    def demands_login() -> bool:
        with closing(http.client.HTTPSConnection(address, 4000, timeout=10, context=trust)) as connection:
            connection.request("GET", "/v1/keys")
            statuses.add(connection.getresponse().status)
        return 401 in statuses

    eventually(demands_login, interval=0.02)
    return statuses


def secure() -> None:
    """All options, and a restore under another name."""
    hosts = [f"--host '{host}.secure.svc'" for host in ("kv", "*.kv-members", "new", "*.new-members")]
    run(f"""cd && image/bin/bellwether certs {" ".join(hosts)} && cd certs &&
        kubectl create secret generic tls --from-file=ca.crt,tls.crt=node-1.crt,tls.key=node-1.key""")
    run(f"kubectl create secret generic root --from-literal=password={PASSWORD}")
    create_claim("backups")

    run(f"helm install kv {CHART} {ALL_OPTIONS}")
    old, statuses = Cluster("kv", is_secure=True), []
    assert first_responses("kv-0") <= {401, 503}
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
    with new.step("restored, scaled early, and restarted", size=1, may_fail=True):
        run("kubectl scale statefulset new --replicas=2")
        new.settle(2)
        assert "Nothing is restored" in run("kubectl logs new-1 -c restore")
        run("kubectl scale statefulset new --replicas=1 && kubectl delete pod new-0")
    refused(f"helm upgrade new {CHART} --reuse-values --set replicas=3", "--set restore=")
    with new.step("the restore is finished", may_fail=True):
        upgrade("new", "restore=,replicas=3")
    with new.step("the restored pod loses its volume"):
        new.lose_volume(0)
    eventually(lambda: len(backups("new")) == 6)


def openshift() -> None:
    """A random user, and a certificate without its CA."""
    run("""cd && image/bin/bellwether certs leaf --host kv.openshift.svc --host '*.kv-members.openshift.svc' &&
        kubectl create secret tls tls --cert leaf/node-1.crt --key leaf/node-1.key""")
    run(f"kubectl create secret generic root --from-literal=password={PASSWORD}")
    create_claim("backups")
    ids = "podSecurityContext.runAsUser=1000680000,podSecurityContext.fsGroup=1000680000"
    run(f"helm install kv {CHART} {ALL_OPTIONS} --set {ids} --wait")

    run("helm test kv && kubectl exec kv-1 -- bellwether put a 1")
    eventually(lambda: run("kubectl exec deployment/kv-backup -- ls /backups"))
    assert run("kubectl exec deployment/kv-backup -- ls /tls").split() == ["tls.crt"]


def image_tag() -> str:
    """The tag of the only image that is there: that of this version."""
    return run(f"sed -n 's/^appVersion: //p' {CHART}/Chart.yaml").strip().strip('"')


def released_chart() -> None:
    """An upgrade from the released chart, which also sets clusterSecret to the generated Secret."""
    old = SCRATCH / "released"
    run(f"mkdir -p {old} && git archive {LAST_RELEASE} {CHART} | tar -x -C {old}")
    create_claim("backups")
    run(f"helm install kv {old}/{CHART} --set backup.claim=backups,image.tag={image_tag()} --wait")
    cluster = Cluster("kv")
    cluster.settle(3)

    refused(f"helm upgrade kv {CHART} --reuse-values", "rootPasswordSecret")
    assert len(json.loads(run("helm history kv --output json"))) == 1
    with cluster.step("upgraded with the old values"):
        upgrade("kv", "allowAnonymous=true,clusterSecret=kv,terminationGracePeriodSeconds=90")
    assert run("kubectl get pod kv-0 -o jsonpath={.spec.securityContext.runAsUser}") == "10001"
    with cluster.step("rolled back"):
        run("helm rollback kv")


def manifest() -> None:
    """The generated manifest replaces the released one, which had no password."""
    run("kubectl create secret generic bellwether --from-literal=cluster=0123456789abcdef")
    released = f"git show {LAST_RELEASE}:packaging/kubernetes/bellwether.yaml"
    run(f"{released} | sed '/image:/s/:[0-9.]*$/:{image_tag()}/' | kubectl apply -f -")
    run("kubectl rollout status statefulset/bellwether")
    cluster = Cluster("bellwether")
    with cluster.step("applied over the release, and held up by the missing password"):
        run("kubectl apply -f packaging/kubernetes/bellwether.yaml")
        eventually(lambda: '"bellwether-root" not found' in run("kubectl events --for pod/bellwether-2"))
        run(f"kubectl create secret generic bellwether-root --from-literal=password={PASSWORD}")
    assert cluster.ask("GET", "/v1/keys", password="")[0] == 401
    with cluster.step("kubectl scale to 4", size=4):
        run("kubectl scale statefulset bellwether --replicas=4")


def traefik() -> None:
    """Traefik reads its routes through etcd's API, and keeps following them when the leader is killed."""
    run(f"helm install kv {CHART} {OPEN} --set etcdPort=true --wait")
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
    assert "OUTER_NAMESPACES" in os.environ, "start this with tests/deployment/kubelet/run"
    scenarios = {it.__name__: it for it in (lifecycle, secure, openshift, released_chart, manifest, traefik)}
    for incident in incidents.SCENARIOS:
        scenarios |= {f"{incident.__name__}_{tool}": partial(incident, tool) for tool in incidents.TOOLS}

    chosen = sys.argv[1:] or list(scenarios)
    for name, scenario in [(name, scenarios[name]) for name in chosen]:
        namespace = name.replace("_", "-")
        run(f"kubectl create namespace {namespace} && kubectl config set-context --current --namespace {namespace}")
        run(f"kubectl label namespace {namespace} pod-security.kubernetes.io/enforce=restricted")
        try:
            scenario()
        except Exception:
            print(run("kubectl get pods,pvc; kubectl events --types=Warning | tail -n 20"))
            print(f"FAILED  {name}; the logs are in {SCRATCH}. Run it alone: tests/deployment/kubelet/run {name}")
            raise
        # No pod may wait for its grace period here.
        run(f"kubectl delete namespace {namespace} --wait=false")
        eventually(lambda: not run("kubectl get pods --output name"), seconds=60)
        print(f"ok      {name}")
    print(f"kubelet: {len(chosen)} passed, 0 failed")


main()
