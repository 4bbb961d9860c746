"""Repeats a change of the stored spec in the user's file, and keeps its encoding, line endings and comments."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from fairlead_cli.render.console import print_err
from fairlead_controller.offline.specs import parse_stored_text, read_name_and_version
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.util.atomic_files import replace_file
from fairlead_wire.util.text_files import decode_text, read_limited

MAX_OCCURRENCES = 20
"""The old value can also be in comments or image tags. The file is parsed once for each occurrence."""


def write_kubernetes_version(path: Path, cluster: str, old: str, new: str) -> bool:
    """Replace a cluster's version in a spec, and return whether the spec has the new version now.

    Many fleets have a cluster with the default name, so a spec with any other version is not changed.
    """
    return _edit_file(
        path,
        old.removeprefix("v"),
        new.removeprefix("v"),
        lambda text: read_name_and_version(text) == (cluster, new),
    )


def write_control_plane_node(path: Path, cluster: str, old: str, new: str, names: Collection[str]) -> bool:
    """Replace a name in a cluster's `controlPlane.nodes`, and return whether the spec lists exactly `names` now."""

    def has_names(text: str) -> bool:
        with suppress(FairleadError):
            spec = parse_stored_text(text)
            return spec.name == cluster and sorted(spec.spec.control_plane.nodes) == sorted(names)
        return False

    return _edit_file(path, old, new, has_names)


def _edit_file(path: Path, old: str, new: str, is_current: Callable[[str], bool]) -> bool:
    """Replace the one occurrence of a text that makes a spec current, and return whether it is current now.

    If it is not, the cause is printed. The caller prints the change that the user must make instead.
    """
    try:
        with path.open("rb") as file:
            content = read_limited(file, str(path))
        if is_current(decode_text(content, "the spec", "#")):
            return True
        for edited in islice(_replace_each(content, old, new), MAX_OCCURRENCES):
            if is_current(decode_text(edited, "the spec", "#")):
                _rewrite(path.resolve(), edited)
                return True
        cause = "The file is invalid, or differs from the cluster's spec."
    except FairleadError as error:
        cause = error.message
    except OSError as error:
        cause = f"{error.strerror}."
    print_err(f"Cannot update {path}: {cause}")
    return False


def _rewrite(path: Path, content: bytes) -> None:
    """Atomically replace a file's content, and keep its mode and owner. Raises `Refused` or `OSError`."""
    status = path.stat()
    if not status.st_mode & stat.S_IWUSR:  # a rename ignores the file's mode
        raise Refused("The file is read-only.")
    mode = stat.S_IMODE(status.st_mode)
    owner = None
    if hasattr(os, "fchown"):
        if os.geteuid() not in (0, status.st_uid):
            raise Refused("The file belongs to another user.")
        if os.geteuid() == 0 or status.st_gid in os.getgroups():
            owner = (status.st_uid, status.st_gid)
    replace_file(path, content, mode, owner)


def _replace_each(content: bytes, old: str, new: str) -> Iterator[bytes]:
    """Yield the content once for each occurrence of a text, with only that occurrence replaced."""
    for encoding in ("utf-8", "utf-16-le", "utf-16-be"):
        for match in re.finditer(re.escape(old.encode(encoding)), content):
            yield content[: match.start()] + new.encode(encoding) + content[match.end() :]
