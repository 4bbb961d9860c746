"""The input and result types of preflight checks."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Address

from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.model.preflight import InspectionResult, Severity
from fairlead_controller.model.spec_sections.network import Dns, Network
from fairlead_controller.plan.addresses import AddressRange
from fairlead_controller.plan.desired.eviction import (
    DEFAULT_THRESHOLDS,
    EvictionThresholds,
)
from fairlead_controller.plan.validation.preflight.indexes import FleetIndex, PeerIndex
from fairlead_wire.images.proxy import ProxySettings
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.inspection import Inspection

GIB, MIB = 2**30, 2**20


@dataclass(frozen=True)
class PreflightContext:
    """Everything that preflight checks know about one node and its intended role.

    - `claimed`: the node is already in a cluster, so Fairlead's own files and ports are expected.
    - `fleet`, `peers`: the nodes of the fleet and the servers of its cluster. Both may include this node.
    - `controllers`: the hosts of the controllers, as agents know them.
    - `files`: the files of the spec, by path.
    - `kubelet_sees_image`: the kubelet is of the first edition and uses its image's file system.
      The next apply replaces it with one that uses the server's.
    - `shared_address`: the virtual IP of the control plane.
    - `balancer`: the addresses for LoadBalancer Services.
    - `proxy`: the fleet's HTTP proxy, as nodes receive it.
    - `eviction`: the free disk space below which the node's kubelet evicts pods.
    - `ingress_host_ports`: the ingress add-on uses the node's HTTP and HTTPS ports.
    """

    node: Node
    role: NodeRole
    inspected: InspectionResult
    network: Network = field(default_factory=Network)
    claimed: bool = False
    fleet: FleetIndex = field(default_factory=FleetIndex)
    kubelet_sees_image: bool = False
    peers: PeerIndex = field(default_factory=PeerIndex)
    dns: Dns = field(default_factory=Dns)
    files: Mapping[str, str] = field(default_factory=dict)
    controllers: tuple[str, ...] = ()
    shared_address: IPv4Address | None = None
    addons: frozenset[str] = frozenset()
    balancer: tuple[AddressRange, ...] = ()
    proxy: ProxySettings | None = None
    eviction: EvictionThresholds = DEFAULT_THRESHOLDS
    ingress_host_ports: bool = False
    runs_pods_in_docker: bool = True

    @property
    def inspection(self) -> Inspection:
        """The result of the agent's inspection of the server."""
        return self.inspected.inspection

    @property
    def facts(self) -> Facts:
        """The node's facts from the inspection, or the last reported facts if they could not be read."""
        return self.inspection.facts if self.inspected.has_facts else self.node.facts

    @property
    def is_control_plane(self) -> bool:
        return self.role is NodeRole.CONTROL_PLANE


@dataclass(frozen=True)
class PreflightIssue:
    """An error or warning from a preflight check, with its reason and remedy."""

    severity: Severity
    reason: str
    remedy: str


PreflightCheck = Callable[[PreflightContext], Iterator[PreflightIssue]]


def build_error(reason: str, remedy: str) -> PreflightIssue:
    """Return an issue that would keep Kubernetes from working, now or soon."""
    return PreflightIssue(Severity.ERROR, reason, remedy)


def build_warning(reason: str, remedy: str) -> PreflightIssue:
    """Return an issue that the user should know about but that does not keep Kubernetes from working."""
    return PreflightIssue(Severity.WARNING, reason, remedy)


def format_size(count: int) -> str:
    """Format a number of bytes in GiB or MiB."""
    return f"{count / GIB:.1f} GiB" if count >= GIB else f"{count / MIB:.0f} MiB"
