"""Downloads a released file, verifies it against the checksum that upstream publishes, and unpacks its programs."""

from __future__ import annotations

import hashlib
import http.client
import re
import shutil
import tarfile
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path

from fairlead_cli.images.archive import CHUNK_BYTES
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.progress import StepReporter

ADVICE = "Try again, or add `--from source` to compile the program instead."
CHECKSUM_SUFFIX = ".sha256"
CHECKSUM = re.compile(rb"\s*([0-9a-fA-F]{64})(?:\s|$)")  # alone, or followed by the file name as in `sha256sum`
MEGABYTE = 1_000_000
MAX_CHECKSUM_BYTES = 4096
MAX_FILE_BYTES = 1000 * MEGABYTE
STALL_TIMEOUT_SECONDS = 60.0
DOWNLOAD_TIMEOUT_SECONDS = 1800.0


def download_programs(
    url: str, programs: Sequence[str], directory: Path, step: StepReporter, checksums: str = ""
) -> str:
    """Write the programs of a released file to `directory`, and return the file's "sha256:…" digest.

    The file is either one program or a .tgz archive. `checksums` names a list of checksums next to the file.
    Raises ImageError if the file cannot be downloaded or verified.
    """
    parent, _, name = url.rpartition("/")
    step.update(f"downloading {name}")
    expected = (
        _fetch_listed_checksum(f"{parent}/{checksums}", name) if checksums else _fetch_checksum(url + CHECKSUM_SUFFIX)
    )
    path, digest = directory / name, hashlib.sha256()
    with path.open("wb") as stream:
        for chunk, total in _read_chunks(url, MAX_FILE_BYTES):
            digest.update(chunk)
            stream.write(chunk)
            step.update(f"downloading {name}", done=stream.tell() // MEGABYTE, total=total // MEGABYTE)
    if digest.hexdigest() != expected:
        raise ImageError(
            f"Checksum mismatch for {url}: the published SHA-256 is {expected}, but the download has "
            f"{digest.hexdigest()}.",
            "Check whether a proxy or mirror changes the file, then try again.",
        )
    if name.endswith(".tgz"):
        _extract_programs(path, programs, directory)
        path.unlink()
    else:
        path.rename(directory / programs[0])
    for program in programs:
        (directory / program).chmod(0o755)
    return f"sha256:{expected}"


def _fetch_checksum(url: str) -> str:
    """Return the hexadecimal SHA-256 in a checksum file."""
    match = CHECKSUM.match(b"".join(chunk for chunk, _ in _read_chunks(url, MAX_CHECKSUM_BYTES)))
    if match is None:
        raise ImageError(f"{url} is not a SHA-256 checksum file. A proxy may have returned an error page.", ADVICE)
    return match[1].decode().lower()


def _fetch_listed_checksum(url: str, name: str) -> str:
    """Return a file's hexadecimal SHA-256 from the output of `sha256sum`. A PGP signature around it is ignored."""
    for line in b"".join(chunk for chunk, _ in _read_chunks(url, MAX_CHECKSUM_BYTES)).splitlines():
        if (match := CHECKSUM.match(line)) and line[match.end() :].strip(b" *") == name.encode():
            return match[1].decode().lower()
    raise ImageError(f"{url} has no SHA-256 checksum for {name}. A proxy may have returned an error page.", ADVICE)


def _read_chunks(url: str, max_bytes: int) -> Iterator[tuple[bytes, int]]:
    """Yield each chunk of a URL's content, with the total size that the server announced or 0."""
    deadline, received = time.monotonic() + DOWNLOAD_TIMEOUT_SECONDS, 0
    try:
        with urllib.request.urlopen(url, timeout=STALL_TIMEOUT_SECONDS) as reply:  # noqa: S310
            total = reply.length or 0
            while chunk := reply.read1(CHUNK_BYTES):
                received += len(chunk)
                if max(received, total) > max_bytes:
                    raise ImageError(f"Cannot download {url}: the file is larger than {max_bytes} bytes.", ADVICE)
                if time.monotonic() > deadline:
                    raise TimeoutError(f"timed out after {DOWNLOAD_TIMEOUT_SECONDS:.0f} s")
                yield chunk, total
            if received < total:
                raise ConnectionError(f"the connection closed after {received} of {total} bytes")
    except urllib.error.HTTPError as error:
        error.close()
        raise ImageError(f"Cannot download {url}: {error}.", ADVICE) from error
    except (OSError, ValueError, http.client.HTTPException) as error:
        raise ImageError(f"Cannot download {url}: {getattr(error, 'reason', error)}.", ADVICE) from error


def _extract_programs(path: Path, programs: Sequence[str], directory: Path) -> None:
    """Copy the named top-level files of a .tgz archive to `directory`. No other path is ever written."""
    missing = set(programs)
    try:
        with tarfile.open(path, "r|gz") as tar:
            for member in tar:
                name = member.name.removeprefix("./")
                if name in missing and member.isreg() and (source := tar.extractfile(member)):
                    with (directory / name).open("wb") as target:
                        shutil.copyfileobj(source, target, CHUNK_BYTES)
                    missing.remove(name)
    except tarfile.TarError as error:
        raise ImageError(f"Cannot unpack {path.name}: {error}.", ADVICE) from error
    if missing:
        raise ImageError(f"{path.name} does not contain {', '.join(sorted(missing))}.", ADVICE)
