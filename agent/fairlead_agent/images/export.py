"""Sends the blobs of the node's images to a controller whose registry has lost them.

The fleet's layers are uncompressed, so `docker save` reproduces them exactly with either of Docker's image stores. The
seed has each blob in a file. So does the containerd that runs pods, except for layers that it had already unpacked.
The controller verifies every blob, so the agent hashes nothing. If blobs of an image are missing on a node, the image
stays lost until another node or a user provides them.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from fairlead.agent.v1.images_pb2 import FleetImage, ImageExportFrame, ImageExportRequest
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.images.seed_storage import SeedStorage
from fairlead_agent.images.tar_stream import CHUNK_BYTES, IDLE_TIMEOUT_SECONDS, TarStream
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_agent.runtime.user_port import EngineRequest, UserEngine
from fairlead_wire.images.references import get_repository, normalize_reference
from fairlead_wire.images.saved_archives import OMISSION_CAUSE
from fairlead_wire.protocol.pod_runtimes import CONTAINERD_ROOT

CONTAINERD_BLOBS = f"{CONTAINERD_ROOT}/io.containerd.content.v1.content/blobs/sha256"
_DIGEST = re.compile("sha256:([0-9a-f]{64})")
_FILE_WITH_DIGEST = re.compile(r"(?:blobs/sha256/)?([0-9a-f]{64})(?:\.json)?")
_log = logging.getLogger(__name__)


class Frames(Protocol):
    """The agent's end of a relay."""

    async def read(self) -> bytes: ...

    async def write(self, frame: bytes) -> None: ...


async def _find_no_seed() -> None:
    return None


@dataclass(frozen=True)
class ImageExporter:
    """Serves one export per relay. Implements `relay_frames.FrameHandler`.

    `is_allowed` is whether the node policy permits the fleet's registries. `refusal` returns why the policy forbids an
    image, or "".
    """

    docker: UserEngine
    paths: HostPaths
    is_allowed: bool
    refusal: Callable[[str], str]
    find_seed: Callable[[], Awaitable[SeedStorage | None]] = _find_no_seed

    async def __call__(self, relay: Frames) -> None:
        request = bytearray()
        while part := await relay.read():
            request += part
        try:
            if self.is_allowed:
                await self._export(relay, ImageExportRequest.FromString(bytes(request)))
        except (HostFailure, RuntimeFailure, OSError) as failure:
            await _send(relay, error=str(failure) or "Docker timed out")
        else:
            await _send(relay, done=True)

    async def _export(self, relay: Frames, request: ImageExportRequest) -> None:
        listing = await self.docker.send(EngineRequest("GET", "/images/json"))
        seed = await self.find_seed()
        names: set[str] = set()
        for image in request.images:
            name = self._find_docker_name(image, listing)
            if name:
                names.add(name)
            if name or self._find_file(image.image_id, seed):
                await _send(relay, found=image.digest)
        remaining = {}
        for blob in request.blobs:
            if path := self._find_file(blob.digest, seed):
                await _send_file(relay, path.stat().st_size, _read_chunks(path))
            else:
                remaining[blob.digest] = blob.size
        if names and remaining:
            await self._export_from_docker(relay, sorted(names), remaining)

    def _find_docker_name(self, image: FleetImage, listing: Sequence[Mapping[str, Any]]) -> str:
        """Return Docker's name for an image, or "". The node owner's own images are never exported."""
        repository = get_repository(image.reference)
        for entry in listing:
            has_same_id = entry["Id"] in (image.image_id, image.digest)
            for name in (*(entry.get("RepoTags") or ()), *(entry.get("RepoDigests") or ())):
                # Pods pull "HOST:PORT/REFERENCE". With several platforms, Docker's ID can be the digest of an index.
                pulled = name.partition("/")[2]
                is_from_fleet = pulled.startswith((f"{repository}:", f"{repository}@"))
                if is_from_fleet and (has_same_id or pulled == normalize_reference(image.reference)):
                    return str(name)
                if has_same_id and not self.refusal(name):
                    return str(name)
        return ""

    def _find_file(self, digest: str, seed: SeedStorage | None) -> Path | None:
        """Return a blob's file in the seed or in containerd, or None."""
        match = _DIGEST.fullmatch(digest)
        if match is None:
            return None
        paths = [seed.layout.get_blob_path(digest)] if seed else []
        paths.append(self.paths.resolve(f"{CONTAINERD_BLOBS}/{match[1]}"))
        return next(filter(Path.is_file, paths), None)

    async def _export_from_docker(self, relay: Frames, names: Sequence[str], blobs: Mapping[str, int]) -> None:
        request = EngineRequest("GET", "/images/get", {"names": names}, seconds=IDLE_TIMEOUT_SECONDS)
        unsent_sizes = set(blobs.values())  # before Docker 25, only a layer's size identifies it
        async with await self.docker.open(request) as stream:
            archive = TarStream(stream)
            while member := await archive.find_next_file():
                if _is_requested(member.name, member.size, blobs):
                    await _send_file(relay, member.size, archive.read_content())
                    unsent_sizes.discard(member.size)
        if unsent_sizes:
            _log.warning(
                "Docker omitted layers from its export of %s. %s Unless another node has them, run `fairlead status` "
                "for the command that imports the lost images.",
                ", ".join(names),
                OMISSION_CAUSE,
            )


def _is_requested(file_name: str, size: int, blobs: Mapping[str, int]) -> bool:
    """Return whether a file of `docker save` can be a wanted blob. Before Docker 25, only a layer's size shows that."""
    if match := _FILE_WITH_DIGEST.fullmatch(file_name):
        return f"sha256:{match[1]}" in blobs
    return file_name.endswith("/layer.tar") and size in blobs.values()


async def _read_chunks(path: Path) -> AsyncIterator[bytes]:
    with await asyncio.to_thread(path.open, "rb") as file:
        while chunk := await asyncio.to_thread(file.read, CHUNK_BYTES):
            yield chunk


async def _send_file(relay: Frames, size: int, chunks: AsyncIterator[bytes]) -> None:
    await _send(relay, file_size=size)
    async for chunk in chunks:
        await _send(relay, data=chunk)


async def _send(relay: Frames, **fields: Any) -> None:
    await relay.write(ImageExportFrame(**fields).SerializeToString())
