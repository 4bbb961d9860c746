"""Images are prefetched on a few nodes at a time before a change. An unreachable node blocks no others."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from fairlead.agent.v1 import images_pb2, session_pb2
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.model.cluster_state import NodeImages
from fairlead_controller.reconcile.prefetch import MAX_CONCURRENT_NODES, RETRY_DELAYS_SECONDS, ImagePrefetcher
from fairlead_testing.planner.world import build_cluster
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.errors import Refused, Unreachable

NEW_IMAGES = ("kube-apiserver:2", "kubelet:2")
FETCH_SECONDS = 10.0
LAB = build_cluster(revision=3)


@dataclass
class FakeAgents:
    """Fake agents that execute image instructions.

    `present` has the images of each node. `refused` images cannot be pulled. `older` agents do not support the
    instructions. `peak_concurrency` is the largest number of nodes that pulled at the same time.
    """

    present: dict[str, set[str]] = field(default_factory=dict)
    refused: set[str] = field(default_factory=set)
    older: set[str] = field(default_factory=set)
    away: set[str] = field(default_factory=set)
    busy: set[str] = field(default_factory=set)
    peak_concurrency: int = 0
    requests: list[str] = field(default_factory=list)

    async def execute(
        self, node_id: str, instruction: session_pb2.Instruction, timeout: float
    ) -> session_pb2.InstructionResult:
        if node_id in self.away:
            raise Unreachable("The node's agent is not connected.")
        if node_id in self.older:
            raise Refused("The agent does not support this command.")
        if instruction.HasField("find_images"):
            images = images_pb2.FoundImages(references=sorted(self.present.get(node_id, ())))
            return session_pb2.InstructionResult(images=images)
        image = instruction.fetch_image.reference
        self.requests.append(f"{node_id} {image}")
        self.busy.add(node_id)
        self.peak_concurrency = max(self.peak_concurrency, len(self.busy))
        await asyncio.sleep(FETCH_SECONDS)
        self.busy.remove(node_id)
        if image in self.refused:
            raise Refused(f"No registry has {image}.")
        self.present.setdefault(node_id, set()).add(image)
        return session_pb2.InstructionResult()


def run_until_idle(
    agents: FakeAgents, work: Callable[[ImagePrefetcher, BackgroundTasks], Awaitable[None]]
) -> dict[str, NodeImages]:
    """Run `work`, wait for all pulls to finish, and return the image status of cluster "lab"."""

    async def main() -> dict[str, NodeImages]:
        background = BackgroundTasks()
        prefetcher = ImagePrefetcher(agents, lambda cluster: None, background)
        prefetcher.start_revision(LAB, "")
        await work(prefetcher, background)
        await background.wait_idle()
        return dict(prefetcher.get_status(LAB) or {})

    return run_virtual(main())


def test_concurrent_prefetches_are_limited() -> None:
    agents = FakeAgents({"id-0": {"kubelet:2"}})

    async def work(prefetcher: ImagePrefetcher, background: BackgroundTasks) -> None:
        prefetcher.sync_tasks("lab", {f"id-{number}": NEW_IMAGES for number in range(20)})

    status = run_until_idle(agents, work)
    assert {images.available for images in status.values()} == {frozenset(NEW_IMAGES)}
    assert len(status) == 20
    assert agents.peak_concurrency == MAX_CONCURRENT_NODES
    assert "id-0 kubelet:2" not in agents.requests


def test_failed_pull_is_reported_and_retried_only_by_next_operation() -> None:
    agents, results = FakeAgents(refused={NEW_IMAGES[0]}), []

    async def work(prefetcher: ImagePrefetcher, background: BackgroundTasks) -> None:
        for operation in ("first", "first", "second"):
            prefetcher.start_revision(LAB, operation)
            prefetcher.sync_tasks("lab", {"id-1": NEW_IMAGES})
            await background.wait_idle()
            results.append(((prefetcher.get_status(LAB) or {})["id-1"], len(agents.requests)))
            agents.refused = set() if len(results) == 2 else agents.refused

    run_until_idle(agents, work)
    failed, tries = (
        NodeImages(frozenset(), NEW_IMAGES[0], f"No registry has {NEW_IMAGES[0]}."),
        1 + len(RETRY_DELAYS_SECONDS),
    )
    assert results == [(failed, tries), (failed, tries), (NodeImages(frozenset(NEW_IMAGES)), tries + len(NEW_IMAGES))]


def test_older_or_offline_agent_is_assumed_to_pull_by_itself() -> None:
    async def work(prefetcher: ImagePrefetcher, background: BackgroundTasks) -> None:
        prefetcher.sync_tasks("lab", {"id-old": NEW_IMAGES, "id-away": NEW_IMAGES})

    status = run_until_idle(FakeAgents(older={"id-old"}, away={"id-away"}), work)
    assert status == dict.fromkeys(("id-old", "id-away"), NodeImages(frozenset(NEW_IMAGES)))


def test_prefetch_skips_finished_pulls_and_cancels_unneeded_ones() -> None:
    agents = FakeAgents()

    async def work(prefetcher: ImagePrefetcher, background: BackgroundTasks) -> None:
        prefetcher.sync_tasks("lab", {"id-1": NEW_IMAGES, "id-2": NEW_IMAGES})
        await asyncio.sleep(FETCH_SECONDS * 1.5)
        prefetcher.sync_tasks("lab", {"id-1": NEW_IMAGES[1:]})

    status = run_until_idle(agents, work)
    assert status == {"id-1": NodeImages(frozenset(NEW_IMAGES))}
    assert [request for request in agents.requests if request.startswith("id-1")] == [
        f"id-1 {image}" for image in NEW_IMAGES
    ]


def test_a_revision_that_is_only_planned_waits_for_no_image() -> None:
    async def work(prefetcher: ImagePrefetcher, background: BackgroundTasks) -> None:
        assert prefetcher.get_status(LAB) == {}
        assert prefetcher.get_status(build_cluster(revision=4)) is None

    run_until_idle(FakeAgents(), work)
