"""The cluster of `fairlead lab up` has one control plane node and two workers, which run their pods in Docker."""

from __future__ import annotations

from fairlead_testing.lab.cluster import COMPONENTS, NODE_COMPONENTS, SAMPLE_POD, LabCluster
from fairlead_testing.lab.labs import lab_command


def test_first_node_is_the_control_plane_and_the_others_are_workers(lab: LabCluster) -> None:
    control_planes = lab.kubectl("get", "nodes", "--selector=node-role.kubernetes.io/control-plane", "-o=name")

    assert control_planes == f"node/{lab.node}"
    assert [lab.components(node) for node in lab.nodes] == [sorted(COMPONENTS), *[sorted(NODE_COMPONENTS)] * 2]
    assert lab.kubectl.list_runtimes() == ["docker"] * 3


def test_worker_has_no_ca_or_service_account_key(lab: LabCluster) -> None:
    for node in lab.nodes[1:]:
        assert lab.shell(node, "find /etc/kubernetes -name 'ca.key' -o -name 'sa.key'") == ""


def test_lab_walk_creates_changes_and_deletes_the_sample_pod(lab: LabCluster) -> None:
    result = lab_command("walk")

    assert result.returncode == 0, result.stdout + result.stderr
    assert SAMPLE_POD not in lab.kubectl("get", "pods", "--output=name")
