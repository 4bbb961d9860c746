"""Preflight checks that the fleet's images can run on a node. They need only its facts, not an inspection."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.fleet_image import ImageInventory, PlatformImages
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.model.preflight import Finding, Severity
from fairlead_controller.plan import catalog
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.pod_runtimes import RUNTIMES
from fairlead_controller.plan.validation.preflight.context import PreflightIssue, build_error
from fairlead_wire.images.build_tags import strip_build_tag
from fairlead_wire.images.labels import NEEDS_GLIBC_LABEL
from fairlead_wire.images.platforms import SUPPORTED_PLATFORMS
from fairlead_wire.images.references import to_familiar_name
from fairlead_wire.images.versions import format_version_options, read_image_versions
from fairlead_wire.protocol.facts import MUSL, NO_LIBC, parse_version

BUNDLE = "bundle"
"""The check that the fleet has the images of a Kubernetes version. It runs once for a plan, not for each node."""


@dataclass(frozen=True)
class ImageContext:
    """A node, its Kubernetes version, and the fleet's images for each reference that the node needs.

    `images` omits the references that the fleet does not have.
    """

    node: Node
    version: str
    images: Mapping[str, PlatformImages]
    inventory: ImageInventory


def check_platform(context: ImageContext) -> Iterator[PreflightIssue]:
    """Check that the node's platform is supported, and that no image exists only for other platforms."""
    platform, images, inventory = context.node.platform, context.images, context.inventory
    missing = [reference for reference in images if platform not in images[reference]]
    if platform not in SUPPORTED_PLATFORMS:
        yield build_error(
            f"The node's platform is {platform}, but Fairlead supports only {join_names(SUPPORTED_PLATFORMS)}.",
            "Use a 64-bit x86 or ARM server with a 64-bit operating system.",
        )
    elif absent := [name for name in missing if platform not in inventory.get_platform_images(strip_build_tag(name))]:
        others = sorted({other for reference in absent for other in images[reference]})
        yield build_error(
            f"The node's platform is {platform}, but the fleet's registry has {_format_images(absent)} only for "
            f"{join_names(others)}.",
            _format_bundle_remedy(context),
        )
    elif missing:
        yield build_error(
            f"The cluster's revision uses a build of {_format_images(missing)} that has no image for {platform}.",
            "Run `fairlead apply -f FILE` to update the cluster to the fleet's current images.",
        )


def check_glibc(context: ImageContext) -> Iterator[PreflightIssue]:
    """Check that the server has glibc if an image needs it, as the kubelet that Kubernetes releases does."""
    node, images = context.node, context.images
    own_images = (by_platform[node.platform] for by_platform in images.values() if node.platform in by_platform)
    references = [image.reference for image in own_images if image.labels.get(NEEDS_GLIBC_LABEL) == "true"]
    if references and node.facts.libc in (MUSL, NO_LIBC):
        yield build_error(
            f"The fleet's image {_format_images(references)} requires glibc on the server, but the server has "
            f"{'musl' if node.facts.libc == MUSL else 'no C library'}.",
            _format_bundle_remedy(context, "--from source"),
        )


IMAGE_CHECKS: Mapping[str, Callable[[ImageContext], Iterator[PreflightIssue]]] = {
    "platform": check_platform,
    "kubelet-glibc": check_glibc,
}


def run_image_checks(
    node: Node, version: str, references: Sequence[str], inventory: ImageInventory
) -> tuple[Finding, ...]:
    """Check the images that a node needs. An image that the fleet does not have at all may come from elsewhere."""
    images = {name: by_platform for name in references if (by_platform := inventory.get_platform_images(name))}
    return tuple(
        Finding(name, issue.severity, node.name, issue.reason, issue.remedy)
        for name, check in IMAGE_CHECKS.items()
        for issue in check(ImageContext(node, version, images, inventory))
    )


def check_bundle(previous: Cluster | None, candidate: Cluster) -> Iterator[Finding]:
    """Check that the fleet's registry has the images that a spec adds, or those of an untested patch version.

    This function covers the untested version, and `check_added_images` the rest.
    Only its bundle shows that such a version exists. The revision's pins count instead of the assignments, because a
    minor upgrade assigns the new images in later phases.
    """
    version = candidate.spec.spec.kubernetes
    if version in catalog.RELEASES or (previous is not None and previous.spec.spec.kubernetes == version):
        return
    references = map(catalog.get_kubernetes_release(version).get_image, catalog.VERSIONED_COMPONENTS)
    if missing := [reference for reference in references if reference not in candidate.image_pins]:
        yield Finding(
            BUNDLE,
            Severity.ERROR,
            "",
            f"The fleet's registry is missing images of Kubernetes {version}: {_format_images(missing)}.",
            f"Run `fairlead images bundle create --kubernetes {version} -o bundle.tar`, then `fairlead images bundle "
            "import bundle.tar`.",
        )


def choose_default_version(inventory: ImageInventory) -> str:
    """Return the newest Kubernetes version whose kubelet the fleet has, or else the newest tested version."""
    imported = [
        version
        for version in filter(catalog.is_supported, {reference.rpartition(":")[2] for reference in inventory.tags})
        if inventory.get_platform_images(catalog.get_kubernetes_release(version).get_image(catalog.KUBELET))
    ]
    return max(imported or list(catalog.RELEASES), key=parse_version)


def list_role_images(role: NodeRole, version: str, cluster: Cluster | None = None) -> tuple[str, ...]:
    """Return the images that every node of a role needs, or nothing for an unsupported Kubernetes version."""
    control_plane = catalog.CONTROL_PLANE if role is NodeRole.CONTROL_PLANE else ()
    if not catalog.is_supported(version):
        return ()
    release = catalog.get_cluster_release(cluster, version) if cluster else catalog.get_kubernetes_release(version)
    omitted = catalog.list_omitted_components(cluster.spec.spec.network) if cluster else ()
    names = (*RUNTIMES["docker"].node_components, catalog.PAUSE, *control_plane)
    return tuple(release.get_image(name) for name in names if name not in omitted)


def _format_bundle_remedy(context: ImageContext, *options: str) -> str:
    """Return the commands that add the images for the node's platform to the fleet."""
    patches = format_version_options(read_image_versions(map(strip_build_tag, context.images)), context.version)
    arguments = " ".join((f"--platform {context.node.platform}", f"--kubernetes {context.version}", *patches, *options))
    return (
        f"Run `fairlead images bundle create {arguments} -o bundle.tar`, then `fairlead images bundle import "
        "bundle.tar`, then apply the cluster's spec."
    )


def _format_images(references: Sequence[str]) -> str:
    """Name the first few images without their build IDs, and count the others."""
    return join_names(sorted({to_familiar_name(strip_build_tag(reference)) for reference in references}))
