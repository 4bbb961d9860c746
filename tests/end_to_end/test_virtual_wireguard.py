"""Two Debian virtual machines encrypt their pod traffic with the kernel's WireGuard.

The machines are unmodified worker nodes. To save CPU time, a lab server runs the control plane, with WireGuard in user
space. The tests run in order, and the last one removes a node.
"""

from contextlib import ExitStack
from dataclasses import replace
from ipaddress import IPv4Interface

import pytest

from fairlead_cli.lab import network
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab import userspace_flannel
from fairlead_testing.lab.data_disks import ensure_image_disk
from fairlead_testing.lab.debian_disk import WITH_WIREGUARD_TOOLS
from fairlead_testing.lab.dns_server import start_dns_server
from fairlead_testing.lab.encrypted_cluster import EncryptedCluster, enable_wireguard
from fairlead_testing.lab.labs import run_bare_servers
from fairlead_testing.lab.virtual_machine import get_machine_address, prepare_server_boot, run_virtual_machine
from fairlead_testing.lab.workloads import eventually

pytestmark = pytest.mark.usefixtures("kvm")

CONTROL_PLANE, FIRST, SECOND = "tunnel-1", "metal-1", "metal-2"
RECIPES = (
    *("agent", "api-proxy", "busybox", "coredns", "cri-dockerd", "flannel", "kube-proxy", "kubelet"),
    *("network-policies", "pause"),
)
SPEC = {"controlPlane": {"nodes": [CONTROL_PLANE], "count": None}, "addons": {"localStorage": False}}
KERNEL_OPTIONS = (
    "systemd.hostname={node} systemd.mount-extra=/dev/vdb:/var/lib/docker:ext4 systemd.show_status=no "
    "systemd.mask=systemd-networkd-wait-online.service"
)
SETUP_SCRIPT = """
printf '%s\\n' '[Match]' Name=eth0 '[Network]' Address={address} Gateway={gateway} DNS={dns} LinkLocalAddressing=no \\
  > /etc/systemd/network/10-eth0.network
networkctl reload
"""


def start_workers(fleet, stack, create_directory):
    """Start the machines, and return them by node name when Docker runs on both."""
    first, gateway = get_machine_address(fleet.lab), network.require_addresses(fleet.lab).host
    dns = first.ip - 1
    start_dns_server(fleet.lab, dns, {})
    boot = replace(prepare_server_boot(WITH_WIREGUARD_TOOLS, ensure_image_disk(RECIPES)), cpus=1, memory="2G")
    machines = {}
    for index, node in enumerate((FIRST, SECOND)):
        named = replace(boot, kernel=KERNEL_OPTIONS.format(node=node))
        machines[node] = stack.enter_context(
            run_virtual_machine(create_directory(node), fleet.lab.bridge, named, index)
        )
    for index, machine in enumerate(machines.values()):
        address = IPv4Interface((first.ip + index, first.network.prefixlen))
        machine.wait_for_boot()
        machine.shell(SETUP_SCRIPT.format(address=address, gateway=gateway, dns=dns))
    return machines


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with ExitStack() as stack:
        fleet = stack.enter_context(run_bare_servers(Lab("tunnel", 1)))
        userspace_flannel.install(CONTROL_PLANE)
        fleet.join()
        cluster = EncryptedCluster(fleet, fleet.kubectl, start_workers(fleet, stack, tmp_path_factory.mktemp))
        for node in cluster.machines:
            cluster.shell(node, fleet.json("token", "create", "--cluster", fleet.name)["command"])
        eventually(lambda: all(map(fleet.is_agent_connected, cluster.machines)), "the machines have joined")
        enable_wireguard(fleet, **SPEC)
        fleet.apply("--yes")
        cluster.start_pods(CONTROL_PLANE, FIRST, SECOND)
        yield cluster


def test_machines_use_the_kernel_module(cluster):
    for node in cluster.machines:
        assert "flannel-wg" in cluster.shell(node, "ip link show type wireguard")
        cluster.verify_private_key(node)
    findings = cluster.fleet.findings(FIRST).keys()
    assert not {"reachable", "inspection", "kernel", "leftovers", "ports", "address-ranges"} & findings


@pytest.mark.parametrize(("client", "server"), [(FIRST, SECOND), (SECOND, FIRST)])
def test_capture_does_not_contain_the_marker(cluster, client, server):
    cluster.verify_pod_traffic(client, server)


def test_full_size_packets_pass(cluster):
    cluster.verify_mtu(FIRST, SECOND)


def test_node_port_traffic_is_encrypted(cluster):
    cluster.verify_node_port(FIRST, SECOND)


def test_network_policy_is_enforced(cluster):
    cluster.verify_network_policy(FIRST, CONTROL_PLANE, SECOND)


def test_interface_outlasts_flannel_and_traffic_resumes_after_a_restart(cluster):
    read_index = "cat /sys/class/net/flannel-wg/ifindex"
    before, after = cluster.shell(SECOND, f"{read_index}; docker stop fairlead-flannel >&2; {read_index}").split()
    assert before == after
    eventually(lambda: cluster.shell(SECOND, f"{read_index} || true").strip() not in ("", before), "flannel starts")
    cluster.wait_for_traffic(FIRST, SECOND)


def test_nothing_leaks_without_the_interface(cluster):
    cluster.verify_lost_interface(FIRST, SECOND)


def test_removed_node_is_clean_and_no_longer_a_peer(cluster):
    cluster.verify_removal(SECOND, FIRST, CONTROL_PLANE)
    cluster.wait_for_traffic(FIRST, CONTROL_PLANE)
