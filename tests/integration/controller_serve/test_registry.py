"""The controller's registry: the real CNCF Distribution binary, serving Fairlead's image store."""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from fairlead.api.v1 import images_pb2, images_pb2_grpc, nodes_pb2, nodes_pb2_grpc
from fairlead_cli.connection.client import connect
from fairlead_cli.images.archive import Blob
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_cli.images.upload import ImageUpload, UploadResult, upload_images
from fairlead_cli.local_state import contexts
from fairlead_controller.api.dependencies import get_agent_image
from fairlead_controller.images.manifests import OCI_MANIFEST_TYPE
from fairlead_testing.certificates import FleetCa
from fairlead_testing.controller.fake_agent import enroll
from fairlead_testing.controller.process import ControllerProcess, has_exited, list_child_pids, wait_until
from fairlead_testing.images.fleet_images import SmallImage, build_small_image, compute_digest
from fairlead_testing.images.registry_binary import extract_registry_binary, open_tls_context, send_https_request
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.security.channels import Credentials
from fairlead_wire.security.identity import Role, generate_key

pytestmark = pytest.mark.engine  # the registry program comes from its image

LARGE_LAYER_BYTES = 128 * 1024 * 1024
REPOSITORY = "registry.k8s.io/etcd"
AGENT_IMAGE = f"docker.io/{get_agent_image()}"


@pytest.fixture
def controller(tmp_path: Path) -> Iterator[ControllerProcess]:
    process = ControllerProcess(tmp_path, ("--registry", str(extract_registry_binary())))
    yield process
    process.close()


@pytest.fixture
def running(controller: ControllerProcess) -> ControllerProcess:
    controller.start()
    assert controller.wait_for_log("registry is ready")["at"] == controller.registry
    return controller


@pytest.fixture
async def client(running: ControllerProcess, tmp_path: Path) -> AsyncIterator[ssl.SSLContext]:
    """The TLS context of an enrolled node."""
    async with running.channel() as channel:
        tokens: Any = nodes_pb2_grpc.TokenServiceStub(channel)
        token = await tokens.CreateToken(nodes_pb2.CreateTokenRequest(), timeout=20)
    _, credentials, _ = await enroll(f"{running.host}:{running.enroll_port}", token.secret, Facts("n1"), generate_key())
    with open_tls_context(tmp_path / "client", credentials) as context:
        yield context


async def push_image(controller: ControllerProcess, image: SmallImage, name: str = f"{REPOSITORY}:1") -> None:
    async with controller.channel() as channel:
        stub: Any = images_pb2_grpc.ImageServiceStub(channel)
        for digest, content in image.blobs.items():
            await upload_blob(stub, digest, content)
        request = images_pb2.PutFleetImageRequest(reference=name, manifest=image.manifest)
        await stub.PutFleetImage(request, timeout=20)


async def upload_blob(stub: Any, digest: str, content: bytes, partial_bytes: int | None = None) -> Any:
    """Upload a blob and return the call. With `partial_bytes`, send only that many bytes and leave the call open."""
    call = stub.UploadBlob(timeout=60)
    head = images_pb2.BlobHead(digest=digest, size_bytes=len(content))
    await call.write(images_pb2.UploadBlobRequest(head=head))
    await call.write(images_pb2.UploadBlobRequest(data=content[:partial_bytes]))
    if partial_bytes is None:
        await call.done_writing()
        await call
    return call


async def list_images(controller: ControllerProcess) -> images_pb2.ListFleetImagesResponse:
    async with controller.channel() as channel:
        stub: Any = images_pb2_grpc.ImageServiceStub(channel)
        response: images_pb2.ListFleetImagesResponse = await stub.ListFleetImages(
            images_pb2.ListFleetImagesRequest(), timeout=20
        )
        return response


async def test_registry_serves_uploaded_images_immediately_and_is_read_only(
    running: ControllerProcess, client: ssl.SSLContext
) -> None:
    image = build_small_image(b"one" * 1000)
    address, base = running.registry, f"/v2/{REPOSITORY}"
    assert (
        send_https_request(address, client, "GET", f"{base}/manifests/{image.digest}", accept=OCI_MANIFEST_TYPE)[0]
        == 404
    )
    await push_image(running, image)
    assert send_https_request(address, client, "GET", f"{base}/manifests/{image.digest}", accept=OCI_MANIFEST_TYPE) == (
        200,
        image.manifest,
    )
    assert send_https_request(address, client, "GET", f"{base}/manifests/1", accept=OCI_MANIFEST_TYPE) == (
        200,
        image.manifest,
    )
    for digest, content in image.blobs.items():
        assert send_https_request(address, client, "GET", f"{base}/blobs/{digest}") == (200, content)
    assert json.loads(send_https_request(address, client, "GET", f"{base}/tags/list")[1])["tags"] == [
        "1",
        add_build_tag("1", [image.image_id]),
    ]
    assert (await list_images(running)).registry == address
    for method, path in (
        ("PUT", f"/manifests/{image.digest}"),
        ("PUT", "/manifests/2"),
        ("POST", "/blobs/uploads/"),
        ("DELETE", f"/manifests/{image.digest}"),
    ):
        assert send_https_request(address, client, method, base + path, body=image.manifest)[0] in (404, 405), (
            method,
            path,
        )
    assert send_https_request(address, client, "GET", f"{base}/manifests/1", accept=OCI_MANIFEST_TYPE) == (
        200,
        image.manifest,
    )


async def test_anonymous_client_can_pull_only_the_agent_image_by_digest(
    running: ControllerProcess, tmp_path: Path
) -> None:
    agent, other = build_small_image(b"agent"), build_small_image(b"other")
    await push_image(running, agent, AGENT_IMAGE)
    await push_image(running, other)
    admin, address, base = running.credentials(), running.registry, "/v2/docker.io/fairlead/agent"
    private_blob = list(other.blobs)[-1]
    with open_tls_context(tmp_path / "none", Credentials(admin.fleet_id, admin.authority)) as context:
        assert send_https_request(address, context, "GET", "/v2/")[0] == 200
        assert send_https_request(
            address, context, "GET", f"{base}/manifests/{agent.digest}", accept=OCI_MANIFEST_TYPE
        ) == (
            200,
            agent.manifest,
        )
        for digest, content in agent.blobs.items():
            assert send_https_request(address, context, "GET", f"{base}/blobs/{digest}") == (200, content)
        for method, path in (
            ("GET", "/v2/_catalog"),
            ("GET", f"{base}/tags/list"),
            ("GET", f"{base}/manifests/{AGENT_IMAGE.rpartition(':')[2]}"),
            ("GET", f"/v2/{REPOSITORY}/manifests/{other.digest}"),
            ("GET", f"/v2/{REPOSITORY}/blobs/{private_blob}"),
            ("GET", f"{base}/blobs/{agent.digest}?from={REPOSITORY}"),
            ("POST", f"{base}/blobs/uploads/?mount={private_blob}&from={REPOSITORY}"),
            ("PUT", f"{base}/manifests/{agent.digest}"),
            ("DELETE", f"{base}/manifests/{agent.digest}"),
        ):
            assert send_https_request(address, context, method, path, body=b"")[0] in (401, 404, 405), (method, path)
        assert send_https_request(address, context, "GET", f"{base}/blobs/{private_blob}")[0] == 404, (
            "it belongs to another image"
        )
    stranger = FleetCa(time.time()).issue_user("anna", Role.ADMIN)
    forged = Credentials(admin.fleet_id, admin.authority, stranger.chain, stranger.key)
    with open_tls_context(tmp_path / "forged", forged) as context, pytest.raises(OSError):
        send_https_request(address, context, "GET", "/v2/")


async def test_join_command_pulls_the_agent_from_the_fleet_registry(running: ControllerProcess) -> None:
    async with running.channel() as channel:
        tokens: Any = nodes_pb2_grpc.TokenServiceStub(channel)
        before = await tokens.CreateToken(nodes_pb2.CreateTokenRequest(), timeout=20)
        assert (before.image_source, "`fairlead images bundle import FILE`" in before.image_advice) == ("", True)
        agent = build_small_image(b"agent")
        await push_image(running, agent, AGENT_IMAGE)
        after = await tokens.CreateToken(nodes_pb2.CreateTokenRequest(), timeout=20)
    assert after.image_source == f"{running.registry}/docker.io/fairlead/agent@{agent.digest}"
    repository, _, digest = after.image_source.partition("@")
    assert all(part in after.command for part in (f"m={digest} ", f"docker pull {repository}@$m "))
    assert not after.image_advice


def test_registry_key_and_config_exist_only_in_memory(running: ControllerProcess) -> None:
    [child] = list_child_pids(running.pid)
    process = Path(f"/proc/{child}")
    arguments = process.joinpath("cmdline").read_bytes().split(b"\0")
    assert arguments[:2] == [b"registry", b"serve"]
    environment = process.joinpath("environ").read_bytes().split(b"\0")
    assert [entry.partition(b"@")[0] for entry in environment if not entry.startswith(b"LC_")] == [
        b"OTEL_TRACES_EXPORTER=none",
        b"FAIRLEAD_NODES_SOCKET=",
        b"FAIRLEAD_OPEN_REPOSITORY=docker.io/fairlead/agent",
        b"",
    ]
    open_files = {str(path.readlink()) for path in process.joinpath("fd").iterdir()}
    assert {"/memfd:key (deleted)", "/memfd:configuration (deleted)"} <= open_files
    assert not [path for path in running.data.rglob("*") if path.is_file() and b"PRIVATE KEY" in path.read_bytes()]


@pytest.mark.parametrize("end", [signal.SIGTERM, signal.SIGKILL])
def test_registry_exits_when_the_controller_stops_or_is_killed(running: ControllerProcess, end: signal.Signals) -> None:
    [child] = list_child_pids(running.pid)
    os.kill(running.pid, end)
    wait_until(lambda: has_exited(child))
    assert running.process is not None
    assert running.process.wait(10) == (0 if end is signal.SIGTERM else -signal.SIGKILL)


async def test_registry_is_restarted_after_it_exits(running: ControllerProcess, client: ssl.SSLContext) -> None:
    [child] = list_child_pids(running.pid)
    os.kill(child, signal.SIGKILL)
    assert "exit code -9" in running.wait_for_log("background task failed, restarting")["error"]
    running.wait_for_log("registry is ready")
    assert send_https_request(running.registry, client, "GET", "/v2/")[0] == 200
    assert (await list_images(running)).registry == running.registry


async def test_controller_killed_during_upload_leaves_no_partial_blob(running: ControllerProcess) -> None:
    image, content = build_small_image(b"one"), bytes(500_000)
    await push_image(running, image)
    async with running.channel() as channel:
        call = await upload_blob(images_pb2_grpc.ImageServiceStub(channel), compute_digest(content), content, 200_000)
        incoming = running.data / "registry" / "incoming"
        await asyncio.to_thread(wait_until, lambda: any(incoming.iterdir()))
        running.kill()
        call.cancel()
    assert any(incoming.iterdir())
    running.start()
    running.wait_for_log("registry is ready")
    assert not incoming.exists()
    response = await list_images(running)
    assert [stored.digest for stored in response.images] == [image.digest]
    async with running.channel() as channel:
        stub: Any = images_pb2_grpc.ImageServiceStub(channel)
        request = images_pb2.FindMissingBlobsRequest(digests=[compute_digest(content)])
        assert list((await stub.FindMissingBlobs(request, timeout=20)).digests) == [compute_digest(content)]


def read_rss_bytes(pid: int) -> int:
    """Return the resident memory of a process in bytes."""
    [line] = [line for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith("VmRSS")]
    return int(line.split()[1]) * 1024


def build_large_image(directory: Path) -> ImageUpload:
    """Build an image with one large layer of zeros."""
    layer = directory / "layer"
    with layer.open("wb") as file:
        file.truncate(LARGE_LAYER_BYTES)
    with layer.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    small = build_small_image(b"one")
    config, content = next(iter(small.blobs.items()))
    (directory / "config").write_bytes(content)
    blobs = (
        Blob(config.removeprefix("sha256:"), directory / "config", len(content)),
        Blob(digest, layer, LARGE_LAYER_BYTES),
    )
    manifest = json.loads(small.manifest)
    manifest["layers"] = [{**manifest["layers"][0], "digest": f"sha256:{digest}", "size": LARGE_LAYER_BYTES}]
    return ImageUpload("large", json.dumps(manifest).encode(), blobs)


async def upload_with_cli_client(controller: ControllerProcess, image: ImageUpload) -> UploadResult:
    async with connect(contexts.load(controller.directory / "admin.json")) as client:
        return await upload_images(client, [image], StepReporter("push", ignore_progress, time.monotonic))


async def test_large_blob_is_uploaded_with_bounded_memory(running: ControllerProcess, tmp_path: Path) -> None:
    image = build_large_image(tmp_path)
    await push_image(running, build_small_image(b"one"))
    before = read_rss_bytes(running.pid)
    result = await upload_with_cli_client(running, image)
    assert (result.blobs, result.size) == (1, LARGE_LAYER_BYTES)
    assert read_rss_bytes(running.pid) - before < LARGE_LAYER_BYTES / 4


async def test_upload_resumes_after_a_controller_restart(running: ControllerProcess, tmp_path: Path) -> None:
    sending = asyncio.create_task(upload_with_cli_client(running, build_large_image(tmp_path)))
    incoming = running.data / "registry" / "incoming"
    await asyncio.to_thread(wait_until, lambda: any(path.stat().st_blocks for path in incoming.glob("*")))
    await asyncio.to_thread(running.kill)
    running.start()
    result = await sending
    assert [image.reference for image in result.images] == ["docker.io/library/large:latest"]
    assert [image.reference for image in (await list_images(running)).images] == ["docker.io/library/large:latest"]
    assert not any(incoming.iterdir())


def test_registry_port_conflict_is_logged_and_controller_keeps_running(controller: ControllerProcess) -> None:
    with socket.create_server(("127.0.0.1", controller.registry_port)):
        controller.start()
        controller.wait_for_log("serving")
        assert "address already in use" in controller.wait_for_log("registry")["said"]
        controller.wait_for_log("background task failed, restarting")
    controller.wait_for_log("registry is ready")
    assert controller.stop() == 0


@pytest.fixture
def without(tmp_path: Path) -> Iterator[ControllerProcess]:
    """A controller on a machine without the registry binary."""
    process = ControllerProcess(tmp_path, environment={**os.environ, "PATH": str(tmp_path)})
    process.start()
    yield process
    process.close()


async def test_controller_without_registry_binary_warns_and_stores_images(
    without: ControllerProcess,
) -> None:
    assert (
        "--registry"
        in without.wait_for_log("registry program not found, nodes cannot pull images from this controller")[
            "next_step"
        ]
    )
    await push_image(without, build_small_image(b"one"))
    response = await list_images(without)
    assert (len(response.images), response.registry) == (1, "")


def test_missing_registry_binary_is_rejected_at_startup(tmp_path: Path) -> None:
    """The test uses a subprocess because `serve` configures logging permanently."""
    program = "import sys; from fairlead_controller.app import run; sys.exit(run())"
    arguments = ["serve", "--data", str(tmp_path), "--registry", str(tmp_path / "none")]
    result = subprocess.run([sys.executable, "-c", program, *arguments], capture_output=True, timeout=60, check=False)
    assert result.returncode == 1
    assert f"{tmp_path / 'none'} not found".encode() in result.stderr
