"""Downloads a bundle to the cache. A failed download resumes, and only a file with the expected checksum is used."""

from __future__ import annotations

import hashlib
import http.client
import json
import os
import re
import shutil
import sys
import time
import urllib.error
import urllib.request
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import BinaryIO

from fairlead_cli.builder.cache import get_default_cache_root
from fairlead_cli.builder.retries import retry_transfer
from fairlead_cli.builder.upstream.locations import read_locations
from fairlead_cli.images.archive import CHUNK_BYTES
from fairlead_cli.images.block_gzip import MAX_CONTENT_BYTES
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.progress import StepReporter
from fairlead_cli.system import shipped_files
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.util.http_client import open_url

STALL_TIMEOUT_SECONDS = 60.0
DOWNLOAD_TIMEOUT_SECONDS = 4 * 3600.0
MAX_CACHED_BUNDLES = 3
MEGABYTE = 1_000_000
RELEASED_BUNDLES = shipped_files.WHEEL_DATA_DIR / "released-bundles.json"
"""Only a wheel from the release workflow has this file. See `deploy/wheel_files.py`."""
_URL = re.compile(r"(https://[^\s/@?#]+/[^\s#]*)#sha256[=:]([0-9a-f]{64})", re.IGNORECASE)
_ADVICE = "Run the command again to resume. Alternatively, download the file yourself, and use `--bundle FILE`."


@dataclass(frozen=True)
class RemoteBundle:
    """The URL of a bundle, and the hexadecimal SHA-256 of the file."""

    url: str
    sha256: str

    def __str__(self) -> str:
        return self.url.partition("?")[0]  # the query can contain a signature


def parse_url(text: str) -> RemoteBundle:
    """Parse a URL that ends in the file's checksum. Raises Invalid."""
    match = _URL.fullmatch(text.strip())
    if not match or not text.isascii():
        raise Invalid(
            "A bundle's URL requires HTTPS and a checksum, and cannot contain a password or unescaped characters.",
            "Use `--bundle 'https://HOST/FILE#sha256=CHECKSUM'`, with the checksum that `sha256sum FILE` prints.",
        )
    return RemoteBundle(match[1], match[2].lower())


def find_released_bundle(kubernetes: str, platform: str) -> RemoteBundle | None:
    """Return the bundle that was released with this wheel, on the user's download mirror if one is set."""
    entries = json.loads(RELEASED_BUNDLES.read_bytes()) if RELEASED_BUNDLES.exists() else []
    for entry in entries:
        if (entry["kubernetes"], entry["platform"]) == (kubernetes, platform):
            return RemoteBundle(read_locations(os.environ).locate_file(entry["url"]), entry["sha256"])
    return None


def download_bundle(remote: RemoteBundle, step: StepReporter) -> Path:
    """Return the path of the verified file. Raises ImageError or Refused."""
    path = get_default_cache_root(os.environ, Path.home()) / "downloaded-bundles" / remote.sha256
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()
    _delete_old_files(path)
    if _compute_checksum(path) == remote.sha256:
        return path
    with path.open("ab") as file:
        try:
            if sys.platform != "win32":  # there, only the checksum detects a concurrent download
                import fcntl

                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Refused(f"Another command is downloading {remote}.", "Try again when it has finished.") from None
        deadline = time.monotonic() + DOWNLOAD_TIMEOUT_SECONDS
        while True:
            is_resumed = file.seek(0, os.SEEK_END) > 0
            while not retry_transfer(lambda: _request_rest(remote, file, step, deadline), step):
                step.update("resuming the download")
            file.flush()
            checksum = _compute_checksum(path)
            if checksum == remote.sha256:
                return path
            file.truncate(0)
            if not is_resumed:  # otherwise the cached part may be the cause
                raise ImageError(
                    f"Checksum mismatch for {remote}: expected SHA-256 {remote.sha256}, but the file has {checksum}.",
                    "Compare the checksum with the published one, and check whether a proxy changes the file.",
                )


def _request_rest(remote: RemoteBundle, file: BinaryIO, step: StepReporter, deadline: float) -> bool:
    """Append to the file, and return whether it is complete. A request that made progress does not use up a retry."""
    start = file.tell()
    headers = {"Range": f"bytes={start}-"}
    try:
        request = urllib.request.Request(remote.url, headers=headers)  # noqa: S310
        with open_url(request, STALL_TIMEOUT_SECONDS) as reply:
            if reply.status != HTTPStatus.PARTIAL_CONTENT:
                file.seek(0)
                file.truncate()
            _copy_body(reply, file, step, deadline)
    except urllib.error.HTTPError as error:
        error.close()
        if error.code != HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE:
            raise ImageError(f"Cannot download {remote}: {error}.", _ADVICE) from None
    except (OSError, ValueError, http.client.HTTPException) as error:
        if file.tell() >= start + CHUNK_BYTES:
            return False
        raise ImageError(f"Cannot download {remote}: {getattr(error, 'reason', error)}.", _ADVICE) from None
    return True


def _copy_body(reply: http.client.HTTPResponse, file: BinaryIO, step: StepReporter, deadline: float) -> None:
    remaining = reply.length or 0
    total = file.tell() + remaining if remaining else 0
    directory = Path(file.name).parent
    if remaining > shutil.disk_usage(directory).free:
        raise Refused(
            f"Not enough disk space in {directory}: {remaining // MEGABYTE} MB required.",
            "Free up space, or set FAIRLEAD_CACHE to a directory on another disk.",
        )
    while chunk := reply.read1(CHUNK_BYTES):
        if max(total, file.tell()) > MAX_CONTENT_BYTES:
            file.truncate(0)
            raise Refused(f"The bundle is larger than {MAX_CONTENT_BYTES >> 30} GiB.", "Check the URL.")
        if time.monotonic() > deadline:
            raise Refused(f"The download timed out after {DOWNLOAD_TIMEOUT_SECONDS:.0f} s.", _ADVICE)
        file.write(chunk)
        step.update("downloading the bundle", file.tell() // MEGABYTE, total // MEGABYTE)
    if file.tell() < total:
        raise ConnectionError(f"the connection closed after {file.tell()} of {total} bytes")


def _compute_checksum(path: Path) -> str:
    with path.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()


def _delete_old_files(current: Path) -> None:
    """Delete the least recently used downloads."""
    others = set(current.parent.glob("[0-9a-f]" * 64)) - {current}
    for path in sorted(others, key=lambda path: path.stat().st_mtime, reverse=True)[MAX_CACHED_BUNDLES - 1 :]:
        path.unlink(missing_ok=True)
