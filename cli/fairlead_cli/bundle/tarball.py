"""The canonical tar format of a bundle, in which every byte can be verified.

It is plain ustar with a fixed owner, mode, time and order. It ends with two empty blocks and nothing after them. Any
tar program can read it, but an archive of the same files from another tar program is not a valid bundle.
"""

from __future__ import annotations

import tarfile
from collections.abc import Iterator
from dataclasses import dataclass
from typing import IO

from fairlead_cli.images.archive import EPOCH

BLOCK_BYTES = tarfile.BLOCKSIZE
END_OF_ARCHIVE = bytes(2 * BLOCK_BYTES)
MAX_MEMBERS = 10_000
ADVICE = "Copy the bundle again, or recreate it with `fairlead images bundle create`."


@dataclass(frozen=True)
class TarMember:
    """A file in the tar: its name, the offset of its content, and its size in bytes."""

    name: str
    offset: int
    size: int

    @property
    def end(self) -> int:
        """The offset of the next header."""
        return self.offset + self.size + compute_padding(self.size)


class MalformedTar(ValueError):
    """A bundle's tar deviates from the exact format that Fairlead writes and cannot be read any further.

    The message gives the reason.
    """


def encode_header(name: str, size: int) -> bytes:
    """Encode the canonical tar header of a member."""
    entry = tarfile.TarInfo(name)
    entry.size = size
    entry.mtime = EPOCH
    entry.mode = 0o644
    return entry.tobuf(tarfile.USTAR_FORMAT, "ascii", "strict")


def compute_padding(size: int) -> int:
    """Return the number of zero bytes that pad a tar member of this size to a whole block."""
    return -size % BLOCK_BYTES


def compute_tar_size(sizes: dict[str, int]) -> int:
    """Return the size in bytes of a tar whose members have these sizes."""
    return sum(BLOCK_BYTES + size + compute_padding(size) for size in sizes.values()) + len(END_OF_ARCHIVE)


def walk_members(stream: IO[bytes], file_size: int) -> Iterator[TarMember]:
    """Yield the members of a tar without reading their content. Raises MalformedTar at the first non-canonical one."""
    position = 0
    for _ in range(MAX_MEMBERS + 1):
        stream.seek(position)
        block = stream.read(BLOCK_BYTES)
        if block == END_OF_ARCHIVE[:BLOCK_BYTES]:
            return _check_end_of_archive(stream, position, file_size)
        member = _parse_header(block, position, file_size)
        yield member
        stream.seek(member.end - compute_padding(member.size))
        if any(stream.read(compute_padding(member.size))):
            raise MalformedTar(f"Unexpected data in the tar padding after {member.name}.")
        position = member.end
    raise MalformedTar(f"The bundle has more than {MAX_MEMBERS} files.")


def _parse_header(block: bytes, position: int, file_size: int) -> TarMember:
    """Parse a tar header. Raises MalformedTar if it is not canonical or its member is truncated."""
    if len(block) < BLOCK_BYTES:
        raise MalformedTar(f"The file is truncated at byte {file_size}.")
    try:
        info = tarfile.TarInfo.frombuf(block, "ascii", "strict")
        is_canonical = encode_header(info.name, info.size) == block
    except (tarfile.HeaderError, ValueError) as error:
        raise MalformedTar(f"The tar header at byte {position} is corrupted.") from error
    if not is_canonical:
        raise MalformedTar(f"The tar header of {info.name!a} at byte {position} does not match the bundle format.")
    member = TarMember(info.name, position + BLOCK_BYTES, info.size)
    if member.end > file_size:
        available = max(0, file_size - member.offset)
        raise MalformedTar(f"{member.name} is truncated: found {available} of {member.size} bytes.")
    return member


def _check_end_of_archive(stream: IO[bytes], position: int, file_size: int) -> None:
    """Raise MalformedTar unless the file ends with exactly two empty blocks at `position`."""
    stream.seek(position)
    if stream.read(len(END_OF_ARCHIVE)) != END_OF_ARCHIVE:
        raise MalformedTar(f"The end of the tar archive is truncated or corrupted at byte {position}.")
    if file_size != position + len(END_OF_ARCHIVE):
        raise MalformedTar(
            f"Found {file_size - position - len(END_OF_ARCHIVE)} unexpected bytes after the end of the bundle."
        )
