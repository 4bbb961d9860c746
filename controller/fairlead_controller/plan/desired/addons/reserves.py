"""The reserves add-on: resources that are withheld from pods for the operating system, Docker and the components."""

from __future__ import annotations

from dataclasses import dataclass
from math import ceil
from typing import Any

from fairlead_controller.model import addons
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan.desired.addons.definition import AddonDefinition
from fairlead_controller.plan.desired.context import NodeContext

POD_PIDS_LIMIT = 4096
RESERVED_PIDS = 2000


@dataclass(frozen=True)
class _ReserveFormula:
    """A formula for a resource withheld from pods: a base plus an amount per GiB or core, up to a maximum.

    A larger server has more pods to manage.
    """

    base: int
    per_unit: int
    maximum: int

    def compute(self, count: int) -> int:
        """Return the amount of the resource to reserve on a server with `count` GiB or cores."""
        return min(self.base + self.per_unit * count, self.maximum)


_MEBIBYTES = {NodeRole.WORKER: _ReserveFormula(384, 32, 4096), NodeRole.CONTROL_PLANE: _ReserveFormula(768, 96, 8192)}
_MILLICORES = {NodeRole.WORKER: _ReserveFormula(80, 10, 500), NodeRole.CONTROL_PLANE: _ReserveFormula(300, 50, 2000)}
_EXTRA_MEBIBYTES = {NodeRole.WORKER: 320, NodeRole.CONTROL_PLANE: 512}
"""Covers the components' code pages and the kernel. Without room for the code, a leaking pod stalls the whole server.

Every control plane node also reserves the controller's memory. Otherwise, a takeover would restart the kubelet and stop
pods, just when a server is missing.
"""
_MAX_MEBIBYTES_PER_GIB = 640
"""Leaves room for the add-ons on the smallest supported servers."""
_MIN_POD_MEBIBYTES = 256


def build_reserve_config(node: NodeContext) -> dict[str, Any]:
    """Return the kubelet's `kubeReserved` and `podPidsLimit` settings."""
    if addons.RESERVES not in node.cluster.addons:
        return {}
    memory = _compute_reserved_mebibytes(node)
    cpu = _MILLICORES[node.role].compute(node.facts.cpus)
    amounts = {"cpu": f"{cpu}m", "pid": str(RESERVED_PIDS), **({"memory": f"{memory}Mi"} if memory else {})}
    return {"kubeReserved": amounts, "podPidsLimit": POD_PIDS_LIMIT}


def _compute_reserved_mebibytes(node: NodeContext) -> int:
    """Return the memory to reserve, or 0 if the kubelet would not start because too little remains.

    Memory is rounded up to whole GiB. Each kernel reports a slightly different size, which must not replace the
    kubelet.
    """
    total = node.facts.memory_bytes / 2**20
    gibibytes = ceil(total / 1024)
    basic = _MEBIBYTES[node.role].compute(gibibytes)
    full = min(basic + _EXTRA_MEBIBYTES[node.role], _MAX_MEBIBYTES_PER_GIB * gibibytes)
    if node.edition >= Edition.APPLICATION_UPTIME and total - full >= _MIN_POD_MEBIBYTES:
        return full
    return basic if basic < total * 2 / 3 else 0


DEFINITION = AddonDefinition(
    name=addons.RESERVES,
    build=None,
    description=(
        "Reserves CPU and memory for system components on each node (`kubeReserved`), and limits each pod to 4,096 "
        "processes and threads (`podPidsLimit`). Enabled by default in new clusters."
    ),
)
