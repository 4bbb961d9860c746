"""The facts that an agent reports about its host. Field names match `Facts` in `enrollment.proto`."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

DOCKER_FACTS = (
    "docker_version",
    "docker_api",
    "docker_root",
    "docker_disk_gib",
    "cgroup_driver",
    "live_restore",
    "runtimes",
)
"""The facts that come from Docker. While Docker is unreachable they have their defaults, and the version is empty."""
GLIBC, MUSL, NO_LIBC = "glibc", "musl", "none"
"""The values of `Facts.libc`. It is empty if the C library is unknown, as with older agents."""


class Capability(StrEnum):
    """An optional feature that an agent lists in `Facts.capabilities`."""

    AGENT_UPGRADE = "agent-upgrade"
    """`UpgradeAgent`."""
    APPLICATIONS = "applications"
    """`SummarizeApplications` and `ListPodSockets`."""
    CONFIG_RELOADS = "config-reloads"
    """Waits until pods have loaded a ConfigMap with the annotation `LOADED_AT`."""
    CONTAINERD = "containerd"
    """The settings and the removal of containerd as the pod runtime."""
    CONTROLLER_ALARM = "controller-alarm"
    """`WatchController`."""
    COPIES = "copies"
    """`CopyCommand`, and following a takeover."""
    CUSTOM_NETWORK = "custom-network"
    """`network.plugin: none` and dual stack."""
    DNS_FAILOVER = "dns-failover"
    """`ConfigureDnsFailover`."""
    ENDPOINTS = "endpoints"
    """`ControllerEndpoints` and `EndpointReport`."""
    ETCD_RESTORE = "etcd-restore"
    """Stopped components, and the actions on etcd data."""
    FLEET_CA_ROTATION = "fleet-ca-rotation"
    """`FleetTrust` and `Hello.trusted_ca_ids`."""
    HELM = "helm"
    """The objects of Helm releases, and `PreviewRelease`."""
    INCREMENTAL_RESTORE = "incremental-restore"
    """Prepares an existing copy of a volume, so that restic can update it safely."""
    LEAK_GUARD = "leak-guard"
    """Enforces the file of `leak_guard`."""
    RECONCILIATION = "reconciliation"
    """The action that adjusts restored objects, its preview, and volume directories in `ListObjects`."""
    REHEARSAL = "rehearsal"
    """`RehearseSnapshot`."""
    REPOSITORIES = "repositories"
    """The parts of `CopyCommand` that volume copies need."""
    REQUEST_COUNTERS = "request-counters"
    """`ReadRequestCounters`."""
    RETURNED_NODES = "returned-nodes"
    """`DeleteReturnedNodes`."""
    UPGRADE_REVIEW = "upgrade-review"
    """`ListDeprecatedApis`, and PodDisruptionBudgets in `ListObjects`."""
    REBOOT = "reboot"
    """The reboot action, `RebootHost`, and the facts about reboots."""
    SNAPSHOT_DELETION = "snapshot-deletion"
    """`DeleteSnapshot` and `CreateSnapshot.keep_all`."""
    SNAPSHOT_VERIFICATION = "snapshot-verification"
    """`VerifySnapshot` and `CompareSnapshot`."""
    NODE_FIREWALL = "node-firewall"
    """Enforces the files of `node_firewall`."""
    NODE_POOLS = "node-pools"
    """Removes the labels and taints that a Node patch no longer lists in its `MANAGED_KEYS` annotation."""
    ROTATION = "rotation"
    """`CertificateSpec.min_not_before`, and the actions of a key rotation."""
    SERIAL_NUMBERS = "serial-numbers"
    """`CertificateSpec.serial_suffix`, and the renewal of certificates that are not yet valid."""
    SECURE_DEFAULTS = "secure-defaults"
    """Containers that run as a non-root user, and snapshots with encrypted Secrets."""
    VOLUMES = "volumes"
    """`VolumeCommand`."""
    VOLUME_COPIES = "volume-copies"
    """Local copies for backups, the generations of volume directories, and their digests."""
    WIREGUARD = "wireguard"
    """`network.encryption: wireguard`."""
    WORKLOAD_IMAGES = "workload-images"
    """`FindWorkloadImages`, and the images in the result of `CompareSnapshot`."""
    WORKLOAD_READINESS = "workload-readiness"
    """The pseudo-object with which a wave waits for its workloads."""


@dataclass(frozen=True)
class Facts:
    """A host's hardware, operating system, Docker and network settings, and the features of its agent.

    No field is secret. Versions are dotted strings.
    """

    hostname: str
    machine_id: str = ""
    os: str = ""
    kernel: str = ""
    architecture: str = "amd64"
    cpus: int = 0
    memory_bytes: int = 0
    docker_version: str = ""
    docker_api: str = ""
    docker_root: str = "/var/lib/docker"
    cgroup_driver: str = "cgroupfs"
    cgroup_version: int = 2
    live_restore: bool = False
    address: str = ""
    agent_version: str = ""
    resolv_conf: str = "/etc/resolv.conf"
    conntrack_writable: bool = True
    nftables: bool = True
    asks_questions: bool = False
    mtu: int = 0
    resolvers: tuple[str, ...] = ()
    search_domains: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    address_given: bool = False
    drains_nodes: bool = False
    keeps_members: bool = False
    gives_capabilities: bool = False
    keeps_addons: bool = False
    runtimes: tuple[str, ...] = ()
    libc: str = ""
    stub_resolvers: tuple[str, ...] = ()
    capabilities: tuple[str, ...] = ()
    boot_id: str = ""
    reboot_required: bool = False
    reboot_refusal: str = ""
    ipv6_address: str = ""
    ipv6_addresses: tuple[str, ...] = ()
    kubelet_disk_gib: int = 0
    docker_disk_gib: int = 0
    containerd_disk_gib: int = 0


def parse_version(version: str) -> tuple[int, ...]:
    """Return the leading numbers of a dotted version: (26, 1, 5) for "26.1.5+dfsg1", and () for ""."""
    numbers: list[int] = []
    for part in version.lstrip("v").split("."):
        digits = part[: len(part) - len(part.lstrip("0123456789"))]
        if not digits:
            break
        numbers.append(int(digits))
        if digits != part:
            break
    return tuple(numbers)
