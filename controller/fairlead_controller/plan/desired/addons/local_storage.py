"""The local storage add-on: volumes in a directory on each node's local disk."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fairlead_controller.model import addons
from fairlead_controller.model.backups.volumes import DELETED_PREFIX
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.pools import DEFAULT_POOL
from fairlead_controller.model.spec_sections.addons import LocalStorage
from fairlead_controller.plan.desired.addons import local_path
from fairlead_controller.plan.desired.addons.definition import AddonDefinition
from fairlead_controller.plan.desired.context import ClusterContext, NodeContext
from fairlead_controller.plan.desired.eviction import compute_threshold_bytes, find_eviction_thresholds
from fairlead_controller.plan.k8s_objects import (
    Document,
    add_annotations,
)
from fairlead_wire.errors import Problem
from fairlead_wire.protocol.disk_margin import MAX_COUNTED_BYTES
from fairlead_wire.protocol.volumes import COPIES_DIRECTORY, COPY_NAME_LENGTH, VOLUME_DIRECTORY

NAMESPACE = "fairlead-local-storage"
DEFAULT_CLASS_ANNOTATION = "storageclass.kubernetes.io/is-default-class"
MIN_FREE_KIB = 256 * 1024
"""The lower bound of the free space that a renamed directory requires, whatever the eviction thresholds are."""
_LARGEST_DISK_BYTES = 1 << 60
_WATCHED_PATHS = {"nodefs": "/dev/termination-log", "imagefs": "/"}
"""For each filesystem with an eviction threshold, a path in the helper pod that is stored on it."""
# The controller copies and discards the renamed directory. Its generation exceeds those of all earlier copies.
_RENAME_SCRIPT = f"""\
name=${{VOL_DIR##*/}}
copies=${{VOL_DIR%/*}}/{COPIES_DIRECTORY}
prefix=$copies/$(printf %.{COPY_NAME_LENGTH}s "$name")
target=$prefix.{DELETED_PREFIX}$(date +%s)-$(printf %.8s "${{name#pvc-}}")
if echo "$name" | grep -Eqx '{VOLUME_DIRECTORY.pattern}' && [ -d "$VOL_DIR" ] && [ ! -L "$VOL_DIR" ] &&
  has_space "${{VOL_DIR%/*}}/" && mkdir -m 0700 -p "$copies" &&
  echo $(($(grep -sx '[0-9][0-9]*' "$prefix.generation" || echo 0) + 1)) > "$target.generation" &&
  mv "$VOL_DIR" "$target"
then
  exit 0
fi
"""


def build_rename_script(spec: ClusterConfig) -> str:
    """Return the script that renames a deleted volume's directory, unless its disk is below an eviction threshold.

    Such a disk must be freed at once, because the evictions may have stopped the controller. A threshold does not
    apply to a dedicated disk, which differs in its numbers of blocks and inodes from the disk that the kubelet watches.
    """
    thresholds = find_eviction_thresholds(spec, DEFAULT_POOL, True)
    conditions = [f"[ $free -ge {MIN_FREE_KIB} ]"]
    for name, path in _WATCHED_PATHS.items():
        threshold = getattr(thresholds, name)
        limit = str(compute_threshold_bytes(threshold, _LARGEST_DISK_BYTES) >> 10)
        if threshold.endswith("%"):
            size = "counted" if name in thresholds.bounded else "total"
            limit = f"$(({size} * {compute_threshold_bytes(threshold, 10_000)} / 10000))"
        conditions.append(f'{{ [ $free -ge {limit} ] || [ "$(identify "$1")" != "$(identify {path})" ]; }}')
    return f"""\
identify() {{ stat -f -c '%b %c' "$1"; }}
has_space() {{
  free=$(($(stat -f -c '%a * %S / 1024' "$1")))
  total=$(($(stat -f -c '%b * %S / 1024' "$1")))
  counted=$((total < {MAX_COUNTED_BYTES >> 10} ? total : {MAX_COUNTED_BYTES >> 10}))
  {" && ".join(conditions)}
}}
{_RENAME_SCRIPT}"""


def build(cluster: ClusterContext, nodes: Sequence[NodeContext]) -> Iterator[Document]:
    """Yield the Kubernetes objects of the local storage add-on."""
    settings = cluster.spec.spec.addons.local_storage or LocalStorage()
    path_config = {"nodePathMap": [{"node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": [settings.path]}]}
    has_final_copies = cluster.cluster.edition >= Edition.VERSION_0_7 and not cluster.spec.spec.disables_volume_copies
    rename = build_rename_script(cluster.spec.spec) if has_final_copies else ""
    yield from local_path.build_provisioner_objects(
        cluster, NAMESPACE, "local-path", path_config, before_removal=rename
    )
    # A StorageClass's reclaim policy is immutable, so each policy has its own class.
    reclaim_policies = {"local-path": "Delete"}
    if cluster.cluster.edition >= Edition.STRICTER_ADDONS:
        reclaim_policies["local-path-retain"] = "Retain"
    for name, reclaim_policy in reclaim_policies.items():
        annotations = {
            DEFAULT_CLASS_ANNOTATION: str(name == settings.default_class).lower(),
            "defaultVolumeType": "local",
        }
        yield add_annotations(local_path.build_storage_class(name, "local-path", reclaim_policy), annotations)


def _check_path(spec: ClusterConfig) -> Iterator[Problem]:
    if spec.addons.local_storage is not None:
        yield from local_path.check_volume_directory("spec.addons.localStorage.path", spec.addons.local_storage.path)


DEFINITION = AddonDefinition(
    name=addons.LOCAL_STORAGE,
    build=build,
    namespace=NAMESPACE,
    images=local_path.IMAGES,
    idle_memory_mib={"local-path": local_path.IDLE_MEMORY_MIB},
    description=(
        "Provisions PersistentVolumes on a node's local disk with local-path-provisioner. Adds the StorageClasses "
        "`local-path` and `local-path-retain`. Volume sizes are enforced only for tenants, with `volumeSizes`. "
        "Enabled by default in new clusters."
    ),
    setting_descriptions={
        "LocalStorage": {
            "path": (
                "Absolute path of the directory on each node that stores the volumes. A pod can fill the disk, so use "
                "a dedicated disk."
            ),
            "defaultClass": (
                "Default StorageClass: `local-path`, `local-path-retain` (reclaim policy Retain), or `none` if you "
                "provide your own."
            ),
        },
    },
    setting_advice={
        "spec.addons.localStorage.path": local_path.PATH_ADVICE,
        "spec.addons.localStorage.defaultClass": "Use local-path, local-path-retain or none.",
    },
    rules=(_check_path,),
)
