"""WireGuard in a dual-stack cluster, through a reboot, a key rotation, a replaced node and an etcd restore.

test_virtual_wireguard.py tests the kernel module. The tests run in order, and the last one deletes the cluster.
"""

from functools import partial
from ipaddress import IPv4Address

import pytest

from fairlead_cli.lab import ipv6
from fairlead_testing.lab.encrypted_cluster import PAGE, EncryptedCluster
from fairlead_testing.lab.leftovers import find_leftovers
from fairlead_testing.lab.workloads import build_ingress, eventually, fetch_page, wait_for_value
from fairlead_wire.protocol.cni import WIREGUARD_KEY

from .conftest import CONTROL_PLANE, LAST_WORKER, SPARE, WORKER


@pytest.fixture(scope="module")
def cluster(lab):
    kubectl = lab.kubectl.in_namespace("encrypted")
    kubectl("create", "namespace", kubectl.namespace)
    kubectl("label", "namespace", kubectl.namespace, "pod-security.kubernetes.io/enforce=privileged")
    cluster = EncryptedCluster(lab, kubectl)
    cluster.start_pods(*lab.nodes)
    return cluster


def test_both_ip_families_are_encrypted(lab, cluster):
    assert len(cluster.get_pod_ips(WORKER)) == 2
    cluster.verify_pod_traffic(CONTROL_PLANE, WORKER)
    cluster.verify_mtu(CONTROL_PLANE, WORKER)
    cluster.verify_private_key(WORKER)
    assert not {"address-ranges", "leftovers", "ports", "firewall"} & lab.findings().keys()


def test_node_port_and_ingress_traffic_is_encrypted(lab, cluster):
    cluster.verify_node_port(WORKER, LAST_WORKER)
    cluster.create(build_ingress("web", {"web": "web"}))
    external_address = cluster.kubectl.get_ip_address("ingress/web")
    eventually(lambda: fetch_page(external_address, "web"), "the Ingress responds")
    address = lab.kubectl.in_namespace("fairlead-ingress").read("service/traefik", ".spec.clusterIP")
    cluster.verify_encrypted(lambda: cluster.fetch_from_host(WORKER, address))


def test_network_policy_is_enforced(cluster):
    cluster.verify_network_policy(LAST_WORKER, CONTROL_PLANE, WORKER)


def test_nothing_leaks_without_the_interface(cluster):
    cluster.verify_lost_interface(WORKER, CONTROL_PLANE)


def test_key_and_both_ip_families_survive_a_reboot(lab, cluster):
    key = cluster.get_public_key(WORKER)

    lab.boot(WORKER)

    def count_reachable_addresses():
        return sum(cluster.fetch(CONTROL_PLANE, address) == PAGE for address in cluster.get_pod_ips(WORKER))

    wait_for_value(count_reachable_addresses, 2, 180)
    assert cluster.get_public_key(WORKER) == key
    assert f"{ipv6.derive_address(IPv4Address(lab.address(WORKER)))}/64" in lab.shell(WORKER, "ip -6 address")
    lab.wait_until_ready()


def test_restore_brings_back_neither_a_rotated_key_nor_a_removed_node(lab, cluster):
    snapshot = lab.json("snapshot", "create", lab.name)["name"]
    rotated_key, removed_key = cluster.get_public_key(WORKER), cluster.get_public_key(LAST_WORKER)
    pod_cidr = cluster.read(f"node/{LAST_WORKER}", ".spec.podCIDR")

    def has_working_peers():
        peers = cluster.list_peers(CONTROL_PLANE)
        keys = {key for key, cidrs in peers.items() if cidrs}
        return len(keys) == 2 and not keys & {rotated_key, removed_key}

    cluster.shell(WORKER, f"rm {WIREGUARD_KEY}")
    cluster.verify_removal(LAST_WORKER, CONTROL_PLANE)
    lab.join(SPARE)
    lab.apply("--yes")
    assert cluster.read(f"node/{SPARE}", ".spec.podCIDR") == pod_cidr
    eventually(has_working_peers, "the new keys are in use")

    lab.run("snapshot", "restore", snapshot, "--yes", lab.name)
    eventually(has_working_peers, "the new keys are in use again")
    cluster.start_pods(SPARE)
    for client, server in ((CONTROL_PLANE, WORKER), (CONTROL_PLANE, SPARE), (WORKER, SPARE)):
        cluster.wait_for_traffic(client, server)


def test_deleted_cluster_leaves_no_interfaces_routes_or_rules(lab):
    lab.run("rollout", "confirm", lab.name, "--yes")

    lab.delete_cluster()

    wait_for_value(lambda: find_leftovers(partial(lab.shell, WORKER)), [], 15)
