"""Reads and writes reproducible image archives: the same content always gives the same bytes.

An archive is an OCI image layout that also has the manifest.json of `docker save`, as Docker 25 and later write it.
Every Docker Engine can load it, and its manifest digest is known without a registry. Layers are uncompressed, because
inside a fleet gzip takes longer than the transfer.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import shutil
import tarfile
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import IO, Any

from fairlead_cli.images.block_gzip import BlockIndex, open_content
from fairlead_wire.images import labels
from fairlead_wire.images.references import normalize_reference

EPOCH = 1767225600  # 2026-01-01T00:00:00Z, the latest timestamp of any file or image that Fairlead builds
CREATED = datetime.fromtimestamp(EPOCH, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
KEY_LABEL = labels.KEY_LABEL
BLOBS_DIRECTORY = "blobs/sha256"
FULL_NAME_ANNOTATION = "io.containerd.image.name"
LAYER_TYPE = "application/vnd.oci.image.layer.v1.tar"
ZSTD_LAYER_TYPE = f"{LAYER_TYPE}+zstd"
CONFIG_TYPE = "application/vnd.oci.image.config.v1+json"
MANIFEST_TYPE = "application/vnd.oci.image.manifest.v1+json"
INDEX_TYPE = "application/vnd.oci.image.index.v1+json"
CHUNK_BYTES = 1 << 20
TAR_MAGIC_OFFSET = 257
ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"


@dataclass(frozen=True)
class Blob:
    """Content that is identified by its digest and stored in `size` bytes of a file, starting at `offset`.

    A compressed file has an `index`. The size and offset then refer to its uncompressed content.
    """

    digest: str  # hexadecimal SHA-256
    path: Path
    size: int
    offset: int = 0
    index: BlockIndex | None = None
    is_zstd: bool = False
    """Set for a layer that stays compressed, because Python before 3.14 cannot decompress zstd."""

    def open(self) -> IO[bytes]:
        """Open the file's content at the start of the blob."""
        stream = open_content(self.path, self.index)
        stream.seek(self.offset)
        return stream

    def to_descriptor(self, media_type: str) -> dict[str, Any]:
        """Return the OCI descriptor that refers to this blob."""
        return {"mediaType": media_type, "digest": f"sha256:{self.digest}", "size": self.size}

    def read_chunks(self, chunk_bytes: int = CHUNK_BYTES) -> Iterator[bytes]:
        """Yield the blob's content in chunks. A truncated file yields fewer than `size` bytes."""
        with self.open() as stream:
            remaining = self.size
            while remaining and (chunk := stream.read(min(remaining, chunk_bytes))):
                yield chunk
                remaining -= len(chunk)


@dataclass(frozen=True)
class Image:
    """A container image: its configuration, its layers (lowest first) and its names."""

    config: Blob
    layers: tuple[Blob, ...]
    names: tuple[str, ...]


def add_blob(directory: Path, content: bytes) -> Blob:
    """Write content to a file that is named after its digest, and return the blob."""
    digest = hashlib.sha256(content).hexdigest()
    path = directory / digest
    path.write_bytes(content)
    return Blob(digest, path, len(content))


def adopt_blob(directory: Path, path: Path) -> Blob:
    """Move a file into a directory of image blobs, name it after its SHA-256, and return it as a blob."""
    with path.open("rb") as stream:
        digest = hashlib.file_digest(stream, "sha256").hexdigest()
    return Blob(digest, path.replace(directory / digest), (directory / digest).stat().st_size)


def encode_canonical_json(document: Any) -> bytes:
    """Encode a document as JSON with sorted keys and no whitespace."""
    return json.dumps(document, sort_keys=True, separators=(",", ":")).encode()


def build_image_config(
    settings: Mapping[str, Any], layers: Sequence[Blob], architecture: str, created_by: str
) -> dict[str, Any]:
    """Build an OCI image configuration with fixed timestamps."""
    return {
        "architecture": architecture,
        "os": "linux",
        "created": CREATED,
        "config": dict(settings),
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{layer.digest}" for layer in layers]},
        "history": [{"created": CREATED, "created_by": created_by} for _ in layers],
    }


def write_archive(images: Sequence[Image], out: Path, omit_layers: Set[str] = frozenset()) -> None:
    """Write images to one archive file. A layer that several images share is stored once.

    `omit_layers` has the digests of layers to leave out. An Engine that already has them accepts such an archive.
    """
    with tarfile.open(out, "w", format=tarfile.PAX_FORMAT) as tar:
        write_to_tar(images, tar, omit_layers)


def write_to_tar(images: Sequence[Image], tar: tarfile.TarFile, omit_layers: Set[str] = frozenset()) -> None:
    """Write images to an open tar file sequentially, so that it can be a pipe."""
    blobs: dict[str, tuple[int, Blob | bytes]] = {}
    descriptors = []
    entries = []
    for image in images:
        document = build_manifest(image)
        content = encode_canonical_json(document)
        digest = hashlib.sha256(content).hexdigest()
        blobs[digest] = (len(content), content)
        for blob in (image.config, *image.layers):
            blobs[blob.digest] = (blob.size, blob)
        descriptors += [_build_index_entry(digest, len(content), name) for name in image.names]
        entries.append(_build_docker_manifest_entry(image))
    index = {"schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": descriptors}
    # manifest.json comes first, so that an image's ID can be read without reading its layers.
    _add_member(tar, "manifest.json", encode_canonical_json(entries))
    _add_member(tar, "index.json", encode_canonical_json(index))
    _add_member(tar, "oci-layout", encode_canonical_json({"imageLayoutVersion": "1.0.0"}))
    for digest in sorted(blobs.keys() - omit_layers, key=lambda blob_digest: (blobs[blob_digest][0], blob_digest)):
        _add_member(tar, f"{BLOBS_DIRECTORY}/{digest}", blobs[digest][1])


def build_manifest(image: Image) -> dict[str, Any]:
    """Build the OCI manifest of an image."""
    return {
        "schemaVersion": 2,
        "mediaType": MANIFEST_TYPE,
        "config": image.config.to_descriptor(CONFIG_TYPE),
        "layers": [layer.to_descriptor(ZSTD_LAYER_TYPE if layer.is_zstd else LAYER_TYPE) for layer in image.layers],
    }


def list_possible_ids(image: Image) -> tuple[str, str]:
    """Return the IDs of a loaded image in Docker's classic image store and in the containerd image store."""
    manifest_digest = hashlib.sha256(encode_canonical_json(build_manifest(image))).hexdigest()
    return f"sha256:{image.config.digest}", f"sha256:{manifest_digest}"


def read_image_ids(archive: Path) -> dict[str, str]:
    """Return the ID ("sha256:…", the digest of the configuration) of every image in an archive, by image name."""
    ids = {}
    for entry in read_docker_manifest(archive):
        digest = entry["Config"].rpartition("/")[2].removesuffix(".json")
        ids.update(dict.fromkeys(entry["RepoTags"] or [], f"sha256:{digest}"))
    return ids


def read_manifest_digests(archive: Path) -> dict[str, str]:
    """Return the manifest digest ("sha256:…") of every image in an archive, by image name.

    The containerd image store uses this name, and uses this digest as the image's ID.
    """
    # `docker save` wrote no index before Docker 25
    index = _read_json_member(archive, "index.json") or {"manifests": []}
    return {entry.get("annotations", {}).get(FULL_NAME_ANNOTATION, ""): entry["digest"] for entry in index["manifests"]}


def read_layer_digests(archive: Path) -> set[str]:
    """Return the digests of all layers in an archive.

    Layers whose path is not a digest, as in Docker's legacy format, are skipped.
    """
    names = [name for entry in read_docker_manifest(archive) for name in entry["Layers"]]
    return {name.rpartition("/")[2] for name in names if name.startswith(f"{BLOBS_DIRECTORY}/")}


def read_docker_manifest(archive: Path) -> list[dict[str, Any]]:
    """Return the entries of an archive's manifest.json. Raises ValueError if there is none."""
    entries: list[dict[str, Any]] | None = _read_json_member(archive, "manifest.json")
    if entries is None:
        raise ValueError(f"image archive {archive} does not contain manifest.json")
    return entries


def unpack_images(archive: Path, directory: Path, *, in_place: bool = False) -> list[Image]:
    """Extract the images of a complete archive into a directory as blobs, decompressing their gzip layers.

    With `in_place`, an uncompressed layer is neither copied nor hashed. Its blob points into the archive, and has the
    digest from the image's configuration. Writing a bundle and loading an image both verify that digest.
    """
    images = []
    with tarfile.open(archive) as tar:
        members = {member.name: member for member in tar}
        entries = json.load(_open_member(tar, members["manifest.json"]))
        for number, entry in enumerate(entries):
            config = add_blob(directory, _open_member(tar, members[entry["Config"]]).read())
            layers = []
            for position, name in enumerate(entry["Layers"]):
                member = members[name]
                if in_place and _is_uncompressed_layer(tar, member):
                    layers.append(Blob(_read_layer_digest(config, position), archive, member.size, member.offset_data))
                    continue
                path = directory / f"layer-{number}"
                with path.open("wb") as target:
                    shutil.copyfileobj(open_decompressed(_open_member(tar, member)), target, CHUNK_BYTES)
                is_zstd = _open_member(tar, member).read(len(ZSTD_MAGIC)) == ZSTD_MAGIC
                layers.append(replace(adopt_blob(directory, path), is_zstd=is_zstd))
            images.append(Image(config, tuple(layers), tuple(entry["RepoTags"] or ())))
    return images


def read_images_in_place(archive: Path) -> list[Image]:
    """Return the images of an archive as blobs that point into it, without extracting anything.

    The list is empty if the archive has Docker's legacy format or compressed layers.
    """
    with tarfile.open(archive) as tar:
        members = {member.name: member for member in tar}
        entries = json.load(_open_member(tar, members["manifest.json"]))
        if not all(
            _has_uncompressed_blobs(entry, json.load(_open_member(tar, members[entry["Config"]]))) for entry in entries
        ):
            return []
    blobs = {
        name: Blob(name.rpartition("/")[2], archive, member.size, member.offset_data)
        for name, member in members.items()
    }
    return [
        Image(blobs[entry["Config"]], tuple(blobs[name] for name in entry["Layers"]), tuple(entry["RepoTags"]))
        for entry in entries
    ]


def extract_file(image: Image, path: str, out: Path) -> bool:
    """Copy a file from the topmost layer that has it to `out`, and return whether it was found.

    The image's layers must be uncompressed.
    """
    for layer in reversed(image.layers):
        with layer.open() as stream, tarfile.open(fileobj=stream, mode="r:") as tar:
            member = next((entry for entry in tar if entry.isreg() and entry.name.removeprefix("./") == path), None)
            if member is not None:
                with out.open("wb") as target:
                    shutil.copyfileobj(_open_member(tar, member), target, CHUNK_BYTES)
                return True
    return False


def open_decompressed(layer: IO[bytes]) -> IO[bytes] | gzip.GzipFile:
    """Return a stream of a layer's content, which is decompressed if it is in gzip format."""
    head = layer.read(2)
    layer.seek(0)
    return gzip.GzipFile(fileobj=layer) if head == b"\x1f\x8b" else layer


def _is_uncompressed_layer(tar: tarfile.TarFile, member: tarfile.TarInfo) -> bool:
    """Return whether a member is itself a tar file. Docker's legacy format stores a repeated layer as a symlink."""
    return member.isreg() and _open_member(tar, member).read(tarfile.BLOCKSIZE).startswith(b"ustar", TAR_MAGIC_OFFSET)


def _read_layer_digest(config: Blob, position: int) -> str:
    """Return the hexadecimal digest that an extracted image configuration specifies for an uncompressed layer."""
    digest: str = json.loads(config.path.read_bytes())["rootfs"]["diff_ids"][position]
    return digest.removeprefix("sha256:")


def _read_json_member(archive: Path, name: str) -> Any:
    """Parse a JSON file of an archive, or return None if it is missing.

    Fairlead writes these files before the layers.
    """
    with tarfile.open(archive) as tar:
        for member in tar:
            if member.name == name:
                return json.load(_open_member(tar, member))
    return None


def _has_uncompressed_blobs(entry: Mapping[str, Any], config: Mapping[str, Any]) -> bool:
    """Return whether an image's blobs are named by digest and its layers match the configuration's `diff_ids`."""
    digests = [f"sha256:{name.removeprefix(f'{BLOBS_DIRECTORY}/')}" for name in entry["Layers"]]
    return bool(entry["Config"].startswith(f"{BLOBS_DIRECTORY}/") and digests == config["rootfs"]["diff_ids"])


def _open_member(tar: tarfile.TarFile, member: tarfile.TarInfo) -> IO[bytes]:
    """Open a file in an image archive for reading, or raise ValueError if the member is not a file."""
    stream = tar.extractfile(member)
    if stream is None:
        raise ValueError(f"{member.name} is not a file in {tar.name!r}")
    return stream


def _build_index_entry(digest: str, size: int, name: str) -> dict[str, Any]:
    """Build the descriptor in index.json that gives a manifest its image name."""
    annotations = {
        FULL_NAME_ANNOTATION: normalize_reference(name),
        "org.opencontainers.image.ref.name": name.rpartition(":")[2],
    }
    return {
        "mediaType": MANIFEST_TYPE,
        "digest": f"sha256:{digest}",
        "size": size,
        "annotations": annotations,
    }


def _build_docker_manifest_entry(image: Image) -> dict[str, Any]:
    """Build an image's entry in the manifest.json that `docker load` reads."""
    return {
        "Config": f"{BLOBS_DIRECTORY}/{image.config.digest}",
        "RepoTags": list(image.names),
        "Layers": [f"{BLOBS_DIRECTORY}/{layer.digest}" for layer in image.layers],
    }


def _add_member(tar: tarfile.TarFile, name: str, content: Blob | bytes) -> None:
    """Add a file with a fixed time and mode to an image archive."""
    entry = tarfile.TarInfo(name)
    entry.mtime = EPOCH
    entry.mode = 0o644
    if isinstance(content, bytes):
        entry.size = len(content)
        tar.addfile(entry, io.BytesIO(content))
        return
    entry.size = content.size
    with content.open() as stream:
        tar.addfile(entry, stream)
