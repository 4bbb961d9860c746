"""Makes agents pull the images that a change needs before anything is replaced, a few nodes at a time.

The progress is in memory only. After a restart the agents are queried again, which takes milliseconds. A node that
cannot be queried is treated as having all images, because each agent also pulls an image before it removes the old
container.

Each node has one task, which queries the node, waits for a slot and pulls the missing images. A failed pull stays
failed until a new operation starts. Each round cancels the tasks that no longer cover what their nodes need.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from fairlead.agent.v1 import images_pb2, session_pb2
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.model.cluster_state import Cluster, NodeImages
from fairlead_controller.wiring.ports import Instructions
from fairlead_wire.errors import FairleadError, Refused, Unreachable

MAX_CONCURRENT_NODES = 4
"""The number of nodes that pull at the same time. The others still finish long before their turn in the rollout."""
FIND_TIMEOUT_SECONDS = 5.0
FETCH_TIMEOUT_SECONDS = 1830.0
"""The agent's own timeout is 30 minutes. The remainder allows for network delay."""
RETRY_DELAYS_SECONDS = (3.0, 12.0)
"""The delay before each retry, so that a registry restart does not fail a rollout."""


@dataclass
class _NodePrefetch:
    """The prefetch on one node: the required images, the task that pulls them, and its progress."""

    images: tuple[str, ...]
    task: asyncio.Task[None]
    status: NodeImages = field(default_factory=NodeImages)


class ImagePrefetcher:
    """Pulls images on the nodes of all clusters ahead of a rollout.

    `wake` is called with the cluster's name whenever the progress changes.
    """

    def __init__(self, instructions: Instructions, wake: Callable[[str], None], background: BackgroundTasks) -> None:
        self._instructions = instructions
        self._wake = wake
        self._background = background
        self._semaphore = asyncio.Semaphore(MAX_CONCURRENT_NODES)
        self._nodes: dict[str, dict[str, _NodePrefetch]] = {}
        self._revisions: dict[str, int] = {}
        self._operations: dict[str, str] = {}

    def start_revision(self, cluster: Cluster, operation: str) -> None:
        """Record that the cluster's revision is being rolled out.

        `operation` is the ID of the running operation, or empty. A new operation retries failed pulls.
        """
        self._revisions[cluster.name] = cluster.revision
        if operation and self._operations.get(cluster.name) != operation:
            self._operations[cluster.name] = operation
            nodes = self._nodes.get(cluster.name, {})
            for node_id in [node_id for node_id, node in nodes.items() if node.status.failed]:
                del nodes[node_id]

    def get_status(self, cluster: Cluster) -> Mapping[str, NodeImages] | None:
        """Return the prefetch progress by node ID, or None for a revision that has not started, such as in a plan."""
        if self._revisions.get(cluster.name) != cluster.revision:
            return None
        return {node_id: node.status for node_id, node in self._nodes.get(cluster.name, {}).items()}

    def sync_tasks(self, cluster: str, required: Mapping[str, tuple[str, ...]]) -> None:
        """Start a prefetch on each node that needs images, and cancel the prefetches that are no longer needed."""
        nodes = self._nodes.setdefault(cluster, {})
        # The required images shrink as components are replaced. A task that covers the remaining ones is kept.
        for node_id, node in list(nodes.items()):
            is_covered = node_id in required and set(required[node_id]) <= set(node.images)
            if not is_covered:
                nodes.pop(node_id).task.cancel()
        for node_id, images in required.items():
            if node_id not in nodes:
                task = self._background.start(
                    self._prefetch_on_node(cluster, node_id, images), f"prefetch images on node {node_id}"
                )
                nodes[node_id] = _NodePrefetch(images, task)
        if not nodes:
            del self._nodes[cluster]

    async def _prefetch_on_node(self, cluster: str, node_id: str, images: tuple[str, ...]) -> None:
        """Pull the missing images on one node, with retries, and record the progress."""
        present = await self._find_present_images(node_id, images)
        self._set_status(cluster, node_id, NodeImages(present))
        if len(present) == len(images):
            return
        async with self._semaphore:
            for image in images:
                if image in present:
                    continue
                failure = await self._pull_image(node_id, image)
                for delay in RETRY_DELAYS_SECONDS:
                    if failure:
                        self._set_status(cluster, node_id, NodeImages(present, error=failure))
                        await asyncio.sleep(delay)
                        failure = await self._pull_image(node_id, image)
                if failure:
                    self._set_status(cluster, node_id, NodeImages(present, image, failure))
                    return
                present |= {image}
                self._set_status(cluster, node_id, NodeImages(present))

    def _set_status(self, cluster: str, node_id: str, status: NodeImages) -> None:
        """Record a node's prefetch progress and wake its cluster."""
        self._nodes[cluster][node_id].status = status
        self._wake(cluster)

    async def _find_present_images(self, node_id: str, images: tuple[str, ...]) -> frozenset[str]:
        """Return the images that the node already has, or all of them if its agent cannot be queried."""
        instruction = session_pb2.Instruction(find_images=images_pb2.FindImages(references=images))
        try:
            result = await self._instructions.execute(node_id, instruction, FIND_TIMEOUT_SECONDS)
        except FairleadError:
            return frozenset(images)
        return frozenset(result.images.references) & frozenset(images)

    async def _pull_image(self, node_id: str, image: str) -> str:
        """Pull an image on the node, and return the error message or an empty string."""
        instruction = session_pb2.Instruction(fetch_image=images_pb2.FetchImage(reference=image))
        try:
            await self._instructions.execute(node_id, instruction, FETCH_TIMEOUT_SECONDS)
        except Refused as error:
            return error.message
        # This is not a failure. The rollout waits for the node, and its agent pulls the image after reconnecting.
        except Unreachable:
            return ""
        return ""
