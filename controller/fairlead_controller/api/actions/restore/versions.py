"""Selects the revision that a cluster runs after a restore, and describes the change of version."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.node import Fleet
from fairlead_controller.model.phased_operation import PhasedOperation, VersionChange
from fairlead_controller.plan.catalog import get_minor_version
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.phases.restore_versions import find_upgrade, get_data_version, is_newer_minor
from fairlead_controller.plan.placement.nodes import place_nodes
from fairlead_controller.plan.status.spec_changes import list_changed_paths
from fairlead_controller.plan.validation import immutable_fields
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


def read_source_revision(repositories: Repositories, cluster: Cluster, record: SnapshotRecord) -> Cluster:
    """Return the revision to run with a snapshot's data.

    This is the current revision for a snapshot of its minor version. Otherwise it is the snapshot's revision, or the
    newest one of that minor version. If there is none, or the version is unknown, the data keeps its current version.
    """
    data, newest = get_data_version(cluster), repositories.clusters.get_revision(cluster.name)
    minor = get_minor_version(record.kubernetes_version or data.kubernetes)
    # The revision of an older snapshot belongs to a deleted cluster with the same name.
    is_own = record.kubernetes_version and newest is not None and record.created_at >= newest.first_accepted_at
    for number in (
        cluster.revision,
        record.spec_revision if is_own else data.revision,
        *range(cluster.revision, 0, -1),
    ):
        source = cluster if number == cluster.revision else repositories.clusters.get(cluster.name, number)
        if source is not None and get_minor_version(source.spec.spec.kubernetes) == minor:
            return source
    return repositories.clusters.get(cluster.name, data.revision) or cluster


def check_source(cluster: Cluster, source: Cluster, fleet: Fleet, snapshot: str) -> None:
    """Raise `Refused` if the cluster cannot return to the revision `source` together with a snapshot."""
    version, data_version = source.spec.spec.kubernetes, get_data_version(cluster).kubernetes
    if (upgrade := find_upgrade(cluster)) and is_newer_minor(version, data_version):
        raise Refused(
            f"Cannot restore snapshot {snapshot}: it is from Kubernetes {version}, and the data of cluster "
            f"{cluster.name} stays at {data_version} during this phase of its {upgrade.kind}.",
            f"Choose a snapshot of {data_version} from `fairlead snapshot ls {cluster.name}`, or wait until the "
            f"{upgrade.kind} has finished.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )
    indexes = [claim.range_index for claim in fleet.list_claims(cluster.name)]
    if problems := immutable_fields.find_problems(cluster.spec, source.spec, indexes):
        raise Refused(
            f"Cannot restore snapshot {snapshot}: it requires revision {source.revision} of cluster {cluster.name}, "
            "which differs from the current spec in immutable fields.",
            f"Choose a newer snapshot from `fairlead snapshot ls {cluster.name}`.",
            problems,
            Reason.SNAPSHOT_INCOMPATIBLE,
        )


def describe_version_effects(state: ClusterState, restored: Cluster, phased: PhasedOperation) -> Iterator[str]:
    """Yield the consequences of a restore or recovery for the version, the spec, and an upgrade or reboot."""
    cluster, change = state.cluster, phased.version_change
    if cluster.rolling is not None and restored.rolling is not None:
        yield (
            f"The {cluster.rolling.kind} stops, and all components keep the versions that they run. Afterward, run "
            f"`fairlead rollout resume {cluster.name}` to continue the {cluster.rolling.kind}."
        )
    elif cluster.rolling is not None:
        yield f"The restore ends the unfinished {cluster.rolling.kind}."
    if change is None:
        return
    if restored.revision != cluster.revision:
        yield from _describe_spec_change(state, restored, change)
    yield (
        f"etcd, the API servers, the controller managers and the schedulers start with the images of Kubernetes "
        f"{restored.spec.spec.kubernetes}. The kubelets, kube-proxy and the other components follow after the restore, "
        "in a rolling update without a drain."
    )
    if cluster.paused:
        yield "The paused rollout resumes."


def _describe_spec_change(state: ClusterState, restored: Cluster, change: VersionChange) -> Iterator[str]:
    cluster = state.cluster
    yield (
        f"The spec returns to revision {change.source_revision}, which is stored again as revision "
        f"{restored.revision}. These parts change: {', '.join(list_changed_paths(cluster, restored))}. Update your "
        "spec file too, or the next `fairlead apply` changes them back."
    )
    placement = place_nodes(restored, state.fleet)
    staying = {claim.node_id for claim in placement.claims}
    leaving = (claim.node_id for claim in state.fleet.list_claims(cluster.name) if claim.node_id not in staying)
    if names := sorted(state.fleet.get_node(node_id).name for node_id in leaving):
        yield (
            f"Revision {change.source_revision} does not select {join_names(names)}. These nodes leave the cluster "
            "after the restore, and pods can no longer use the data in their local volumes."
        )
    if placement.problems:
        yield f"Not enough suitable nodes for revision {change.source_revision}: {'; '.join(placement.problems)}."
