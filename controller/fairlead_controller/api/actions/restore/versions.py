"""Selects the revision that a cluster runs after a restore, and describes the change of version.

The snapshot's whole spec is not restored, because it would return removed nodes and access.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import yaml

from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.phased_operation import PhasedOperation
from fairlead_controller.plan import catalog
from fairlead_controller.plan.catalog import get_minor_version
from fairlead_controller.plan.desired.image_pins import merge_pins
from fairlead_controller.plan.operations.restore.restore_versions import find_upgrade, get_data_version, is_newer_minor
from fairlead_controller.plan.rolling_tables import is_paused_by_user
from fairlead_controller.plan.status.spec_changes import list_changed_paths
from fairlead_controller.plan.validation.component_options import SchemaLookup
from fairlead_controller.plan.validation.upgrade.options import return_to_version
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


def read_source_revision(repositories: Repositories, cluster: Cluster, record: SnapshotRecord) -> Cluster:
    """Return the newest revision with the minor version of a snapshot.

    If there is none, or the version is unknown, the data keeps its current version.
    """
    data = get_data_version(cluster)
    minor = get_minor_version(record.kubernetes_version or data.kubernetes)
    earlier = (item for item in repositories.clusters.list_revisions(cluster.name) if item.number <= cluster.revision)
    number = next((item.number for item in earlier if get_minor_version(item.kubernetes) == minor), data.revision)
    if number == cluster.revision:
        return cluster
    return repositories.clusters.get(cluster.name, number) or cluster


def build_revision(
    repositories: Repositories, cluster: Cluster, source: Cluster, schemas: SchemaLookup
) -> tuple[Cluster, str]:
    """Return the current revision with the version and the images of `source`, and its YAML.

    Everything else stays, so that no removed node, manifest or user returns.
    """
    newest, old = (repositories.clusters.get_revision(cluster.name, item.revision) for item in (cluster, source))
    assert newest is not None and old is not None  # noqa: PT018
    if source.revision == cluster.revision:
        return cluster, newest.spec_yaml
    spec = return_to_version(cluster.spec, source.spec, schemas)
    pins = merge_pins(cluster.image_pins, source.image_pins)
    images = catalog.get_cluster_release(replace(cluster, image_pins=pins), spec.spec.kubernetes).images.values()
    pins = {image: pins[image] for image in images if image in pins}
    document = spec.model_dump(mode="json", by_alias=True, exclude_defaults=True)
    spec_yaml = old.spec_yaml if spec == source.spec else yaml.safe_dump(document, sort_keys=False)
    return replace(cluster, revision=cluster.revision + 1, spec=spec, image_pins=pins), spec_yaml


def check_source(cluster: Cluster, source: Cluster, snapshot: str) -> None:
    """Raise `Refused` if the cluster cannot return to the revision `source` together with a snapshot."""
    version, data_version = source.spec.spec.kubernetes, get_data_version(cluster).kubernetes
    if (upgrade := find_upgrade(cluster)) and is_newer_minor(version, data_version):
        raise Refused(
            f"Cannot restore snapshot {snapshot}: it is from Kubernetes {version}, and the data of cluster "
            f"{cluster.name} stays at {data_version} during this phase of its {upgrade.kind}.",
            f"Choose a snapshot of {data_version} from `fairlead backup snapshot ls {cluster.name}`, or wait until the "
            f"{upgrade.kind} has finished.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )


def describe_version_effects(state: ClusterState, restored: Cluster, phased: PhasedOperation) -> Iterator[str]:
    """Yield the consequences of a restore or recovery for the version, the spec, and an upgrade or reboot."""
    cluster, change = state.cluster, phased.version_change
    if cluster.rolling is not None and restored.rolling is not None:
        yield (
            f"The {cluster.rolling.kind} stops in phase {restored.rolling.phase}. Afterward, run "
            f"`fairlead rollout resume {cluster.name}` to continue the {cluster.rolling.kind}."
        )
    elif cluster.rolling is not None:
        yield f"The restore ends the unfinished {cluster.rolling.kind}."
    if change is None:
        return
    if restored.revision != cluster.revision:
        yield (
            f"Revision {restored.revision} takes these parts from revision {change.source_revision}, and keeps "
            f"the rest: {', '.join(list_changed_paths(cluster, restored))}. Update your spec file too, or the "
            "next `fairlead apply` changes them back."
        )
    yield (
        f"etcd, the API servers, the controller managers and the schedulers start with the images of Kubernetes "
        f"{restored.spec.spec.kubernetes}. The kubelets, kube-proxy and the other components follow after the restore, "
        "in a rolling update without a drain."
    )
    if is_paused_by_user(cluster) and not restored.paused:
        yield "The paused rollout resumes."
