"""Behavior that needs a real Docker Engine: the created container's configuration, pulls, and Engine outages."""

from __future__ import annotations

import asyncio
import gc
import io
import secrets
import tarfile
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from docker.api.client import APIClient

from fairlead.agent.v1 import images_pb2
from fairlead_agent.images.fetching import ImageFetcher
from fairlead_agent.images.sources import ImageSourcesCache
from fairlead_agent.runtime.container_spec import parse_container
from fairlead_agent.runtime.docker_engine import DockerEngine
from fairlead_agent.runtime.port import EngineUnavailable, Login, NoSuchImage, RuntimeEvent, RuntimeFailure
from fairlead_testing.agent.runtime_harness import RuntimeHarness
from fairlead_testing.docker_cli.socket_proxy import DockerSocketProxy
from fairlead_testing.images.engine_image import get_docker_socket
from fairlead_testing.images.small_registry import SmallRegistry
from fairlead_wire.protocol.task import Limits, Mount, Propagation, TaskSpec, Variable

pytestmark = pytest.mark.engine


@pytest.fixture
def client() -> Iterator[APIClient]:
    docker_client = APIClient(f"unix://{get_docker_socket()}", version="auto", timeout=60)
    yield docker_client
    docker_client.close()


@pytest.fixture
async def engine_bench(engine_image: str) -> AsyncIterator[RuntimeHarness]:
    engine = DockerEngine(f"unix://{get_docker_socket()}")
    harness = RuntimeHarness(engine, engine_image)
    yield harness
    await harness.clean()
    engine.close()


@pytest.fixture
def registry(client: APIClient) -> Iterator[SmallRegistry]:
    server = SmallRegistry(_build_random_layer())
    yield server
    server.close()
    with suppress(Exception):
        client.remove_image(server.reference, force=True)


def _build_random_layer() -> bytes:
    """Build a layer with random content, so that the Docker Engine has to pull it."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        entry = tarfile.TarInfo("content")
        entry.size = 256 * 1024
        archive.addfile(entry, io.BytesIO(secrets.token_bytes(entry.size)))
    return buffer.getvalue()


async def test_container_config_matches_the_task(
    engine_bench: RuntimeHarness, client: APIClient, tmp_path: Path
) -> None:
    spec = TaskSpec(
        "etcd",
        engine_bench.image,
        entrypoint=("sh",),
        args=("-c", "cat /data/file"),
        env=(Variable("NAME", "a=b"),),
        mounts=(Mount(str(tmp_path), "/data", read_only=True, propagation=Propagation.SLAVE),),
        host_pid=True,
        limits=Limits(memory_bytes=64 * 1024**2, stop_seconds=33, log_bytes=1024**2, log_files=2),
    )
    name = engine_bench.name("etcd")
    inspected = client.inspect_container(await engine_bench.runtime.create(engine_bench.cluster, spec, name))
    config, host = inspected["Config"], inspected["HostConfig"]
    assert (config["Entrypoint"], config["Cmd"], config["User"]) == (["sh"], ["-c", "cat /data/file"], "0:0")
    assert "NAME=a=b" in config["Env"]
    assert config["StopTimeout"] == 33
    assert (host["NetworkMode"], host["PidMode"], host["Privileged"]) == ("host", "host", False)
    assert host["RestartPolicy"]["Name"] == "always"
    assert host["LogConfig"] == {"Type": "json-file", "Config": {"max-size": str(1024**2), "max-file": "2"}}
    assert host["Memory"] == 64 * 1024**2
    assert [(m["Source"], m["RW"], m["Propagation"]) for m in inspected["Mounts"]] == [(str(tmp_path), False, "rslave")]
    assert parse_container(inspected).hash == spec.hash


async def test_a_privileged_task_is_in_the_cgroup_namespace_of_the_host(
    engine_bench: RuntimeHarness, client: APIClient
) -> None:
    spec = TaskSpec("kubelet", engine_bench.image, entrypoint=("sh",), privileged=True)
    name = engine_bench.name("kubelet")
    inspected = client.inspect_container(await engine_bench.runtime.create(engine_bench.cluster, spec, name))
    assert (inspected["HostConfig"]["Privileged"], inspected["HostConfig"]["CgroupnsMode"]) == (True, "host")


async def test_writable_layer_is_separate_from_image_layers(engine_bench: RuntimeHarness) -> None:
    container_id = await engine_bench.run_container("kubelet")
    await engine_bench.runtime.run_inside(container_id, ("sh", "-c", "echo mine > /mine"), 10)
    layers = await engine_bench.runtime.layers(container_id)
    engine = await engine_bench.runtime.engine()
    assert (layers is None) == engine.containerd_store, "containerd's store does not tell where its layers are"
    if layers is not None:
        assert (Path(layers.written) / "mine").read_text() == "mine\n"
        assert any((Path(layer) / "bin/sh").exists() for layer in layers.image)


async def test_an_image_is_pulled(engine_bench: RuntimeHarness, registry: SmallRegistry) -> None:
    assert not await engine_bench.runtime.has_image(registry.reference)
    await engine_bench.runtime.pull(registry.reference)
    assert await engine_bench.runtime.has_image(registry.reference)


async def test_refused_pull_reports_the_reason(engine_bench: RuntimeHarness, registry: SmallRegistry) -> None:
    registry.blobs.clear()
    with pytest.raises(NoSuchImage, match=r"small:1: .+"):
        await engine_bench.runtime.pull(registry.reference)


async def test_pull_credentials_are_used_but_not_stored(engine_bench: RuntimeHarness, registry: SmallRegistry) -> None:
    registry.login = "robot:hunter2-of-the-test"
    with pytest.raises(NoSuchImage, match=registry.reference):
        await engine_bench.runtime.pull(registry.reference, Login("robot", "wrong"))
    await engine_bench.runtime.pull(registry.reference, Login("robot", "hunter2-of-the-test"))
    assert await engine_bench.runtime.has_image(registry.reference)
    with pytest.raises(NoSuchImage, match=registry.reference):
        await engine_bench.runtime.pull(registry.reference)


async def test_a_cancelled_pull_ends_its_thread(engine_bench: RuntimeHarness, registry: SmallRegistry) -> None:
    registry.gate.clear()
    pull = asyncio.create_task(engine_bench.runtime.pull(registry.reference))
    assert await asyncio.to_thread(registry.layer_requested.wait, 20)
    pull.cancel()
    with pytest.raises(asyncio.CancelledError):
        await pull
    await _assert_threads_exit("docker-pull")
    assert not await engine_bench.runtime.has_image(registry.reference)


async def test_fleet_image_is_pulled_by_digest_and_gets_its_upstream_name(
    engine_bench: RuntimeHarness, registry: SmallRegistry, client: APIClient
) -> None:
    name = engine_bench.image_name("fleet")
    fetcher = _make_fetcher(engine_bench, registry, name)
    try:
        await fetcher.ensure_image(name)
        inspected = client.inspect_image(name)  # type: ignore[no-untyped-call]
        assert inspected["Id"] in registry.ids
        assert inspected["RepoTags"] == [name]
        assert not [digest for digest in inspected["RepoDigests"] if registry.address in digest], (
            "it is known by its own name alone"
        )
    finally:
        await engine_bench.runtime.forget_image(name)


async def test_interrupted_pull_succeeds_on_retry(engine_bench: RuntimeHarness, registry: SmallRegistry) -> None:
    name = engine_bench.image_name("broken")
    fetcher = _make_fetcher(engine_bench, registry, name)
    registry.gate.clear()
    interrupted = asyncio.create_task(fetcher.ensure_image(name))
    assert await asyncio.to_thread(registry.layer_requested.wait, 20)
    interrupted.cancel()
    with pytest.raises(asyncio.CancelledError):
        await interrupted
    assert not await engine_bench.runtime.has_image(name)
    registry.gate.set()
    try:
        await fetcher.ensure_image(name)
        assert await engine_bench.runtime.image_id(name) in registry.ids
    finally:
        await engine_bench.runtime.forget_image(name)


async def test_a_corrupted_layer_is_refused_by_its_digest_and_nothing_is_kept(
    engine_bench: RuntimeHarness, registry: SmallRegistry, client: APIClient
) -> None:
    name = engine_bench.image_name("corrupted")
    fetcher = _make_fetcher(engine_bench, registry, name)
    registry.corrupt()
    with pytest.raises(NoSuchImage, match=registry.address):
        await fetcher.ensure_image(name)
    assert not await engine_bench.runtime.has_image(name)
    assert not [image for image in client.images() if image["Id"] in registry.ids]


def _make_fetcher(bench: RuntimeHarness, registry: SmallRegistry, reference: str) -> ImageFetcher:
    """Return an image fetcher for a node whose fleet has the small image under `reference`."""
    sources = ImageSourcesCache()
    image = images_pb2.FleetImage(reference=reference, digest=registry.digest, image_id=registry.image_id)
    sources.update_sources(images_pb2.ImageSources(registries=[registry.address], images=[image]))
    return ImageFetcher(runtime=bench.runtime, sources=sources)


async def test_hanging_exec_times_out(engine_bench: RuntimeHarness) -> None:
    container_id = await engine_bench.run_container("etcd")
    with pytest.raises(RuntimeFailure, match=r"`sleep` .* 0\.3 s"):
        await engine_bench.runtime.run_inside(container_id, ("sleep", "60"), 0.3)
    await _assert_threads_exit("docker-exec")


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
async def test_events_end_on_engine_outage_and_calls_work_after_recovery(
    engine_bench: RuntimeHarness, doorway: DockerSocketProxy
) -> None:
    engine = DockerEngine(f"unix://{doorway.path}")
    before = await engine.engine()
    events, received = engine.events(), list[RuntimeEvent]()
    container_id = await engine_bench.create_container("etcd")
    received.append(await anext(events))
    assert (received[0].action, received[0].container_id) == ("create", container_id)
    await doorway.shut()
    async with asyncio.timeout(20):
        received += [event async for event in events]
    with pytest.raises(EngineUnavailable, match="systemctl start docker"):
        await engine.containers()
    await doorway.open()
    assert await engine.engine() == before
    engine.close()
    # The `docker` package leaves a lost connection's socket to the garbage collector, which warns.
    gc.collect()


async def test_missing_socket_raises_engine_away(tmp_path: Path) -> None:
    engine = DockerEngine(f"unix://{tmp_path}/none.sock")
    with pytest.raises(EngineUnavailable, match="No such file or directory"):
        await engine.engine()
    with pytest.raises(EngineUnavailable):
        await engine.pull(f"127.0.0.1:1/none:{secrets.token_hex(4)}")
    assert [event async for event in engine.events()] == []
    engine.close()


async def test_closing_the_event_stream_ends_its_thread(engine_bench: RuntimeHarness) -> None:
    events = engine_bench.runtime.events()
    await engine_bench.create_container("etcd")
    await _next_event(events)
    reading = asyncio.create_task(_next_event(events))
    await engine_bench.list_own_containers()
    reading.cancel()
    with suppress(asyncio.CancelledError):
        await reading
    await _assert_threads_exit("docker-events")


async def _next_event(events: AsyncIterator[RuntimeEvent]) -> RuntimeEvent:
    return await anext(events)


async def _assert_threads_exit(name: str) -> None:
    """Assert that the threads with this name exit, now that their sockets are closed."""
    threads = [thread for thread in threading.enumerate() if thread.name == name]
    for thread in threads:
        await asyncio.to_thread(thread.join, 20)
        assert not thread.is_alive()
