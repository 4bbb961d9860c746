"""Warns if the image builds that a cluster uses differ from those in the fleet's registry."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.addons import get_enabled_addons
from fairlead_controller.model.backups.node_backups import MissingControllerImage
from fairlead_controller.model.cluster_state import ClusterState, ImagePins
from fairlead_controller.model.concern import Concern
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.addons.registry import list_addon_image_names, list_chart_image_names
from fairlead_controller.plan.desired.image_pins import (
    ImageLookup,
    choose_pins,
    is_build_served,
    resolve_addon_image,
    resolve_node_image,
)
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.status.facts import ClusterFacts, FleetFacts
from fairlead_wire.images.build_tags import has_build_tag
from fairlead_wire.images.references import to_familiar_name
from fairlead_wire.images.versions import format_version_options
from fairlead_wire.protocol.disk_margin import bound_disk_bytes
from fairlead_wire.protocol.usage import DOCKER, MAX_SPARE_IMAGE_DISK_USAGE, SPARE_IMAGE_RESERVE

# The subjects of the warnings.
TAKEOVER_IMAGE = "takeover-image"
LOST_IMAGES = "lost-images"
UNCOPIED_IMAGES = "uncopied-images"
NEW_IMAGES = "new-images"
MISSING_IMAGES = "missing-images"

_APPLY_REMEDY = "Run `fairlead plan -f FILE` to review the images, then `fairlead apply -f FILE` to roll them out."

ImageUse = tuple[str, str]
"""The catalog name of an image, and the platform of a node that needs it."""


def check_new_builds(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about image builds in the fleet's registry that the next apply would roll out."""
    changed, _ = _compare_builds(facts)
    if changed:
        name = facts.cluster.name
        reason = f"The fleet has image builds that cluster {name} has not applied: {_join_images(changed)}."
        yield Concern((), NEW_IMAGES, reason, cure=_APPLY_REMEDY)


def check_missing_builds(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about image builds that a cluster uses and that the fleet's registry does not have."""
    _, missing = _compare_builds(facts)
    if missing:
        cluster = facts.cluster
        platforms = join_names(sorted({platform for _, platform in missing}))
        version = cluster.spec.spec.kubernetes
        remedy = f"Run `fairlead images bundle import FILE` with the bundle of Kubernetes {version} for {platforms}."
        if patches := format_version_options(catalog.get_cluster_release(cluster).versions, version):
            remedy += f" A new bundle needs these options of `fairlead images bundle create`: `{' '.join(patches)}`."
        yield Concern(
            (),
            MISSING_IMAGES,
            f"The fleet's registry is missing image builds that cluster {cluster.name} uses: {_join_images(missing)}.",
            "Running nodes are not affected, but new nodes cannot pull these images.",
            remedy,
        )


def _compare_builds(facts: ClusterFacts) -> tuple[set[ImageUse], set[ImageUse]]:
    """Return the images that have a new build in the fleet's registry, and the others whose build is missing there."""
    state = facts.state
    cluster = facts.cluster
    lookup = facts.lookup_image
    if lookup is None or not catalog.is_supported(cluster.spec.spec.kubernetes):
        return set(), set()
    release = catalog.get_cluster_release(cluster)
    pins = cluster.image_pins
    next_pins = {**choose_pins(release, cluster, lookup), **facts.held_pins}
    unserved = _find_unserved_pins(release, pins, lookup)
    if next_pins.items() <= pins.items() and not unserved:  # the usual case, which needs no look at the nodes
        return set(), set()
    uses = {use for use in _iter_image_uses(state) if use[0] in release.images}
    current = _resolve_images(release, pins, uses)
    upcoming = _resolve_images(release, next_pins, uses)
    changed = {use for use in uses if upcoming[use] != current[use] and has_build_tag(upcoming[use])}
    return changed, {use for use in (uses & unserved) - changed if has_build_tag(current[use])}


def check_lost_images(facts: FleetFacts) -> Iterator[Concern]:
    """Warn while the fleet's registry is being refilled from the nodes, and about the images that remain lost."""
    if facts.is_refilling:
        reason = "The controller is copying lost images from the nodes to the fleet's registry."
        yield Concern(
            (), LOST_IMAGES, reason, cure="Run `fairlead images ls` to see the progress.", identity="refilling"
        )
    elif facts.lost_images:
        yield Concern(
            (),
            LOST_IMAGES,
            f"The fleet's registry has lost {join_names(sorted(map(to_familiar_name, facts.lost_images)))}.",
            facts.refill_error or "No connected node has a copy. `fairlead images ls` lists all lost images.",
            "Run `fairlead images bundle import FILE` or `fairlead images push IMAGE`. If you no longer need an image, "
            "run `fairlead images rm IMAGE`.",
        )


def check_pushed_copies(facts: FleetFacts) -> Iterator[Concern]:
    """Warn about pushed images that no other server stores for the loss of the controller's server."""
    uncopied = facts.uncopied_images
    if uncopied.references:
        images = join_names([to_familiar_name(reference) for reference in uncopied.references])
        failures = sorted(uncopied.failures.items())
        yield Concern(
            (),
            UNCOPIED_IMAGES,
            f"Only the controller's server stores {images}. If that server fails, nodes cannot pull these images.",
            " ".join(f"{node}: {failure or 'The copy is still in progress.'}" for node, failure in failures),
            "Fix the cause on one of these nodes. The controller retries every minute. If you no longer need an "
            "image, run `fairlead images rm IMAGE`.",
        )


def check_controller_images(facts: FleetFacts) -> Iterator[Concern]:
    """Warn about a node that stores the controller's backup, but not the controller's image."""
    return map(_build_controller_image_warning, facts.missing_controller_images)


def _build_controller_image_warning(missing: MissingControllerImage) -> Concern:
    """Return the warning about a missing image, with the reason why the agent has not pulled it."""
    node = missing.node
    usage = missing.usage
    image = to_familiar_name(missing.reference)
    reason = f"{node.name} cannot take over from the controller, because {image} is missing."
    disks = [disk for disk in (usage.disks if usage else ()) if disk.purpose == DOCKER and disk.total_bytes]
    used_fraction = max((1 - disk.free_bytes / bound_disk_bytes(disk.total_bytes) for disk in disks), default=0.0)
    condition = f"The agent pulls the image only if Docker's disk has {SPARE_IMAGE_RESERVE} free"
    if missing.is_served and used_fraction >= MAX_SPARE_IMAGE_DISK_USAGE:
        cause = f"{condition}. The disk has less."
        remedy = f"Free up disk space on {node.name} (see `docker system df`)."
    elif missing.is_served:
        cause = f"{condition}, and if the node policy allows it."
        remedy = f"Run `docker logs fairlead-agent` on {node.name} to see the cause."
    else:
        cause = f"The fleet's registry does not have the image for {node.platform}."
        remedy = "Run `fairlead images bundle import FILE` with a bundle of this version."
    return Concern((node.name,), TAKEOVER_IMAGE, reason, cause, remedy, missing.since)


def _find_unserved_pins(release: catalog.KubernetesRelease, pins: ImagePins, lookup: ImageLookup) -> set[ImageUse]:
    """Return the images and platforms whose pinned build the fleet's registry does not serve."""
    return {
        (name, platform)
        for name, reference in release.images.items()
        for platform, image_id in pins.get(reference, {}).items()
        if not is_build_served(reference, {platform: image_id}, lookup)
    }


def _iter_image_uses(state: ClusterState) -> Iterator[ImageUse]:
    """Yield the images that the cluster's nodes need, with repetitions."""
    shared = (catalog.PAUSE, *list_addon_image_names(get_enabled_addons(state.cluster), state.cluster))
    for node in state.fleet.nodes:
        assignment = state.assignments.get(node.id)
        if assignment is not None and assignment.cluster == state.cluster.name and assignment.tasks:
            platform = node.platform
            yield from ((name, platform) for name in (*shared, *(task.component for task in assignment.tasks)))
            if assignment.find_task(catalog.APISERVER):
                yield from ((name, platform) for name in list_chart_image_names(state.cluster))


def _resolve_images(release: catalog.KubernetesRelease, pins: ImagePins, uses: set[ImageUse]) -> dict[ImageUse, str]:
    """Return the reference that each use of an image resolves to."""
    platforms = {platform for _, platform in uses}
    return {
        (name, platform): resolve_addon_image(release.get_image(name), pins, platforms)
        if catalog.is_addon_image(name)
        else resolve_node_image(release.get_image(name), pins, platform)
        for name, platform in uses
    }


def _join_images(uses: set[ImageUse]) -> str:
    return join_names(sorted({name for name, _ in uses}))
