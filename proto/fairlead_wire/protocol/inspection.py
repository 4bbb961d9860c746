"""The results of an agent's host inspection. Field names match `inspection.proto`.

Each default is the value of a healthy host, so an item that could not be inspected causes no finding. `Inspection.gaps`
lists such items.
"""

from __future__ import annotations

from dataclasses import dataclass

from fairlead_wire.protocol.facts import Facts

ETCD_DIRECTORY = "/var/lib/etcd"
KUBELET_DIRECTORY = "/var/lib/kubelet"
CONTAINERD_DIRECTORY = "/var/lib/containerd"
NFQUEUE = "xt_NFQUEUE"
"""The kernel feature that is required to enforce NetworkPolicies."""
WIREGUARD_MODULE = "wireguard"
"""The kernel feature that is required to encrypt pod traffic. It is tested only on request."""
FIREWALL_STEP = "firewall rules"
"""The start of the gap that an agent reports if it cannot test the firewall."""
VRRP = "vrrp"
"""The protocol that control plane nodes use to elect the owner of the virtual IP. It has no ports."""
SYSTEMD, OPENRC = "systemd", "openrc"
"""The init systems whose configuration the agent can inspect."""
CGROUP_CONTROLLERS = ("cpu", "cpuset", "memory", "pids")
"""The controllers that the kubelet requires in cgroup v1 and v2 (kubeadm's list).

Devices and freezer are built into v2.
"""


@dataclass(frozen=True)
class EngineDetails:
    """The configuration of the Docker Engine. `answers` is whether it responds. Versions are dotted strings."""

    answers: bool = True
    oldest_api: str = ""
    storage_driver: str = "overlay2"
    containerd_store: bool = False
    logging_driver: str = "json-file"
    userns_remap: bool = False
    rootless: bool = False
    private_mounts: bool = False
    selinux: bool = False
    https_proxy: str = ""
    no_proxy: str = ""
    proxy_installed: bool = False
    proxy_restart_pending: bool = False


@dataclass(frozen=True)
class Listener:
    """A listening socket in the host's network namespace.

    `process` is empty for a kernel socket or an unknown owner. `ours` means that the socket belongs to Fairlead.
    """

    protocol: str
    address: str
    port: int
    process: str = ""
    ours: bool = False


@dataclass(frozen=True)
class Route:
    """A route of the host, other than the default route. `destination` is a CIDR."""

    destination: str
    device: str = ""


@dataclass(frozen=True)
class Disk:
    """The capacity and free space of the file system that contains `path`, or would contain it."""

    path: str
    total_bytes: int = 0
    free_bytes: int = 0
    total_inodes: int = 0
    free_inodes: int = 0


@dataclass(frozen=True)
class SyncLatency:
    """The measured latency of syncing writes to disk, in microseconds. `samples` is 0 if it was not measured."""

    samples: int = 0
    median_us: int = 0
    p99_us: int = 0


@dataclass(frozen=True)
class KubeletFolder:
    """A directory or file that pods use and that is stored inside the kubelet's container instead of on the host.

    `unsaved` means that some of its data exists nowhere else. `pods` lists its current users as "NAMESPACE/NAME".
    """

    path: str
    unsaved: bool = False
    pods: tuple[str, ...] = ()


@dataclass(frozen=True)
class Packet:
    """Traffic that a host's firewall must allow to `port` from `source`, which is an IP address or the pod CIDR."""

    source: str
    protocol: str = ""
    port: int = 0

    @property
    def is_forwarded(self) -> bool:
        """Whether this firewall test case stands for all forwarded pod traffic, including traffic between pods."""
        return not self.protocol

    @property
    def version(self) -> int:
        """The IP version: 4 or 6."""
        return 6 if ":" in self.source else 4


@dataclass(frozen=True)
class InspectHost:
    """A request to inspect a host, test `packets` against its firewall, and check whether `addresses` are in use.

    `timeout_factor` extends the timeouts of the inspection. 0 means 1. `ipv6_address` is set only for dual stack.
    """

    packets: tuple[Packet, ...] = ()
    addresses: tuple[str, ...] = ()
    timeout_factor: int = 0
    ipv6_address: str = ""
    uses_containerd: bool = False
    uses_wireguard: bool = False


@dataclass(frozen=True)
class Holder:
    """The machine that already uses an IP address that a preflight check tested.

    `hardware` is the MAC address of its interface, or empty for the host itself.
    """

    address: str
    hardware: str = ""


@dataclass(frozen=True)
class Stopped:
    """A packet that the host's firewall would block. `author` is the program that manages the rules in `chain`."""

    packet: Packet
    author: str = ""
    chain: str = ""


@dataclass(frozen=True)
class Inspection:
    """The data that an agent collects about its host for the preflight checks.

    `inspection.proto` describes each field.
    """

    facts: Facts
    engine: EngineDetails = EngineDetails()
    systemd: bool = False
    cgroup_controllers: tuple[str, ...] = CGROUP_CONTROLLERS
    missing_features: tuple[str, ...] = ()
    swap_bytes: int = 0
    ip_forward: bool = True
    dropping_chains: tuple[str, ...] = ()
    listeners: tuple[Listener, ...] = ()
    routes: tuple[Route, ...] = ()
    disks: tuple[Disk, ...] = ()
    etcd_sync: SyncLatency = SyncLatency()
    foreign_files: tuple[str, ...] = ()
    foreign_processes: tuple[str, ...] = ()
    etcd_data: bool = False
    gaps: tuple[str, ...] = ()
    inotify_instances: int = 0
    wildcard_domains: tuple[str, ...] = ()
    unbounded_logs: bool = False
    missing_programs: tuple[str, ...] = ()
    kubelet_folders: tuple[KubeletFolder, ...] = ()
    kubelet_folders_known: bool = False
    stopped: tuple[Stopped, ...] = ()
    holders: tuple[Holder, ...] = ()
    init_without_docker: str = ""
    uncoordinated_reboots: bool = False
    selinux_enforcing: bool = False
    inherited_open_files: int = 0
    ipv6_disabled: bool = False
    noexec_directories: tuple[str, ...] = ()
