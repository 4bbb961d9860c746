"""Selects the image builds for the servers that replace a lost control plane.

A restored controller can have other builds of the same tags. Agents accept only the pinned build, and no spec can be
applied during a restore, so the restore itself must change the pins. The edition stays, because a new one would change
settings without a plan.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from fairlead.agent.v1 import images_pb2, session_pb2
from fairlead_controller.api.actions.missing_images import FIND_TIMEOUT_SECONDS
from fairlead_controller.api.actions.restore.preview import PlannedRestore
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.image_pins import ImageLookup, choose_pins, is_build_served, resolve_node_image
from fairlead_controller.plan.desired.spec_images import list_revision_image_names
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.pod_runtimes import RUNTIMES
from fairlead_wire.errors import Refused
from fairlead_wire.images.addon_images import OWN_ADDONS
from fairlead_wire.images.versions import format_bundle_command
from fairlead_wire.reasons import Reason


def replace_lost_builds(state: ClusterState, restored: Cluster, lookup: ImageLookup) -> tuple[Cluster, tuple[str, ...]]:
    """Return a revision with the fleet's builds in place of lost builds, and those images' names."""
    release, pins = catalog.get_cluster_release(restored), restored.image_pins
    # Workers can still run a platform whose bundle is lost, so they need its pins, even while they are disconnected.
    claims = state.fleet.list_claims(restored.name)
    platforms = {state.fleet.get_node(claim.node_id).platform for claim in claims if claim.role is NodeRole.WORKER}
    worker_pins = {reference: {name: ids[name] for name in platforms & ids.keys()} for reference, ids in pins.items()}
    replacements = {
        reference: image_ids
        for reference, image_ids in choose_pins(release, replace(restored, image_pins=worker_pins), lookup).items()
        if image_ids != pins.get(reference) and _list_lost_platforms(restored, reference, lookup)
    }
    new_pins = {**pins, **replacements}
    for lost, current in _list_superseded_images(restored, platforms, lookup):
        del new_pins[lost]
        new_pins[current] = {platform: image.image_id for platform, image in lookup(current).items()}
    if new_pins != pins:
        restored = replace(restored, revision=state.cluster.revision + 1, image_pins=new_pins)
    return restored, tuple(name for name, tag in release.images.items() if new_pins.get(tag) != pins.get(tag))


def _list_superseded_images(cluster: Cluster, platforms: set[str], lookup: ImageLookup) -> Iterator[tuple[str, str]]:
    """Yield each lost image that only an earlier Fairlead version builds, with its current tag.

    A third-party add-on is replaced only by another patch, because its objects depend on its minor version.
    All nodes use the same tag, so the fleet must have the current tag for the workers' `platforms`.
    """
    release = catalog.get_cluster_release(cluster)
    latest = catalog.get_patched_release(release.version, release.versions)  # never an older patch
    for name, reference in release.images.items():
        pinned = set(cluster.image_pins.get(reference, ()))
        is_third_party_addon = catalog.is_addon_image(name) and name not in OWN_ADDONS
        needs_edition = is_third_party_addon and not catalog.is_patched_image(reference)
        if needs_edition or not pinned or lookup(reference):
            continue
        available = set(lookup(latest.get_image(name)))
        if available and platforms <= available and _list_lost_platforms(cluster, reference, lookup) == pinned:
            yield reference, latest.get_image(name)


def _list_lost_platforms(cluster: Cluster, reference: str, lookup: ImageLookup) -> set[str]:
    """Return the platforms for which the fleet does not serve an image's pinned build."""
    image_ids = cluster.image_pins.get(reference, {})
    return {name for name, image_id in image_ids.items() if not is_build_served(reference, {name: image_id}, lookup)}


def list_lost_images(cluster: Cluster, lookup: ImageLookup) -> tuple[str, ...]:
    """Return the images of the spec, with its pools and add-ons, for which the fleet has none of the pinned builds."""
    release = catalog.get_cluster_release(cluster)
    references = sorted(map(release.get_image, list_revision_image_names(cluster)))
    return tuple(
        reference
        for reference in references
        if (platforms := cluster.image_pins.get(reference))
        if _list_lost_platforms(cluster, reference, lookup) == set(platforms)
    )


async def check_required_builds(deps: ApiDependencies, planned: PlannedRestore) -> None:
    """Raise `Refused` if the new servers cannot get a component. Images without a pin can come from elsewhere."""
    cluster, lookup = planned.restored, deps.images.get_platform_images
    config, pins = cluster.spec.spec, cluster.image_pins
    release = catalog.get_cluster_release(cluster)
    components = {*catalog.CONTROL_PLANE, *RUNTIMES[config.runtime].node_components}
    images = sorted(map(release.get_image, components.difference(catalog.list_omitted_components(config.network))))
    lost = {name: _list_lost_platforms(cluster, name, lookup) for name in images if pins.get(name)}
    if not planned.member_ids and (missing := [name for name in lost if lost[name] == {*pins[name]}]):
        raise _build_refusal(cluster, release, missing, pins[missing[0]])
    for node in map(planned.state.fleet.get_node, planned.member_ids):
        builds = {name: resolve_node_image(name, pins, node.platform) for name in lost if node.platform in lost[name]}
        if builds and (missing := await _list_unloaded_images(deps, node.id, builds)):
            raise _build_refusal(cluster, release, missing, [node.platform])


async def _list_unloaded_images(deps: ApiDependencies, node_id: str, builds: Mapping[str, str]) -> list[str]:
    """Return the images that a node has under neither their plain tag nor their build tag."""
    request = session_pb2.Instruction(find_images=images_pb2.FindImages(references=[*builds, *builds.values()]))
    present = set((await deps.instructions.execute(node_id, request, FIND_TIMEOUT_SECONDS)).images.references)
    return [name for name, build in builds.items() if not present & {name, build}]


def _build_refusal(
    cluster: Cluster, release: catalog.KubernetesRelease, missing: list[str], platforms: Iterable[str]
) -> Refused:
    # A current image replaces a superseded one only if the fleet also has it for the workers' platforms.
    latest = catalog.get_patched_release(release.version, release.versions).images.values()
    superseded = set(missing) - set(latest)
    required = set(platforms).union(*(cluster.image_pins[name] for name in superseded))
    command = format_bundle_command(release.version, latest, *(f"--platform {name}" for name in sorted(required)))
    return Refused(
        f"Cannot restore cluster {cluster.name} on new servers: the fleet's registry is missing {join_names(missing)}.",
        f"Run `{command}`, then `fairlead images bundle import bundle.tar`, and try again.",
        reason=Reason.IMAGE_NOT_FOUND,
    )
