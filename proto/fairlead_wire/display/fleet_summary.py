"""Summarizes the status of the fleet for the dashboard and `fairlead fleet top`. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any

from fairlead.api.v1 import clusters_pb2, concerns_pb2, fleet_pb2, nodes_pb2, operations_pb2
from fairlead_wire.display.formatting import format_enum_value, get_short_name
from fairlead_wire.display.rolling import describe_keys

_SHARED_DISK = "shared"  # one node reports it for the whole cluster
_NODE_HEALTH_NAMES = {number: format_enum_value(name, "NodeHealth") for name, number in nodes_pb2.NodeHealth.items()}
_NODE_STATE_NAMES = {number: format_enum_value(name, "NodeState") for name, number in nodes_pb2.NodeState.items()}
_CLUSTER_STATE_NAMES = {
    number: format_enum_value(name, "ClusterState") for name, number in clusters_pb2.ClusterState.items()
}


@dataclass(frozen=True)
class ExpirySummary:
    """The Unix times at which a cluster's CA expires, and the first of the node certificates that it signs.

    `certificate_expires_at` is 0 if no expiry is known. `unknown` counts the certificates without a known expiry.
    """

    ca: str
    ca_expires_at: float
    certificate_expires_at: float
    unknown: int


@dataclass(frozen=True)
class FleetSummary:
    """The nodes, clusters, concerns and running changes of the fleet, as `WatchFleet` reports them.

    `nodes` is keyed and sorted by node name. The protobuf messages are shared, so do not modify them.
    `expiries` is keyed by cluster name. Only the controller has it, for the dashboard and the metrics.
    """

    nodes: Mapping[str, nodes_pb2.Node] = field(default_factory=dict)
    clusters: Sequence[clusters_pb2.Cluster] = ()
    concerns: Sequence[concerns_pb2.Concern] = ()
    changes: Sequence[fleet_pb2.Change] = ()
    expiries: Mapping[str, Sequence[ExpirySummary]] = field(default_factory=dict)

    def filter_by_clusters(self, clusters: Iterable[str]) -> FleetSummary:
        """Return the part of the summary that belongs to these clusters, or all of it if `clusters` is empty."""
        names = {f"clusters/{name}" for name in clusters}
        if not names:
            return self
        return FleetSummary(
            {name: node for name, node in self.nodes.items() if node.cluster in names},
            [cluster for cluster in self.clusters if cluster.name in names],
            [concern for concern in self.concerns if concern.cluster in names],
            [change for change in self.changes if change.operation.cluster in names],
            {name: entries for name, entries in self.expiries.items() if f"clusters/{name}" in names},
        )

    def build_update(self, previous: FleetSummary | None) -> fleet_pb2.WatchFleetResponse:
        """Return the `WatchFleet` response that turns `previous` into this summary. It is complete if that is None."""
        previous_nodes = previous.nodes if previous else {}
        return fleet_pb2.WatchFleetResponse(
            whole=previous is None,
            nodes=[node for name, node in self.nodes.items() if previous_nodes.get(name) is not node],
            gone_nodes=[node.name for name, node in previous_nodes.items() if name not in self.nodes],
            clusters=self.clusters,
            concerns=self.concerns,
            changes=self.changes,
        )

    def apply_update(self, update: fleet_pb2.WatchFleetResponse) -> FleetSummary:
        """Return a new summary with a `WatchFleet` response applied."""
        removed = set(update.gone_nodes)
        nodes = {name: node for name, node in self.nodes.items() if not (update.whole or node.name in removed)}
        # Copy each node, because a reference to a submessage keeps the whole response in memory.
        nodes |= {get_short_name(node.name): deepcopy(node) for node in update.nodes}
        return FleetSummary(dict(sorted(nodes.items())), [*update.clusters], [*update.concerns], [*update.changes])

    @property
    def headline(self) -> str:
        """The most important status phrase, shown as the page title."""
        return self._list_status_phrases()[0]

    @property
    def subline(self) -> str:
        """The line below the fleet's status headline, with all status phrases except the most important one."""
        return " · ".join(self._list_status_phrases()[1:])

    def _list_status_phrases(self) -> list[str]:
        """Return short status texts about the fleet's nodes, clusters, changes and concerns, with problems first.

        The first phrase becomes the headline, which must not reassure while something is wrong.
        """
        total, states = len(self.nodes), [get_cluster_state(cluster) for cluster in self.clusters]
        connected = sum(node.state == nodes_pb2.NODE_STATE_REACHABLE for node in self.nodes.values())
        groups = group_concerns(self.concerns)
        node_phrases = {0: "No nodes yet", 1: f"The only node is {'connected' if connected else 'unreachable'}"}
        if len(states) > 1:
            cluster_phrase = f"{_format_ratio(states.count('ready'), len(states))} clusters are ready"
        else:
            cluster_phrase = (
                f"Cluster {get_short_name(self.clusters[0].name)} is {states[0]}" if states else "No clusters yet"
            )
        is_healthy = {
            node_phrases.get(total, f"{_format_ratio(connected, total)} nodes are connected"): connected == total,
            cluster_phrase: "degraded" not in states,
            **({f"{format_count(len(self.changes), 'change')} in progress": True} if self.changes else {}),
            format_count(len(groups), "concern") if groups else "no concerns": all(
                group.is_warning for group in groups
            ),
        }
        return sorted(is_healthy, key=is_healthy.__getitem__)


@dataclass(frozen=True)
class ConcernGroup:
    """Concerns (problems that need attention) that differ only in their node and are shown as one line.

    `concern` is the first of them. `others` has the node names of the rest.
    """

    concern: concerns_pb2.Concern
    others: Sequence[str]

    @property
    def is_warning(self) -> bool:
        """Whether the grouped problems have only warning severity."""
        return self.concern.severity == concerns_pb2.CONCERN_SEVERITY_WARNING

    @property
    def message(self) -> str:
        """The description of the problem on the first node, followed by the number of other affected nodes."""
        more = f" Also affects {format_count(len(self.others), 'other node')}." if self.others else ""
        return f"{self.concern.reason}{more}"


def group_concerns(concerns: Iterable[concerns_pb2.Concern]) -> list[ConcernGroup]:
    """Group the concerns that have the same cluster and the same reason apart from the node name."""
    groups: dict[tuple[str, str], list[concerns_pb2.Concern]] = {}
    for concern in concerns:
        reason = concern.reason.replace(f" {concern.nodes[0]} ", " ") if len(concern.nodes) == 1 else concern.reason
        groups.setdefault((concern.cluster, reason), []).append(concern)
    return [ConcernGroup(first, [name for other in rest for name in other.nodes]) for first, *rest in groups.values()]


def get_node_health(node: nodes_pb2.Node) -> str:
    """Return the node's health as a lowercase word, or "unspecified" for a value from a later release."""
    return _NODE_HEALTH_NAMES.get(node.health, "unspecified")


def get_cluster_state(cluster: clusters_pb2.Cluster) -> str:
    """Return the cluster's state as a lowercase word, or "unspecified" for a value from a later release."""
    return _CLUSTER_STATE_NAMES.get(cluster.state, "unspecified")


def matches_query(node: nodes_pb2.Node, query: str) -> bool:
    """Return whether the node matches every word of a search query.

    States and labels must match exactly, so "healthy" does not match "unhealthy" and rack=1 does not match rack=12.
    """
    if not query:
        return True
    text = f"{get_short_name(node.name)} {get_short_name(node.cluster)} {node.role} {node.address}".lower()
    exact_terms = {
        get_node_health(node),
        _NODE_STATE_NAMES.get(node.state),
        *(["cordoned"] if node.cordoned else []),
        *(f"{key}={value}".lower() for key, value in node.labels.items()),
    }
    return all(word in text or word in exact_terms for word in query.lower().split())


def compute_utilization(node: nodes_pb2.Node) -> tuple[float, float, float] | None:
    """Return the used fraction (0 to 1) of the node's CPU, memory and fullest disk, or None without usage data."""
    usage = node.usage
    if not usage.memory_bytes:
        return None
    own_disks = (disk for disk in usage.disks if disk.total_bytes and disk.purpose != _SHARED_DISK)
    disk = max((1 - disk.free_bytes / disk.total_bytes for disk in own_disks), default=0.0)
    return usage.cpu, usage.memory_bytes / max(node.memory_bytes, usage.memory_bytes), disk


def _make_utilization_key(index: int) -> Callable[[nodes_pb2.Node], float]:
    """Return a sort key that puts the nodes with the highest utilization of one resource first."""
    return lambda node: -utilization[index] if (utilization := compute_utilization(node)) else 1.0


COLUMNS: Mapping[str, Callable[[nodes_pb2.Node], Any]] = {
    "name": lambda node: node.name,
    "state": lambda node: node.health,
    "cluster": lambda node: node.cluster,
    "role": lambda node: node.role,
    "address": lambda node: [part.zfill(3) for part in node.address.split(".")],
    "cpu": _make_utilization_key(0),
    "memory": _make_utilization_key(1),
    "disk": _make_utilization_key(2),
}
"""The columns of the node table, each with a sort key that puts the worst value first."""


def format_node_row(node: nodes_pb2.Node) -> tuple[str, ...]:
    """Return the cells of the node's table row, in the order of `COLUMNS`."""
    utilization = compute_utilization(node)
    percentages = [f"{fraction * 100:.0f}%" for fraction in utilization] if utilization else ["", "", ""]
    role = f"{node.role}, cordoned" if node.cordoned else node.role
    return (
        get_short_name(node.name),
        get_node_health(node),
        get_short_name(node.cluster),
        role,
        node.address,
        *percentages,
    )


def describe_change(operation: operations_pb2.Operation) -> str:
    """Return the title of an operation, such as "Revision 3 of prod by alice"."""
    action = {
        operations_pb2.OPERATION_KIND_DELETE: "Deletion",
        operations_pb2.OPERATION_KIND_RESTORE: "Restore",
        operations_pb2.OPERATION_KIND_RECOVER: "Recovery",
        operations_pb2.OPERATION_KIND_REBOOT: "Reboot",
        operations_pb2.OPERATION_KIND_ROTATE: "Rotation",
    }.get(operation.kind, f"Revision {operation.revision}")
    title = f"{action} of {get_short_name(operation.cluster)}"
    if (rolling := operation.rolling).to_version:
        version = rolling.from_version if rolling.kind == "rollback" else rolling.to_version
        title = f"{rolling.kind.capitalize()} of {get_short_name(operation.cluster)} to {version}"
    elif rolling.kind == "rotation":
        action = "Undo of the rotation" if rolling.undoing else "Rotation"
        title = f"{action} of the {describe_keys(rolling.keys)} of {get_short_name(operation.cluster)}"
    elif operation.successor:
        title = f"Replacement of {operation.node} with {operation.successor} in {get_short_name(operation.cluster)}"
    elif operation.node:
        title = f"Removal of {operation.node} from {get_short_name(operation.cluster)}"
    return f"{title} by {operation.principal}" if operation.principal else title


def format_count(count: int, noun: str) -> str:
    """Return a count with its noun in singular or plural, such as "1 node" or "1,200 nodes"."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def _format_ratio(part: int, total: int) -> str:
    """Return "All 5" or "3 of 5"."""
    return f"All {total:,}" if part == total else f"{part:,} of {total:,}"
