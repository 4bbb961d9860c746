"""Each preflight check detects and reports the one fault that it covers."""

from __future__ import annotations

import re
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network, ip_address
from typing import Any

import pytest

from fairlead_controller.model.node import NodeRole
from fairlead_controller.model.preflight import Severity
from fairlead_controller.model.spec_sections.network import Dns, Network
from fairlead_controller.plan.addresses import AddressRange
from fairlead_controller.plan.desired.components.registry import COMPONENTS
from fairlead_controller.plan.desired.node_ports import list_node_ports
from fairlead_controller.plan.validation.preflight import checks
from fairlead_controller.plan.validation.preflight.checks import CHECK_NAMES, CHECKS, list_blocking_errors, run_checks
from fairlead_controller.plan.validation.preflight.firewall import list_required_packets
from fairlead_controller.plan.validation.preflight.images import BUNDLE, IMAGE_CHECKS
from fairlead_controller.plan.validation.preflight.indexes import ClusterPeer, PeerIndex
from fairlead_controller.plan.validation.preflight.network import check_ports
from fairlead_testing.planner.preflight import DISKS, GIB, build_case, build_other_node
from fairlead_testing.planner.terms import assert_mentions
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.inspection import (
    VRRP,
    Disk,
    Holder,
    KubeletFolder,
    Listener,
    Packet,
    Route,
    Stopped,
    SyncLatency,
)

ERROR, WARNING = Severity.ERROR, Severity.WARNING
MIB = 2**20


def build_disk_facts(
    path: str, free_bytes: int, total_bytes: int = 100 * GIB, free_inodes: int = 9_000_000
) -> dict[str, Any]:
    changed = Disk(path, total_bytes, free_bytes, 10_000_000, free_inodes)
    return {"disks": tuple(changed if disk.path == path else disk for disk in DISKS)}


def build_listener(
    port: int, address: str = "0.0.0.0", protocol: str = "tcp", process: str = "nginx (process 7)"
) -> Listener:
    return Listener(protocol, address, port, process)


CONTAINERD_DISK = Disk("/var/lib/containerd", 100 * GIB, 60 * GIB, 10_000_000, 9_000_000)
OLD_KUBELET = {"claimed": True, "kubelet_sees_image": True}
UNSAVED_POD_FILES = {
    "kubelet_folders_known": True,
    "kubelet_folders": (KubeletFolder("/srv/shop", unsaved=True, pods=("default/shop-0",)),),
}
MOUNTED_FROM_IMAGE = {
    "kubelet_folders_known": True,
    "kubelet_folders": (KubeletFolder("/etc/ssl", pods=("default/web",)),),
}
COPY_REMEDY = "default/shop-0 ... `docker cp fairlead-kubelet:/srv/shop - | tar -x --keep-directory-symlink -C /srv`"
PODS = "10.244.0.0/16"
DNS, OVERLAY = Packet(PODS, "udp", 53), Packet("192.0.2.12", "udp", 8472)
WILDCARD_DOMAIN = {"search_domains": ("corp.example.com",), "wildcard_domains": ("corp.example.com",)}
IPV6_PODS = "fd00:244::/56"
DUAL_NETWORK = Network(pods=[PODS, IPV6_PODS], services=["10.96.0.0/12", "fd00:96::/112"])
DUAL = {
    "network": DUAL_NETWORK,
    "ipv6_address": "fd00:1::11",
    "ipv6_addresses": ("fd00:1::11/64",),
    "routes": (Route("192.0.2.0/24", "eth0"), Route("fd00:1::/64", "eth0")),
}
CUSTOM = {"network": Network(plugin="none")}
NO_PROXY = {"network": Network.model_validate({"plugin": "none", "kubeProxy": False})}
CNI_FILE = {"foreign_files": ("/etc/cni/net.d/00-multus.conf",)}
NATIVE_ROUTE = {"routes": (Route("10.244.3.0/24", "eth1"),)}
CONTAINERD = {"runs_pods_in_docker": False}
NOEXEC = {"noexec_directories": ("/opt/fairlead-containerd", "/opt/cni/bin")}


def build_pool(*addresses: str) -> dict[str, Any]:
    return {"balancer": tuple(AddressRange(address, address) for address in map(ip_address, addresses))}


FaultCase = tuple[str, Severity, dict[str, Any], str, str]
# Check, severity, changed facts, part of the reason, part of the remedy.
FAULTS: list[FaultCase] = [
    ("noexec", ERROR, NOEXEC | CONTAINERD, "/opt/fairlead-containerd", "remount,exec"),
    ("noexec", ERROR, NOEXEC | CUSTOM, "/opt/cni/bin", "remount,exec"),
    ("disk-space", ERROR, CONTAINERD | {"disks": (Disk("/var/lib/containerd", 9 * GIB, 3 * GIB),)}, "4.0 GiB", "disk"),
    ("ipv6", ERROR, DUAL | {"ipv6_disabled": True, "ipv6_address": ""}, "disabled", "disable_ipv6"),
    ("ipv6", ERROR, DUAL | {"ipv6_address": ""}, "IPv6 address", "192.0.2.11"),
    ("ipv6", ERROR, DUAL | {"mtu": 1349}, "1349", "1350"),
    ("address-ranges", ERROR, DUAL | {"ipv6_address": "fd00:96::5"}, "fd00:96::5", "services"),
    ("address-ranges", ERROR, DUAL | {"routes": (Route("fd00:244::/64", "eth1"),)}, "eth1", "pods"),
    ("address-ranges", ERROR, CUSTOM | NATIVE_ROUTE, "eth1", "pods"),
    (
        "address-ranges",
        ERROR,
        CUSTOM | CNI_FILE | NATIVE_ROUTE | {"addresses": ("192.0.2.11", "10.244.3.9")},
        "eth1",
        "pods",
    ),
    ("address-ranges", ERROR, CUSTOM | {"claimed": True, "routes": (Route(PODS, "docker0"),)}, "docker0", "bip"),
    ("balancer-addresses", WARNING, DUAL | build_pool("fd00:2::1"), "fd00:2::1", "subnet"),
    ("ports", ERROR, CUSTOM | {"listeners": (build_listener(10256),)}, "kube-proxy", "nginx"),
    ("leftovers", ERROR, CUSTOM | {"foreign_files": ("/etc/kubernetes/admin.conf",)}, "admin.conf", "delete"),
    ("docker", ERROR, {"answers": False}, "not responding", "systemctl start docker"),
    ("docker", ERROR, {"docker_api": "1.41", "docker_version": "20.10.24"}, "1.41", "Engine 23"),
    ("docker", ERROR, {"oldest_api": "1.52"}, "1.52", '"min-api-version": "1.46"'),
    (
        "image-store",
        WARNING,
        {"disks": (*DISKS, CONTAINERD_DISK)},
        "images in /var/lib/containerd",
        "docker image prune",
    ),
    ("proxy", WARNING, {"https_proxy": "http://proxy:3128"}, "http://proxy:3128", "0.0.0.0/0"),
    ("image-store", WARNING, {"storage_driver": "vfs"}, "vfs", "overlay2"),
    ("logging-driver", ERROR, {"logging_driver": "journald"}, "journald", '"log-driver": "json-file"'),
    ("logging-driver", WARNING, {"unbounded_logs": True}, "container logs", '"log-opts": {"max-size": "50m"'),
    ("logging-driver", WARNING, CONTAINERD | {"unbounded_logs": True}, "container logs", "max-size"),
    ("user-namespaces", ERROR, {"userns_remap": True}, "userns-remap", 'remove "userns-remap"'),
    ("user-namespaces", ERROR, {"rootless": True}, "rootless", "rootful"),
    ("live-restore", WARNING, {"live_restore": False}, "stops every pod", '"live-restore": true'),
    ("mount-propagation", ERROR, {"private_mounts": True}, "mount namespace", "MountFlags"),
    ("selinux", ERROR, {"selinux": True, "selinux_enforcing": True}, "enforcing", '"selinux-enabled"'),
    ("open-files", WARNING, {"inherited_open_files": 1073741816}, "1073741816", '"Soft": 1048576, "Hard": 1048576}}'),
    ("docker-at-boot", WARNING, {"init_without_docker": "systemd"}, "reboot", "systemctl enable docker.service"),
    ("docker-at-boot", WARNING, {"init_without_docker": "openrc"}, "reboot", "rc-update add docker"),
    ("automatic-reboots", WARNING, {"uncoordinated_reboots": True}, "quorum", "mask --now locksmithd.service"),
    ("libc", WARNING, {"libc": "musl"}, "musl", "--from source"),
    ("libc", WARNING, {"libc": "none"}, "no glibc", "--from source"),
    ("resolvers", WARNING, {"resolvers": ("fe80::1%eth0",)}, "fe80::1%eth0", "spec.dns.forward"),
    ("memory", ERROR, {"memory_bytes": 1600 * MIB}, "1.6 GiB ... 1.7 GiB", "worker"),
    ("processors", ERROR, {"cpus": 1}, "1 CPU", "worker"),
    ("cgroups", ERROR, {"cgroup_controllers": ("cpu", "cpuset", "pids")}, "memory", "cgroup_disable"),
    ("cgroups", WARNING, {"cgroup_version": 1}, "cgroup v1", "unified_cgroup_hierarchy"),
    ("cgroups", ERROR, {"cgroup_driver": "none"}, "driver is none", "native.cgroupdriver=systemd"),
    ("cgroups", WARNING, {"cgroup_driver": "cgroupfs"}, "cgroupfs", "native.cgroupdriver=systemd"),
    ("kernel", WARNING, {"kernel": "4.18.0-553.el8"}, "4.18.0-553.el8", "Upgrade"),
    ("kernel", ERROR, {"missing_features": ("vxlan",)}, "vxlan ... flannel", "modprobe vxlan"),
    ("mount", ERROR, {"missing_programs": ("mount", "umount")}, "`mount` ... `umount`", "package mount"),
    ("mount", ERROR, {"missing_programs": ("mount.nfs",)}, "`mount.nfs`", "package nfs-common"),
    ("kubelet-folders", ERROR, OLD_KUBELET, "Cannot determine", "docker diff fairlead-kubelet"),
    (
        "kubelet-folders",
        ERROR,
        {**OLD_KUBELET, **UNSAVED_POD_FILES},
        "/srv/shop",
        COPY_REMEDY,
    ),
    (
        "kubelet-folders",
        WARNING,
        {**OLD_KUBELET, **MOUNTED_FROM_IMAGE},
        "default/web ... /etc/ssl",
        "recreate",
    ),
    ("swap", WARNING, {"swap_bytes": 2 * GIB}, "2.0 GiB", "swapoff"),
    ("inotify", WARNING, {"inotify_instances": 128}, "128 inotify instances", "fs.inotify.max_user_instances = 512"),
    ("clock", ERROR, {"clock_offset": 3000.0}, "3000.0 s ahead", "NTP"),
    ("clock", ERROR, {"clock_offset": -5.2}, "5.2 s behind", "NTP"),
    ("machine-id", ERROR, {"machine_id": ""}, "no /etc/machine-id", "systemd-machine-id-setup"),
    (
        "machine-id",
        ERROR,
        {"others": (build_other_node("db", machine_id="0123456789abcdef"),)},
        "node db",
        "machine-id-setup",
    ),
    ("host-name", ERROR, {"others": (build_other_node("db", hostname="web-1"),)}, "web-1 ... node db", "set-hostname"),
    ("host-name", WARNING, {"hostname": "other"}, "other ... web-1", "set-hostname web-1"),
    (
        "address",
        ERROR,
        {"others": (build_other_node("db", address="192.0.2.11"),)},
        "192.0.2.11 ... node db",
        "--address ADDRESS",
    ),
    ("address", ERROR, {"known": {"address": "2001:db8::21"}}, "IPv4 ... 2001:db8::21", "--address"),
    ("address", ERROR, {"addresses": ("10.0.0.7",)}, "192.0.2.11 ... 10.0.0.7", "--address ADDRESS"),
    (
        "address",
        ERROR,
        {"addresses": ("192.0.2.41",), "claimed": True},
        "192.0.2.11 ... 192.0.2.41",
        "`ip address add 192.0.2.11/24 dev eth0`",
    ),
    (
        "resolvers",
        ERROR,
        {"resolvers": ("192.0.2.11",), "known": {"resolvers": ()}},
        "192.0.2.11",
        "spec.dns.forward",
    ),
    (
        "search-domains",
        WARNING,
        WILDCARD_DOMAIN,
        "corp.example.com ... wildcard",
        "corp.example.com",
    ),
    (
        "disk-space",
        ERROR,
        build_disk_facts("/var/lib/docker", GIB),
        "1.0 GiB (1%) ... /var/lib/docker",
        "/var/lib/docker",
    ),
    ("disk-space", ERROR, build_disk_facts("/var/lib/docker", 14 * GIB), "below 15%", "/var/lib/docker"),
    (
        "disk-space",
        ERROR,
        {"containerd_store": True, **build_disk_facts("/var/lib/docker", 3 * GIB, 10 * GIB)},
        "4.0 GiB is required",
        "/var/lib/docker",
    ),
    (
        "disk-space",
        WARNING,
        build_disk_facts("/var/lib/docker", 9 * GIB, 30 * GIB),
        "10.0 GiB is recommended",
        "/var/lib/docker",
    ),
    (
        "disk-space",
        WARNING,
        build_disk_facts("/var/lib/docker", 18 * GIB, 252 * GIB),
        "another 3.0 GiB",
        "/var/lib/docker",
    ),
    ("disk-space", ERROR, build_disk_facts("/var/lib/kubelet", 9 * GIB), "below 10%", "/var/lib/kubelet"),
    ("disk-space", ERROR, build_disk_facts("/var/lib/etcd", 500 * MIB), "500 MiB (0%)", "/var/lib/etcd"),
    (
        "disk-space",
        ERROR,
        build_disk_facts("/var/lib/kubelet", 60 * GIB, free_inodes=400_000),
        "400000",
        "inodes",
    ),
    ("etcd-disk", WARNING, {"etcd_sync": SyncLatency(50, 4_000, 31_000)}, "31.0 ms", "SSD"),
    ("etcd-disk", ERROR, {"etcd_sync": SyncLatency(9, 220_000, 400_000)}, "220 ms", "SSD"),
    ("etcd-data", ERROR, {"etcd_data": True}, "/var/lib/etcd/data", "mv /var/lib/etcd/data"),
    ("leftovers", ERROR, {"foreign_processes": ("k3s (process 9)",)}, "k3s (process 9)", "k3s-uninstall"),
    ("leftovers", ERROR, {"foreign_files": ("/etc/kubernetes/admin.conf",)}, "/etc/kubernetes/admin.conf", "delete"),
    ("leftovers", ERROR, {"foreign_files": ("/etc/cni/net.d/05-calico.conflist",)}, "05-calico", "by name"),
    ("leftovers", WARNING, {"foreign_files": ("/etc/cni/net.d/87-podman.conflist",)}, "87-podman", "Podman"),
    ("ports", ERROR, {"listeners": (build_listener(6443),)}, "TCP port 6443 ... nginx (process 7)", "Stop nginx"),
    (
        "address-ranges",
        ERROR,
        {"routes": (Route("10.244.3.0/24", "eth1"),)},
        "overlaps ... 10.244.3.0/24",
        "network.pods",
    ),
    ("address-ranges", ERROR, {"routes": (Route("10.97.0.1/32", "eth1"),)}, "network.services", "network.services"),
    ("address-ranges", ERROR, {"routes": (Route("10.106.0.0/20", "eth1"),)}, "10.106.0.0/20", "10.242.0.0/16"),
    ("address-ranges", ERROR, {"resolvers": ("10.100.0.2",)}, "DNS server 10.100.0.2", "10.242.0.0/16"),
    ("address-ranges", WARNING, {"resolvers": ("10.96.0.10",)}, "DNS server 10.96.0.10", "Ignore"),
    ("address-ranges", WARNING, {"routes": (Route("10.192.0.0/10", "wg0"),)}, "part of 10.192.0.0/10", "Ignore"),
    (
        "address-ranges",
        ERROR,
        {"network": Network(services=IPv4Network("192.0.0.0/12"))},
        "192.0.2.11",
        "spec.network.services",
    ),
    ("address-ranges", ERROR, {"network": Network(pods=IPv4Network("192.0.2.0/25"))}, "192.0.2.11", "network.pods"),
    (
        "address-ranges",
        ERROR,
        {"controllers": ("192.0.2.9", "10.244.1.5")},
        "controller ... 10.244.1.5",
        "spec.network.pods",
    ),
    (
        "balancer-addresses",
        WARNING,
        {"balancer": (AddressRange.parse("10.0.0.8/30"),)},
        "10.0.0.8-10.0.0.11",
        "subnet",
    ),
    (
        "network-policies",
        ERROR,
        {"missing_features": ("xt_NFQUEUE",), "addons": {"networkPolicies"}},
        "NetworkPolicies",
        "modprobe xt_NFQUEUE",
    ),
    ("shared-address", ERROR, {"shared_address": IPv4Address("10.0.0.100")}, "10.0.0.100 ... 192.0.2.0/24", "unused"),
    (
        "taken-addresses",
        ERROR,
        {"shared_address": IPv4Address("192.0.2.100"), "holders": (Holder("192.0.2.100", "02:00:00:00:00:07"),)},
        "spec.controlPlane.address ... 192.0.2.100 (02:00:00:00:00:07)",
        "unused",
    ),
    (
        "taken-addresses",
        ERROR,
        {"holders": (Holder("192.0.2.200", "02:00:00:00:00:07"), Holder("192.0.2.201"))},
        "loadBalancer.addresses ... 192.0.2.200 (02:00:00:00:00:07) ... 192.0.2.201 (this server)",
        "DHCP",
    ),
    (
        "firewall",
        ERROR,
        {
            "stopped": (Stopped(Packet("192.0.2.12", VRRP), "iptables", "INPUT"),),
            "neighbours": (ClusterPeer("192.0.2.12", NodeRole.CONTROL_PLANE),),
        },
        "other nodes ... VRRP ... 112 ... virtual IP",
        f"`iptables -I INPUT -s {PODS},192.0.2.12 -j ACCEPT`",
    ),
    (
        "address-ranges",
        WARNING,
        {"others": (build_other_node("web-2", address="10.244.7.1"),)},
        "web-2 (10.244.7.1)",
        "unless",
    ),
    ("forwarding", ERROR, {"ip_forward": False}, "net.ipv4.ip_forward is 0", "/etc/sysctl.d"),
    ("forwarding", WARNING, {"ip_forward": False, "capabilities": ("leak-guard",)}, "agent enables", "/etc/sysctl.d"),
    (
        "forwarding",
        ERROR,
        {"dropping_chains": ("ip filter FORWARD",)},
        "chain ip filter FORWARD",
        "docs/reference/upgrade-fairlead.md",
    ),
    (
        "firewall",
        ERROR,
        {"stopped": (Stopped(DNS, "ufw", "INPUT"),)},
        "(ufw)",
        "`ufw prepend allow from 10.244.0.0/16`",
    ),
    ("inspection", WARNING, {"gaps": ("Docker: timed out",)}, "Docker: timed out", "docker logs"),
]


def test_healthy_server_has_no_findings() -> None:
    assert run_checks(build_case()) == ()
    assert run_checks(build_case(NodeRole.WORKER)) == ()
    assert run_checks(build_case(others=(build_other_node("web-2"),))) == ()
    assert run_checks(build_case(others=(build_other_node("away", address="192.0.2.11"),))) == (), (
        "the same server under an earlier name"
    )
    assert run_checks(build_case(containerd_store=True, storage_driver="overlayfs")) == ()
    assert run_checks(build_case(selinux=True, libc="glibc", inherited_open_files=1048576)) == ()
    assert run_checks(build_case(selinux_enforcing=True)) == ()
    assert run_checks(build_case(routes=(Route("0.0.0.0/1", "tun0"), Route("128.0.0.0/1", "tun0")))) == ()
    assert run_checks(build_case(claimed=True, resolvers=("10.100.0.2",))) == ()
    assert run_checks(build_case(**CONTAINERD, logging_driver="journald", unbounded_logs=True)) == ()
    assert run_checks(build_case(resolvers=("fe80::1%2",), stub_resolvers=("127.0.0.53",))) == ()


@pytest.mark.parametrize(("check", "severity", "different", "reason", "remedy"), FAULTS)
def test_each_fault_is_found_by_its_check_alone(
    check: str, severity: Severity, different: dict[str, Any], reason: str, remedy: str
) -> None:
    [finding] = run_checks(build_case(**different))
    assert (finding.check, finding.severity, finding.node) == (check, severity, "web-1")
    assert_mentions(finding.reason, reason)
    assert_mentions(finding.cure, remedy)
    assert finding.reason.endswith(".")
    assert finding.cure.endswith(".")


@pytest.mark.parametrize("different", [{"storage_driver": "vfs"}, {"userns_remap": True}])
def test_remedy_warns_when_docker_would_lose_containers(different: dict[str, Any]) -> None:
    [free], [claimed] = run_checks(build_case(**different)), run_checks(build_case(claimed=True, **different))
    assert "images and containers" in free.cure
    assert claimed.cure.startswith("Remove the node")
    assert "Remove the node" not in free.cure


def test_docker_timeout_causes_no_further_findings() -> None:
    [finding] = run_checks(build_case(**vars(Facts("")), answers=False))
    assert finding.check == "docker"
    assert "`docker info`" in finding.cure


def test_every_check_has_a_fault_case() -> None:
    assert {fault[0] for fault in FAULTS} == set(CHECKS)
    assert (
        checks.REACHABLE,
        *CHECKS,
        *IMAGE_CHECKS,
        BUNDLE,
        checks.FORMER_TENANT,
        checks.REVERTED_UPDATE,
    ) == CHECK_NAMES


PRIVATE_NETWORK = {"address": "10.0.0.11", "routes": (Route("10.0.0.0/24", "eth0"), Route("10.0.0.0/16", "wg0"))}
# Firewall, its forward and input chains, network facts, commands that allow the traffic.
FIREWALL_CASES = [
    (
        "ufw",
        ("FORWARD", "INPUT"),
        {},
        f"ufw prepend allow from {PODS} && ufw prepend allow from 192.0.2.12"
        f" && ufw route prepend allow from {PODS} && ufw route prepend allow to {PODS}",
    ),
    (
        "firewalld",
        ("inet firewalld filter_FORWARD", "inet firewalld filter_INPUT"),
        PRIVATE_NETWORK,
        f"firewall-cmd --permanent --zone=trusted --add-source={PODS} --add-source=10.0.0.0/24"
        " && firewall-cmd --reload",
    ),
    ("iptables", ("", "INPUT"), PRIVATE_NETWORK, f"iptables -I INPUT -s {PODS},10.0.0.0/24 -j ACCEPT"),
    (
        "nftables",
        ("inet own forward", "inet own input"),
        {},
        f"nft insert rule inet own input ip saddr '{{ {PODS}, 192.0.2.12 }}' accept"
        f" && nft insert rule inet own forward ip saddr {PODS} accept"
        f" && nft insert rule inet own forward ip daddr {PODS} accept",
    ),
]


@pytest.mark.parametrize(("author", "chains", "where", "remedy"), FIREWALL_CASES)
def test_firewall_remedy_allows_pods_and_other_nodes(
    author: str, chains: tuple[str, str], where: dict[str, Any], remedy: str
) -> None:
    """The remedy allows all of a private network, but only the node addresses of a public network."""
    forward, input_chain = chains
    stopped = [Stopped(OVERLAY, author, input_chain), *([Stopped(Packet(PODS), author, forward)] if forward else [])]
    peer = ClusterPeer("10.0.0.12" if where else "192.0.2.12", NodeRole.WORKER)
    [finding] = run_checks(build_case(stopped=tuple(stopped), neighbours=(peer,), **where))
    assert f"`{remedy}`" in finding.cure


def test_required_ports_depend_on_node_role() -> None:
    others = (ClusterPeer("192.0.2.12", NodeRole.CONTROL_PLANE), ClusterPeer("192.0.2.13", NodeRole.WORKER))
    worker = list_required_packets(Network(), NodeRole.WORKER, others)
    assert {packet.port for packet in worker if packet.source == PODS} == {0, 53}
    assert {packet.port for packet in worker if packet.source == "192.0.2.12"} == {8472, 10250}
    control_plane = list_required_packets(Network(), NodeRole.CONTROL_PLANE, others)
    assert {packet.port for packet in control_plane if packet.source == PODS} == {0, 53, 6443}
    assert {packet.port for packet in control_plane if packet.source == "192.0.2.12"} == {2379, 2380, 6443, 8472, 10250}
    assert {packet.port for packet in control_plane if packet.source == "192.0.2.13"} == {6443, 8472, 10250}


@pytest.mark.parametrize(("role", "senders"), [(NodeRole.CONTROL_PLANE, ["192.0.2.12"]), (NodeRole.WORKER, [])])
def test_vip_requires_vrrp_between_control_plane_nodes(role: NodeRole, senders: list[str]) -> None:
    workers = [ClusterPeer(f"192.0.2.{number}", NodeRole.WORKER) for number in range(100, 200)]
    others = PeerIndex((*workers, ClusterPeer("192.0.2.12", NodeRole.CONTROL_PLANE))).iter_others("192.0.2.11")
    packets = list_required_packets(Network(), role, others, shares_address=True)
    assert [packet.source for packet in packets if packet.protocol == VRRP] == senders


ALLOWED_ON_WORKERS = [
    {"cpus": 1},
    {"memory_bytes": 1100 * MIB},
    {"etcd_data": True},
    {"etcd_sync": SyncLatency(50, 400_000, 900_000)},
    {"listeners": (build_listener(6443), build_listener(2379), build_listener(2380))},
    build_disk_facts("/var/lib/etcd", 0),
]


@pytest.mark.parametrize("different", ALLOWED_ON_WORKERS)
def test_control_plane_requirements_do_not_apply_to_workers(different: dict[str, Any]) -> None:
    assert run_checks(build_case(NodeRole.WORKER, **different)) == ()
    assert next(iter(run_checks(build_case(**different)))).is_error


def test_a_worker_with_a_wrong_clock_or_little_memory_is_warned_about() -> None:
    for different in ({"clock_offset": 9.0}, {"memory_bytes": 700 * MIB}):
        [finding] = run_checks(build_case(NodeRole.WORKER, **different))
        assert finding.severity is WARNING


@pytest.mark.parametrize(("offset", "round_trip", "found"), [(4.9, 0.1, 0), (6.0, 2.5, 0), (6.0, 1.0, 1), (-9.0, 2, 1)])
def test_network_latency_is_not_mistaken_for_clock_skew(offset: float, round_trip: float, found: int) -> None:
    assert len(run_checks(build_case(clock_offset=offset, round_trip=round_trip))) == found


PORTS: list[tuple[Listener, bool]] = [
    (build_listener(10250, "192.0.2.11"), True),
    (build_listener(10250, "::"), True),
    (build_listener(7443, "127.0.0.1"), True),
    (build_listener(7443, "192.0.2.11"), False),
    (build_listener(53, "127.0.0.53", "udp"), False),
    (build_listener(53, "192.0.2.11", "udp"), True),
    (build_listener(53, "0.0.0.0"), True),
    (build_listener(2379, "192.0.2.11"), True),
    (build_listener(2379, "198.51.100.1"), False),
    (build_listener(8472, protocol="udp"), True),
    (build_listener(8472), False),
    (build_listener(8080), False),
    (Listener("tcp", "0.0.0.0", 6443, "kube-apiserver (process 3)", ours=True), False),
]


@pytest.mark.parametrize(("listener", "found"), PORTS)
def test_only_conflicting_listeners_are_reported(listener: Listener, found: bool) -> None:
    assert [finding.check for finding in run_checks(build_case(listeners=(listener,)))] == (["ports"] if found else [])


def test_each_conflicting_port_is_reported_once() -> None:
    listeners = (build_listener(53), build_listener(53, protocol="udp"), build_listener(6443), build_listener(10250))
    findings = run_checks(build_case(listeners=listeners))
    assert sorted(finding.reason.partition(" (")[0] for finding in findings) == [
        "TCP port 10250",
        "TCP port 53",
        "TCP port 6443",
        "UDP port 53",
    ]


def test_port_check_covers_every_listening_component() -> None:
    components = {owner for owner, _ in list_node_ports(Network(), ["networkPolicies"], is_control_plane=True)}
    assert components == set(COMPONENTS) - {"cri-dockerd", "containerd", "keepalived"}


FAIRLEAD_RESOURCES: list[dict[str, Any]] = [
    {"routes": (Route("10.244.0.0/32", "flannel.1"), Route("10.244.0.7/32", "veth0a1b"))},
    {"listeners": (build_listener(8472, protocol="udp", process=""),)},
    {"etcd_data": True},
]


@pytest.mark.parametrize("different", FAIRLEAD_RESOURCES)
def test_fairlead_resources_on_cluster_node_are_not_findings(different: dict[str, Any]) -> None:
    assert run_checks(build_case(claimed=True, **different)) == ()
    assert run_checks(build_case(**different)) != ()


@pytest.mark.parametrize(("device", "is_conflict"), [("flannel-wg", False), ("wg0", True)])
def test_wireguard_port_of_a_member_must_belong_to_flannel(device: str, is_conflict: bool) -> None:
    listeners, routes = (build_listener(51820, protocol="udp", process=""),), (Route("10.9.0.0/16", device),)
    case = replace(
        build_case(claimed=True, listeners=listeners, routes=routes), network=Network(encryption="wireguard")
    )
    assert bool(list(check_ports(case))) is is_conflict


def test_route_of_the_agents_own_checks_is_not_a_conflict() -> None:
    assert run_checks(build_case(routes=(Route("10.244.1.254/32", "vethfairlead"),))) == ()


ZONE = "@ IN SOA ns admin 1 2 3 4 5\n{} 300 IN A 192.0.2.80\n"


@pytest.mark.parametrize(
    ("record", "search", "found"),
    [
        ("*", "example.internal", True),
        ("*", "shop.example.internal", True),
        ("*.shop", "shop.example.internal", True),
        ("*.shop.example.internal.", "shop.example.internal", True),
        ("*.shop", "example.internal", False),
        ("*", "internal", False),
        ("www", "example.internal", False),
    ],
)
def test_search_domain_under_wildcard_zone_is_reported(record: str, search: str, found: bool) -> None:
    zone_fields: dict[str, Any] = {"dns": Dns(zones={"example.internal": "z"}), "files": {"z": ZONE.format(record)}}
    findings = run_checks(build_case(search_domains=(search,), **zone_fields))
    assert [finding.check for finding in findings] == (["search-domains"] if found else [])


def test_spec_resolver_satisfies_server_that_resolves_through_itself() -> None:
    self_resolving: dict[str, Any] = {"resolvers": ("192.0.2.11",), "known": {"resolvers": ()}}
    assert run_checks(build_case(dns=Dns(forward=("198.51.100.53",)), **self_resolving)) == ()
    assert run_checks(build_case(resolvers=("192.0.2.11",))) == (), "its previous resolvers are known"


def test_docker_network_overlap_suggests_bip_setting() -> None:
    moved = Network.model_validate({"pods": "172.17.0.0/16"})
    [finding] = run_checks(build_case(network=moved))
    assert_mentions(finding.reason, "172.17.0.0/16 ... docker0")
    assert '"bip"' in finding.cure


def test_errors_come_first_and_can_be_skipped_by_name() -> None:
    findings = run_checks(build_case(live_restore=False, ip_forward=False, cpus=1))
    assert [finding.check for finding in findings] == ["processors", "forwarding", "live-restore"]
    assert [finding.check for finding in list_blocking_errors(findings, ["processors"])] == ["forwarding"]


@pytest.mark.parametrize(
    "different",
    [
        NOEXEC | {"ipv6_disabled": True, "mtu": 1280},
        CNI_FILE | {"claimed": True},
        CUSTOM | CNI_FILE | NATIVE_ROUTE,
        CUSTOM | NATIVE_ROUTE | {"claimed": True},
        CUSTOM | {"routes": (Route("10.244.1.0/24", "cilium_host"), Route("10.96.0.1/32", "kube-dummy-if"))},
        CUSTOM | {"missing_features": ("vxlan",), "listeners": (Listener("udp", "0.0.0.0", 8472),)},
        NO_PROXY | {"missing_features": ("nf_tables",), "listeners": (build_listener(10256),)},
        DUAL | {"mtu": 1350} | build_pool("192.0.2.200", "fd00:1::200"),
        DUAL | {"claimed": True, "routes": (Route("fd00:244:0:1::/64", "flannel-v6.1"),)},
        CONTAINERD | {"disks": (CONTAINERD_DISK, Disk("/var/lib/docker", 1000 * GIB, 11 * GIB))},
    ],
)
def test_requirements_follow_the_network_and_runtime(different: dict[str, Any]) -> None:
    assert run_checks(build_case(**different)) == ()


def test_vxlan_is_required_in_each_family_that_flannel_carries() -> None:
    peers = [ClusterPeer("192.0.2.12", NodeRole.WORKER, "fd00:1::12")]
    assert [
        [packet.source for packet in list_required_packets(settings, NodeRole.WORKER, peers) if packet.port == 8472]
        for settings in (CUSTOM["network"], Network(), DUAL_NETWORK)
    ] == [[], ["192.0.2.12"], ["192.0.2.12", "fd00:1::12"]]


@pytest.mark.parametrize(("peer", "source"), [("fd00:1::12", "fd00:1::/64"), ("fd00:2::12", "fd00:2::12")])
def test_firewall_advice_is_given_per_family(peer: str, source: str) -> None:
    stopped = tuple(Stopped(packet, "ufw", "INPUT") for packet in (OVERLAY, Packet(peer, "udp", 8472)))
    peers = (ClusterPeer("192.0.2.12", NodeRole.WORKER, peer),)
    findings = run_checks(build_case(**DUAL, stopped=stopped, neighbours=peers))
    sources = [re.findall(r"from ([^ `]+)", finding.cure) for finding in findings]
    assert sources == [[PODS, "192.0.2.12"], [IPV6_PODS, source]]
