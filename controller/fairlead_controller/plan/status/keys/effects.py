"""Predicts the restarts and the reissued certificates of a rotation or its undo."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, replace
from itertools import pairwise

from fairlead_controller.model.addons import get_enabled_addons, has_ingress_host_ports
from fairlead_controller.model.cluster_state import ClusterPki, ClusterState
from fairlead_controller.model.rolling_operation import RollingOperation
from fairlead_controller.model.security.keys import KeyName, KeyRing, KeyStep, KeyVersion
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.addons.registry import ADDONS
from fairlead_controller.plan.desired.key_rotation import compute_stamp
from fairlead_controller.plan.placement import quorum
from fairlead_controller.plan.rolling_tables import RollingPhase, get_phase, list_phases
from fairlead_controller.plan.rollout.node_diff import get_component_rank

_PLACEHOLDER = KeyVersion("next", b"", b"")
"""Stands for a version that is generated only when the rotation starts."""


@dataclass(frozen=True)
class Restart:
    """A component that restarts `times` times on each of its `nodes`."""

    component: str
    nodes: int
    times: int


@dataclass(frozen=True)
class RotationEffects:
    """The phases of a rotation, and their effects. `certificates` counts the reissued certificates."""

    phases: tuple[RollingPhase, ...]
    restarts: tuple[Restart, ...]
    addons: tuple[str, ...]
    certificates: int
    has_outage: bool
    has_ingress_outage: bool


def predict_effects(state: ClusterState, candidate: RollingOperation) -> RotationEffects:
    """Return the effects of storing `candidate`, which starts a rotation or undoes the cluster's current one."""
    keys = candidate.rotation.keys
    all_phases = list_phases(replace(state.cluster, rolling=candidate))
    phases = all_phases[all_phases.index(get_phase(candidate)) :]
    restarts = _predict_restarts(state, _list_key_stages(state.pki.rings, candidate, phases))
    changes_active_keys = any(phase.key_step not in (None, KeyStep.DROP) for phase in phases)
    reissued = keys if changes_active_keys else ()
    addons = get_enabled_addons(state.cluster) if KeyName.CLUSTER in reissued else ()
    certificates = [spec for assignment in state.assignments.values() for spec in assignment.certificates]
    if keys:  # a rotation without keys reissues every certificate
        certificates = [spec for spec in certificates if spec.authority in reissued]
    members = len(quorum.get_member_ids(state))
    return RotationEffects(
        phases=phases,
        restarts=restarts,
        addons=tuple(name for name, addon in ADDONS.items() if name in addons and addon.images),
        certificates=len(certificates),
        has_outage=any(quorum.restart_causes_outage(restart.component, members) for restart in restarts),
        has_ingress_outage=bool(addons) and has_ingress_host_ports(state.cluster.spec.spec),
    )


def _predict_restarts(state: ClusterState, stages: list[ClusterPki]) -> tuple[Restart, ...]:
    """Return the components that restart, in replacement order. Each restarts whenever a stage changes its stamp."""
    node_counts = Counter(task.component for assignment in state.assignments.values() for task in assignment.tasks)
    del node_counts[catalog.API_PROXY]  # It reloads its configuration without a restart.
    restarts = []
    for component in sorted(node_counts, key=lambda name: get_component_rank(catalog.REPLACEMENT_ORDER, name)):
        stamps = [compute_stamp(pki, component) for pki in stages]
        times = sum(old != new for old, new in pairwise(stamps))
        if times:
            restarts.append(Restart(component, node_counts[component], times))
    return tuple(restarts)


def _list_key_stages(
    current: Mapping[KeyName, KeyRing], candidate: RollingOperation, phases: tuple[RollingPhase, ...]
) -> list[ClusterPki]:
    """Return the cluster's keys as they are now, and after each change that the phases make."""
    keys = candidate.rotation.keys
    stages = [dict(current)]
    if not candidate.rotation.is_undo:
        added = {name: replace(current[name], next=_PLACEHOLDER, first=current[name].original) for name in keys}
        stages.append(stages[-1] | added)
    for step in filter(None, (phase.key_step for phase in phases)):
        stages.append(stages[-1] | {name: stages[-1][name].apply_step(step) for name in keys})
    return [ClusterPki(rings=rings) for rings in stages]
