"""Deletes the files that restic could not restore from a damaged backup, because restic leaves zeros in them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from fairlead.agent.v1 import volumes_pb2
from fairlead_agent.http_client import decode_object

ERRORS_FILE = "errors"
ENTRYPOINT = ("/bin/sh", "-c", f'exec /bin/sh /usr/local/bin/run-restic "$@" 2>/cache/{ERRORS_FILE}', "sh")
"""Writes restic's errors to its cache directory, because Docker's log keeps only the last ones."""
MAX_NAMES = 1000
MAX_NAME_LENGTH = 300
_ROOT = "/data/"
_DAMAGE = re.compile(
    r"ciphertext verification failed|nonce is invalid|> does not exist|HTTP response \(416\)|is too short"
    r"|no such file or directory$"  # the metadata and hard links of a file without any intact data
)
_TOTAL = re.compile(r"There were (\d+) errors")


class UnexplainedFailure(Exception):
    """restic failed for another reason than lost data, or did not report every affected file."""


def remove_lost_files(directory: Path, errors: Path) -> volumes_pb2.VolumeResult:
    """Finish a failed `restic restore --json`. The result has code 0 if only intact files remain. Blocks."""
    try:
        with errors.open(encoding="utf-8", errors="replace") as lines:
            lost = _parse_lost_names(lines)
    except UnexplainedFailure as failure:
        return volumes_pb2.VolumeResult(code=1, output=str(failure))
    # restic reports only one name of a file with several hard links.
    inodes = {path.lstat().st_ino for name, path in _iter_files(directory) if _is_lost(name, lost)}
    for name, path in _iter_files(directory):
        if path.lstat().st_ino in inodes:
            path.unlink()
            lost.add(name)
    names = [name[:MAX_NAME_LENGTH] for name in sorted(lost)[:MAX_NAMES]]
    return volumes_pb2.VolumeResult(lost_files=names, lost_file_count=len(lost))


def _parse_lost_names(lines: Iterable[str]) -> set[str]:
    """Return the relative paths in restic's errors. Raises `UnexplainedFailure` unless the list is complete."""
    names = set()
    count = 0
    ending = "restic was interrupted"
    for line in lines:
        entry = decode_object(line) or {}  # A warning is plain text.
        if entry.get("message_type") == "exit_error":
            ending = entry["message"]
        elif entry.get("message_type") == "error":
            message = entry["error"]["message"]
            if not entry["item"].startswith(_ROOT) or not _DAMAGE.search(message):
                raise UnexplainedFailure(f"{entry['item']}: {message}")
            names.add(entry["item"].removeprefix(_ROOT))
            count += 1
    total = _TOTAL.search(ending)
    if total is None or int(total[1]) != count:
        raise UnexplainedFailure(ending)
    return names


def _is_lost(name: str, lost: set[str]) -> bool:
    return name in lost or any(str(parent) in lost for parent in Path(name).parents)


def _iter_files(directory: Path) -> Iterator[tuple[str, Path]]:
    """Yield everything except directories, with the relative name as restic prints it. Follows no symbolic link."""
    pending = [directory]
    while pending:
        path = pending.pop()
        if not path.is_symlink() and path.is_dir():
            pending += path.iterdir()
        else:
            # JSON has a replacement character for each byte that is not valid UTF-8.
            yield re.sub("[\udc80-\udcff]", "\ufffd", str(path.relative_to(directory))), path
