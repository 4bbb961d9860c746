"""Chooses the commands that repair a cluster after the loss of a server. No I/O."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead.api.v1 import clusters_pb2, nodes_pb2
from fairlead_controller.offline.specs import ClusterConfig
from fairlead_wire.display.formatting import get_short_name


def list_repair_commands(
    cluster: clusters_pb2.Cluster, config: ClusterConfig, nodes: Sequence[nodes_pb2.Node]
) -> list[str]:
    """Return the commands that replace a cluster's unreachable nodes with the server NEW, in order."""
    name = get_short_name(cluster.name)
    members = [node for node in nodes if node.cluster == cluster.name]
    lost = [get_short_name(node.name) for node in members if node.state != nodes_pb2.NODE_STATE_REACHABLE]
    control_planes = [get_short_name(node.name) for node in members if node.role == "control-plane"]
    lost_control_planes = [node for node in control_planes if node in lost]
    if not lost:
        return []
    add = f"fairlead node add NEW --cluster {name}"
    forget = [f"fairlead node forget {node}" for node in lost]
    if not lost_control_planes:
        return [add, *forget]
    if lost_control_planes == control_planes:  # no etcd member is left
        return [f"fairlead snapshot ls {name}", "fairlead snapshot restore SNAPSHOT", *forget, add]
    if 2 * len(lost_control_planes) >= len(control_planes):  # etcd has lost quorum
        commands = [f"fairlead cluster recover {name}", *forget, add]
        if config.control_plane.nodes:
            edit = f"# in spec.controlPlane.nodes, replace {' and '.join(lost_control_planes)} with the new servers"
            commands += [edit, "fairlead apply -f cluster.yaml"]
        return commands
    if len(lost) > 1 and not config.control_plane.nodes:
        return [*forget, add]
    commands = [f"fairlead node forget {node}" for node in lost if node not in lost_control_planes]
    for node in lost_control_planes:
        commands += [add, f"fairlead node replace {node} --with NEW"]
    return commands
