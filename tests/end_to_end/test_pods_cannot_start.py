"""A cluster in which no new pod can start is not ready, and a deleted Node object heals."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from typing import Any

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.workloads import build_pod, eventually, wait_for_value
from fairlead_wire.protocol.cni import CNI_PLUGINS, CONFLIST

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
MESH_STATE = "/var/lib/mesh"
# Like Calico's plugin, this one requires files in the host's /var/lib. `tuning` without settings changes nothing.
MESH_PLUGIN = f"""\
#!/bin/sh -e
if [ "$CNI_COMMAND" = ADD ]; then
    touch {MESH_STATE}/called
    if [ -e {MESH_STATE}/broken ]; then
        echo '{{"cniVersion": "1.0.0", "code": 100, "msg": "mesh-is-down"}}'
        exit 1
    fi
fi
exec {CNI_PLUGINS}/tuning
"""


@pytest.fixture(scope="module")
def two_servers() -> Iterator[LabCluster]:
    with run_lab(Lab(NAME, 2), "--addons=none") as cluster:
        yield cluster


@pytest.fixture
def lab(two_servers: LabCluster) -> Iterator[LabCluster]:
    """The lab, which is ready before and after the test."""
    two_servers.wait_until_ready()
    yield two_servers
    two_servers.wait_until_ready()


def wait_for_concerns(lab: LabCluster, subject: str, *nodes: str) -> list[Any]:
    """Wait until concerns of this subject name exactly these nodes. The cluster is degraded then."""

    def find_concerns() -> list[Any] | None:
        cluster = lab.get_cluster()
        concerns = [concern for concern in cluster["concerns"] if concern["subject"] == subject]
        concern_nodes = sorted(node for concern in concerns for node in concern["nodes"])
        return concerns if cluster["state"] == "degraded" and concern_nodes == sorted(nodes) else None

    concerns = eventually(find_concerns, f"a concern about {subject} is shown", 240)
    explanation = lab.fairlead("why", WORKER).output
    assert any(concern["cure"] in explanation for concern in concerns)
    return concerns


def list_start_times(lab: LabCluster, node: str) -> dict[str, str]:
    containers = (container for container in lab.containers(node) if container["Name"].startswith("/fairlead-"))
    return {container["Name"]: container["State"]["StartedAt"] for container in containers}


def test_a_broken_webhook_is_a_concern(lab: LabCluster) -> None:
    lab.kubectl("create", "-f", "-", stdin=WEBHOOK)
    [concern] = wait_for_concerns(lab, "admission")
    lab.kubectl(*concern["cure"].split("`")[1].split()[1:])


def write_config(lab: LabCluster, path: str, config: Any) -> None:
    lab.shell(WORKER, f"echo {shlex.quote(json.dumps(config))} > {path}.new && mv {path}.new {path}")


def read_config(lab: LabCluster) -> Any:
    return json.loads(lab.shell(WORKER, f"cat {CONFLIST}"))


@pytest.fixture
def mesh_config(lab: LabCluster) -> Iterator[Any]:
    """The worker's CNI configuration with one more plugin, which is installed. The test writes the configuration."""
    original, plugin = read_config(lab), f"{CNI_PLUGINS}/mesh"
    script = f"mkdir -p {MESH_STATE} && printf %s {shlex.quote(MESH_PLUGIN)} > {plugin} && chmod +x {plugin}"
    lab.shell(WORKER, script)
    yield {**original, "plugins": [*original["plugins"], {"type": "mesh"}]}
    lab.kubectl("delete", "pod", "meshed", "--ignore-not-found")
    lab.shell(WORKER, f"rm -f {FOREIGN_CNI} {MESH_STATE}/*")
    write_config(lab, CONFLIST, original)


def create_meshed_pod(lab: LabCluster) -> None:
    """Recreate a pod until the runtime, which rereads its configuration periodically, calls the mesh's plugin."""

    def was_called() -> bool:
        return "called" in lab.shell(WORKER, f"ls {MESH_STATE}")

    def try_pod() -> bool:
        lab.kubectl("delete", "pod", "meshed", "--ignore-not-found")
        lab.kubectl("create", "-f", "-", stdin=json.dumps(build_pod("meshed", WORKER)))
        eventually(lambda: was_called() or "Running" in lab.kubectl("get", "pod", "meshed"), "the CNI has run")
        return was_called()

    eventually(try_pod, "the runtime calls the plugin")


def wait_for_meshed_pod(lab: LabCluster) -> None:
    lab.kubectl("wait", "--for=condition=Ready", "pod/meshed", "--timeout=120s")


def test_standard_cni_plugins_run_on_the_host(lab: LabCluster) -> None:
    for name in ("macvlan", "static", "tuning"):
        output = lab.shell(WORKER, f"CNI_COMMAND=VERSION {CNI_PLUGINS}/{name}")
        assert "1.0.0" in json.loads(output)["supportedVersions"]


@pytest.mark.parametrize(
    ("plugin", "culprit"),
    [
        ({"type": "uninstalled"}, "uninstalled"),
        ({"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.88.0.0/16"}}, "10.88.0.0/16"),
    ],
    ids=["plugin", "subnet"],
)
def test_a_foreign_cni_file_is_a_concern_until_it_works(
    lab: LabCluster, mesh_config: Any, plugin: Any, culprit: str
) -> None:
    before = list_start_times(lab, WORKER)
    write_config(lab, FOREIGN_CNI, {"cniVersion": "1.0.0", "name": "foreign", "plugins": [plugin]})
    [concern] = wait_for_concerns(lab, "cni", WORKER)
    assert FOREIGN_CNI in concern["cause"]
    assert culprit in concern["cause"]
    write_config(lab, FOREIGN_CNI, mesh_config)
    lab.wait_until_ready()
    create_meshed_pod(lab)
    wait_for_meshed_pod(lab)
    assert [item for item in lab.get_cluster()["concerns"] if item["subject"] == "cni"] == []
    assert list_start_times(lab, WORKER) == before


def test_a_failing_cni_plugin_is_a_concern_while_a_sandbox_fails(lab: LabCluster, mesh_config: Any) -> None:
    lab.shell(WORKER, f"touch {MESH_STATE}/broken")
    write_config(lab, FOREIGN_CNI, mesh_config)
    create_meshed_pod(lab)
    [concern] = wait_for_concerns(lab, "cni", WORKER)
    assert "mesh-is-down" in concern["cause"]
    lab.shell(WORKER, f"rm {MESH_STATE}/broken")
    wait_for_meshed_pod(lab)
    lab.wait_until_ready()


def test_a_chained_cni_plugin_is_kept_and_sees_the_host(lab: LabCluster, mesh_config: Any) -> None:
    # The agent corrects the MTU, which proves that it has checked the file.
    first, *others = mesh_config["plugins"]
    drifted = {**mesh_config, "plugins": [{**first, "mtu": 1300}, *others]}
    write_config(lab, CONFLIST, drifted)
    wait_for_value(lambda: read_config(lab), mesh_config)
    lab.shell(WORKER, "docker stop fairlead-agent")
    write_config(lab, CONFLIST, drifted)
    lab.shell(WORKER, "docker start fairlead-agent")
    wait_for_value(lambda: read_config(lab), mesh_config)
    create_meshed_pod(lab)
    wait_for_meshed_pod(lab)
    assert read_config(lab) == mesh_config


def test_a_cordon_by_kubectl_is_shown(lab: LabCluster) -> None:
    lab.kubectl("cordon", WORKER)
    wait_for_concerns(lab, "scheduling")
    assert [node["cordoned"] for node in lab.json("status")["nodes"]] == [False, True]
    lab.run("node", "uncordon", WORKER)


def test_disk_pressure_is_a_concern_until_an_apply_fixes_it(lab: LabCluster) -> None:
    config = {"evictionHard": {"nodefs.available": "99%"}, "imageMinimumGCAge": "1h"}
    lab.apply(components={"kubelet": {"config": config}})
    wait_for_concerns(lab, "pressure", CONTROL_PLANE, WORKER)
    lab.apply()


@pytest.mark.parametrize("node", [WORKER, CONTROL_PLANE])
def test_a_deleted_node_heals(lab: LabCluster, node: str) -> None:
    def summarize_node() -> tuple[object, ...] | None:
        result = lab.kubectl.try_run("get", "node", node, "-o", "json")
        if not result.ok:
            return None
        metadata, spec = (json.loads(result.output)[part] for part in ("metadata", "spec"))
        flannel = sorted(key for key in metadata.get("annotations", {}) if "flannel" in key)
        return metadata["labels"], flannel, spec.get("podCIDR"), [taint["key"] for taint in spec.get("taints", ())]

    eventually(lambda: "pressure" not in str(summarize_node()), "the taints of earlier tests are gone")
    before = summarize_node()
    lab.kubectl("delete", "node", node)
    eventually(lambda: summarize_node() == before, "the Node is as before")
    lab.wait_until_ready()
    lab.kubectl("run", node, "--image=nginx", f"--overrides={json.dumps({'spec': {'nodeName': node}})}")
    lab.kubectl("wait", "--for=condition=Ready", f"pod/{node}", "--timeout=120s")
