"""Prepares and observes the upgrade of a lab's cluster from the previous minor version."""

from __future__ import annotations

from fairlead_controller.plan import catalog
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.fleet_images import push_images

OLD, NEW = "v1.36.8", "v1.37.2"


def push_new_images(lab: LabCluster) -> None:
    """Push the images that only the new version uses to the fleet's registry."""
    images = set(catalog.get_kubernetes_release(NEW).images.values()) - set(
        catalog.get_kubernetes_release(OLD).images.values()
    )
    push_images(lab, {image: image for image in sorted(images)})


def get_phase(lab: LabCluster) -> str:
    """Return the name of the running phase of an upgrade or a restore, or "" if there is none."""
    phases = (lab.get_cluster().get("phased_operation") or {}).get("phases", ())
    return next((phase["name"] for phase in phases if phase["state"] == "running"), "")


def list_mismatches(lab: LabCluster, version: str) -> list[str]:
    """Return the components that have an image of another release, or that emulate a version."""
    release = catalog.get_kubernetes_release(version)
    return [
        f"{node}: {container['Config']['Image']}"
        for node in lab.nodes
        for component, container in lab.inspect_components(node).items()
        if container["Config"]["Image"].partition("-build.")[0] != release.get_image(component)
        or any("emulated-version" in argument for argument in container["Args"])
    ]
