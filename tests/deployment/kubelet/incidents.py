"""Two things at once, each through Helm and through `helm template | kubectl apply`, as Argo CD would do it."""

import json
import os
import random
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path

from harness import CHART, SCRATCH, Cluster, create_claim, eventually, namespace, run, signal

TOOLS = ("helm", "template")
PAIRS = int(os.environ["TEST_PAIRS"])
# Longer than the preStop hook and the restart of a pod together, so that a stop without a guard would show.
OUTAGE_SECONDS = 15


class Release:
    """The values of a release, and the earlier ones."""

    def __init__(self, tool: str, name: str = "kv", **values: object) -> None:
        self.tool, self.name = tool, name
        self.history: list[dict[str, object]] = [{}]
        if tool == "template" and "clusterSecret" not in values:
            run(f"kubectl create secret generic {name}-own --from-literal=cluster=0123456789abcdef")
            values["clusterSecret"] = f"{name}-own"
        self.apply(allowAnonymous=True, **values)
        self.cluster = Cluster(name)
        self.cluster.settle(int(str(values.get("replicas", 3))))

    def apply(self, **changes: object) -> None:
        self.history.append(self.history[-1] | changes)
        file = SCRATCH / f"{self.name}.json"
        file.write_text(json.dumps(self.history[-1]))
        arguments = f"{self.name} {CHART} --values {file} --namespace {namespace()}"
        if self.tool == "helm":
            run(f"helm upgrade --install {arguments} --force-conflicts")
        else:
            # Argo CD prunes what is no longer rendered.
            run(f"helm template {arguments} --skip-tests | kubectl apply -f -")
            if self.history[-1].get("restore"):
                run(f"kubectl delete deployment {self.name}-backup --ignore-not-found")

    def update(self, **changes: object) -> None:
        """Also changes the pod template."""
        self.apply(podAnnotations={"update": str(len(self.history))}, **changes)

    def roll_back(self, revision: int) -> None:
        if self.tool == "helm":
            run(f"helm rollback {self.name} {revision} --force-conflicts")
        self.history.append(self.history[revision])
        if self.tool == "template":
            self.apply()


@contextmanager
def member_down(ordinal: int) -> Iterator[None]:
    """The pod crashes at each start, because it may not open its volume. A new pod gets the permission again."""
    volume = run(f"kubectl get pvc data-kv-{ordinal} -o jsonpath={{.spec.volumeName}}")
    directory = Path(run(f"kubectl get pv {volume} -o jsonpath={{.spec.local.path}}"))
    directory.chmod(0)
    signal(ordinal, "KILL")
    yield
    directory.chmod(0o770)
    run(f"kubectl delete pod kv-{ordinal} --wait=false --ignore-not-found")


@contextmanager
def api_down() -> Iterator[None]:
    """Only for pods: the node itself has the first address of their network."""
    rule = "ip saddr 10.88.0.2-10.88.0.254 tcp dport 6443 reject with tcp reset"
    run(f"echo 'table ip outage {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}' | nft -f -")
    yield
    run("nft delete table ip outage")


def await_finding(ordinal: int, cause: str) -> dict[str, str]:
    def finding() -> dict[str, str] | None:
        report = run(f"kubectl exec kv-{ordinal} -c bellwether -- bellwether doctor --output json || true")
        return next((it for it in json.loads(report or "{}").get("findings", []) if it["cause"] == cause), None)

    return eventually(finding)


def updates(tool: str) -> None:
    release = Release(tool)
    cluster = release.cluster

    for title, changes in ("an update", {}), ("a bad image", {"image": {"tag": "missing"}}):
        # Requests that are on their way to a killed pod fail, so the step begins afterwards.
        outage = ExitStack()
        outage.enter_context(member_down(0))
        run("kubectl wait --for=condition=Ready=false pod/kv-0 --timeout=60s")
        await_finding(1, "member-down")

        with cluster.step(f"{title} while a member is down"), outage:
            before = len(release.history) - 1
            release.update(**changes)
            assert await_finding(1, "delayed-stop")["nodes"] == ["kv-2"]
            time.sleep(OUTAGE_SECONDS)
            if changes:
                release.roll_back(before)

    release.apply(replicas=5)
    cluster.settle(5)
    with cluster.step("an update and a scale-down to 3"):
        release.update(replicas=3)
    with cluster.step("an update and a scale-down to 1", size=1, may_fail=True):
        release.update(replicas=1)


def scale_downs(tool: str) -> None:
    release = Release(tool)
    cluster = release.cluster

    for seconds in 8, 40:
        with cluster.step(f"a scale-down while the API is away for {seconds} s", size=1), api_down():
            release.apply(replicas=1)
            time.sleep(seconds)
            assert seconds < OUTAGE_SECONDS or await_finding(0, "kubernetes-api")
        release.apply(replicas=3)
        cluster.settle(3)

    # Helm itself refuses this one.
    with cluster.step("a scale-down while a remaining member is down", size=2, may_fail=True), member_down(1):
        run("kubectl scale statefulset kv --replicas=2")
        assert await_finding(0, "delayed-stop")["nodes"] == ["kv-2"]
    release.apply(replicas=3)
    cluster.settle(3)

    with cluster.step("surplus pods are told to stop anyway, and the advice is followed", may_fail=True):
        with api_down():
            release.apply(replicas=1)
            for pod in "kv-1", "kv-2":
                eventually(lambda pod=pod: "Not stopping yet" in run(f"kubectl logs {pod}"))
            for pod in "kv-1", "kv-2":
                run(f"kubectl exec {pod} -- sh -c 'kill -INT 1'")
            eventually(lambda: "kubectl scale" in await_finding(0, "no-quorum")["command"])
        run(await_finding(0, "no-quorum")["command"])

    # The pod that is down will never return, so the others must not wait for it.
    with member_down(0):
        await_finding(1, "member-down")
        run("kubectl delete statefulset kv --cascade=foreground --timeout=60s")


def restores(tool: str) -> None:
    create_claim("backups")
    backup = {"claim": "backups", "every": "1d"}
    old = Release(tool, "old", replicas=1, backup=backup)
    file = eventually(lambda: run("kubectl exec deployment/old-backup -- ls /backups").strip())
    # Helm itself refuses this one.
    if tool == "template":
        with old.cluster.step("a restore is asked of a running release", size=1, may_fail=True):
            old.apply(restore=file)
        assert "nothing was restored" in run("kubectl exec old-0 -- bellwether doctor || true")
    old.apply(replicas=0, backup={}, restore="")
    run("kubectl delete deployment old-backup --ignore-not-found")

    release = Release(tool, replicas=1, backup=backup, restore=file)
    cluster = release.cluster
    for title, loses_volume in ("a rollback to the restore", False), ("the same, without the first volume", True):
        with cluster.step("the restore is finished", may_fail=True):
            release.apply(replicas=3, restore="")
        if loses_volume:
            cluster.lose_volume(0)
        else:
            # The usual way to change an immutable field, after which the set has another UID.
            run("kubectl delete statefulset kv --cascade=orphan")
            release.apply()
        with cluster.step(title, size=1, may_fail=True):
            release.roll_back(1)
        assert "Nothing is restored" in run("kubectl logs kv-0 -c restore")

    run("kubectl delete pvc data-kv-1 data-kv-2")
    cluster.lose_volume(0)
    eventually(lambda: "has restored a backup before" in run("kubectl logs kv-0 -c restore"))


def neighbours(tool: str) -> None:
    create_claim("backups")
    release = Release(tool, backup={"claim": "backups"}, clusterSecret="")
    with release.cluster.step("clusterSecret is set to the generated Secret"):
        release.update(clusterSecret="kv")

    other = Release(tool, "kv-backup", replicas=1)
    with other.cluster.step("a release kv-backup beside kv", size=1):
        slices = "kubectl get endpointslices -l kubernetes.io/service-name=kv-backup"
        assert run(f"{slices} -o jsonpath={{..targetRef.name}}") == "kv-backup-0"
        time.sleep(2)


def pairs(tool: str) -> None:
    seed = int(os.environ.get("TEST_SEED") or random.randrange(2**32))
    print(f"        TEST_SEED={seed}")
    dice, release = random.Random(f"{seed} {tool}"), Release(tool)
    cluster, size = release.cluster, 3

    def lasting(fault: Callable[[], AbstractContextManager[None]]) -> Callable[[], None]:
        def cause() -> None:
            with fault():
                time.sleep(OUTAGE_SECONDS)

        return cause

    for _ in range(PAIRS):
        first, second = dice.sample(range(3), 2)
        new_size = 8 - size
        changes = {
            "update": release.update,
            f"scale to {new_size}": lambda size=new_size: release.apply(replicas=size),
            f"update and scale to {new_size}": lambda size=new_size: release.update(replicas=size),
            f"delete kv-{first}": lambda it=first: run(f"kubectl delete pod kv-{it} --wait=false"),
        }
        faults = {
            f"kv-{second} is down": lasting(lambda it=second: member_down(it)),
            f"kv-{second} loses its volume": lambda it=second: cluster.lose_volume(it),
            "the API is away": lasting(api_down),
            "all pods are deleted": lambda: run("kubectl delete pods -l app=kv --wait=false"),
        }
        change, fault, delay = dice.choice(list(changes)), dice.choice(list(faults)), dice.uniform(0, 6)
        size = new_size if "scale" in change else size

        with cluster.step(f"{fault}, then {change}", size, may_fail=True), ThreadPoolExecutor() as pool:
            faulty = pool.submit(faults[fault])
            time.sleep(delay)
            # Helm may refuse a scale-down until the fault is over.
            eventually(lambda change=changes[change]: change() or True)
            faulty.result()


SCENARIOS = (updates, scale_downs, restores, neighbours, pairs)
