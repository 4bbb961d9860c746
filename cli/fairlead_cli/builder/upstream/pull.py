"""Pulls an upstream image from its registry and writes it as an archive in the same format as a built image.

Docker is not involved. With the containerd image store before 29.9, `docker pull` skips the layers that are already
unpacked, and `docker save` then cannot return the image. Each download is verified against the digest and size in the
document that refers to it, starting from the pinned digest.
"""

from __future__ import annotations

import getpass
import gzip
import hashlib
import json
import socket
import zlib
from collections.abc import Iterator, Sequence

from fairlead_cli.builder.bounded_download import DownloadFailed
from fairlead_cli.builder.job import BuildJob
from fairlead_cli.builder.provenance import Provenance, Source
from fairlead_cli.builder.retries import may_be_temporary, retry_transfer
from fairlead_cli.builder.upstream.docker_settings import DaemonSettings, format_login_command
from fairlead_cli.builder.upstream.download import MAX_FILE_BYTES, MEGABYTE
from fairlead_cli.builder.upstream.locations import REGISTRY_MIRROR_VARIABLE, UpstreamLocations
from fairlead_cli.builder.upstream.manifests import MEDIA_TYPES, Descriptor, parse_manifest
from fairlead_cli.builder.upstream.registry import RegistryClient
from fairlead_cli.builder.upstream.routes import Repository, list_repositories
from fairlead_cli.images import archive
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.progress import StepReporter
from fairlead_wire.images.references import normalize_reference

MAX_DOCUMENT_BYTES = 4 << 20  # the limit of the OCI distribution specification for manifests
MAX_UNPACKED_LAYER_BYTES = 4 * MAX_FILE_BYTES


def pull_image(job: BuildJob, pinned_digest: str, locations: UpstreamLocations, daemon: DaemonSettings) -> Provenance:
    """Write the archive of a recipe's upstream image, which is pulled by `pinned_digest` unless that is empty.

    Raises ImageError if no registry returns the image for the job's architecture.
    """
    pull = _Pull(job, pinned_digest, daemon)
    repositories = list_repositories(pull.reference, locations, daemon.hub_mirrors)
    digest, image = retry_transfer(
        lambda: pull.fetch_from_first(repositories),
        job.step,
        lambda message: any(map(may_be_temporary, message.splitlines())),
    )
    job.step.update("writing the archive")
    archive.write_archive([image], job.out)
    return Provenance("pulled", (Source(pull.reference, digest),))


def fetch_index_digest(reference: str, locations: UpstreamLocations, step: StepReporter) -> str:
    """Return the digest of the multi-platform index that a tag names. Raises ImageError."""
    [repository] = list_repositories(reference, locations, ())
    path = f"manifests/{reference.rpartition(':')[2]}"

    def fetch() -> str:
        try:
            client = RegistryClient(repository, DaemonSettings())
            content = b"".join(client.read(path, MAX_DOCUMENT_BYTES, ", ".join(MEDIA_TYPES)))
            if not parse_manifest(content).manifests:
                raise DownloadFailed("the response is not a multi-platform index")
        except DownloadFailed as error:
            raise ImageError(f"Cannot look up the digest at {repository.host}: {error}.", "Try again.") from error
        return f"sha256:{hashlib.sha256(content).hexdigest()}"

    return retry_transfer(fetch, step)


class _Pull:
    """The download of one image. It keeps the complete layers for the next attempt or registry."""

    def __init__(self, job: BuildJob, pinned_digest: str, daemon: DaemonSettings) -> None:
        self.reference = normalize_reference(job.recipe.images[0])
        self._job = job
        self._pinned_digest = pinned_digest
        self._daemon = daemon
        self._layers: dict[str, archive.Blob] = {}  # uncompressed, by the digest in the registry

    def fetch_from_first(self, repositories: Sequence[Repository]) -> tuple[str, archive.Image]:
        """Return the digest and image from the first repository that works. An error has a line for each repository."""
        failures = []
        for repository in repositories:
            self._job.step.update(f"pulling from {repository.host}")
            try:
                return self._fetch_image(RegistryClient(repository, self._daemon))
            except DownloadFailed as error:
                failures.append(f"Cannot pull {self.reference} from {repository.host}: {error}.")
        raise ImageError("\n".join(failures), _format_advice(repositories[-1]))

    def _fetch_image(self, client: RegistryClient) -> tuple[str, archive.Image]:
        version = self._pinned_digest or self.reference.rpartition(":")[2]
        content = b"".join(client.read(f"manifests/{version}", MAX_DOCUMENT_BYTES, ", ".join(MEDIA_TYPES)))
        digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
        _check_digest(self._pinned_digest or digest, digest)
        manifest = parse_manifest(content)
        if manifest.manifests:
            entry = manifest.select_platform(self._job.architecture)
            manifest = parse_manifest(b"".join(_read_verified(client, "manifests", entry, MAX_DOCUMENT_BYTES)))
        if manifest.config is None:
            raise DownloadFailed("the response is not an image manifest")
        config = b"".join(_read_verified(client, "blobs", manifest.config, MAX_DOCUMENT_BYTES))
        diff_ids = _read_diff_ids(config, self._job.architecture)
        layers = self._fetch_layers(client, manifest.layers)
        if [f"sha256:{layer.digest}" for layer in layers] != diff_ids:
            raise DownloadFailed("checksum mismatch after unpacking: only gzip and uncompressed layers are supported")
        return digest, archive.Image(archive.add_blob(self._job.scratch, config), layers, self._job.recipe.images)

    def _fetch_layers(self, client: RegistryClient, descriptors: Sequence[Descriptor]) -> tuple[archive.Blob, ...]:
        sizes = {descriptor.digest: descriptor.size for descriptor in descriptors}
        total = sum(sizes.values()) // MEGABYTE
        for descriptor in descriptors:
            if descriptor.digest in self._layers:
                continue
            received = sum(size for digest, size in sizes.items() if digest in self._layers)
            with (self._job.scratch / "download").open("wb") as file:
                for chunk in _read_verified(client, "blobs", descriptor, MAX_FILE_BYTES):
                    file.write(chunk)
                    self._job.step.update("pulling", done=(received + file.tell()) // MEGABYTE, total=total)
            self._layers[descriptor.digest] = self._unpack_download()
        return tuple(self._layers[descriptor.digest] for descriptor in descriptors)

    def _unpack_download(self) -> archive.Blob:
        """Return the downloaded layer as an uncompressed blob."""
        download = self._job.scratch / "download"
        unpacked = self._job.scratch / "unpacked"
        try:
            with download.open("rb") as file, unpacked.open("wb") as target:
                source = archive.open_decompressed(file)
                while chunk := source.read(archive.CHUNK_BYTES):
                    target.write(chunk)
                    if target.tell() > MAX_UNPACKED_LAYER_BYTES:
                        raise DownloadFailed(f"a layer is larger than {MAX_UNPACKED_LAYER_BYTES} bytes")
        except (gzip.BadGzipFile, EOFError, zlib.error) as error:
            raise DownloadFailed(f"a layer is not a valid archive: {error}") from error
        return archive.adopt_blob(self._job.scratch, unpacked)


def _format_advice(repository: Repository) -> str:
    """Return the next step after a failed pull. `fairlead install` shows it on another machine."""
    try:
        user = getpass.getuser()
    except (KeyError, OSError):  # the user ID has no name
        user = "the same user"
    return (
        f"Try again, set {REGISTRY_MIRROR_VARIABLE} to a mirror, or add `--from source` to build all images instead. "
        "If the registry requires a login or limits anonymous pulls, run "
        f"`{format_login_command(repository.login_hosts[0])}` as {user} on {socket.gethostname()}."
    )


def _read_verified(client: RegistryClient, kind: str, descriptor: Descriptor, max_bytes: int) -> Iterator[bytes]:
    """Yield a manifest or blob, and raise DownloadFailed at the end unless it has the descriptor's size and digest."""
    if descriptor.size > max_bytes:
        raise DownloadFailed(f"{descriptor.digest} is larger than {max_bytes} bytes")
    digest = hashlib.sha256()
    size = 0
    accept = ", ".join(MEDIA_TYPES) if kind == "manifests" else "*/*"
    for chunk in client.read(f"{kind}/{descriptor.digest}", descriptor.size, accept):
        digest.update(chunk)
        size += len(chunk)
        yield chunk
    if size != descriptor.size:
        raise DownloadFailed(f"the response ended after {size} of {descriptor.size} bytes")
    _check_digest(descriptor.digest, f"sha256:{digest.hexdigest()}")


def _check_digest(expected: str, actual: str) -> None:
    if actual != expected:
        raise DownloadFailed(f"checksum mismatch: requested {expected}, but received {actual}")


def _read_diff_ids(config: bytes, architecture: str) -> object:
    """Return the digests of the uncompressed layers. Raises DownloadFailed for an image of another architecture."""
    try:
        document = json.loads(config)
        if document["architecture"] != architecture:
            raise DownloadFailed(f"no matching manifest for linux/{architecture}, only for {document['architecture']}")
        return document["rootfs"]["diff_ids"]
    except (ValueError, KeyError, TypeError) as error:
        raise DownloadFailed("the response is not an image configuration") from error
