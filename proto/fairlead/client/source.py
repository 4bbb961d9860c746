"""Reads a cluster spec and the zone files, manifests, Helm charts and component files that it references."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from stat import S_ISDIR

import yaml

from fairlead.api.v1 import clusters_pb2
from fairlead.client.chart_archives import pack_charts
from fairlead.client.helm import render_charts
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.kubernetes.manifest_paths import (
    MAX_SPEC_LENGTH,
    MAX_UPLOAD_BYTES,
    build_size_error,
    check_total_size,
    join_manifest_path,
)
from fairlead_wire.kubernetes.spec_yaml import load_spec_document
from fairlead_wire.reasons import Reason
from fairlead_wire.util.text_files import decode_text, read_text

MANIFESTS = (".yaml", ".yml", ".json")


def read_source(file: str | Path) -> clusters_pb2.ClusterSource:
    """Read the cluster spec in `file` ("-" for standard input) and the files that it references.

    Referenced paths are relative to the spec's directory. Helm charts are downloaded and packed with `helm`.
    Raises `Invalid` if a file cannot be read or is too large, or if a chart is invalid.
    Errors in the spec and missing files are left to the controller, which reports them all at once with line numbers.
    """
    return build_source(_read_spec(file), file)


def build_source(text: str, file: str | Path) -> clusters_pb2.ClusterSource:
    """Return what `read_source` would return if `file` contained `text`. The file need not exist."""
    directory = Path() if file == "-" else Path(file).parent
    try:
        content = load_spec_document(text).content
    except yaml.YAMLError:  # the controller reports this with a line number
        content = None
    files = _read_referenced_files(content, directory)
    files |= render_charts(content, directory, files.values())
    files |= pack_charts(content, directory)
    check_total_size({path: len(file_text.encode()) for path, file_text in files.items()}, MAX_UPLOAD_BYTES)
    return clusters_pb2.ClusterSource(spec_yaml=text, files=files, file_name="stdin" if file == "-" else str(file))


def _read_referenced_files(content: object, directory: Path) -> dict[str, str]:
    """Return the text of each existing file that a parsed spec references, by its path in the spec."""
    files, sizes, problems = {}, {}, []
    remaining_bytes = 4 * MAX_UPLOAD_BYTES  # enough for any encoding
    for relative_path, comment in _find_referenced_files(content, directory):
        path = directory / relative_path
        try:
            if path.is_file():
                sizes[relative_path] = path.stat().st_size
                if (remaining_bytes := remaining_bytes - sizes[relative_path]) >= 0:
                    files[relative_path] = read_text(path, comment)
        except Invalid as error:
            problems.append(Problem("", str(error)))
        except OSError as error:
            problems.append(Problem("", str(_build_read_error(path, error))))
    if problems:
        raise Invalid(
            "Cannot read some of the files referenced in the cluster spec.",
            "Fix these files or remove them from the spec.",
            problems,
        )
    if remaining_bytes < 0:
        raise build_size_error(sizes, MAX_UPLOAD_BYTES)
    return files


def _read_spec(file: str | Path) -> str:
    """Return the text of a cluster spec from a file, or from standard input for "-".

    Reading stops at the size limit, because the file may be huge or endless.
    """
    name = "stdin" if file == "-" else str(file)
    max_bytes = 8 * MAX_SPEC_LENGTH  # in any encoding, with any line endings
    try:
        with nullcontext(sys.stdin.buffer) if file == "-" else Path(file).open("rb") as stream:
            content = stream.read(max_bytes + 1)
    except FileNotFoundError:
        raise Invalid(f"File {file} not found.", "Specify the path of a cluster spec with -f FILE.") from None
    except OSError as error:
        raise _build_read_error(Path(file), error) from None
    if len(content) > max_bytes or len(text := decode_text(content, name, "#")) > MAX_SPEC_LENGTH:
        next_step = f"Check that the file is a cluster spec, and keep it under {MAX_SPEC_LENGTH >> 10} KiB."
        raise Invalid(f"The spec in {name} is too large.", next_step, reason=Reason.SPEC_INVALID)
    return text


def _find_referenced_files(content: object, directory: Path) -> Iterator[tuple[str, str]]:
    """Yield the path and comment prefix of each file that a spec references. The spec may be malformed."""
    zones, manifests = _get_nested(content, "spec", "dns", "zones"), _get_nested(content, "spec", "manifests")
    if isinstance(zones, dict):
        yield from ((path, ";") for path in sorted({path for path in zones.values() if isinstance(path, str)}))
    yield from ((path, "#") for path in sorted({*_list_component_files(_get_nested(content, "spec"))}))
    for item in manifests if isinstance(manifests, list) else ():
        entry = item.get("path") if isinstance(item, dict) else item
        if entry and isinstance(entry, str):
            yield from ((path, "#") for path in _expand_manifest_entry(entry, directory))


def _list_component_files(spec: object) -> Iterator[str]:
    """Yield the paths in `files` of the components of a cluster and of its pools."""
    for section in (spec, *_list_values(spec, "pools")):
        for options in _list_values(section, "components"):
            # A value with a line break is inline content, which the controller rejects.
            yield from (path for path in _list_values(options, "files") if isinstance(path, str) and "\n" not in path)


def _list_values(section: object, key: str) -> list[object]:
    """Return the values of the map at `key`, or nothing if there is no such map."""
    values = _get_nested(section, key)
    return list(values.values()) if isinstance(values, dict) else []


def _get_nested(content: object, *keys: str) -> object:
    """Return the value at this path of keys, or None if it does not exist."""
    for key in keys:
        content = content.get(key) if isinstance(content, dict) else None
    return content


def _expand_manifest_entry(entry: str, directory: Path) -> Iterator[str]:
    """Yield the Kubernetes manifest files at a path in a cluster spec's `manifests`, recursing into directories.

    An unreadable path raises `Invalid`, because skipping it would prune its objects.
    """
    if not (directory / entry).is_dir():
        yield entry
        return
    try:
        children = sorted(path for path in (directory / entry).iterdir() if not path.name.startswith("."))
        for path in children:
            if S_ISDIR(path.stat().st_mode) or path.suffix.lower() in MANIFESTS:
                yield from _expand_manifest_entry(join_manifest_path(entry, path.name), directory)
    except OSError as error:
        raise _build_read_error(error.filename, error) from None


def _build_read_error(path: Path, error: OSError) -> Invalid:
    """Return the error for a cluster spec, or a file that it references, that cannot be read."""
    return Invalid(f"Cannot read {path}: {error.strerror}.", "Check the path and its permissions.")
