"""The fleet's registry as nodes use it: the Docker CLI on a real Engine, with the fleet's certificates in certs.d."""

from __future__ import annotations

import asyncio
import io
import json
import secrets
import shutil
import subprocess
import tarfile
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from ipaddress import IPv4Network
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from fairlead_agent.runtime.docker_engine import DockerEngine
from fairlead_controller.images.registry_process import RegistryProcess, RegistryProcessConfig
from fairlead_controller.pki.fleet_ca import issue_registry_certificate
from fairlead_testing.certificates import FleetCa
from fairlead_testing.images.engine_image import build_rootfs, get_docker_socket
from fairlead_testing.images.fleet_images import (
    SmallImage,
    build_small_image,
    compute_digest,
    create_image_store,
    upload_image,
)
from fairlead_testing.images.registry_binary import extract_registry_binary
from fairlead_testing.ports import reserve_port
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.security.channels import Credentials
from fairlead_wire.security.identity import encode_key_pem, generate_key

pytestmark = pytest.mark.engine

NAME = "docker.io/fairlead/img-contract"
DOCKER_CERTS_DIRECTORY = Path("/etc/docker/certs.d")
TIMEOUT_SECONDS = 60


class RegistryHarness:
    """The address, CA, image store and process configuration of a registry for one test."""

    def __init__(self, directory: Path) -> None:
        self.ca = FleetCa(time.time())
        self.host, self.port = get_bridge_address(), reserve_port()
        self.address = f"{self.host}:{self.port}"
        self.images = create_image_store(self.ca.clock, directory / "registry")
        self.registry = RegistryProcessConfig(
            extract_registry_binary(),
            self.images.directory,
            self.host,
            self.port,
            self.address,
            self._issue_credentials,
            AsyncMock(side_effect="id-n1".__eq__),
        )

    def _issue_credentials(self) -> Credentials:
        key = generate_key()
        stamp, ca = self.ca.stamp(), self.ca
        chain = issue_registry_certificate(ca.record, ca.fleet_id, self.host, key.public_key(), stamp)
        return Credentials(self.ca.fleet_id, self.ca.record.certificate, chain, encode_key_pem(key))


def get_bridge_address() -> str:
    """Return this machine's address in Docker's bridge network. Docker would trust 127.0.0.0/8 without TLS.

    It is the first address of the network. Docker also reports it as "Gateway", but only after its first restart.
    """
    arguments = ["docker", "network", "inspect", "--format", "{{(index .IPAM.Config 0).Subnet}}", "bridge"]
    subnet = subprocess.run(
        arguments, check=True, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
    ).stdout.strip()
    return str(next(IPv4Network(subnet).hosts()))


@pytest.fixture
def served(tmp_path: Path) -> Iterator[RegistryHarness]:
    harness = RegistryHarness(tmp_path)
    yield harness
    shutil.rmtree(DOCKER_CERTS_DIRECTORY / harness.address, ignore_errors=True)


def install_certificates(harness: RegistryHarness, with_key: bool = True) -> None:
    """Write the fleet's certificates to Docker's `certs.d`, as an agent does."""
    directory = DOCKER_CERTS_DIRECTORY / harness.address
    directory.mkdir(parents=True)
    credentials = harness.ca.node("id-n1")
    (directory / "ca.crt").write_bytes(credentials.authority)
    if with_key:
        (directory / "client.cert").write_bytes(credentials.chain)
        (directory / "client.key").write_bytes(credentials.key)


async def run_docker(*arguments: str) -> subprocess.CompletedProcess[str]:
    return await asyncio.to_thread(
        subprocess.run, ["docker", *arguments], capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
    )


def build_image(*layers: bytes) -> SmallImage:
    """Build an image from tar layers, lowest layer first."""
    rootfs = {"type": "layers", "diff_ids": [compute_digest(layer) for layer in layers]}
    settings = {"Cmd": ["/bin/sh"], "Labels": {"made": secrets.token_hex(4)}}
    config = json.dumps({"architecture": "amd64", "os": "linux", "config": settings, "rootfs": rootfs}).encode()
    descriptors = [
        {"mediaType": f"application/vnd.oci.image.{kind}", "digest": compute_digest(content), "size": len(content)}
        for kind, content in (("config.v1+json", config), *(("layer.v1.tar", layer) for layer in layers))
    ]
    manifest = {
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": descriptors[0],
        "layers": descriptors[1:],
    }
    return SmallImage(json.dumps(manifest).encode(), {compute_digest(blob): blob for blob in (config, *layers)})


def build_random_layer() -> bytes:
    """Build a layer with random content, which no Docker Engine has yet."""
    content, out = secrets.token_bytes(64 * 1024), io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as archive:
        entry = tarfile.TarInfo(secrets.token_hex(4))
        entry.size = len(content)
        archive.addfile(entry, io.BytesIO(content))
    return out.getvalue()


@asynccontextmanager
async def run_registry(harness: RegistryHarness) -> AsyncIterator[None]:
    ready = asyncio.Event()
    process = RegistryProcess(harness.registry, lambda address: ready.set() if address else None)
    running = asyncio.create_task(process.run())
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await ready.wait()
        yield
    finally:
        running.cancel()
        await asyncio.wait([running])
        await harness.images.close()


async def test_docker_pull_by_digest_requires_the_fleet_certificates(served: RegistryHarness) -> None:
    image = build_image(build_rootfs())
    await upload_image(served.images, f"{NAME}:1", image)
    reference = f"{served.address}/{NAME}@{image.digest}"
    async with run_registry(served):
        install_certificates(served, with_key=False)
        refused = await run_docker("pull", reference)
        assert refused.returncode == 1
        assert "certificate required" in refused.stderr or "bad certificate" in refused.stderr, refused.stderr
        shutil.rmtree(DOCKER_CERTS_DIRECTORY / served.address)
        install_certificates(served)
        pulled = await run_docker("pull", reference)
        assert pulled.returncode == 0, pulled.stderr
        inspected = json.loads((await run_docker("image", "inspect", reference)).stdout)
        assert inspected[0]["Id"] in (next(iter(image.blobs)), image.digest)
        assert inspected[0]["RepoDigests"] == [reference]
        await run_docker("tag", reference, f"{served.address}/{NAME}:2")
        pushed = await run_docker("push", f"{served.address}/{NAME}:2")
        assert pushed.returncode == 1
        assert "unsupported" in pushed.stderr.lower() or "not allowed" in pushed.stderr.lower(), pushed.stderr
        await run_docker("image", "rm", "--force", f"{served.address}/{NAME}:2", reference)
    assert list(served.images.all()) == [f"{NAME}:1"]


async def test_second_release_downloads_only_changed_layers(served: RegistryHarness) -> None:
    base, first, second = build_random_layer(), build_random_layer(), build_random_layer()
    releases = build_image(base, first), build_image(base, second)
    for number, release in enumerate(releases):
        await upload_image(served.images, f"{NAME}:{number}", release)
    names = [f"{served.address}/{NAME}@{release.digest}" for release in releases]
    async with run_registry(served):
        install_certificates(served)
        outputs = [(await run_docker("pull", name)).stdout for name in names]
        await run_docker("image", "rm", "--force", *names)
    statuses = [[line.partition(": ")[2] for line in text.splitlines() if ": " in line] for text in outputs]
    assert statuses[0].count("Pull complete") == 2
    assert (statuses[1].count("Already exists"), statuses[1].count("Pull complete")) == (1, 1)


async def test_docker_pull_by_tag_selects_the_platform(served: RegistryHarness) -> None:
    images = {
        architecture: build_small_image(secrets.token_bytes(16), architecture=architecture)
        for architecture in ("amd64", "arm64")
    }
    for image in images.values():
        await upload_image(served.images, f"{NAME}:1", image)
    combined = add_build_tag(f"{NAME}:1", [image.image_id for image in images.values()])
    engine = DockerEngine(f"unix://{get_docker_socket()}")
    async with run_registry(served):
        install_certificates(served)
        for architecture, name in (("amd64", f"{NAME}:1"), ("arm64", f"{NAME}:1"), ("arm64", combined)):
            reference = f"{served.address}/{name}"
            pulled = await run_docker("pull", "--platform", f"linux/{architecture}", reference)
            assert pulled.returncode == 0, pulled.stderr
            platform = await engine.image_platform(reference)
            await run_docker("image", "rm", "--force", reference)
            assert platform == f"linux/{architecture}"
    engine.close()
