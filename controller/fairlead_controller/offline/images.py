"""Lists the images for a spec. `fairlead install` runs this code locally."""

from __future__ import annotations

from fairlead_controller.model.addons import list_new_cluster_addons
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.plan.desired.spec_images import list_image_names


def list_spec_images(spec: ClusterConfig) -> frozenset[str]:
    """Return the catalog names of the images that a spec needs."""
    return list_image_names(spec, list_new_cluster_addons(spec))
