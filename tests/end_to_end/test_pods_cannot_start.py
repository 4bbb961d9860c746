"""A cluster in which no new pod can start is not ready, and a deleted Node object heals."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from fairlead_cli.bringup.wait import T, wait_until
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.workloads import extend_spec

from .conftest import RunningLab, lab_command

TIMEOUT_SECONDS = 240.0
NAME = "blocked"
CONTROL_PLANE, WORKER = f"{NAME}-1", f"{NAME}-2"
WEBHOOK = """\
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
  - name: pods.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {namespace: default, name: guard}}
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
"""
FOREIGN_CNI = "/etc/cni/net.d/00-foreign.conflist"


@pytest.fixture(scope="module")
def two_servers() -> Iterator[RunningLab]:
    result = lab_command("up", "--name", NAME, "--servers", "2", "--addons", "none")
    try:
        assert result.returncode == 0, result.stdout + result.stderr
        yield RunningLab(Lab(NAME, 2))
    finally:
        lab_command("down", "--name", NAME)


@pytest.fixture
def lab(two_servers: RunningLab) -> Iterator[RunningLab]:
    """The lab, which is ready before and after the test."""
    wait_until_ready(two_servers)
    yield two_servers
    wait_until_ready(two_servers)


def get_status(lab: RunningLab) -> Any:
    return json.loads(lab.fairlead("status", "-o", "json").output)


def wait_for(lab: RunningLab, check: Callable[[], T | None], description: str) -> T:
    return wait_until(
        check, description=description, timeout=TIMEOUT_SECONDS, advice=lambda: lab.fairlead("status").output
    )


def wait_until_ready(lab: RunningLab) -> None:
    wait_for(lab, lambda: get_status(lab)["clusters"][0]["state"] == "ready", "the cluster is ready")


def wait_for_concerns(lab: RunningLab, subject: str, *nodes: str) -> list[Any]:
    """Wait until concerns of this subject name exactly these nodes. The cluster is degraded then."""

    def find_concerns() -> list[Any] | None:
        [cluster] = get_status(lab)["clusters"]
        concerns = [concern for concern in cluster["concerns"] if concern["subject"] == subject]
        concern_nodes = sorted(node for concern in concerns for node in concern["nodes"])
        return concerns if cluster["state"] == "degraded" and concern_nodes == sorted(nodes) else None

    concerns = wait_for(lab, find_concerns, f"a concern about {subject} is shown")
    explanation = lab.fairlead("why", WORKER).output
    assert any(concern["cure"] in explanation for concern in concerns)
    return concerns


def list_start_times(lab: RunningLab, node: str) -> dict[str, str]:
    containers = (container for container in lab.containers(node) if container["Name"].startswith("/fairlead-"))
    return {container["Name"]: container["State"]["StartedAt"] for container in containers}


def test_a_broken_webhook_is_a_concern(lab: RunningLab) -> None:
    lab.kubectl("create", "-f", "-", stdin=WEBHOOK)
    [concern] = wait_for_concerns(lab, "admission")
    lab.kubectl(*concern["cure"].split("`")[1].split()[1:])


def test_a_foreign_cni_file_is_a_concern_and_restarts_nothing(lab: RunningLab) -> None:
    before = list_start_times(lab, WORKER)
    content = json.dumps({"cniVersion": "1.0.0", "name": "foreign", "plugins": [{"type": "ptp"}]})
    lab.on_server(f"echo '{content}' > {FOREIGN_CNI}", node=WORKER)
    [concern] = wait_for_concerns(lab, "cni", WORKER)
    assert FOREIGN_CNI in concern["cause"]
    lab.on_server(f"rm {FOREIGN_CNI}", node=WORKER)
    wait_until_ready(lab)
    assert list_start_times(lab, WORKER) == before


def test_a_cordon_by_kubectl_is_shown(lab: RunningLab) -> None:
    lab.kubectl("cordon", WORKER)
    wait_for_concerns(lab, "scheduling")
    assert [node["cordoned"] for node in get_status(lab)["nodes"]] == [False, True]
    assert lab.fairlead("node", "uncordon", WORKER).ok


def test_disk_pressure_is_a_concern_until_an_apply_fixes_it(lab: RunningLab) -> None:
    spec = lab.lab.directory / "spec" / "cluster.yaml"
    strict = spec.with_name("strict.yaml")
    setting = "  components: {kubelet: {config: {evictionHard: {nodefs.available: 99%}, imageMinimumGCAge: 1h}}}\n"
    strict.write_text(extend_spec(spec.read_text(), setting))
    assert lab.fairlead("apply", "-f", str(strict), timeout=TIMEOUT_SECONDS).ok
    wait_for_concerns(lab, "pressure", CONTROL_PLANE, WORKER)
    assert lab.fairlead("apply", "-f", str(spec), timeout=TIMEOUT_SECONDS).ok


@pytest.mark.parametrize("node", [WORKER, CONTROL_PLANE])
def test_a_deleted_node_heals(lab: RunningLab, node: str) -> None:
    def summarize_node() -> tuple[object, ...] | None:
        result = lab.kubectl.try_run("get", "node", node, "-o", "json")
        if not result.ok:
            return None
        metadata, spec = (json.loads(result.output)[part] for part in ("metadata", "spec"))
        flannel = sorted(key for key in metadata.get("annotations", {}) if "flannel" in key)
        return metadata["labels"], flannel, spec.get("podCIDR"), [taint["key"] for taint in spec.get("taints", ())]

    wait_for(lab, lambda: "pressure" not in str(summarize_node()), "the taints of earlier tests are gone")
    before = summarize_node()
    lab.kubectl("delete", "node", node)
    wait_for(lab, lambda: summarize_node() == before, "the Node is as before")
    wait_until_ready(lab)
    lab.kubectl("run", node, "--image=nginx", f"--overrides={json.dumps({'spec': {'nodeName': node}})}")
    lab.kubectl("wait", "--for=condition=Ready", f"pod/{node}", "--timeout=120s", timeout=130)
