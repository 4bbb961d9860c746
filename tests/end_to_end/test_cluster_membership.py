"""Nodes leave a cluster and rejoin it, and a second cluster requests nodes of the first."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from fairlead_cli.system.shipped_files import SPEC
from fairlead_testing.lab.cluster import NODE_COMPONENTS, LabCluster
from fairlead_testing.lab.leftovers import find_leftovers
from fairlead_testing.lab.workloads import eventually

LEAVING_NODE, STAYING_NODE = "lab-3", "lab-2"
WORKERS = "workers: {match: {}}"
SpecWriter = Callable[[str, str], Path]


@pytest.fixture
def write(lab: LabCluster, tmp_path: Path) -> SpecWriter:
    """A function that writes the lab's spec with one string replaced, and returns its path."""

    def write_changed_spec(old: str, new: str) -> Path:
        directory = tmp_path / "spec"
        shutil.copytree(SPEC.parent / "zones", directory / "zones", dirs_exist_ok=True)
        text = lab.spec_file.read_text(encoding="utf-8")
        assert old in text
        (directory / "cluster.yaml").write_text(text.replace(old, new), encoding="utf-8")
        return directory / "cluster.yaml"

    return write_changed_spec


@pytest.fixture
def without_one(lab: LabCluster, write: SpecWriter) -> Iterator[LabCluster]:
    """The lab with its last worker removed from the cluster. The worker rejoins after the test."""
    apply_spec_file(lab, write(WORKERS, "workers: {match: {zone: b}}"))
    yield lab
    apply_spec_file(lab, lab.spec_file)


def apply_spec_file(lab: LabCluster, spec: Path) -> None:
    lab.run("apply", "-f", str(spec))


def get_node_cluster(lab: LabCluster, node: str) -> str:
    """Return the name of a node's cluster, as `fairlead node ls` reports it."""
    nodes = json.loads(lab.fairlead("node", "ls", "-o", "json").output)
    [match] = [entry for entry in nodes if entry["name"] == f"nodes/{node}"]
    return str(match.get("cluster", "")).removeprefix("clusters/")


def list_node_names(lab: LabCluster) -> list[str]:
    return [node["metadata"]["name"] for node in lab.get("nodes")["items"]]


def test_node_gets_labels_and_cluster_from_its_token(lab: LabCluster) -> None:
    nodes = {
        node["name"].removeprefix("nodes/"): node
        for node in json.loads(lab.fairlead("node", "ls", "-o", "json").output)
    }
    assert {name: node["labels"] for name, node in nodes.items()} == {
        "lab-1": {"zone": "a"},
        "lab-2": {"zone": "b"},
        "lab-3": {"zone": "c"},
    }
    assert {get_node_cluster(lab, name) for name in nodes} == {"lab"}


def test_worker_leaves_cleanly_and_can_rejoin(lab: LabCluster, write: SpecWriter) -> None:
    runs = lab.runs(STAYING_NODE)
    agent = lab.shell(LEAVING_NODE, "docker inspect -f '{{.Id}} {{.State.StartedAt}}' fairlead-agent")
    try:
        apply_spec_file(lab, write(WORKERS, "workers: {match: {zone: b}}"))
        assert lab.components(LEAVING_NODE) == []
        assert get_node_cluster(lab, LEAVING_NODE) == ""
        assert find_leftovers(partial(lab.shell, LEAVING_NODE)) == []
        eventually(lambda: LEAVING_NODE not in list_node_names(lab), "the Node is deleted", 30)
        assert agent == lab.shell(LEAVING_NODE, "docker inspect -f '{{.Id}} {{.State.StartedAt}}' fairlead-agent")
    finally:
        apply_spec_file(lab, lab.spec_file)
    assert lab.components(LEAVING_NODE) == sorted(NODE_COMPONENTS)
    assert get_node_cluster(lab, LEAVING_NODE) == "lab"
    assert LEAVING_NODE in list_node_names(lab)
    assert lab.runs(STAYING_NODE) == runs


def test_pods_start_on_a_rejoined_node(without_one: LabCluster, lab: LabCluster) -> None:
    apply_spec_file(lab, lab.spec_file)
    name = "came-back"
    overrides = {"spec": {"nodeSelector": {"kubernetes.io/hostname": LEAVING_NODE}}}
    lab.kubectl("run", name, "--image=nginx", f"--overrides={json.dumps(overrides)}")
    try:
        lab.kubectl("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=90s")
        assert lab.kubectl("exec", name, "--", "getent", "ahostsv4", "kubernetes").split()[0] == "10.96.0.1"
    finally:
        lab.kubectl("delete", "pod", name, "--timeout=60s")


def test_the_control_plane_takes_pods_only_while_there_are_no_workers(lab: LabCluster, write: SpecWriter) -> None:
    assert list_taint_keys(lab) == ["node-role.kubernetes.io/control-plane"]
    try:
        apply_spec_file(lab, write(WORKERS, "workers: {match: {zone: nowhere}}"))
        eventually(lambda: list_taint_keys(lab) == [], "the taint is removed", 30)
        lab.kubectl("taint", "node", lab.node, "example.com/mine=yes:PreferNoSchedule")
    finally:
        apply_spec_file(lab, lab.spec_file)
    expected_taints = {"example.com/mine", "node-role.kubernetes.io/control-plane"}
    eventually(lambda: set(list_taint_keys(lab)) == expected_taints, "the taint is restored", 30)
    lab.kubectl("taint", "node", lab.node, "example.com/mine-")


def list_taint_keys(lab: LabCluster) -> list[str]:
    """Return the taint keys of the control plane node."""
    return [taint["key"] for taint in lab.get("node", lab.node)["spec"].get("taints", [])]


@pytest.mark.parametrize(
    ("node", "reason"),
    [
        (STAYING_NODE, "belongs to cluster lab"),
        (LEAVING_NODE, "token was for cluster lab"),
        ("lab-9", "not enrolled"),
    ],
)
def test_another_cluster_cannot_claim_an_assigned_or_reserved_node(
    without_one: LabCluster, write: SpecWriter, node: str, reason: str
) -> None:
    spec = write("controlPlane: {count: 1}", f"controlPlane: {{nodes: [{node}]}}")
    spec.write_text(spec.read_text(encoding="utf-8").replace("name: lab", "name: other"), encoding="utf-8")
    result = without_one.fairlead("apply", "-f", str(spec))
    assert result.code == 1
    assert node in result.errors
    assert reason in result.errors
    assert [cluster["name"] for cluster in json.loads(without_one.fairlead("cluster", "ls", "-o", "json").output)] == [
        "clusters/lab"
    ]
    assert without_one.components(LEAVING_NODE) == []
