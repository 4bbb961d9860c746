"""Chooses the steps that repair a cluster after the loss of a server. No I/O."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead.api.v1 import clusters_pb2, nodes_pb2
from fairlead_cli.recovery.choices import list_failed_nodes
from fairlead_cli.recovery.steps import NEW, CommandStep, ManualStep, Placeholder, Step
from fairlead_controller.offline.specs import ClusterConfig
from fairlead_wire.display.formatting import get_short_name


def list_repair_steps(
    cluster: clusters_pb2.Cluster, config: ClusterConfig, nodes: Sequence[nodes_pb2.Node]
) -> list[Step]:
    """Return the steps that replace a cluster's unreachable nodes with the server NEW, in order."""
    name = get_short_name(cluster.name)
    members = [node for node in nodes if node.cluster == cluster.name]
    control_planes = [node for node in members if node.role == "control-plane"]
    lost = list_failed_nodes(members)
    lost_control_planes = list_failed_nodes(control_planes)
    if not lost:
        return []
    add = CommandStep(("node", "add", NEW, "--cluster", name), Placeholder.NEW_SERVER)
    forget = _list_forget_steps(lost)
    if not lost_control_planes:
        return [add, *forget]
    if len(lost_control_planes) == len(control_planes):  # no etcd member is left
        restore = CommandStep(("backup", "snapshot", "restore", "SNAPSHOT"), Placeholder.SNAPSHOT)
        return [CommandStep(("backup", "snapshot", "ls", name)), restore, *forget, add]
    if 2 * len(lost_control_planes) >= len(control_planes):  # etcd has lost quorum
        recover = CommandStep(("cluster", "recover", name))
        return [recover, *forget, add, *_list_spec_steps(config, lost_control_planes)]
    if len(lost) > 1 and not config.control_plane.nodes:
        return [*forget, add]
    return _list_replacement_steps(lost, lost_control_planes, add)


def _list_forget_steps(nodes: Sequence[str]) -> list[Step]:
    return [CommandStep(("node", "forget", node)) for node in nodes]


def _list_spec_steps(config: ClusterConfig, lost_control_planes: Sequence[str]) -> list[Step]:
    """Return the steps that put the new servers into a spec that lists its control plane nodes by name."""
    if not config.control_plane.nodes:
        return []
    edit = ManualStep(f"in spec.controlPlane.nodes, replace {' and '.join(lost_control_planes)} with the new servers")
    return [edit, CommandStep(("apply", "-f", "cluster.yaml"))]


def _list_replacement_steps(lost: Sequence[str], lost_control_planes: Sequence[str], add: CommandStep) -> list[Step]:
    """Return the steps that forget the lost workers, and then replace one control plane node at a time."""
    steps = _list_forget_steps([node for node in lost if node not in lost_control_planes])
    for node in lost_control_planes:
        steps += [add, CommandStep(("node", "replace", node, "--with", NEW), Placeholder.NEW_NODE)]
    return steps
