"""local-path-provisioner, which provisions a directory for each volume of the two storage add-ons.

A missing volume directory is never recreated, because a pod would then silently write to the wrong disk.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import PurePosixPath

from fairlead_controller.model.edition import Edition
from fairlead_controller.plan import paths
from fairlead_controller.plan.desired.addons.workload import Workload, build_http_probes, build_namespace
from fairlead_controller.plan.desired.context import ClusterContext
from fairlead_controller.plan.k8s_objects import (
    READ_VERBS,
    WRITE_VERBS,
    Document,
    build_document,
    build_rule,
)
from fairlead_wire.errors import Problem
from fairlead_wire.protocol.pod_runtimes import CONTAINERD_HOME, CONTAINERD_ROOT
from fairlead_wire.protocol.task import compute_digest, to_canonical_json

PROVISIONER = "local-path-provisioner"
SHELL = "busybox"
IMAGES = (PROVISIONER, SHELL)
IDLE_MEMORY_MIB = 15
PATH_ADVICE = "Use an absolute directory path without spaces, such as /srv/volumes."
_SETUP_SCRIPT = 'mkdir -m 0777 -p "$VOL_DIR"'
_TEARDOWN_SCRIPT = 'rm -rf "$VOL_DIR"'


_RESERVED_DIRECTORIES = (
    paths.KUBELET,
    paths.ETCD,
    "/var/lib/fairlead",
    "/var/lib/docker",
    "/var/lib/cni",
    "/var/lib/cri-dockerd",
    CONTAINERD_ROOT,
    CONTAINERD_HOME,
    "/var/log",
    "/opt/cni",
    "/etc",
    "/run",
    "/var/run",
    "/tmp",  # noqa: S108
    "/dev",
    "/proc",
    "/sys",
)


def build_storage_class(name: str, provisioner: str, reclaim_policy: str) -> Document:
    return build_document(
        "storage.k8s.io/v1",
        "StorageClass",
        name,
        provisioner=f"rancher.io/{provisioner}",
        volumeBindingMode="WaitForFirstConsumer",
        reclaimPolicy=reclaim_policy,
    )


def build_provisioner_objects(
    cluster: ClusterContext, namespace: str, name: str, path_config: Document, check: str = "", before_removal: str = ""
) -> Iterator[Document]:
    """Yield the objects of one local-path-provisioner. `check` is a shell prefix that guards its scripts.

    The script `before_removal` runs for a deleted volume, and can exit to keep its directory from being removed.
    """
    shell = {"name": "helper-pod", "image": cluster.get_addon_image(SHELL), "imagePullPolicy": "IfNotPresent"}
    helper = {
        "priorityClassName": "system-node-critical",
        "tolerations": [{"operator": "Exists"}],
        "containers": [shell],
    }
    files = {
        "config.json": to_canonical_json(path_config),
        "setup": check + _SETUP_SCRIPT,
        "teardown": check + before_removal + _TEARDOWN_SCRIPT,
        "helperPod.yaml": to_canonical_json(build_document("v1", "Pod", "helper-pod", spec=helper)),
    }
    # Named for its content: a change replaces the pod, and `apply` waits for the new one.
    settings = f"settings-{compute_digest(to_canonical_json(files).encode())[:8]}"
    flags = {
        "namespace": namespace,
        "configmap-name": settings,
        "service-account-name": name,
        "provisioner-name": f"rancher.io/{name}",
        "config": "/etc/config/config.json",
    }
    container = {
        "command": [PROVISIONER, "start", *(f"--{flag}={value}" for flag, value in flags.items())],
        "volumeMounts": [{"name": "settings", "mountPath": "/etc/config"}],
        **build_http_probes(8080, "/ready", "/health"),
    }
    if cluster.cluster.edition >= Edition.VERSION_0_6:
        # /ready queries the API. The provisioner still works with a slow API server, so only its start needs that test.
        container |= {"readinessProbe": build_http_probes(8080, "/health", "/health")["readinessProbe"]}
    pod = {"volumes": [{"name": "settings", "configMap": {"name": settings}}]}
    provisioner = Workload(namespace, name, cluster.get_addon_image(PROVISIONER), container, pod)
    yield build_namespace(namespace, "privileged")
    yield build_document("v1", "ConfigMap", f"{namespace}/{settings}", data=files)
    yield from provisioner.build_rbac(
        cluster_rules=(
            build_rule(READ_VERBS, "nodes persistentvolumeclaims pods"),
            build_rule(WRITE_VERBS, "persistentvolumes"),
            build_rule("create patch", "events"),
            build_rule(READ_VERBS, "storageclasses", "storage.k8s.io"),
        ),
        namespace_rules=(build_rule(WRITE_VERBS, "pods"), build_rule(READ_VERBS, "pods/log configmaps")),
    )
    yield provisioner.build_deployment()


def check_volume_directory(field_path: str, directory: str) -> Iterator[Problem]:
    """Yield a problem if a storage add-on's directory is in a directory that other programs own or clear."""
    if any(map(PurePosixPath(directory).is_relative_to, _RESERVED_DIRECTORIES)):
        message = (
            f"{directory} is in a system directory that other programs manage or clear. Use a dedicated "
            "directory, such as /srv/volumes."
        )
        yield Problem(field_path, message)
