"""Waits until a pushed image is in effect: the holders store it, and new pods get it on every node."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial

from fairlead.agent.v1 import images_pb2 as agent_pb2
from fairlead.agent.v1 import session_pb2
from fairlead.api.v1 import images_pb2
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.image_recovery.pushed_copies import list_pushed_images
from fairlead_controller.image_recovery.records import record_images
from fairlead_controller.model.fleet_image import FleetImage
from fairlead_controller.model.node import Node
from fairlead_wire.errors import FairleadError, Missing, Unreachable
from fairlead_wire.reasons import Reason

SYNC_TIMEOUT_SECONDS = 30.0


async def verify_image(deps: ApiDependencies, reference: str, cluster: str = "") -> images_pb2.VerifyFleetImageResponse:
    """Wait for the holders and then for the nodes of one or all clusters, and return the failures. Raises `Missing`.

    The first push starts the holders' seeds. The sources that nodes confirm afterward therefore list those seeds. Only
    members specify `cluster`, and their concurrent calls share one request to each node.
    """
    images = deps.images.get_platform_images(reference)
    if not images:
        raise Missing(
            f"Image {reference} not found in the fleet's registry.",
            "Run `fairlead images ls` to list images.",
            reason=Reason.IMAGE_NOT_FOUND,
        )
    copies = await _copy_to_holders(deps, list_pushed_images({reference: images}))
    sync_nodes = partial(_sync_nodes, deps, cluster)
    unconfirmed, platforms = await (deps.member_runs.run(("images", cluster), sync_nodes) if cluster else sync_nodes())
    return images_pb2.VerifyFleetImageResponse(
        unconfirmed_nodes=_list_failures({name: error.message for name, error in unconfirmed.items()}),
        copy_nodes=sorted(name for name, failure in copies.items() if not failure),
        failed_copies=_list_failures(copies),
        node_platforms=platforms,
    )


async def _sync_nodes(deps: ApiDependencies, cluster: str) -> tuple[Mapping[str, FairleadError], Sequence[str]]:
    """Update the image sources in one or all clusters. Return the failures by node name, and the nodes' platforms."""
    enrolled, claims = await deps.store.read(lambda repositories: (repositories.nodes.all(), repositories.claims.all()))
    nodes = [node for node in enrolled if not node.revoked]
    member_ids = {claim.node_id for claim in claims if cluster in ("", claim.cluster)}
    members = [node for node in nodes if node.id in member_ids]
    connected = deps.sessions.get_connected_ids()
    errors = await asyncio.gather(*(_sync_sources(deps, node, node.id in connected) for node in members))
    platforms = sorted({node.platform for node in (members if cluster else nodes)})
    return {node.name: error for node, error in zip(members, errors, strict=True) if error}, platforms


async def _copy_to_holders(deps: ApiDependencies, images: Sequence[FleetImage]) -> Mapping[str, str]:
    """Store images on the holders, and return each holder's failure by node name, which is empty after a success.

    A takeover recovers only the images that the controller's backup lists, so a copy also requires such a backup.
    """
    await deps.holder_images.choose_missing_holders()
    failures = await deps.pushed_copies.copy(images)
    if deps.back_up_to_nodes is None or all(failures.values()):
        return failures
    await record_images(deps.images, deps.store, deps.clock)
    try:
        await deps.back_up_to_nodes()
    except FairleadError as error:
        message = f"The node has the layers, but no backup of the controller that lists the image. {error}"
        return {name: failure or message for name, failure in failures.items()}
    return failures


async def _sync_sources(deps: ApiDependencies, node: Node, is_connected: bool) -> FairleadError | None:
    """Make a node's pods use the current image sources, and return the error if that fails."""
    if not is_connected:
        return Unreachable("The node's agent is not connected to the controller.")
    instruction = session_pb2.Instruction(sync_image_sources=agent_pb2.SyncImageSources())
    try:
        await deps.instructions.execute(node.id, instruction, SYNC_TIMEOUT_SECONDS)
    except FairleadError as error:
        return error
    return None


def _list_failures(failures: Mapping[str, str]) -> list[images_pb2.ImageNodeFailure]:
    return [images_pb2.ImageNodeFailure(node=name, message=text) for name, text in sorted(failures.items()) if text]
