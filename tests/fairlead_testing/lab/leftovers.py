"""Finds what a cluster has left behind on a server that was removed from it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator

from fairlead_agent.firewall.boot_firewall import LEAK_GUARD_UNIT, NODE_FIREWALL_UNIT
from fairlead_wire.protocol.pod_runtimes import CONTAINERD_HOME, CONTAINERD_ROOT, CONTAINERD_STATE

DIRECTORIES = (
    "/etc/kubernetes",
    "/etc/cni/net.d",
    "/opt/cni/bin",
    "/run/flannel",
    "/var/lib/cni",
    "/var/lib/cri-dockerd",
    "/var/lib/kubelet",
    CONTAINERD_HOME,
    CONTAINERD_ROOT,
    CONTAINERD_STATE,
)
INTERFACES = ("flannel", "veth", "cni", "fairlead")
RULES = (
    "KUBE-",
    "FLANNEL-",
    "CNI-",
    "FAIRLEAD-FENCE",
    "kube-proxy",
    "flannel",
    "fairlead-fence",
    "fairlead-pod",
    "fairlead-node-firewall",
    "fairlead-leak-guard",
)


def find_leftovers(run_script: Callable[[str], str], users: Collection[str] = ()) -> list[str]:
    """Return the cluster's containers, processes, files, mounts, interfaces, routes and firewall rules on a server.

    `run_script` returns the output of a shell script on the server. `users` names containers, files and firewall chains
    to ignore. The agent must still be running.
    """
    return list(_iter_leftovers(run_script, {"fairlead-agent", *users}))


def _iter_leftovers(run_script: Callable[[str], str], ignored: Collection[str]) -> Iterator[str]:
    for name in run_script("docker ps --all --format '{{.Names}}'").split():
        if name not in ignored:
            yield f"container {name}"
    processes = run_script(f"find /proc/[0-9]*/exe -lname '{CONTAINERD_HOME}/*' -printf '%l\\n' 2>/dev/null || true")
    yield from (f"process {program}" for program in processes.splitlines())
    for directory in DIRECTORIES:  # the directory itself can be a lab volume
        yield from (
            f"{directory}/{name}"
            for name in run_script(f"ls -A {directory} 2>/dev/null || true").split()
            if name not in ignored
        )
    for unit in (NODE_FIREWALL_UNIT, LEAK_GUARD_UNIT):
        yield from run_script(f"ls {unit.rules_file} {unit.unit_file} {unit.drop_in_file} 2>/dev/null || true").split()
    yield from (f"mount {line}" for line in run_script("grep ' /var/lib/kubelet/' /proc/mounts || true").splitlines())
    # Interfaces on a bridge belong to Docker's networks, which users' containers use.
    for name in run_script('for each in /sys/class/net/*; do [ -e "$each/master" ] || basename "$each"; done').split():
        if name.startswith(INTERFACES):
            yield f"interface {name}"
    routes = run_script("ip route; ip -6 route; ip rule; ip -6 rule").splitlines()
    yield from (f"route {line}" for line in routes if "10.244." in line or "10.96." in line or "fd00:10:244:" in line)
    lines = run_script("iptables-save; ip6tables-save; docker exec fairlead-agent nft list tables").splitlines()
    rules = "\n".join(line for line in lines if not any(name in line for name in ignored))
    yield from (f"rules with {marker}" for marker in RULES if marker in rules)
