"""Reads the versions that components run, and stops a replacement that would downgrade the cluster's data.

Each replacement is checked, because a restored database can imply a downgrade that no user requested.
"""

from __future__ import annotations

import re

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan import catalog
from fairlead_controller.plan.catalog import APISERVER, ETCD
from fairlead_controller.plan.rollout.node_diff import ClusterDiff
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.task import TaskSpec

_EMULATION_FLAG = "--emulated-version="
_MINOR = re.compile(r"\d+\.(\d+)")


def get_image_minor(task: TaskSpec) -> int:
    """Return the minor version in the tag of a component's image, or 0 if the tag has none."""
    return _parse_minor(task.image.rpartition(":")[2])


def get_effective_minor(task: TaskSpec) -> int:
    """Return the minor version in whose format a component stores data."""
    emulated = (_parse_minor(flag) for flag in task.args if flag.startswith(_EMULATION_FLAG))
    return next(emulated, get_image_minor(task))


def list_tasks(state: ClusterState, *components: str) -> list[TaskSpec]:
    """Return the current tasks of these components. A worker's report of a control plane component does not count."""
    return [
        task
        for claim in state.fleet.list_claims(state.cluster.name)
        for task in state.assignments.get(claim.node_id, Assignment()).tasks
        if task.component in components
        and (claim.role is NodeRole.CONTROL_PLANE or task.component not in catalog.CONTROL_PLANE)
    ]


def describe_downgrade(cluster_diff: ClusterDiff) -> str:
    """Return a wait message if etcd or an API server would start on the data of a newer version, or else "".

    Only a restore may lower these versions, and it replaces the components itself, together with the data.
    """
    for node in cluster_diff.staying:
        if not node.is_control_plane:
            continue
        for task in node.replacement_tasks:
            current = node.current.find_task(task.component)
            if current is None or task.component not in (ETCD, APISERVER):
                continue
            if get_effective_minor(task) < get_effective_minor(current):
                return (
                    f"blocked: the spec would downgrade {current.image} on {node.node.name} (apply a spec with the "
                    "running version, or restore a snapshot of the older version)"
                )
    return ""


def _parse_minor(text: str) -> int:
    match = _MINOR.search(text)
    return int(match[1]) if match else 0
