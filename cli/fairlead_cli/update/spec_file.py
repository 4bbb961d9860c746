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
from fairlead_wire.kubernetes.spec_text import read_written_value, write_setting
from fairlead_wire.kubernetes.spec_yaml import load_spec_document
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
        lambda content: _replace_each(content, old.removeprefix("v"), new.removeprefix("v")),
        lambda text: read_name_and_version(text) == (cluster, new),
    )


def write_control_plane_node(path: Path, cluster: str, old: str, new: str, names: Collection[str]) -> bool:
    """Replace a name in a cluster's `controlPlane.nodes`, and return whether the spec lists exactly `names` now."""

    def has_names(text: str) -> bool:
        with suppress(FairleadError):
            spec = parse_stored_text(text)
            return spec.name == cluster and sorted(spec.spec.control_plane.nodes) == sorted(names)
        return False

    return _edit_file(path, lambda content: _replace_each(content, old, new), has_names)


def write_tenant(path: Path, stored_yaml: str, name: str, settings: object) -> bool:
    """Add a tenant to a copy of a stored spec, and return whether the copy has that tenant with these settings now.

    A spec with another cluster name, version or control plane is not changed, and neither is a tenant in the copy.
    """
    stored = parse_stored_text(stored_yaml)

    def has_tenant(text: str) -> bool:
        with suppress(FairleadError):
            is_same_cluster = read_name_and_version(text) == read_name_and_version(stored_yaml)
            has_same_nodes = parse_stored_text(text).spec.control_plane == stored.spec.control_plane
            return is_same_cluster and has_same_nodes and read_written_value(text, "tenants", name) == settings
        return False

    def add_tenant(content: bytes) -> Iterator[bytes]:
        text = decode_text(content, "the spec", "#")
        if read_written_value(text, "tenants", name) is not None:
            return
        before = load_spec_document(text).text.split("\n")
        after = write_setting(text, ("tenants", name), settings).split("\n")
        added = len(after) - len(before)  # The edit either extends a line, or adds one after it.
        index = next(index for index, line in enumerate(after) if before[index : index + 1] != [line]) - added
        newline = "\r\n" if b"\r" in content else "\n"
        for edited in _replace_each(content, before[index], newline.join(after[index : index + added + 1])):
            if decode_text(edited, "the spec", "#").split("\n")[index + added] == after[index + added]:
                yield edited

    return _edit_file(path, add_tenant, has_tenant)


def _edit_file(path: Path, list_edits: Callable[[bytes], Iterator[bytes]], is_current: Callable[[str], bool]) -> bool:
    """Save the first edit of a spec's content that makes the spec current, and return whether it is current now.

    If it is not, the cause is printed. The caller prints the change that the user must make instead.
    """
    try:
        with path.open("rb") as file:
            content = read_limited(file, str(path))
        if is_current(decode_text(content, "the spec", "#")):
            return True
        for edited in islice(list_edits(content), MAX_OCCURRENCES):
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
