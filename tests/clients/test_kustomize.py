"""The Kustomize base under the overlays that people write."""

import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml
from programs import require
from testkit import TARGET

KUSTOMIZE = "sigs.k8s.io/kustomize/kustomize/v5@v5.7.1"


@pytest.fixture(scope="module", autouse=True)
def kustomize() -> None:
    fetch = f'[ -x "$target/clients/bin/kustomize" ] || GOBIN=$target/clients/bin timeout 300 go install {KUSTOMIZE}'
    require("Kustomize", fetch, TARGET / "clients/bin")


def build(place: Path, overlay: dict[str, str]) -> list[dict[str, Any]]:
    shutil.copytree("packaging/kubernetes", place / "base")
    (place / "base/cluster").write_text("secret")
    (place / "base/password").write_text("password")
    (place / "overlay").mkdir()
    (place / "overlay/kustomization.yaml").write_text(yaml.dump({"resources": ["../base"], **overlay}))
    return list(yaml.safe_load_all(subprocess.check_output(["kustomize", "build", place / "overlay"])))


def environment(pod: dict[str, Any], name: str) -> dict[str, str]:
    """The variables of the pod with this name, as the kubelet expands them."""
    fields = {f"metadata.annotations['{key}']": value for key, value in pod["metadata"]["annotations"].items()}
    fields["metadata.name"] = name
    known: dict[str, str] = {}
    for variable in pod["spec"]["containers"][0]["env"]:
        if "value" in variable:
            known[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda found: known[found[1]], variable["value"])
        else:
            known[variable["name"]] = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
    return known


@pytest.mark.parametrize("overlay", [{}, {"namePrefix": "a-"}, {"nameSuffix": "-b", "namespace": "c"}])
def test_the_members_find_each_other(tmp_path: Path, overlay: dict[str, str]) -> None:
    objects = build(tmp_path, overlay)
    named = {(one["kind"], one["metadata"]["name"]): one for one in objects}
    name = f"{overlay.get('namePrefix', '')}bellwether{overlay.get('nameSuffix', '')}"
    members = named["StatefulSet", name]["spec"]
    pod, service = members["template"], members["serviceName"]

    assert named["Service", service]["spec"]["clusterIP"] == "None"
    assert environment(pod, f"{name}-1")["BELLWETHER_ADVERTISE_URL"] == f"http://{name}-1.{service}:4000"
    assert [("Secret", volume["secret"]["secretName"]) in named for volume in pod["spec"]["volumes"]] == [True, True]

    # A node may read the size of its own StatefulSet.
    binding, account = named["RoleBinding", name], named["ServiceAccount", pod["spec"]["serviceAccountName"]]
    assert [subject["name"] for subject in binding["subjects"]] == [account["metadata"]["name"]]
    assert named["Role", binding["roleRef"]["name"]]["rules"][0]["resourceNames"] == [name]

    # Two clusters in one namespace must not select each other's pods.
    selectors = [one["spec"]["selector"] for one in objects if "spec" in one]
    spread = pod["spec"]["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    for selector in [*selectors, spread[0]["podAffinityTerm"]["labelSelector"]]:
        assert selector.get("matchLabels", selector) == {"app": name}
    assert pod["metadata"]["labels"]["app"] == name


def test_the_pods_meet_the_restricted_standard(tmp_path: Path) -> None:
    pod = next(one for one in build(tmp_path, {}) if one["kind"] == "StatefulSet")["spec"]["template"]["spec"]
    assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
    assert pod["securityContext"]["runAsNonRoot"]
    for container in pod["containers"]:
        assert container["securityContext"]["allowPrivilegeEscalation"] is False
        assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}
