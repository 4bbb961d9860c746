"""A dual-stack cluster with WireGuard through a reboot, a key rotation, a replaced node and an etcd restore.

The lab servers run WireGuard in user space. test_virtual_wireguard.py tests the kernel module. The tests run in order.
"""

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab import userspace_flannel
from fairlead_testing.lab.encrypted_cluster import EncryptedCluster, enable_wireguard
from fairlead_testing.lab.labs import run_bare_servers
from fairlead_testing.lab.workloads import build_ingress, eventually, fetch_page
from fairlead_wire.protocol.cni import WIREGUARD_KEY

pytestmark = pytest.mark.timeout(900)

NAME = "encrypted"
CONTROL_PLANE, WORKER, REMOVED, SPARE = (f"{NAME}-{number}" for number in (1, 2, 3, 4))
SPEC = {
    "controlPlane": {"nodes": [CONTROL_PLANE], "count": None},
    "addons": {"localStorage": False, "ingress": {"hostPorts": True}},
}


@pytest.fixture(scope="module")
def cluster():
    with run_bare_servers(Lab(NAME, 4), is_dual_stack=True) as fleet:
        for node in fleet.nodes:
            userspace_flannel.install(node)
        fleet.join(CONTROL_PLANE, WORKER, REMOVED)
        enable_wireguard(fleet, **SPEC)
        fleet.apply()
        cluster = EncryptedCluster(fleet, fleet.kubectl)
        cluster.start_pods(CONTROL_PLANE, WORKER, REMOVED)
        yield cluster


def test_both_ip_families_are_encrypted(cluster):
    assert len(cluster.get_pod_ips(WORKER)) == 2
    cluster.verify_pod_traffic(CONTROL_PLANE, WORKER)
    cluster.verify_mtu(CONTROL_PLANE, WORKER)
    cluster.verify_private_key(WORKER)
    assert not {"address-ranges", "leftovers", "ports", "firewall"} & cluster.fleet.findings().keys()


def test_node_port_and_ingress_traffic_is_encrypted(cluster):
    cluster.verify_node_port(WORKER, REMOVED)
    cluster.create(build_ingress("web", {"web": "web"}))
    address = cluster.fleet.address(WORKER)
    eventually(lambda: fetch_page(address, "web"), "the Ingress responds")
    cluster.verify_encrypted(lambda: cluster.fetch_from_host(WORKER, address))


def test_network_policy_is_enforced(cluster):
    cluster.verify_network_policy(REMOVED, CONTROL_PLANE, WORKER)


def test_nothing_leaks_without_the_interface(cluster):
    cluster.verify_lost_interface(WORKER, CONTROL_PLANE)


def test_key_survives_a_reboot(cluster):
    key = cluster.get_public_key(WORKER)
    cluster.fleet.boot(WORKER)
    cluster.wait_for_traffic(CONTROL_PLANE, WORKER)
    assert cluster.get_public_key(WORKER) == key


def test_restore_brings_back_neither_a_rotated_key_nor_a_removed_node(cluster):
    snapshot = cluster.fleet.json("snapshot", "create", NAME)["name"]
    rotated_key, removed_key = cluster.get_public_key(WORKER), cluster.get_public_key(REMOVED)
    pod_cidr = cluster.read(f"node/{REMOVED}", ".spec.podCIDR")

    def has_working_peers():
        peers = cluster.list_peers(CONTROL_PLANE)
        keys = {key for key, cidrs in peers.items() if cidrs}
        return len(keys) == 2 and not keys & {rotated_key, removed_key}

    cluster.shell(WORKER, f"rm {WIREGUARD_KEY}")
    cluster.verify_removal(REMOVED, CONTROL_PLANE)
    cluster.fleet.join(SPARE)
    cluster.fleet.apply("--yes")
    assert cluster.read(f"node/{SPARE}", ".spec.podCIDR") == pod_cidr
    eventually(has_working_peers, "the new keys are in use")

    cluster.fleet.run("snapshot", "restore", snapshot, "--yes", NAME)
    eventually(has_working_peers, "the new keys are in use again")
    cluster.start_pods(SPARE)
    for client, server in ((CONTROL_PLANE, WORKER), (CONTROL_PLANE, SPARE), (WORKER, SPARE)):
        cluster.wait_for_traffic(client, server)
