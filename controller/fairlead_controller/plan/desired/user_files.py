"""Adds the files in `components.NAME.files` to a component."""

from __future__ import annotations

from dataclasses import replace
from posixpath import normpath

from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.components.component_spec import (
    ComponentSpec,
    mount_read_only,
    mount_writable,
    replace_on_change,
)
from fairlead_controller.plan.desired.context import ClusterContext, NodeContext, cache_per_cluster
from fairlead_controller.plan.desired.pool_settings import merge_kubelet_options
from fairlead_wire.kubernetes.manifest_paths import is_under
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.component_files import get_files_directory
from fairlead_wire.protocol.task import TaskSpec

COMPONENTS_WITH_FILES = (
    catalog.APISERVER,
    catalog.CONTROLLER_MANAGER,
    catalog.SCHEDULER,
    catalog.ETCD,
    catalog.KUBELET,
)
"""The components that have options for reading a user's file."""
AUDIT_LOG_DIRECTORY = "/var/log/kubernetes/audit"
_AUDIT_LOG_FLAG = "--audit-log-path="


def add_user_files(node: NodeContext, component: ComponentSpec) -> ComponentSpec:
    """Return a component with its files from the spec. A changed file replaces the container."""
    task = component.task
    if task.component not in COMPONENTS_WITH_FILES:
        return component
    files = _build_files(node.cluster, task.component, node.pool)
    if not files:
        return component
    # The kubelet uses the host's file system.
    mounts = () if task.component == catalog.KUBELET else mount_read_only(get_files_directory(task.component))
    task = replace(task, mounts=(*task.mounts, *mounts), inputs=(*task.inputs, *map(replace_on_change, files)))
    return replace(component, task=_mount_audit_log(task), files=(*component.files, *files))


@cache_per_cluster
def _build_files(cluster: ClusterContext, component: str, pool: str) -> tuple[FileSpec, ...]:
    """Build a component's files. All of them are secret, because any of them may contain credentials."""
    is_kubelet = component == catalog.KUBELET
    options = merge_kubelet_options(cluster.spec.spec, pool) if is_kubelet else cluster.get_options(component)
    return tuple(
        FileSpec.from_content(f"{get_files_directory(component)}/{name}", cluster.cluster.files[source], secret=True)
        for name, source in sorted(options.files.items())
    )


def _mount_audit_log(task: TaskSpec) -> TaskSpec:
    """Mount the audit log's directory for an API server that has its own policy and not the secure defaults."""
    arguments = (argument.replace("_", "-") for argument in task.args)
    logs = (normpath(item.removeprefix(_AUDIT_LOG_FLAG)) for item in arguments if item.startswith(_AUDIT_LOG_FLAG))
    is_mounted = any(is_under(AUDIT_LOG_DIRECTORY, mount.target) for mount in task.mounts)
    if is_mounted or not any(is_under(log, AUDIT_LOG_DIRECTORY) for log in logs):
        return task
    return replace(
        task,
        mounts=(*task.mounts, mount_writable(AUDIT_LOG_DIRECTORY)),
        directories=(*task.directories, AUDIT_LOG_DIRECTORY),
    )
