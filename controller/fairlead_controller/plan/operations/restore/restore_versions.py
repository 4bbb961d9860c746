"""Decides how a restore changes a cluster's revision and Kubernetes version.

An API server cannot use the data of a newer minor version, and neither can etcd. The version therefore follows the
snapshot.
"""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.phased_operation import DataVersion, VersionChange
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation
from fairlead_controller.plan import rolling_tables
from fairlead_controller.plan.catalog import get_minor_number


def get_data_version(cluster: Cluster) -> DataVersion:
    """Return the revision and version that the cluster's etcd data belongs to.

    Until its point of no return, an upgrade writes the data of the previous version.
    """
    if change := _find_pending_change(cluster):
        return change.data
    upgrade = find_upgrade(cluster)
    if upgrade and (upgrade.kind is RollingKind.ROLLBACK or rolling_tables.get_phase(upgrade).can_roll_back):
        return DataVersion(upgrade.upgrade.previous_revision, upgrade.upgrade.from_version)
    return DataVersion(cluster.revision, cluster.spec.spec.kubernetes)


def plan_version_change(cluster: Cluster, source: Cluster) -> VersionChange | None:
    """Return the change for a restore that runs the revision `source`, or None if the control plane already runs it."""
    if pending := _find_pending_change(cluster):
        return replace(pending, source_revision=source.revision)
    phased = cluster.phased
    is_changing = phased is not None and phased.is_running and phased.version_change is not None
    upgrade = find_upgrade(cluster)
    if source.revision == cluster.revision and upgrade is None and not is_changing:
        return None
    was_paused = cluster.paused if upgrade else rolling_tables.is_paused_by_user(cluster)
    return VersionChange(source.revision, cluster.revision, get_data_version(cluster), upgrade, was_paused)


def is_newer_minor(version: str, other: str) -> bool:
    """Return whether a Kubernetes version has a newer minor version than `other`."""
    return get_minor_number(version) > get_minor_number(other)


def find_upgrade(cluster: Cluster) -> RollingOperation | None:
    """Return the cluster's unfinished minor upgrade or the rollback of one."""
    rolling = cluster.rolling
    return rolling if rolling is not None and rolling.kind.changes_version else None


def _find_pending_change(cluster: Cluster) -> VersionChange | None:
    """Return the version change of a running restore that has not started to switch the data."""
    change = cluster.phased.version_change if cluster.phased is not None and cluster.phased.is_running else None
    return change if change is not None and not change.is_switched else None
