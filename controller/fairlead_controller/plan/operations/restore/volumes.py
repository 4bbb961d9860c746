"""Compares restored PersistentVolumes with the live ones and with the directories on the nodes.

A volume that the restored data does not have is created again with only the name of its claim. Kubernetes binds it as
soon as that claim returns, instead of provisioning an empty volume.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from typing import Any

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.phased_operation import RestoreSettings
from fairlead_controller.model.spec_sections.addons import LocalStorage
from fairlead_controller.plan.formatting import join_names
from fairlead_wire.kubernetes.annotations import FROM_DIRECTORY, is_suspended_by_restore
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map
from fairlead_wire.protocol.task import to_canonical_json

Object = Mapping[str, Any]
CLOCK_SKEW_SECONDS = 300.0
_HOSTNAME = "kubernetes.io/hostname"


@dataclass(frozen=True, order=True)
class VolumeDirectory:
    """A directory of the local storage add-on. Its name has the form `VOLUME_NAMESPACE_CLAIM`."""

    changed_at: float
    node: str
    path: str

    @property
    def parts(self) -> list[str]:
        return self.path.rpartition("/")[2].split("_")


def get_storage_root(cluster: Cluster) -> str:
    """Return the directory of the local storage add-on on each node."""
    return (cluster.spec.spec.addons.local_storage or LocalStorage()).path.rstrip("/")


def copy_live_volumes(volumes: Iterable[Object]) -> Iterator[str]:
    """Yield the manifest of each volume that a claim uses or may return to, and of each retained one."""
    for volume in volumes:
        claim = get_map(volume, "spec", "claimRef")
        is_released = get_field(volume, "status", "phase") in ("Released", "Failed")
        is_retained = get_field(volume, "spec", "persistentVolumeReclaimPolicy") == "Retain"
        if not claim.get("namespace") or (is_released and not is_retained):
            continue
        reference = {"namespace": claim["namespace"], "name": claim.get("name")}
        if is_released:  # The UID of the deleted claim keeps a new claim with its name from binding the volume.
            reference["uid"] = claim.get("uid")
        metadata = {key: volume["metadata"].get(key) for key in ("name", "labels", "annotations")}
        yield to_canonical_json({"metadata": metadata, "spec": {**volume["spec"], "claimRef": reference}})


def add_directories(restore: RestoreSettings, directories: Iterable[VolumeDirectory]) -> RestoreSettings:
    """Add a volume for the newest directory of each claim that the list of live volumes can have missed."""
    settings = restore.reconciliation
    assert settings is not None
    volumes = [item for item in map(json.loads, settings.volumes) if "uid" not in item["spec"]["claimRef"]]
    claims = {(item["spec"]["claimRef"]["namespace"], item["spec"]["claimRef"]["name"]) for item in volumes}
    newest = {
        tuple(item.parts[1:]): item
        for item in sorted(directories)
        if item.changed_at >= restore.volumes_listed_at - CLOCK_SKEW_SECONDS
    }
    added = (build_found_volume(item) for claim, item in newest.items() if claim not in claims)
    return replace(restore, reconciliation=replace(settings, volumes=(*settings.volumes, *added)), has_directories=True)


def list_findings(
    state: ClusterState,
    directories: Mapping[str, Sequence[VolumeDirectory]],
    volumes: Sequence[Object],
    jobs: Iterable[Object],
) -> Iterator[tuple[str, str]]:
    """Yield what a user must still decide, each with the next step. `directories` has the nodes that responded."""
    root = get_storage_root(state.cluster)
    members = {state.fleet.get_node(claim.node_id).name for claim in state.fleet.list_claims(state.cluster.name)}
    findings = (
        (
            "The volume directories on these nodes could not be listed, so a newer app may have an empty volume",
            list(members - directories.keys()),
            f"Compare {root} on each node with `kubectl get pv`.",
        ),
        (
            "The restored data names a missing directory or a removed node for these PersistentVolumeClaims",
            _list_claims_without_directory(root, members, directories, volumes),
            "If their pods cannot start, run `fairlead volume restore --missing`.",
        ),
        (
            "The restore has reserved volumes for these PersistentVolumeClaims",
            _list_reserved_claims(volumes),
            "Check `kubectl get pv`. To use an Available volume, create its claim again.",
        ),
        (
            "No PersistentVolume uses these directories",
            _list_unused_directories(directories, volumes),
            "Copy the data that you need, and delete the directories.",
        ),
        (
            "The restore has suspended these Jobs, which may have completed after the snapshot",
            [_format_name(job["metadata"]) for job in jobs if is_suspended_by_restore(job)],
            """To run a Job again, run `kubectl -n NAMESPACE patch job NAME -p '{"spec":{"suspend":false}}'`.""",
        ),
    )
    for text, names, next_step in findings:
        if names:
            yield f"{text}: {join_names(sorted(names))}.", next_step


def _list_claims_without_directory(
    root: str, members: Set[str], directories: Mapping[str, Sequence[VolumeDirectory]], volumes: Iterable[Object]
) -> list[str]:
    existing = _list_places(directories)
    by_place = {(get_volume_node(volume), _get_local_path(volume)): volume for volume in volumes if _has_claim(volume)}
    claims = []
    for (node, path), volume in by_place.items():
        has_left = bool(node) and node not in members
        if (has_left or node in directories) and path.startswith(f"{root}/pvc-") and (node, path) not in existing:
            claims.append(_format_name(get_map(volume, "spec", "claimRef")))
    return claims


def _has_claim(volume: Object) -> bool:
    """Return whether a volume is bound. A released one still names its claim, which may have a new volume."""
    is_released = get_field(volume, "status", "phase") in ("Released", "Failed")
    return bool(get_field(volume, "spec", "claimRef", "uid")) and not is_released


def _list_reserved_claims(volumes: Iterable[Object]) -> list[str]:
    """Return the claims that a volume names without a UID, which Kubernetes adds when it binds them."""
    references = (get_map(volume, "spec", "claimRef") for volume in volumes)
    return [_format_name(reference) for reference in references if reference and not reference.get("uid")]


def _list_unused_directories(
    directories: Mapping[str, Sequence[VolumeDirectory]], volumes: Iterable[Object]
) -> list[str]:
    # Nodes are not compared. Another node can have the newest contents of a volume that has moved since the snapshot.
    bound_paths = {_get_local_path(volume) for volume in volumes}
    return [f"{node}:{path}" for node, path in _list_places(directories) if path not in bound_paths]


def _list_places(directories: Mapping[str, Sequence[VolumeDirectory]]) -> set[tuple[str, str]]:
    return {(item.node, item.path) for items in directories.values() for item in items}


def _get_local_path(volume: Object) -> str:
    return str(get_field(volume, "spec", "local", "path") or "")


def build_found_volume(directory: VolumeDirectory) -> str:
    """Return the manifest of a PersistentVolume about which only its directory is known."""
    name, namespace, claim = directory.parts
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Pi"},  # The claim's size is unknown, and a directory has no limit.
        "claimRef": {"namespace": namespace, "name": claim},
        "local": {"path": directory.path},
        "nodeAffinity": build_node_affinity(directory.node),
        "persistentVolumeReclaimPolicy": "Retain",
        "storageClassName": "local-path",
    }
    return to_canonical_json({"metadata": {"name": name, "annotations": {FROM_DIRECTORY: "true"}}, "spec": spec})


def build_node_affinity(node: str) -> Object:
    """Build the node affinity of a local PersistentVolume."""
    term = {"matchExpressions": [{"key": _HOSTNAME, "operator": "In", "values": [node]}]}
    return {"required": {"nodeSelectorTerms": [term]}}


def get_volume_node(volume: Object) -> str:
    """Return the node of a local PersistentVolume, or an empty string."""
    terms = get_list(volume, "spec", "nodeAffinity", "required", "nodeSelectorTerms")
    expressions = (item for term in terms for item in get_list(term, "matchExpressions") if item["key"] == _HOSTNAME)
    return next((str(value) for item in expressions for value in get_list(item, "values")), "")


def _format_name(reference: Object) -> str:
    return f"{reference.get('namespace')}/{reference.get('name')}"
