"""The shared storage add-on: volumes on a file system that every node has mounted."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fairlead_controller.model import addons
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.spec_sections.addons import SharedStorage
from fairlead_controller.plan.desired.addons import local_path
from fairlead_controller.plan.desired.addons.admission import build_match_constraints, build_mutating_policy
from fairlead_controller.plan.desired.addons.definition import AddonDefinition
from fairlead_controller.plan.desired.addons.workload import Workload
from fairlead_controller.plan.desired.context import ClusterContext, NodeContext
from fairlead_controller.plan.k8s_objects import (
    Document,
)
from fairlead_wire.errors import Problem
from fairlead_wire.protocol.volumes import SHARED_MARKER

NAMESPACE = "fairlead-shared-storage"


def build(cluster: ClusterContext, nodes: Sequence[NodeContext]) -> Iterator[Document]:
    """Yield the Kubernetes objects of the shared storage add-on."""
    path = (cluster.spec.spec.addons.shared_storage or SharedStorage()).path.rstrip("/")
    check = f'test -e "${{VOL_DIR%/*}}/{SHARED_MARKER}" && '
    yield from local_path.build_provisioner_objects(cluster, NAMESPACE, "shared", {"sharedFileSystemPath": path}, check)
    yield local_path.build_storage_class("shared", "shared", "Delete")
    is_shared_volume = "object.spec.?storageClassName.orValue('') == 'shared' && has(object.spec.hostPath)"
    volumes = build_match_constraints("persistentvolumes", operations="CREATE")
    yield from build_mutating_policy(
        "fairlead-shared-storage", volumes, is_shared_volume, "/spec/hostPath/type", "'Directory'"
    )
    watcher = _build_mount_watcher(cluster, path)
    yield from watcher.build_rbac()
    yield watcher.build_daemon_set("100%")


def _build_mount_watcher(cluster: ClusterContext, path: str) -> Workload:
    """Build the workload that is ready only where the shared file system is mounted.

    It exits if the marker file is missing, because only a new container sees a new mount.
    """
    marker_test = f"test -e /shared/{SHARED_MARKER}"
    advice = f"there is no {path}/{SHARED_MARKER}: mount the shared file system, and make that file on it"
    container = {
        "command": ["/bin/sh", "-c", f"while {marker_test}; do sleep 10; done; echo '{advice}'; exit 1"],
        "readinessProbe": {"exec": {"command": ["/bin/sh", "-c", marker_test]}, "timeoutSeconds": 5},
        "resources": {"requests": {"cpu": "1m", "memory": "4Mi"}},
        "volumeMounts": [{"name": "shared", "mountPath": "/shared", "readOnly": True}],
    }
    pod = {"volumes": [{"name": "shared", "hostPath": {"path": path, "type": "DirectoryOrCreate"}}]}
    return Workload(NAMESPACE, "shared-mount", cluster.get_addon_image(local_path.SHELL), container, pod)


def _check_path(spec: ClusterConfig) -> Iterator[Problem]:
    if spec.addons.shared_storage is not None:
        yield from local_path.check_volume_directory("spec.addons.sharedStorage.path", spec.addons.shared_storage.path)


DEFINITION = AddonDefinition(
    name=addons.SHARED_STORAGE,
    build=build,
    namespace=NAMESPACE,
    images=local_path.IMAGES,
    idle_memory_mib={"shared": local_path.IDLE_MEMORY_MIB},
    description=(
        "Provisions PersistentVolumes on a shared file system, such as NFS or CephFS, that is mounted on every "
        "node. Adds the StorageClass `shared`, which supports ReadWriteMany (RWX). Disabled by default."
    ),
    setting_descriptions={
        "SharedStorage": {
            "path": (
                "Absolute path at which the shared file system is mounted on every node. It must contain the marker "
                "file `.fairlead-shared`, which Fairlead uses to detect a missing mount."
            ),
        },
    },
    setting_advice={
        "spec.addons.sharedStorage.path": local_path.PATH_ADVICE,
    },
    rules=(_check_path,),
)
