"""Builds the request for a rehearsal from the revision to test."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.components import kube_scheduler
from fairlead_controller.plan.desired.components.registry import COMPONENTS, build_components
from fairlead_controller.plan.desired.context import build_cluster_context, build_node_context
from fairlead_controller.plan.rolling_tables import get_emulated_versions
from fairlead_wire.kubernetes import encryption
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.component_files import is_component_file
from fairlead_wire.protocol.task import TaskSpec
from fairlead_wire.protocol.verification import RehearsalRequest

REHEARSED_COMPONENTS = (catalog.ETCD, catalog.APISERVER, catalog.CONTROLLER_MANAGER, catalog.SCHEDULER)


def build_rehearsal_request(state: ClusterState, node_id: str, record: SnapshotRecord) -> RehearsalRequest:
    """Return the request with the tasks that a control plane node has after the revision is completely applied."""
    cluster, claims = state.cluster, state.fleet.list_claims(state.cluster.name)
    final = replace(cluster, rolling=None)  # the agent adds the emulated version itself
    context = build_cluster_context(final, state.pki, {node.id: node for node in state.fleet.nodes}, claims)
    claim = next(claim for claim in claims if claim.node_id == node_id)
    node = build_node_context(context, state.fleet.get_node(node_id), claim)
    by_name = {component.task.component: component for component in build_components(node)}
    by_name.setdefault(catalog.ETCD, COMPONENTS[catalog.ETCD].build(node))  # a joining node has no member yet
    components = [by_name[name] for name in REHEARSED_COMPONENTS]
    files = {file.path: file for component in components for file in component.files if _is_needed(file)}
    return RehearsalRequest(
        record.name,
        record.snapshot.sha256,
        tuple(_omit_scheduler_config(component.task) for component in components),
        tuple(files.values()),
        get_emulated_versions(cluster).get(catalog.APISERVER, ""),
    )


def _omit_scheduler_config(task: TaskSpec) -> TaskSpec:
    """Remove the file that names the live kubeconfig. Its other settings are Fairlead's own, or are also flags."""
    return replace(task, args=tuple(flag for flag in task.args if flag != f"--config={kube_scheduler.CONFIG_PATH}"))


def _is_needed(file: FileSpec) -> bool:
    """Return whether a rehearsal needs a file. The sandbox has its own credentials in place of the cluster's keys."""
    return not file.secret or file.path == encryption.CONFIG_PATH or is_component_file(file.path)
