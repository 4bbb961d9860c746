"""A cluster with `profile: cis`: etcd's user, file modes and the pod firewall, also after restores and spec changes."""

from __future__ import annotations

import json

import pytest

from fairlead_agent.firewall.pod_firewall_rules import TABLE
from fairlead_cli.lab import network
from fairlead_controller.plan import paths
from fairlead_controller.plan.desired.components import etcd, kubelet
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.kubectl import Kubectl
from fairlead_testing.lab.workloads import DROPPED, OPEN, build_connect_script, build_object, build_pod, eventually
from fairlead_wire.protocol.cni import CONFLIST

from .conftest import CONTROL_PLANE, WORKER

NODES = (CONTROL_PLANE, WORKER)
ETCD_OWNER = f"{etcd.USER_ID}:{etcd.USER_ID}"
KUBELET_PORT = 10250
"""Only the pod firewall closes this port to pods. The node firewall also closes the ports of etcd."""


@pytest.fixture(scope="module")
def admin(lab: LabCluster) -> Kubectl:
    """kubectl in the default namespace, which has a pod named after each of `NODES`."""
    user = lab.kubectl
    user.apply_objects(*(build_pod(node, node, tolerations=[{"operator": "Exists"}]) for node in NODES))
    return user


def list_owners(lab: LabCluster, *directories: str) -> set[str]:
    return set(lab.shell(lab.node, f"find {' '.join(directories)} -printf '%U:%G\\n'").split())


def read_etcd_status(lab: LabCluster) -> dict[str, str]:
    """Return the first value of each field in /proc/PID/status of the etcd process."""
    lines = lab.shell(lab.node, f"cat /proc/{lab.component('etcd')['State']['Pid']}/status").splitlines()
    return {fields[0].rstrip(":"): fields[1] for fields in map(str.split, lines) if fields[1:]}


def assert_etcd_is_confined(lab: LabCluster) -> None:
    status = read_etcd_status(lab)
    assert f"{status['Uid']}:{status['Gid']}" == ETCD_OWNER
    assert (int(status["CapEff"], 16), int(status["CapBnd"], 16)) == (0, 0)
    assert list_owners(lab, paths.ETCD_DATA, paths.ETCD_USER_PKI) == {ETCD_OWNER}
    assert lab.shell(lab.node, f"stat -c %a {paths.ETCD_DATA} {paths.ETCD_USER_PKI}").split() == ["700", "700"]


def test_etcd_runs_as_its_own_user_without_capabilities(lab: LabCluster) -> None:
    assert_etcd_is_confined(lab)
    assert list_owners(lab, paths.PKI) == {"0:0"}


@pytest.mark.parametrize("node", NODES)
def test_only_root_can_read_the_configuration_files(lab: LabCluster, node: str) -> None:
    files = f"{kubelet.CONFIG_PATH} {CONFLIST} {paths.ROOT}/*/kubeconfig"
    assert set(lab.shell(node, f"stat -c %a:%u {files}").split()) == {"600:0"}


def test_privileged_pod_is_rejected(admin: Kubectl) -> None:
    result = admin.try_run("apply", "-f", "-", stdin=json.dumps(build_pod("host", hostNetwork=True)))
    assert not result.ok
    assert "violates PodSecurity" in result.errors


@pytest.mark.parametrize("node", NODES)
def test_pod_cannot_reach_etcd_the_kubelets_or_the_controller(lab: LabCluster, admin: Kubectl, node: str) -> None:
    control_plane, controller = lab.address(CONTROL_PLANE), str(network.require_addresses(lab.lab).host)
    other_node = WORKER if node == CONTROL_PLANE else CONTROL_PLANE
    endpoints = build_object("EndpointSlice", "detour", "discovery.k8s.io/v1")
    del endpoints["spec"]
    endpoints["metadata"]["labels"] = {"kubernetes.io/service-name": "detour"}
    endpoints |= {"addressType": "IPv4", "endpoints": [{"addresses": [control_plane]}], "ports": [{"port": 2379}]}
    admin.apply_objects(build_object("Service", "detour", ports=[{"port": 80}]), endpoints)
    targets = {
        "etcd": (control_plane, 2379),
        "etcd peers": (control_plane, 2380),
        "etcd through a Service": (admin.read("service/detour", ".spec.clusterIP"), 80),
        "its kubelet": (lab.address(node), KUBELET_PORT),
        "another kubelet": (lab.address(other_node), KUBELET_PORT),
        "another kubelet in the pod CIDR": (
            admin.read(f"node/{other_node}", ".spec.podCIDR").partition("/")[0],
            KUBELET_PORT,
        ),
        **{f"the controller's port {port}": (controller, port) for port in (7070, 7071, 7072)},
    }
    script = build_connect_script(targets)
    # Every target listens, so it is the pod firewall that drops the connections.
    expected = {f"{name}={OPEN}" for name in targets if "pod CIDR" not in name}
    eventually(lambda: set(lab.shell(node, script).splitlines()) >= expected, "the node reaches the targets")
    assert set(admin.run_in(node, script).splitlines()) == {f"{name}={DROPPED}" for name in targets}


@pytest.mark.parametrize("node", NODES)
def test_pod_reaches_dns_the_api_server_and_other_pods(lab: LabCluster, admin: Kubectl, node: str) -> None:
    targets = {name: (admin.get_ip_address(f"pod/{name}"), 80) for name in NODES}
    targets["the API server"] = ("kubernetes.default", 443)
    assert set(admin.run_in(node, build_connect_script(targets)).splitlines()) == {f"{name}={OPEN}" for name in targets}


def test_metrics_server_and_the_connectivity_checks_work(lab: LabCluster, admin: Kubectl) -> None:
    eventually(lambda: all(admin.try_run("top", "node", node).ok for node in NODES), "all nodes have metrics")
    lab.wait_until_ready()


def test_deleted_firewall_rules_are_restored(lab: LabCluster, admin: Kubectl) -> None:
    lab.shell(WORKER, f"docker exec fairlead-agent nft delete table {TABLE}")
    address = lab.address(CONTROL_PLANE)
    eventually(
        lambda: admin.connect(WORKER, address, KUBELET_PORT) == DROPPED, "the kubelet is closed again", seconds=30
    )


def test_etcd_serves_a_reissued_certificate_without_a_restart(lab: LabCluster) -> None:
    certificate, pid = f"{paths.ETCD_USER_PKI}/server.crt", lab.component("etcd")["State"]["Pid"]
    lab.shell(lab.node, f"rm {certificate}")
    eventually(lambda: lab.shell(lab.node, f"cat {certificate} || true"), "the certificate is reissued", seconds=45)
    assert_etcd_is_confined(lab)
    lab.run("snapshot", "create", lab.name)  # opens a new TLS connection
    assert lab.component("etcd")["State"]["Pid"] == pid


def test_restored_data_belongs_to_etcd_and_snapshots_to_root(lab: LabCluster, admin: Kubectl) -> None:
    snapshot = lab.create_snapshot()
    admin("create", "configmap", "after-the-snapshot")
    lab.run("snapshot", "restore", snapshot, "--yes", lab.name)
    lab.wait_until_ready()
    assert "after-the-snapshot" not in admin("get", "configmaps")
    assert_etcd_is_confined(lab)
    assert list_owners(lab, paths.ETCD_SNAPSHOTS) == {"0:0"}
    lab.run("snapshot", "confirm", lab.name)


def test_failed_switch_to_root_is_rolled_back_to_the_non_root_container(lab: LabCluster) -> None:
    container = lab.component("etcd")["Id"]
    broken = {"etcd": {"args": {"heartbeat-interval": "5000"}}}  # longer than the election timeout
    security = {"profile": "default", "nonRootEtcd": False}
    assert not lab.try_apply(security=security, components=broken).ok
    eventually(lambda: lab.kubectl.try_run("get", "--raw", "/readyz").ok, "the API server is ready")
    assert lab.component("etcd")["Id"] == container
    assert_etcd_is_confined(lab)


def test_cluster_can_opt_out_and_in_again(lab: LabCluster, admin: Kubectl) -> None:
    address = lab.address(CONTROL_PLANE)
    lab.apply(security={"profile": "default", "nonRootEtcd": False})
    assert read_etcd_status(lab)["Uid"] == "0"
    eventually(lambda: admin.connect(WORKER, address, KUBELET_PORT) == OPEN, "the pod firewall is removed", seconds=30)
    # The files of a cluster that has never opted in belong to root.
    lab.shell(lab.node, f"chown -R 0:0 {paths.ETCD_DATA} && chmod 700 {paths.ETCD}")
    lab.apply()
    assert_etcd_is_confined(lab)
    eventually(lambda: admin.connect(WORKER, address, KUBELET_PORT) == DROPPED, "the pod firewall is back", seconds=30)
