"""Decides how waves continue if the nodes are ahead of a restored database, as after a takeover.

The backup can be older than the interrupted wave, so nothing shows how many pods were ready before that wave. The next
wave would count while an evicted replica is still starting, and drain the other one. The operation therefore stops.
"""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.rolling_operation import RollingOperation
from fairlead_controller.plan import catalog
from fairlead_controller.plan import rolling_tables as tables
from fairlead_controller.plan.operations.upgrade import catch_up_upgrade
from fairlead_controller.plan.rollout.versions import get_effective_minor, list_tasks
from fairlead_wire.protocol.object_targets import NodeDrain

_ERROR = "a restore of the controller interrupted its waves, so check that the workloads are ready before you resume"


def abandon_wave(state: ClusterState, rolling: RollingOperation) -> RollingOperation:
    """Return an operation without its wave, which uncordons the nodes. It is stopped if its waves await workloads."""
    error = _ERROR if _awaits_workloads(state) else ""
    return replace(rolling, wave=(), baseline=None, error=rolling.error or error)


def catch_up_upgrade_waves(state: ClusterState, rolling: RollingOperation) -> RollingOperation | None:
    """Return an upgrade in the phase that the nodes have reached, and stop it if its waves have started."""
    reached = catch_up_upgrade(state, rolling)
    if reached is None or not _awaits_workloads(state) or not _has_started_waves(state, reached):
        return reached
    # An earlier phase would keep the nodes cordoned while the upgrade is stopped, and their pods could not return.
    return abandon_wave(state, replace(reached, phase=tables.ETCD.name))


def _awaits_workloads(state: ClusterState) -> bool:
    return state.cluster.edition >= Edition.APPLICATION_UPTIME


def _has_started_waves(state: ClusterState, rolling: RollingOperation) -> bool:
    """Return whether the control plane runs the new version, and a node is being drained or has been upgraded."""
    target = catalog.get_minor_number(rolling.upgrade.to_version)
    control_plane = list_tasks(state, catalog.APISERVER, catalog.CONTROLLER_MANAGER, catalog.SCHEDULER)
    if set(map(get_effective_minor, control_plane)) != {target}:
        return False
    specs = (spec for assignment in state.assignments.values() for spec in assignment.objects)
    has_drain = any(isinstance(spec.target, NodeDrain) for spec in specs)
    return has_drain or target in map(get_effective_minor, list_tasks(state, catalog.KUBELET, catalog.KUBE_PROXY))
