"""Finds the Debian security updates for the images that Fairlead has built for a cluster.

The controller reports the installed packages. They are compared with the package index of Debian's security archive.
The index is not authenticated, because it only decides whether to rebuild. apt verifies the packages in the build.
"""

from __future__ import annotations

import asyncio
import lzma
import os
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field

from fairlead.api.v1 import images_pb2
from fairlead_cli.builder.bounded_download import DownloadFailed, read_url
from fairlead_cli.builder.upstream.locations import DEBIAN_MIRROR_VARIABLE, locate_security_archive
from fairlead_cli.connection.client import Client
from fairlead_cli.images.running import list_running_images
from fairlead_wire.errors import FairleadError, Unreachable
from fairlead_wire.images.build_tags import has_build_tag
from fairlead_wire.images.debian_packages import is_newer_version, parse_packages
from fairlead_wire.images.own_images import is_own_image
from fairlead_wire.images.platforms import get_architecture

SECURITY_SUITE = "trixie-security"
TIMEOUT_SECONDS = 8.0  # for the whole check
MAX_DOWNLOAD_BYTES = 8 << 20  # the index has about 0.3 MB, and 2.4 MB when decompressed
MAX_INDEX_BYTES = 64 << 20
MAX_DECODER_BYTES = 128 << 20
RETRY_HINT = "Run the command again."


@dataclass(frozen=True)
class DebianUpdates:
    """The names of the packages that have a security update, by the catalog name of their image.

    An image without updates has no entry. `failure` says why some or all images could not be checked, or is empty.
    """

    packages: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    failure: str = ""


async def find_debian_updates(client: Client, cluster: str) -> DebianUpdates:
    """Return the security updates for the images of the cluster with this name, its agents and the controller.

    Returns within `TIMEOUT_SECONDS`. Errors of the controller and the network are reported in `failure`.
    """
    source = "The controller"
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            images = await list_running_images(client, cluster, show_debian_packages=True)
            source = "Debian's security archive"
            indexes = await _fetch_indexes(sorted({image.platform for image in images if image.debian_packages}))
    except TimeoutError:
        return DebianUpdates(failure=f"{source} did not respond within {TIMEOUT_SECONDS:.0f} s. {RETRY_HINT}")
    except FairleadError as error:
        return DebianUpdates(failure=str(error))
    return DebianUpdates(_select_outdated_packages(images, indexes), _describe_missing_builds(images))


def _select_outdated_packages(
    images: Sequence[images_pb2.RunningImage], indexes: Mapping[str, Mapping[str, str]]
) -> dict[str, tuple[str, ...]]:
    """Return the packages with a newer version in the index of their platform, by image name."""
    outdated: dict[str, set[str]] = {}
    for image in images:
        for package, installed in image.debian_packages.items():
            available = indexes[image.platform].get(package)
            if available and is_newer_version(available, installed):
                outdated.setdefault(image.name, set()).add(package)
    return {name: tuple(sorted(packages)) for name, packages in sorted(outdated.items())}


def _describe_missing_builds(images: Sequence[images_pb2.RunningImage]) -> str:
    """Return a failure that names Fairlead's pinned builds that the fleet's registry does not have, or ""."""
    pinned = (image for image in images if is_own_image(image.reference) and has_build_tag(image.reference))
    names = ", ".join(sorted({image.name for image in pinned if not image.digest}))
    if not names:
        return ""
    return f"The fleet's registry is missing the running builds of {names}. Run `fairlead status` to see the fix."


async def _fetch_indexes(platforms: Sequence[str]) -> dict[str, dict[str, str]]:
    """Download the security archive's index for each platform, in parallel. Raises `FairleadError`."""
    indexes = await asyncio.gather(*map(_fetch_index, platforms))
    return dict(zip(platforms, indexes, strict=True))


async def _fetch_index(platform: str) -> dict[str, str]:
    """Return the newest version of each package in the security archive. Raises `FairleadError`."""
    archive = locate_security_archive(os.environ)
    url = f"{archive}/dists/{SECURITY_SUITE}/main/binary-{get_architecture(platform)}/Packages.xz"
    result: Future[dict[str, str]] = Future()
    result.set_running_or_notify_cancel()

    def read_into_result() -> None:
        try:
            result.set_result(_read_index(url))
        except (DownloadFailed, lzma.LZMAError) as error:
            hint = f"Check the network connection, or set {DEBIAN_MIRROR_VARIABLE} to a mirror with security updates."
            result.set_exception(Unreachable(f"Cannot read {url}: {error}.", hint))

    # A DNS lookup cannot be canceled, and the process would wait for an executor's thread before it exits.
    threading.Thread(target=read_into_result, name="debian-index", daemon=True).start()
    return await asyncio.wrap_future(result)


def _read_index(url: str) -> dict[str, str]:
    """Download a Packages.xz file and return each package's newest version. Raises DownloadFailed or LZMAError."""
    compressed = b"".join(chunk for chunk, _ in read_url(url, MAX_DOWNLOAD_BYTES))
    decompressor = lzma.LZMADecompressor(lzma.FORMAT_XZ, MAX_DECODER_BYTES)
    content = decompressor.decompress(compressed, MAX_INDEX_BYTES)
    if not decompressor.eof:
        raise DownloadFailed(f"the index is truncated or larger than {MAX_INDEX_BYTES} bytes")
    versions: dict[str, str] = {}
    for package in parse_packages(content.decode("utf-8", "replace")):
        if package.name not in versions or is_newer_version(package.version, versions[package.name]):
            versions[package.name] = package.version
    return versions
