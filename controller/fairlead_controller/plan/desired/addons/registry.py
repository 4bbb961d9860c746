"""The list of all add-ons, and the objects and images of those that a cluster enables."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.plan.catalog import HELM
from fairlead_controller.plan.desired.addons import (
    acme,
    dns,
    ingress,
    load_balancer,
    local_storage,
    manifests,
    memory,
    metrics,
    monitoring,
    network_policies,
    reserves,
    runtime_classes,
    shared_storage,
    tenants,
)
from fairlead_controller.plan.desired.addons.definition import AddonDefinition
from fairlead_controller.plan.desired.context import ClusterContext, NodeContext, cache_per_cluster, has_helm_releases
from fairlead_controller.plan.desired.key_rotation import stamp_workload
from fairlead_controller.plan.k8s_objects import (
    Document,
    add_annotations,
    find_custom_resources,
    to_object_spec,
)
from fairlead_wire.kubernetes.annotations import OWNER
from fairlead_wire.protocol.assignment import FileSpec, ObjectSpec
from fairlead_wire.protocol.task_images import ADDON_IMAGES_PATH

_DEFINITIONS = (
    dns.DEFINITION,
    local_storage.DEFINITION,
    shared_storage.DEFINITION,
    metrics.DEFINITION,
    network_policies.DEFINITION,
    load_balancer.DEFINITION,
    ingress.DEFINITION,
    acme.DEFINITION,
    runtime_classes.DEFINITION,
    reserves.DEFINITION,
    monitoring.DEFINITION,
    tenants.DEFINITION,
    manifests.DEFINITION,
)
ADDONS: Mapping[str, AddonDefinition] = {addon.name: addon for addon in _DEFINITIONS}
"""All add-ons by name, in the order of their objects in an assignment. User manifests come last."""


def build_addon_objects(cluster: ClusterContext, nodes: Sequence[NodeContext]) -> tuple[ObjectSpec, ...]:
    """Build the objects of all enabled add-ons, each annotated with its owner. User manifests come last."""
    enabled = (name for name in ADDONS if name in cluster.addons)
    documents = [
        add_annotations(document, {OWNER: name})
        for name in enabled
        for document in _build_addon_documents(ADDONS[name], cluster, nodes)
    ]
    custom_resources = find_custom_resources(documents)
    return tuple(to_object_spec(document, custom_resources) for document in documents)


def _build_addon_documents(
    addon: AddonDefinition, cluster: ClusterContext, nodes: Sequence[NodeContext]
) -> Iterable[Document]:
    """Build the manifests of one add-on, with the memory savings of `Edition.LIGHT_ADDONS` if they apply."""
    if addon.build is None:
        return ()
    documents = addon.build(cluster, nodes)
    if addon.images:
        documents = (stamp_workload(document, cluster.pki) for document in documents)
    if addon.images and cluster.cluster.edition >= Edition.LIGHT_ADDONS:
        documents = (memory.reduce_memory_use(document, addon, _DEFINITIONS) for document in documents)
    return documents


def list_addon_image_names(enabled: Collection[str], cluster: Cluster | None) -> list[str]:
    """Return the sorted catalog names of the images that these add-ons run in a revision, or in a new cluster."""
    addons = [addon for name, addon in ADDONS.items() if name in enabled]
    conditions = (condition for addon in addons for condition in addon.image_conditions.items())
    unused = {image for image, is_needed in conditions if cluster is not None and not is_needed(cluster)}
    return sorted({image for addon in addons for image in addon.images} - unused)


def list_chart_image_names(cluster: Cluster) -> tuple[str, ...]:
    """Return the catalog names of the images that control plane nodes need to install or uninstall releases."""
    return (HELM,) if has_helm_releases(cluster) else ()


@cache_per_cluster
def build_image_list_file(cluster: ClusterContext, is_control_plane: bool) -> tuple[FileSpec, ...]:
    """Build the file that lists the images that a node keeps for add-ons and charts, or no file if there are none."""
    names = list_addon_image_names(cluster.addons, cluster.cluster)
    if is_control_plane:
        names += list_chart_image_names(cluster.cluster)
    lines = "".join(f"{cluster.get_addon_image(name)}\n" for name in names)
    return (FileSpec.from_content(ADDON_IMAGES_PATH, lines),) if lines else ()
