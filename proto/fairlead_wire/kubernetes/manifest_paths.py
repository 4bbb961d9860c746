"""Path names and size limits for the files in `spec.manifests` that are sent with a spec."""

from __future__ import annotations

from collections.abc import Mapping

from fairlead_wire.errors import Invalid, Problem

MAX_UPLOAD_BYTES = 15 * 1024 * 1024
"""The maximum size of a spec's files and rendered charts as they are sent. They must fit in one gRPC message."""
MAX_SOURCE_LENGTH = 8 * 1024 * 1024
"""The maximum number of characters in a spec's files as they are stored, with manifests as compact JSON.

This is half of the gRPC message limit, because agents of every version receive them in one message.
"""
MAX_SPEC_LENGTH = 256 * 1024
"""The maximum number of characters in the spec alone."""


def check_total_size(sizes: Mapping[str, int], limit: int, form: str = "") -> None:
    """Raise `Invalid` with the largest files if a spec's files exceed `limit`. `form` says how they were measured."""
    if sum(sizes.values()) > limit:
        raise build_size_error(sizes, limit, form)


def build_size_error(sizes: Mapping[str, int], limit: int, form: str = "") -> Invalid:
    """Return the error for a spec whose files are too large, which lists the largest files."""
    largest = sorted(sizes, key=lambda path: -sizes[path])[:5]
    return Invalid(
        f"The spec's files and charts are too large: the limit is {limit >> 20} MiB{form}.",
        "Remove the largest from the spec, and install them with Helm or a GitOps tool such as Argo CD or Flux.",
        [Problem(path[:300], f"{sizes[path] / 2**20:.2f} MiB") for path in largest],
    )


def join_manifest_path(entry: str, file: str) -> str:
    """Return the path of a file in the directory that a `spec.manifests` entry names."""
    return f"{entry.rstrip('/')}/{file}"


def is_under(path: str, entry: str) -> bool:
    """Return whether `path` is the `spec.manifests` entry itself or a file in that directory."""
    return path == entry or path.startswith(join_manifest_path(entry, ""))
