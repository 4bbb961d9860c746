"""The order of the sources from which an agent pulls an image, and the error when all of them fail."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from fairlead.agent.v1 import images_pb2
from fairlead_agent.effects import HostFailure
from fairlead_agent.images.fetching import AUXILIARY_INTERVAL_SECONDS, ImageFetcher
from fairlead_agent.images.local_backups import RETRY_DELAY_SECONDS, ImageBackups, list_images_to_back_up
from fairlead_agent.images.sources import ImageSourcesCache
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.runtime.port import EngineUnavailable, NoSuchImage
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_testing.agent.tasks import build_assignment
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.task import TaskSpec
from fairlead_wire.protocol.task_images import ADDON_IMAGES_PATH

ETCD, KUBELET = "registry.k8s.io/etcd:3.7.3-0", "fairlead/kubelet:v1.37.2"
PAUSE = "registry.k8s.io/pause:3.10.2"
DIGEST, IMAGE_ID, OTHER_ID = (f"sha256:{letter * 64}" for letter in "abc")
SEED, CONTROLLER = "seed:7072", "192.0.2.1:7072"
AT_SEED, AT_CONTROLLER = (f"{registry}/registry.k8s.io/etcd@{DIGEST}" for registry in (SEED, CONTROLLER))
CRI = TaskSpec("cri-dockerd", "cri:1", args=(f"--pod-infra-container-image={PAUSE}",))


@dataclass
class FakeTrust:
    installed: list[tuple[str, ...]] = field(default_factory=list)
    remove_others_calls: list[tuple[str, ...]] = field(default_factory=list)
    failure: str = ""

    async def install(self, registries: Sequence[str]) -> None:
        if self.failure:
            raise HostFailure(self.failure)
        self.installed.append(tuple(registries))

    async def remove_others(self, registries: Sequence[str]) -> None:
        self.remove_others_calls.append(tuple(registries))


@dataclass
class Node:
    """A node whose fleet offers the etcd and pause images from two registries by default."""

    registries: tuple[str, ...] = (SEED, CONTROLLER)
    offered: tuple[str, ...] = (ETCD, PAUSE)
    refused: dict[str, str] = field(default_factory=dict)
    runtime: FakeRuntime = field(default_factory=FakeRuntime)
    trust: FakeTrust = field(default_factory=FakeTrust)
    fetcher: ImageFetcher = field(init=False)

    def __post_init__(self) -> None:
        refusal = lambda reference: self.refused.get(reference, "")  # noqa: E731
        self.fetcher = ImageFetcher(
            runtime=self.runtime, sources=ImageSourcesCache(), trust=self.trust, refusal=refusal
        )
        images = [images_pb2.FleetImage(reference=name, digest=DIGEST, image_id=IMAGE_ID) for name in self.offered]
        self.fetcher.update_sources(images_pb2.ImageSources(registries=self.registries, images=images))

    def serve(self, *names: str, image_id: str = IMAGE_ID) -> None:
        """Make the references pullable, with `image_id` as the ID of the pulled image."""
        self.runtime.registry |= set(names)
        self.runtime.ids |= dict.fromkeys(names, image_id)

    def list_pulls(self) -> list[str]:
        return [call.removeprefix("pull ") for call in self.runtime.calls if call.startswith("pull ")]


async def test_present_image_is_not_pulled() -> None:
    node = Node(runtime=FakeRuntime([ETCD]))
    await node.fetcher.ensure_image(ETCD)
    assert node.list_pulls() == []


async def test_image_is_pulled_from_nearest_registry_and_retagged() -> None:
    node = Node()
    node.serve(AT_SEED, AT_CONTROLLER)
    await node.fetcher.ensure_image(ETCD)
    assert node.list_pulls() == [AT_SEED]
    assert node.runtime.images == {ETCD}
    assert await node.runtime.image_id(ETCD) == IMAGE_ID
    assert node.trust.installed == [(SEED,)]


async def test_image_id_may_be_manifest_digest() -> None:
    node = Node()
    node.serve(AT_SEED, image_id=DIGEST)
    await node.fetcher.ensure_image(ETCD)
    assert node.runtime.images == {ETCD}


async def test_pull_falls_back_to_next_registry_then_upstream() -> None:
    node = Node()
    node.serve(AT_CONTROLLER)
    await node.fetcher.ensure_image(ETCD)
    assert node.list_pulls() == [AT_SEED, AT_CONTROLLER]
    other_node = Node()
    other_node.runtime.registry.add(ETCD)
    await other_node.fetcher.ensure_image(ETCD)
    assert other_node.list_pulls() == [AT_SEED, AT_CONTROLLER, ETCD]
    assert other_node.runtime.images == {ETCD}


async def test_image_with_unexpected_id_is_discarded() -> None:
    node = Node()
    node.serve(AT_SEED, image_id=OTHER_ID)
    node.serve(AT_CONTROLLER)
    await node.fetcher.ensure_image(ETCD)
    assert node.list_pulls() == [AT_SEED, AT_CONTROLLER]
    assert node.runtime.images == {ETCD}
    assert await node.runtime.image_id(ETCD) == IMAGE_ID


async def test_short_image_names_are_normalized() -> None:
    node = Node(offered=("docker.io/fairlead/kubelet:v1.37.2",))
    node.serve(f"{SEED}/docker.io/fairlead/kubelet@{DIGEST}")
    await node.fetcher.ensure_image(KUBELET)
    assert node.runtime.images == {KUBELET}


@pytest.mark.parametrize("parts", [{"registries": ()}, {"offered": ()}])
async def test_upstream_is_used_without_fleet_registry(parts: dict[str, tuple[str, ...]]) -> None:
    node = Node(**parts)  # type: ignore[arg-type]
    node.runtime.registry.add(ETCD)
    await node.fetcher.ensure_image(ETCD)
    assert node.list_pulls() == [ETCD]


async def test_error_lists_every_failed_source_and_remedy() -> None:
    node = Node()
    node.runtime.unpullable = {AT_SEED: "connection refused", AT_CONTROLLER: "not found.", ETCD: "no such host"}
    with pytest.raises(NoSuchImage) as caught:
        await node.fetcher.ensure_image(ETCD)
    message = str(caught.value)
    assert ETCD in message
    assert f"{SEED}: connection refused;" in message
    assert f"{CONTROLLER}: not found;" in message
    assert "registry.k8s.io: no such host" in message
    assert f"reach {SEED}, {CONTROLLER}" in message


async def test_full_disk_error_advises_freeing_space() -> None:
    node = Node()
    node.runtime.unpullable = {AT_SEED: "write /var/lib/docker/x: no space left on device"}
    with pytest.raises(NoSuchImage, match="Docker disk"):
        await node.fetcher.ensure_image(ETCD)


async def test_image_missing_from_fleet_advises_import_or_push() -> None:
    node = Node(offered=())
    node.runtime.unpullable = {ETCD: "no such host"}
    with pytest.raises(NoSuchImage) as caught:
        await node.fetcher.ensure_image(ETCD)
    message = str(caught.value)
    assert "not found in the fleet registry" in message
    assert "registry.k8s.io: no such host" in message
    assert "`fairlead images bundle import FILE`" in message
    assert f"`fairlead images push {ETCD}`" in message


async def test_docker_outage_is_not_blamed_on_registry() -> None:
    node = Node()
    node.serve(AT_CONTROLLER)
    node.runtime.pull_seconds = 0.001
    pull_task = asyncio.create_task(node.fetcher.ensure_image(ETCD))
    while not node.list_pulls():  # noqa: ASYNC110  # the fake has no event to wait for
        await asyncio.sleep(0)
    node.runtime.stop_engine()
    with pytest.raises(EngineUnavailable):
        await pull_task
    assert node.list_pulls() == [AT_SEED]


async def test_registry_trust_failure_falls_back_to_upstream() -> None:
    node = Node(trust=FakeTrust(failure="/etc/docker: Read-only file system"))
    node.serve(AT_SEED)
    node.runtime.unpullable = {ETCD: "no such host"}
    with pytest.raises(NoSuchImage, match=r"seed:7072: /etc/docker: Read-only file system; .*no such host"):
        await node.fetcher.ensure_image(ETCD)
    assert node.list_pulls() == [ETCD]


async def test_concurrent_requests_share_one_pull() -> None:
    node = Node()
    node.serve(AT_SEED)
    await asyncio.gather(*(node.fetcher.ensure_image(ETCD) for _ in range(3)))
    assert node.list_pulls() == [AT_SEED]


async def test_canceled_caller_does_not_fail_other_callers() -> None:
    node = Node()
    node.serve(AT_SEED)
    node.runtime.pull_seconds = 0.01
    first, second = (asyncio.create_task(node.fetcher.ensure_image(ETCD)) for _ in range(2))
    while not node.list_pulls():  # noqa: ASYNC110  # the fake has no event to wait for
        await asyncio.sleep(0)
    first.cancel()
    await second
    assert node.list_pulls() == [AT_SEED, AT_SEED]
    assert node.runtime.images == {ETCD}


async def test_user_pull_is_subject_to_node_policy() -> None:
    node = Node(refused={ETCD: "the node policy does not allow the image"})
    node.serve(AT_SEED)
    with pytest.raises(HostFailure, match="policy does not allow"):
        await node.fetcher.fetch_if_allowed(ETCD)
    assert node.list_pulls() == []
    node.refused.clear()
    await node.fetcher.fetch_if_allowed(ETCD)
    assert node.runtime.images == {ETCD}


async def test_presence_check_returns_only_local_images() -> None:
    node = Node(runtime=FakeRuntime([ETCD, KUBELET]))
    references = ["docker.io/fairlead/kubelet:v1.37.2", PAUSE, ETCD]
    assert await node.fetcher.filter_present(references) == ("docker.io/fairlead/kubelet:v1.37.2", ETCD)


@pytest.mark.parametrize("refused", [{}, {PAUSE: "no"}])
async def test_pause_image_is_pulled_from_fleet_if_allowed(refused: dict[str, str]) -> None:
    node = Node(refused=refused)
    node.serve(f"{SEED}/registry.k8s.io/pause@{DIGEST}")
    await node.fetcher.fetch_auxiliary_images(CRI)
    assert node.runtime.images == (set() if refused else {PAUSE})


def test_pause_image_is_pulled_again_after_pruning() -> None:
    async def main() -> None:
        node = Node()
        task = asyncio.create_task(node.fetcher.keep_auxiliary_images(lambda: PersistentState(build_assignment(CRI))))
        for _ in range(3):
            node.runtime.images.clear()
            node.serve(f"{SEED}/registry.k8s.io/pause@{DIGEST}")
            await asyncio.sleep(AUXILIARY_INTERVAL_SECONDS + 1)
            assert node.runtime.images == {PAUSE}
        task.cancel()

    run_virtual(main())


async def test_pause_image_is_restored_from_local_backup(tmp_path: Path) -> None:
    runtime = FakeRuntime([PAUSE])
    backups = ImageBackups(runtime, tmp_path)
    fetcher = ImageFetcher(runtime=runtime, backups=backups)
    for _ in range(3):
        await fetcher.fetch_auxiliary_images(CRI)
        assert runtime.images == {PAUSE}
        runtime.images.clear()
    await backups.remove_others([PAUSE])
    assert await backups.restore(PAUSE)
    await backups.remove_others([])
    runtime.images.clear()
    await fetcher.fetch_auxiliary_images(CRI)
    assert runtime.images == set(), "nobody needed it, so it was not kept"


async def test_backup_that_does_not_provide_its_image_is_replaced(tmp_path: Path) -> None:
    runtime = FakeRuntime([PAUSE])
    backups = ImageBackups(runtime, tmp_path)
    await backups.install(PAUSE)
    [path] = (tmp_path / "images").iterdir()
    path.write_text("other:1 sha256:other")
    runtime.images.clear()
    assert not await backups.restore(PAUSE)
    runtime.images.add(PAUSE)
    await backups.install(PAUSE)
    runtime.images.clear()
    assert await backups.restore(PAUSE)


async def test_volume_helper_image_is_restored_from_local_backup(tmp_path: Path) -> None:
    shell_image, large_image = "docker.io/library/busybox:1.37", "docker.io/library/traefik:3"
    assignment = build_assignment(CRI, FileSpec.from_content(ADDON_IMAGES_PATH, f"{shell_image}\n{large_image}\n"))
    assert list_images_to_back_up(assignment) == (PAUSE, shell_image)
    runtime = FakeRuntime([shell_image])
    backups = ImageBackups(runtime, tmp_path)
    await backups.install(shell_image)
    runtime.images.clear()
    await ImageFetcher(runtime=runtime, backups=backups).fetch_if_allowed(shell_image)
    assert runtime.images == {shell_image}


def test_image_too_large_for_backup_is_not_saved_every_round(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        runtime = FakeRuntime([PAUSE])
        backups = ImageBackups(runtime, tmp_path)
        for seconds, attempts in ((0, 1), (AUXILIARY_INTERVAL_SECONDS, 1), (RETRY_DELAY_SECONDS, 2)):
            await asyncio.sleep(seconds)
            await backups.install(PAUSE)
            assert runtime.calls.count(f"save_image {PAUSE}") == attempts

    monkeypatch.setattr("fairlead_agent.images.local_backups.MAX_BACKUP_BYTES", 1)
    run_virtual(main())


async def test_pause_image_is_never_pulled_from_upstream_by_agent() -> None:
    node = Node()
    await node.fetcher.fetch_auxiliary_images(CRI)
    node_without_images = Node(offered=())
    await node_without_images.fetcher.fetch_auxiliary_images(CRI)
    assert PAUSE not in node.list_pulls()
    assert node_without_images.list_pulls() == []


def configure_mirrors(node: Node, *mirrors: str, **logins: str) -> None:
    """Give the node mirrors for registry.k8s.io. `logins` has the usernames for `mirror` and `upstream`."""
    accesses = [
        images_pb2.RegistryAccess(
            registry="registry.k8s.io", mirrors=mirrors, username=logins.get("upstream", ""), password="secret"
        ),
        images_pb2.RegistryAccess(registry="m.example.com", username=logins.get("mirror", ""), password="secret"),
    ]
    node.fetcher.update_sources(images_pb2.ImageSources(accesses=accesses))


MIRRORED = "m.example.com/k8s/etcd:3.7.3-0"


async def test_mirror_is_tried_first_with_its_own_credentials() -> None:
    node = Node()
    configure_mirrors(node, "down.example.com", "m.example.com/k8s", mirror="robot", upstream="anna")
    node.serve(MIRRORED, ETCD)
    await node.fetcher.ensure_image(ETCD)
    assert node.list_pulls() == ["down.example.com/etcd:3.7.3-0", f"{MIRRORED} as robot"]
    assert node.runtime.images == {ETCD}


async def test_registry_is_tried_with_its_credentials_after_mirrors() -> None:
    node = Node()
    configure_mirrors(node, "m.example.com/k8s", upstream="anna")
    node.serve(ETCD)
    await node.fetcher.ensure_image(ETCD)
    assert node.list_pulls() == [MIRRORED, f"{ETCD} as anna"]


async def test_mirror_is_not_used_for_other_registries() -> None:
    node = Node()
    configure_mirrors(node, "m.example.com/k8s", upstream="anna")
    node.serve("nginx:1")
    await node.fetcher.ensure_image("nginx:1")
    assert node.list_pulls() == ["nginx:1"]


async def test_error_includes_mirror_and_registry_reasons() -> None:
    node = Node()
    configure_mirrors(node, "m.example.com/k8s")
    with pytest.raises(NoSuchImage) as caught:
        await node.fetcher.ensure_image(ETCD)
    assert "mirror m.example.com: the registry has no such image" in str(caught.value)
    assert "upstream registry registry.k8s.io: the registry has no such image" in str(caught.value)
    assert "secret" not in str(caught.value)


async def test_recently_failed_registry_is_tried_last() -> None:
    node = Node()
    node.serve(AT_CONTROLLER, AT_CONTROLLER.replace("/etcd@", "/pause@"))
    await node.fetcher.ensure_image(ETCD)
    await node.fetcher.ensure_image(PAUSE)
    pulls = [call for call in node.runtime.calls if call.startswith("pull ")]
    assert [call.partition("/")[0].removeprefix("pull ") for call in pulls] == [SEED, CONTROLLER, CONTROLLER]
