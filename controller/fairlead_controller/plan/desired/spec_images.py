"""Lists the images that a spec needs, whichever nodes the cluster has now or gets later."""

from __future__ import annotations

from collections.abc import Collection

from fairlead_controller.model.addons import get_enabled_addons
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.pools import list_runtimes
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.addons.registry import ADDONS, list_addon_image_names, list_chart_image_names
from fairlead_controller.plan.pod_runtimes import RUNTIMES
from fairlead_wire.images.versions import KUBERNETES, read_image_versions


def list_image_names(spec: ClusterConfig, addons: Collection[str], cluster: Cluster | None = None) -> frozenset[str]:
    """Return the catalog names of the images for a spec and its enabled add-ons."""
    names = {*catalog.CONTROL_PLANE, catalog.PAUSE, *list_addon_image_names(addons, cluster)}
    if spec.charts:
        names.add(catalog.HELM)
    for runtime in list_runtimes(spec):
        names.update(RUNTIMES[runtime].node_components)
    if spec.control_plane.address is not None:
        names.update(catalog.VIP_COMPONENTS)
    names.update(addon.component for name, addon in ADDONS.items() if addon.component and name in addons)
    return frozenset(names.difference(catalog.list_omitted_components(spec.network)))


def list_revision_image_names(cluster: Cluster) -> frozenset[str]:
    """Return the catalog names of the images for a revision, which can also uninstall releases."""
    names = list_image_names(cluster.spec.spec, get_enabled_addons(cluster), cluster)
    return names.union(list_chart_image_names(cluster))


def list_revision_images(cluster: Cluster) -> dict[str, str]:
    """Return the references of a revision's images by name, with restic, or nothing for an unsupported version."""
    if not catalog.is_supported(cluster.spec.spec.kubernetes):
        return {}
    release = catalog.get_cluster_release(cluster)
    return {name: release.get_image(name) for name in sorted({*list_revision_image_names(cluster), catalog.RESTIC})}


def list_cluster_versions(cluster: Cluster) -> dict[str, str]:
    """Return the versions of Kubernetes and of the other programs that a cluster uses and that can be patched."""
    kubernetes = cluster.spec.spec.kubernetes.removeprefix("v")
    return {**read_image_versions(list_revision_images(cluster).values()), KUBERNETES: kubernetes}
