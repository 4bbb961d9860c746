"""Derives the Helm releases of a new revision from its spec and from the releases of the previous revision.

Agents run Helm once for each change ID. A release gets a new ID if its chart or values differ, if it was removed, or if
it has failed or was changed outside Fairlead. After an etcd restore, a new ID also needs a decision about its hooks.
Hooks are not idempotent, so an automatic retry would repeat a failed migration forever.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from fairlead_controller.model.chart_entry import ChartEntry, ReleaseEntry
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan.desired.addons.manifests import list_manifest_files
from fairlead_controller.plan.desired.helm_releases import omit_helm_release_files, read_chart, read_helm_releases
from fairlead_controller.plan.k8s_objects import find_custom_resources, to_object_spec
from fairlead_controller.plan.observations import NOT_OBSERVED, ObservedStatus
from fairlead_wire.kubernetes.helm_charts import format_chart_path
from fairlead_wire.kubernetes.helm_releases import CHART_FILE_PREFIX, RELEASE_FILE_PREFIX, HelmRelease, encode_fields
from fairlead_wire.protocol.assignment import ObservationReason
from fairlead_wire.protocol.task import compute_digest

MAX_EARLIER_IDS, MAX_FINISHED_REMOVALS = 100, 20
_ID_LENGTH = 10


@dataclass(frozen=True)
class HelmReleaseInputs:
    """The reported status of each current release by its key, and the options of the request."""

    statuses: Mapping[str, ObservedStatus]
    hooks: str = ""
    is_undo: bool = False
    can_retry: bool = True
    """False if a rolling operation starts or runs. It must accept its own spec again, without a new revision."""


def add_helm_releases(candidate: Cluster, previous: Cluster | None, inputs: HelmReleaseInputs) -> Cluster:
    """Return a revision with the files of its releases. An unchanged entry keeps the files of the previous revision."""
    current, files = read_helm_releases(previous), omit_helm_release_files(candidate.files)
    releases: list[HelmRelease] = []
    for position, entry in enumerate(candidate.spec.spec.charts):
        old, digest = current.get(entry.key), read_chart(files, entry.key).digest
        release = _choose_change(old or HelmRelease(entry.namespace, entry.name), digest, candidate.revision, inputs)
        if previous is not None and old is not None and old.digest == digest:  # Equal files can be packed differently.
            files[f"{CHART_FILE_PREFIX}{entry.key}"] = previous.files[f"{CHART_FILE_PREFIX}{entry.key}"]
        former_paths = _list_former_paths(entry, release, candidate, previous)
        settings = replace(release, waits=entry.wait, timeout_seconds=entry.timeout_seconds)
        former_version = (release.former_version or read_chart(files, entry.key).version) if former_paths else ""
        releases.append(replace(settings, position=position, former_paths=former_paths, former_version=former_version))
    releases += _list_removals(candidate, current, inputs)
    files |= {f"{RELEASE_FILE_PREFIX}{release.key}": encode_fields(release) for release in releases}
    return replace(candidate, files=files)


def drop_finished_removals(candidate: Cluster, previous: Cluster | None, inputs: HelmReleaseInputs) -> Cluster:
    """Return a revision without the oldest requests to uninstall releases that are known to be uninstalled.

    The newer ones stay, because a restore of etcd or of the controller's database can bring such a release back.
    """
    current = read_helm_releases(previous)
    finished = [
        f"{RELEASE_FILE_PREFIX}{key}"
        for key, release in read_helm_releases(candidate).items()
        if release.is_removal and release == current.get(key) and inputs.statuses.get(key, NOT_OBSERVED).is_settled
    ]
    expired = finished[MAX_FINISHED_REMOVALS:]
    return replace(candidate, files={path: text for path, text in candidate.files.items() if path not in expired})


def list_changed_helm_releases(candidate: Cluster, previous: Cluster | None) -> list[HelmRelease]:
    """Return the releases for which a revision makes Helm run, in their order."""
    current_ids = {key: release.change_id for key, release in read_helm_releases(previous).items()}
    return [
        release for key, release in read_helm_releases(candidate).items() if release.change_id != current_ids.get(key)
    ]


def _choose_change(old: HelmRelease, digest: str, revision: int, inputs: HelmReleaseInputs) -> HelmRelease:
    """Return a release with a new change ID if Helm must run, or else the release as it is."""
    status = inputs.statuses.get(old.key, NOT_OBSERVED)
    is_held, is_same = status.reason is ObservationReason.RELEASE_HELD, old.digest == digest
    # A removal differs only if the release was added again, which a restored database does not know.
    is_broken = status.failed or (status.reason is ObservationReason.RELEASE_DIFFERS and bool(digest))
    needs_retry = bool(inputs.hooks) if is_held else is_broken and inputs.can_retry
    if is_same and not needs_retry:
        return old
    return replace(
        old,
        change_id=compute_digest(f"{old.key} {revision} {old.change_id} {digest}".encode())[:_ID_LENGTH],
        earlier_ids=(old.change_id, *old.earlier_ids)[:MAX_EARLIER_IDS] if old.change_id else (),
        revision=revision,
        digest=digest,
        is_undo=inputs.is_undo or (is_same and old.is_undo),
        hooks=inputs.hooks if is_held or not digest else "",
    )


def _list_removals(
    candidate: Cluster, current: Mapping[str, HelmRelease], inputs: HelmReleaseInputs
) -> Iterator[HelmRelease]:
    """Yield the releases to uninstall, which come first: the most recent removals first, in reverse order.

    A chart that returns to `spec.manifests` is not uninstalled, because its objects are still needed.
    """
    config = candidate.spec.spec
    listed = {
        entry.key for entry in (*config.charts, *config.manifests) if isinstance(entry, ChartEntry | ReleaseEntry)
    }
    lowest = min((0, *(release.position for release in current.values())))
    for key, old in current.items():
        if key not in listed:
            removal = _choose_change(old, "", candidate.revision, inputs)
            yield (
                removal
                if old.is_removal
                else replace(removal, position=lowest - 1 - old.position, former_paths=(), former_version="")
            )


def _list_former_paths(
    entry: ReleaseEntry, release: HelmRelease, candidate: Cluster, previous: Cluster | None
) -> tuple[str, ...]:
    """Return the objects that a chart had in `spec.manifests`, except those that the manifests still define.

    They stay in later revisions, because an etcd restore can return the objects to their state before the move.
    """
    paths, file = set(release.former_paths), format_chart_path(entry.namespace, entry.name)
    if previous is not None and file in previous.files:
        paths.update(_index_object_paths(previous)[file])
    if paths:
        paths.difference_update(*_index_object_paths(candidate).values())
    return tuple(sorted(paths))


def _index_object_paths(cluster: Cluster) -> dict[str, list[str]]:
    """Return the API paths of the objects in each manifest file."""
    files = {path: json.loads(cluster.files[path]) for path in list_manifest_files(cluster.spec.spec, cluster.files)}
    resources = find_custom_resources(document for documents in files.values() for document in documents)
    return {path: [to_object_spec(item, resources).path for item in documents] for path, documents in files.items()}
