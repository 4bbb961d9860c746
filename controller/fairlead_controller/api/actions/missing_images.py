"""Finds and prefetches the images that nodes are missing for a spec.

Nodes are handled concurrently and independently. Nothing else is changed, and a later rollout finds its images already
pulled.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import TypeVar

from fairlead.agent.v1 import images_pb2 as agent_pb2
from fairlead.agent.v1 import session_pb2
from fairlead.api.v1 import clusters_pb2, images_pb2
from fairlead_controller.api import mutations
from fairlead_controller.api.actions.planning import compute_plan
from fairlead_controller.api.actions.spec_sources import parse_next_revision
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.node import Node
from fairlead_controller.plan.desired import assignments
from fairlead_controller.plan.placement import etcd_members
from fairlead_controller.plan.rollout.required_images import MissingImage, list_missing_images, list_required_images
from fairlead_controller.wiring.ports import SessionOver
from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.protocol.flexible_timeout import timeout_unless_slow

# Short, because the agent's Docker query takes milliseconds and a user is waiting for the plan.
FIND_TIMEOUT_SECONDS, FIND_MARGIN_SECONDS = 5.0, 1.0
# The agent's own timeout is 30 minutes. The rest allows for network delay.
FETCH_TIMEOUT_SECONDS = 1830.0
MAX_CONCURRENT_NODES = 64

T = TypeVar("T")
PrefetchUpdate = images_pb2.PrefetchImagesResponse
ReportUpdate = Callable[[PrefetchUpdate], None]
FETCHING = images_pb2.PREFETCH_STATE_FETCHING
DONE = images_pb2.PREFETCH_STATE_DONE
FAILED = images_pb2.PREFETCH_STATE_FAILED


@dataclass(frozen=True)
class ImageRequirement:
    """The fully qualified references of the images that one node needs."""

    node: Node
    references: tuple[str, ...]


class NodeImages:
    """Finds and prefetches the images that nodes need for a spec."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def find_missing(self, source: clusters_pb2.ClusterSource) -> images_pb2.FindMissingImagesResponse:
        """Return the images that each node is missing for a spec, and the nodes that cannot be queried."""
        _, requirements = await self._plan_requirements(source)
        response = images_pb2.FindMissingImagesResponse()
        for requirement, missing_images in zip(
            requirements, await _map_concurrently(self._try_find_missing, requirements), strict=True
        ):
            if missing_images is None:
                response.unreachable_nodes.append(requirement.node.name)
            else:
                response.images.extend(
                    _build_missing_image_message(requirement.node, missing_image) for missing_image in missing_images
                )
        return response

    async def prefetch(
        self, source: clusters_pb2.ClusterSource, send: Callable[[PrefetchUpdate], Awaitable[None]]
    ) -> None:
        """Pull the missing images for a spec on all nodes, and send the progress."""
        cluster, requirements = await self._plan_requirements(source)
        await self._record_prefetch(cluster, len(requirements))
        async with aclosing(_stream_updates(self._prefetch_on_node, requirements)) as updates:
            async for update in updates:
                await send(update)

    async def _plan_requirements(self, source: clusters_pb2.ClusterSource) -> tuple[str, Sequence[ImageRequirement]]:
        """Return the cluster's name and the images that its nodes need, sorted by node name.

        Raises `Invalid` or `Refused`.
        """
        plan = await compute_plan(self._deps, await parse_next_revision(self._deps, source))
        state = plan.state
        desired_assignments = assignments.build_desired_assignments(state, etcd_members.plan_membership(state))
        requirements = [
            ImageRequirement(state.fleet.get_node(node_id), list_required_images(assignment))
            for node_id, assignment in desired_assignments.items()
        ]
        return plan.cluster, sorted(requirements, key=lambda requirement: requirement.node.name)

    async def _try_find_missing(self, requirement: ImageRequirement) -> tuple[MissingImage, ...] | None:
        """Return the images that a node is missing, or None if the node cannot be queried."""
        try:
            return await self._query_node(requirement)
        except FairleadError:
            return None

    async def _query_node(self, requirement: ImageRequirement) -> tuple[MissingImage, ...]:
        """Query a node's agent for the required images that it does not have."""
        instruction = session_pb2.Instruction(find_images=agent_pb2.FindImages(references=requirement.references))
        try:
            # This timeout also covers waiting for a reconnecting agent, and the retry.
            async with timeout_unless_slow(
                FIND_TIMEOUT_SECONDS + FIND_MARGIN_SECONDS, lambda: self._deps.sessions.is_slow(requirement.node.id)
            ):
                result = await self._run_instruction(requirement.node, instruction, FIND_TIMEOUT_SECONDS)
        except TimeoutError:
            raise Unreachable(
                "Timed out waiting for the node's agent to respond.", "Run `fairlead node ls` to check the node."
            ) from None
        images = self._deps.images
        available = images.inventory.select_platform(requirement.node.platform)
        missing_images = list_missing_images(requirement.references, frozenset(result.images.references), available)
        # Without a registry the fleet cannot serve an image, even if its size is known.
        return (
            missing_images
            if images.registry
            else tuple(MissingImage(missing_image.reference, missing_image.size) for missing_image in missing_images)
        )

    async def _prefetch_on_node(self, requirement: ImageRequirement, report: ReportUpdate) -> None:
        """Pull a node's missing images one at a time. A failed pull does not stop the others."""
        try:
            missing_images = await self._query_node(requirement)
        except FairleadError as error:
            report(_build_prefetch_update(requirement.node, MissingImage(""), FAILED, _format_failure(error)))
            return
        unreachable_error: FairleadError | None = None
        for missing_image in missing_images:
            if unreachable_error is None:
                report(_build_prefetch_update(requirement.node, missing_image, FETCHING))
                failure = await self._pull_image(requirement.node, missing_image)
                unreachable_error = failure if isinstance(failure, Unreachable) else None
            else:  # Do not wait for an unreachable node again for each image.
                failure = unreachable_error
            report(
                _build_prefetch_update(requirement.node, missing_image, FAILED, _format_failure(failure))
                if failure
                else _build_prefetch_update(requirement.node, missing_image, DONE)
            )

    async def _pull_image(self, node: Node, missing_image: MissingImage) -> FairleadError | None:
        """Pull one image on a node, and return the error if the pull fails."""
        instruction = session_pb2.Instruction(fetch_image=agent_pb2.FetchImage(reference=missing_image.reference))
        try:
            await self._run_instruction(node, instruction, FETCH_TIMEOUT_SECONDS)
        except FairleadError as error:
            return error
        return None

    async def _run_instruction(
        self, node: Node, instruction: session_pb2.Instruction, timeout_seconds: float
    ) -> session_pb2.InstructionResult:
        """Run an instruction on a node, retrying once if the agent disconnects.

        Finding and pulling images are idempotent.
        """
        try:
            return await self._deps.instructions.execute(node.id, instruction, timeout_seconds)
        except SessionOver:
            return await self._deps.instructions.execute(node.id, instruction, timeout_seconds)

    async def _record_prefetch(self, cluster: str, node_count: int) -> None:
        """Record an event that a user requested pulling a cluster's images onto its nodes."""
        message = (
            f"Started prefetching the images of cluster {cluster} on {node_count} "
            f"{'node' if node_count == 1 else 'nodes'}."
        )
        await mutations.commit_event(self._deps, "images-prefetched", message, cluster)


async def _map_concurrently(
    handle: Callable[[ImageRequirement], Awaitable[T]], requirements: Sequence[ImageRequirement]
) -> list[T]:
    """Run `handle` for each node with limited concurrency, and return the results in order."""
    semaphore = asyncio.Semaphore(MAX_CONCURRENT_NODES)

    async def run_limited(requirement: ImageRequirement) -> T:
        async with semaphore:
            return await handle(requirement)

    return list(await asyncio.gather(*map(run_limited, requirements)))


async def _stream_updates(
    prefetch: Callable[[ImageRequirement, ReportUpdate], Awaitable[None]], requirements: Sequence[ImageRequirement]
) -> AsyncGenerator[PrefetchUpdate]:
    """Pull the required images on all nodes with `prefetch`, and yield the progress updates.

    Closing the generator cancels the remaining work.
    """
    queue: asyncio.Queue[PrefetchUpdate | None] = asyncio.Queue()

    async def prefetch_all() -> None:
        try:
            await _map_concurrently(lambda requirement: prefetch(requirement, queue.put_nowait), requirements)
        finally:
            queue.put_nowait(None)

    task = asyncio.create_task(prefetch_all())
    try:
        while (update := await queue.get()) is not None:
            yield update
        await task
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def _build_missing_image_message(node: Node, missing_image: MissingImage) -> images_pb2.MissingImage:
    return images_pb2.MissingImage(
        node=node.name,
        reference=missing_image.reference,
        size_bytes=missing_image.size,
        in_fleet=missing_image.in_fleet,
        platform=node.platform,
    )


def _build_prefetch_update(
    node: Node, missing_image: MissingImage, state: images_pb2.PrefetchState.ValueType, message: str = ""
) -> PrefetchUpdate:
    return PrefetchUpdate(image=_build_missing_image_message(node, missing_image), state=state, message=message)


def _format_failure(error: FairleadError) -> str:
    """Return an error's message with its next step.

    An agent's refusal already includes the next step in its message.
    """
    return error.message if isinstance(error, Refused) or not error.next_step else f"{error.message} {error.next_step}"
