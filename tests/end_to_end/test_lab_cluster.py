"""The lab's nodes run real Kubernetes in containers of their own Docker Engine and expose no secrets."""

from __future__ import annotations

import json
import re
import tarfile

import pytest

from fairlead_testing.lab.cluster import CONTROL_PLANE_COMPONENTS, NODE_COMPONENTS, LabCluster

# Matches private keys, join tokens and bearer tokens.
SECRET_PATTERN = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY|FLT1-[A-Z2-7]+-[A-Z2-7]+|eyJ[\w-]{10,}\.[\w-]{10,}\.")


SERVERS = ("lab-1", "lab-2", "lab-3")


@pytest.mark.parametrize("name", SERVERS)
def test_each_node_is_ready_with_the_expected_version_and_runtime(lab: LabCluster, name: str) -> None:
    node = lab.get("node", name)
    node_info = node["status"]["nodeInfo"]
    ready = {condition["type"]: condition["status"] for condition in node["status"]["conditions"]}
    assert ready["Ready"] == "True"
    assert node_info["kubeletVersion"] == "v1.37.2"
    assert node_info["containerRuntimeVersion"].startswith("docker://")


def test_first_node_is_the_control_plane_and_the_others_are_workers(lab: LabCluster) -> None:
    nodes = {node["metadata"]["name"]: node for node in lab.get("nodes")["items"]}
    role = "node-role.kubernetes.io/control-plane"
    assert {name: role in node["metadata"]["labels"] for name, node in nodes.items()} == {
        "lab-1": True,
        "lab-2": False,
        "lab-3": False,
    }
    assert len({node["spec"]["podCIDR"] for node in nodes.values()}) == 3


@pytest.mark.parametrize("name", SERVERS)
def test_every_component_is_a_running_container_of_the_servers_own_docker(lab: LabCluster, name: str) -> None:
    expected = (*CONTROL_PLANE_COMPONENTS, *NODE_COMPONENTS) if name == lab.node else NODE_COMPONENTS
    assert lab.components(name) == sorted(expected)


@pytest.mark.parametrize("name", SERVERS)
def test_docker_inspect_shows_no_secret(lab: LabCluster, name: str) -> None:
    for container in lab.containers(name):
        match = SECRET_PATTERN.search(json.dumps(container))
        assert match is None, f"{container['Name']}: {match and match[0][:24]}…"


@pytest.mark.parametrize("name", SERVERS)
def test_no_command_line_shows_a_secret(lab: LabCluster, name: str) -> None:
    lines = lab.shell(name, "cat /proc/[0-9]*/cmdline 2>/dev/null | tr '\\0' '\\n'; true")
    assert SECRET_PATTERN.search(lines) is None


@pytest.mark.parametrize("name", SERVERS)
def test_private_keys_are_readable_only_by_their_owner(lab: LabCluster, name: str) -> None:
    find = "find /etc/kubernetes /var/lib/fairlead -type f -exec grep -l 'PRIVATE KEY' {} + || true"
    keys = lab.shell(name, find).split()
    assert keys
    modes = lab.shell(name, f"stat -c '%a %n' {' '.join(keys)}").splitlines()
    assert [line for line in modes if not line.startswith("600 ")] == []


@pytest.mark.parametrize("name", SERVERS[1:])
def test_worker_has_no_ca_or_service_account_key(lab: LabCluster, name: str) -> None:
    assert lab.shell(name, "find /etc/kubernetes -name 'ca.key' -o -name 'sa.key'") == ""


@pytest.mark.parametrize("name", SERVERS)
def test_join_token_is_deleted_after_use(lab: LabCluster, name: str) -> None:
    assert lab.shell(name, "grep -rlE 'FLT1-[A-Z2-7]{52}-' /var/lib/fairlead || true").split() == []


def test_apiserver_and_etcd_report_healthy(lab: LabCluster) -> None:
    assert lab.kubectl("get", "--raw", "/readyz") == "ok"
    assert lab.kubectl("get", "--raw", "/livez/etcd") == "ok"


def test_support_archive_has_every_component_log_and_no_key(lab: LabCluster, tmp_path) -> None:
    lab.run("support", "--out", str(tmp_path / "support.tar.gz"))
    with tarfile.open(tmp_path / "support.tar.gz") as archive:
        files = {member.name: archive.extractfile(member).read() for member in archive if member.isfile()}
    for node in lab.nodes:
        for component in ("agent", *lab.components(node)):
            assert any(name.endswith(f"nodes/{node}/fairlead-{component}.log") for name in files), (node, component)
    assert [name for name, content in files.items() if b"PRIVATE KEY" in content or b"FLT1-" in content] == []
