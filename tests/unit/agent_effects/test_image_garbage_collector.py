"""Images that the agent pulled are removed after a long time without use. Other images are never removed."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fairlead_agent.images.garbage_collector import INDEX_FILE_NAME, ImageGarbageCollector
from fairlead_agent.images.gc_policy import (
    DISK_PRESSURE_RETENTION_SECONDS,
    DISK_PRESSURE_THRESHOLD,
    RETENTION_SECONDS,
    ImageUsage,
    list_expired_images,
    refresh_last_used,
)
from fairlead_agent.machine.view import Fallback, PersistentState
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_wire.images.build_tags import add_build_tag

DAY = 86_400.0
OLD, NEW, ROLLBACK_TASK = (
    build_service("etcd", image="x/etcd:1"),
    build_service("etcd", image="x/etcd:2"),
    build_service("kubelet", image="x/k:1"),
)
AGES = st.dictionaries(st.sampled_from("abcdef"), st.floats(0, 1e6), max_size=6)


@dataclass
class FakeImageStore:
    """Docker's images. Images in `in_use` cannot be removed because a container uses them."""

    images: set[str] = field(default_factory=set)
    in_use: set[str] = field(default_factory=set)

    async def forget_image(self, reference: str) -> None:
        if reference in self.in_use:
            raise RuntimeFailure(f"conflict: unable to remove {reference}, a container is using it")
        self.images.discard(reference)


@dataclass
class Node:
    """The inputs of an image garbage collector, and the events that it reports."""

    directory: Path
    store: FakeImageStore = field(default_factory=FakeImageStore)
    state: PersistentState = field(default_factory=PersistentState)
    disk_usage: float = 0.1
    now: float = 1_800_000_000.0
    events: list[str] = field(default_factory=list)

    @property
    def collector(self) -> ImageGarbageCollector:
        """A new collector on each access, so that only the state on disk carries over."""
        return ImageGarbageCollector(
            self.store,
            self.directory,
            lambda: self.state,
            lambda: self.disk_usage,
            lambda: self.now,
            lambda kind, message: self.events.append(f"{kind}: {message}"),
        )

    async def fetch(self, *references: str) -> None:
        for reference in references:
            self.store.images.add(reference)
            await self.collector.record_fetch(reference)

    def read_index(self) -> Mapping[str, float]:
        index: Mapping[str, float] = json.loads((self.directory / INDEX_FILE_NAME).read_text())
        return index


@pytest.fixture
def node(tmp_path: Path) -> Node:
    return Node(tmp_path)


async def test_image_is_removed_a_week_after_last_use(node: Node) -> None:
    await node.fetch("docker.io/x/etcd:1", "docker.io/x/etcd:2")
    node.state = PersistentState(build_assignment(OLD))
    node.now += 30 * DAY
    assert await node.collector.collect() == ("docker.io/x/etcd:2",)
    node.state = PersistentState(build_assignment(NEW))
    for days in (1, 5):
        node.now += days * DAY
        assert await node.collector.collect() == ()
    node.now += 2 * DAY
    assert await node.collector.collect() == ("docker.io/x/etcd:1",)
    assert node.events[-1].startswith("image-removed:")
    assert "docker.io/x/etcd:1" in node.events[-1]
    assert node.store.images == set()
    assert node.read_index() == {}


async def test_image_is_removed_after_an_hour_under_disk_pressure(node: Node) -> None:
    await node.fetch("docker.io/x/etcd:1")
    node.disk_usage = DISK_PRESSURE_THRESHOLD
    node.now += DISK_PRESSURE_RETENTION_SECONDS
    assert await node.collector.collect() == ()
    node.now += 1
    assert await node.collector.collect() == ("docker.io/x/etcd:1",)


async def test_images_not_pulled_by_agent_are_never_removed(node: Node) -> None:
    node.store.images = {"docker.io/library/shop:1"}
    node.state, node.disk_usage = PersistentState(build_assignment(build_service("etcd", image="shop:1"))), 1.0
    for _ in range(3):
        node.now += 300 * DAY
        assert await node.collector.collect() == ()
        node.state = PersistentState()
    assert node.store.images == {"docker.io/library/shop:1"}


async def test_rollback_image_is_kept(node: Node) -> None:
    await node.fetch("docker.io/x/k:1")
    node.state = PersistentState(fallbacks={"kubelet": Fallback(ROLLBACK_TASK, ROLLBACK_TASK.hash)})
    node.now += 300 * DAY
    assert await node.collector.collect() == ()


async def test_image_used_by_container_is_removed_only_after_release(node: Node) -> None:
    await node.fetch("docker.io/x/etcd:1")
    node.store.in_use = {"docker.io/x/etcd:1"}
    node.now += 300 * DAY
    assert await node.collector.collect() == ()
    node.store.in_use = set()
    assert await node.collector.collect() == ("docker.io/x/etcd:1",)


async def test_corrupt_image_list_removes_nothing(node: Node) -> None:
    await node.fetch("docker.io/x/etcd:1")
    for content in ("", "[1, 2]", '{"a": "b"}', "\x00\x01"):
        (node.directory / INDEX_FILE_NAME).write_text(content)
        node.now += 300 * DAY
        assert await node.collector.collect() == ()
    await node.fetch("docker.io/x/etcd:2")
    assert list(node.read_index()) == ["docker.io/x/etcd:2"]


@given(AGES, st.sets(st.sampled_from("abcdef")), st.floats(0, 2e6), st.floats(0, 1))
def test_needed_or_recent_images_are_never_removed(
    ages: dict[str, float], needed: set[str], now: float, share: float
) -> None:
    expired = list_expired_images(refresh_last_used(ages, needed, now), ImageUsage(needed, share), now)
    assert not needed & set(expired)
    assert all(now - ages[name] > DISK_PRESSURE_RETENTION_SECONDS for name in expired)
    assert share >= DISK_PRESSURE_THRESHOLD or all(now - ages[name] > RETENTION_SECONDS for name in expired)


async def test_superseded_build_of_a_tag_is_removed(node: Node) -> None:
    old, new = (add_build_tag("docker.io/x/etcd:1", [digit * 64]) for digit in "ab")
    await node.fetch(old, new)
    node.state = PersistentState(build_assignment(build_service("etcd", image=new)))
    node.now += RETENTION_SECONDS + 1
    assert (await node.collector.collect(), node.store.images) == ((old,), {new})
