"""Reads and builds the Kubernetes objects of volumes. No I/O."""

from __future__ import annotations

import json
import re
from collections.abc import Container, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from posixpath import basename, normpath

from fairlead_controller.model.backups.volumes import Namespace, Volume
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.spec_sections.addons import SharedStorage
from fairlead_controller.plan.operations.restore.volumes import (
    Object,
    build_node_affinity,
    get_storage_root,
    get_volume_node,
)
from fairlead_wire.applications.fields import get_time
from fairlead_wire.errors import Refused
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field, get_list, get_map, is_pod_ready
from fairlead_wire.protocol.volumes import VOLUME_DIRECTORY
from fairlead_wire.reasons import Reason

MODE_ANNOTATION = "fairlead.dev/backup"
COMMAND_ANNOTATION, CONTAINER_ANNOTATION = "fairlead.dev/pre-backup-command", "fairlead.dev/pre-backup-container"
RESET_ANNOTATION = "fairlead.dev/emptied-by"
"""On a PersistentVolume: the ID of the last operation that replaced its lost contents with an empty directory."""
PROBE_MARGIN_SECONDS = 1
"""The time that a thawed pod gets to respond."""
_OPERATION_ID = re.compile("[0-9a-f]{12}")
_SELECTED_NODE = "local.path.provisioner/selected-node"
_PROVISIONED_BY = "pv.kubernetes.io/provisioned-by"
_BINDING_PREFIXES = ("pv.kubernetes.io/", "volume.kubernetes.io/", "volume.beta.kubernetes.io/")
"""Kubernetes sets these annotations on a claim. With them, a recreated claim would be Lost or tied to its old node."""


@dataclass(frozen=True)
class VolumeUser:
    """A scheduled, unfinished pod that has a claim. `container_id` is where its pre-backup `command` runs."""

    name: str
    uid: str
    node: str
    is_controlled: bool = True
    can_write: bool = True
    command: str = ""
    container_id: str = ""
    command_can_write: bool = True
    probe_seconds: int | None = None
    """The longest freeze that the pod's liveness probes tolerate."""


def parse_volumes(volumes: Iterable[Object], claims: Iterable[Object]) -> Iterator[Volume]:
    """Yield the bound volumes that a storage add-on has provisioned."""
    claims_by_uid = {claim["metadata"]["uid"]: claim for claim in claims if not is_ephemeral(claim)}
    for volume in volumes:
        metadata, spec, node = volume["metadata"], volume["spec"], get_volume_node(volume)
        claim = claims_by_uid.get(get_field(spec, "claimRef", "uid"))
        if not claim or claim["spec"].get("volumeName") not in (None, metadata["name"]):
            continue
        # Only these two types keep a pod from starting while the directory is missing.
        is_shared = get_field(spec, "hostPath", "type") == "Directory"
        path = get_field(spec, "hostPath" if is_shared else "local", "path") or ""
        if (is_shared or node) and VOLUME_DIRECTORY.fullmatch(path.rpartition("/")[2]):
            yield Volume(
                f"{claim['metadata']['namespace']}/{claim['metadata']['name']}",
                metadata["name"],
                node,
                path,
                claim["spec"]["resources"]["requests"]["storage"],
                datetime.fromisoformat(metadata["creationTimestamp"]).timestamp(),
                get_annotations(claim).get(MODE_ANNOTATION, "").strip().lower(),
                json.dumps(
                    {"metadata": {key: metadata.get(key) or {} for key in ("labels", "annotations")}, "spec": spec}
                ),
                tuple(get_map(claim, "metadata", "labels").items()),
                annotations=tuple(
                    item for item in get_annotations(claim).items() if not item[0].startswith(_BINDING_PREFIXES)
                ),
                reset_id=_parse_reset_id(volume),
            )


def _parse_reset_id(volume: Object) -> str:
    """Return the ID of the operation that last emptied a volume, or an empty string. Users can edit the annotation."""
    value: str = get_annotations(volume).get(RESET_ANNOTATION, "")
    return value if _OPERATION_ID.fullmatch(value) else ""


def parse_namespace(namespace: Object) -> Namespace:
    """Return the identity of a Namespace object."""
    metadata = namespace["metadata"]
    created_at = datetime.fromisoformat(metadata["creationTimestamp"]).timestamp()
    return Namespace(metadata["name"], metadata["uid"], created_at)


def parse_released_directories(volumes: Iterable[Object]) -> frozenset[str]:
    """Return the names of the volume directories that only released PersistentVolumes have in their paths.

    An etcd restore or a user can create a second PersistentVolume for a directory. A directory without any
    PersistentVolume can belong to another cluster that uses the same file system.
    """
    released: set[str] = set()
    in_use: set[str] = set()
    for volume in volumes:
        path = get_field(volume, "spec", "local", "path") or get_field(volume, "spec", "hostPath", "path") or ""
        if get_field(volume, "status", "phase") in ("Released", "Failed"):
            released.add(basename(normpath(path)))
        else:
            in_use.update(path.split("/"))
    return frozenset(filter(VOLUME_DIRECTORY.fullmatch, released - in_use))


def parse_users(pods: Iterable[Object], claim: str) -> Iterator[VolumeUser]:
    """Yield the pods of the claim's namespace that use it."""
    name = claim.partition("/")[2]
    for pod in pods:
        metadata, spec, phase = pod["metadata"], pod["spec"], get_field(pod, "status", "phase")
        sources = {
            item["name"]
            for item in get_list(spec, "volumes")
            if get_field(item, "persistentVolumeClaim", "claimName") == name
        }
        if not sources or not spec.get("nodeName") or phase in ("Succeeded", "Failed"):
            continue
        writers = _list_writers(spec, sources)
        selected = get_annotations(pod).get(CONTAINER_ANNOTATION) or next(iter(writers), "")
        statuses = (
            item for kind in ("containerStatuses", "initContainerStatuses") for item in get_list(pod, "status", kind)
        )
        ids = (
            item.get("containerID", "") for item in statuses if item["name"] == selected and "running" in item["state"]
        )
        yield VolumeUser(
            metadata["name"],
            metadata["uid"],
            spec["nodeName"],
            any(owner.get("controller") for owner in get_list(metadata, "ownerReferences")),
            bool(writers),
            get_annotations(pod).get(COMMAND_ANNOTATION, "").strip(),
            next(ids, "").rpartition("/")[2],
            selected in writers,
            min(_list_probe_limits(spec), default=None),
        )


def parse_readiness(pods: Iterable[Object], claim: str, now: float) -> dict[str, bool]:
    """Return whether each pod of a claim is ready or has succeeded, by NAMESPACE/NAME. A pod needs no node.

    A terminating pod counts as not ready until its grace period ends. On a lost node, such a pod stays forever.
    """
    namespace, _, name = claim.partition("/")
    readiness = {}
    for pod in pods:
        claims = (get_field(item, "persistentVolumeClaim", "claimName") for item in get_list(pod, "spec", "volumes"))
        phase = get_field(pod, "status", "phase")
        deleted_at = get_time(pod, "metadata", "deletionTimestamp")
        if name in claims and phase != "Failed" and not 0 < deleted_at < now:
            is_ready = phase == "Succeeded" or is_pod_ready(pod)
            readiness[f"{namespace}/{pod['metadata']['name']}"] = is_ready and not deleted_at
    return readiness


def parse_pod_claims(pods: Iterable[Object], namespace: str, writable_only: bool) -> Iterator[set[str]]:
    """Yield the claims of each unfinished pod in a namespace, even if it has no node."""
    for pod in pods:
        if get_field(pod, "status", "phase") not in ("Succeeded", "Failed"):
            yield {
                f"{namespace}/{name}"
                for source in get_list(pod, "spec", "volumes")
                if (name := get_field(source, "persistentVolumeClaim", "claimName"))
                and (not writable_only or _list_writers(pod["spec"], {source["name"]}))
            }


def _list_writers(spec: Object, sources: Container[str]) -> list[str]:
    """Return the names of the containers that have a writable mount of one of a pod's volumes."""
    return [
        container["name"]
        for kind in ("containers", "initContainers", "ephemeralContainers")
        for container in get_list(spec, kind)
        if any(mount["name"] in sources and not mount.get("readOnly") for mount in get_list(container, "volumeMounts"))
    ]


def _list_probe_limits(spec: Object) -> Iterator[int]:
    """Yield the longest safe freeze for each liveness probe, assuming that the first probe starts with the freeze."""
    for container in (*get_list(spec, "containers"), *get_list(spec, "initContainers")):
        probe = get_map(container, "livenessProbe")
        if probe and "tcpSocket" not in probe:  # the kernel accepts connections for a frozen process
            last_probe_at = (probe.get("failureThreshold", 3) - 1) * probe.get("periodSeconds", 10)
            yield max(1, last_probe_at + probe.get("timeoutSeconds", 1) - PROBE_MARGIN_SECONDS)


def parse_command(text: str) -> list[str]:
    """Return the arguments of a pre-backup command, which is a JSON list of strings or a shell command."""
    with suppress(ValueError, RecursionError):
        if isinstance(arguments := json.loads(text), list):
            return [*map(str, arguments)]
    return ["/bin/sh", "-c", text]


def is_ephemeral(claim: Object) -> bool:
    """Return whether a claim is deleted with its pod."""
    return any(owner["kind"] == "Pod" for owner in get_list(claim, "metadata", "ownerReferences"))


def derive_volume(original: Volume, claim: str, uid: str, cluster: Cluster) -> Volume:
    """Return a new volume like a backed-up one. Under another name, no selector or Helm release may match it."""
    shared_root = (cluster.spec.spec.addons.shared_storage or SharedStorage()).path.rstrip("/")
    path = f"{get_storage_root(cluster) if original.node else shared_root}/pvc-{uid}_{claim.replace('/', '_')[:210]}"
    manifest = json.loads(original.manifest)
    manifest["metadata"] = {
        "annotations": {key: value for key, value in get_annotations(manifest).items() if key == _PROVISIONED_BY}
    }
    volume = replace(original, claim=claim, name=f"pvc-{uid}", path=path, manifest=json.dumps(manifest), reset_id="")
    return volume if claim == original.claim else replace(volume, labels=(), annotations=())


def convert_to_local(shared: Volume, node: str) -> Volume:
    """Return a shared volume as the local storage add-on would have provisioned it, for `derive_volume`."""
    spec = json.loads(shared.manifest)["spec"]
    spec["local"] = {"path": spec.pop("hostPath")["path"]}
    spec["storageClassName"] = "local-path"
    metadata = {"annotations": {_PROVISIONED_BY: "rancher.io/local-path"}}
    return replace(shared, node=node, manifest=json.dumps({"metadata": metadata, "spec": spec}))


def build_volume(volume: Volume, claim: Object) -> Object:
    """Build the PersistentVolume for a volume's node and path, which only this claim can bind."""
    manifest = json.loads(volume.manifest)
    metadata, spec = manifest["metadata"], manifest["spec"]
    metadata["name"] = volume.name
    spec["local" if "local" in spec else "hostPath"]["path"] = volume.path
    spec["claimRef"] = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"} | {
        key: claim["metadata"].get(key) for key in ("namespace", "name", "uid")
    }
    spec["capacity"], spec["accessModes"] = claim["spec"]["resources"]["requests"], claim["spec"]["accessModes"]
    if volume.node:
        spec["nodeAffinity"], metadata["annotations"][_SELECTED_NODE] = build_node_affinity(volume.node), volume.node
    return dict(manifest)


def build_claim(volume: Volume) -> Object:
    """Build the PersistentVolumeClaim for a new volume."""
    settings = json.loads(volume.manifest)["spec"]
    spec = {key: settings.get(key) for key in ("accessModes", "storageClassName")}
    spec |= {"volumeName": volume.name, "resources": {"requests": {"storage": volume.capacity}}}
    metadata = {"namespace": volume.namespace, "name": volume.claim.partition("/")[2], "labels": dict(volume.labels)}
    annotations = dict(volume.annotations)
    if volume.mode:
        annotations.setdefault(MODE_ANNOTATION, volume.mode)
    return {"metadata": {**metadata, "annotations": annotations}, "spec": spec}


def check_pods_return(volume: Volume, users: Iterable[VolumeUser]) -> None:
    """Raise `Refused` if a pod would be lost, because no controller recreates it."""
    if names := " ".join(user.name for user in users if not user.is_controlled):
        raise Refused(
            f"The pods that use volume {volume.claim} must stop, but no controller would recreate: {names}.",
            f"Run `kubectl -n {volume.namespace} delete pod {names}` first, and create the pods again afterward.",
            reason=Reason.VOLUME_IN_USE,
        )
