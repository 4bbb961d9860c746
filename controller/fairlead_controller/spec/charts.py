"""Validates the archives and values that a client has uploaded for `spec.charts`, and computes their digests."""

from __future__ import annotations

import base64
import gzip
import hashlib
import io
import json
import tarfile
import zlib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

import yaml

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.plan.rollout.custom_cni import CNI_MARKERS
from fairlead_controller.spec.parse import NEXT_STEP
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.kubernetes.helm_releases import CHART_FILE_PREFIX, Chart, encode_fields
from fairlead_wire.protocol.task import to_canonical_json
from fairlead_wire.reasons import Reason

MAX_UNPACKED_BYTES = 128 << 20
"""The limit for all charts of a spec together."""
_MAX_METADATA_BYTES = 256 << 10
_METADATA_FILE = "Chart.yaml"


class _InvalidChartError(Exception):
    """A chart cannot be used. The message continues a sentence that starts with the entry."""


def read_charts(spec: ClusterConfig, files: Mapping[str, str]) -> dict[str, str]:
    """Return the stored form of each chart, by its key among the spec's files. Raises `Invalid`."""
    charts, problems, remaining_bytes = {}, [], MAX_UNPACKED_BYTES
    for index, entry in enumerate(spec.charts):
        path = f"{CHART_FILE_PREFIX}{entry.key}"
        try:
            archive, values = _parse_upload(files[path])
            unpacked = _decompress(archive, remaining_bytes)
            remaining_bytes -= len(unpacked)
            chart = _describe_chart(archive, values, dict(_list_files(unpacked)))
            if entry.version and entry.version.removeprefix("v") != chart.version.removeprefix("v"):
                raise _InvalidChartError(f"has version {chart.version[:100]}. Change `version`, or replace the chart.")
            charts[path] = encode_fields(chart)
        except _InvalidChartError as error:
            problems.append(Problem(f"spec.charts.{index}", f"the chart of {entry.key} {error}"))
    if problems:
        raise Invalid("The Helm charts are invalid.", NEXT_STEP, problems, Reason.SPEC_INVALID)
    return charts


def list_chart_texts(chart: Chart) -> Iterator[str]:
    """Yield the values files of a stored chart, and the files of the chart and of its packed dependencies."""
    yield from chart.values
    archives = [chart.archive] if chart.archive else []
    remaining_bytes = 2 * MAX_UNPACKED_BYTES
    while archives:
        with suppress(_InvalidChartError):  # Helm cannot read such a dependency either.
            unpacked = _decompress(archives.pop(), remaining_bytes)
            remaining_bytes -= len(unpacked)
            for path, content in _list_files(unpacked):
                if path.endswith(".tgz"):
                    archives.append(base64.b64encode(content).decode())
                else:
                    yield content.decode(errors="replace")


def _parse_upload(text: str) -> tuple[str, tuple[str, ...]]:
    try:
        upload = json.loads(text)
        archive, values = upload["archive"], upload.get("values", [])
    except (ValueError, TypeError, KeyError, RecursionError):
        archive = values = None
    if not (isinstance(archive, str) and isinstance(values, list) and all(isinstance(item, str) for item in values)):
        raise _InvalidChartError('was not sent as JSON with "archive" and "values". Upgrade the client.')
    return archive, tuple(values)


def _decompress(archive: str, max_bytes: int) -> bytes:
    try:
        with gzip.open(io.BytesIO(base64.b64decode(archive, validate=True))) as stream:
            content = stream.read(max(max_bytes, 0) + 1)
    except (ValueError, OSError, EOFError, zlib.error):
        raise _InvalidChartError(
            "is not a gzip file. Use a chart directory, or the result of `helm package`."
        ) from None
    if len(content) > max_bytes:
        raise _InvalidChartError(f"exceeds the limit of {MAX_UNPACKED_BYTES >> 20} MiB for all unpacked charts.")
    return content


def _list_files(unpacked: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield the path and content of each file. Like Helm, this ignores the name of the top directory."""
    try:
        with tarfile.open(fileobj=io.BytesIO(unpacked), mode="r:") as archive:
            for member in archive:
                if member.isfile():
                    yield member.name.partition("/")[2], unpacked[member.offset_data : member.offset_data + member.size]
    except tarfile.TarError:
        raise _InvalidChartError("is not a tar archive. Use the result of `helm package`.") from None


def _describe_chart(archive: str, values: tuple[str, ...], files: Mapping[str, bytes]) -> Chart:
    """Return a chart whose digest does not depend on when, or with which version of Helm, it was packed."""
    metadata = _parse_metadata(files.get(_METADATA_FILE, b""))
    hashes = {path: hashlib.sha256(content).hexdigest() for path, content in files.items() if path != _METADATA_FILE}
    digest = hashlib.sha256(json.dumps([to_canonical_json(metadata), hashes, values], sort_keys=True).encode())
    has_cni = any(marker.encode() in content for content in files.values() for marker in CNI_MARKERS)
    return Chart(archive, values, metadata["name"], metadata["version"], digest.hexdigest()[:32], has_cni)


def _parse_metadata(content: bytes) -> dict[str, Any]:
    try:
        has_aliases = any(isinstance(event, yaml.AliasEvent) for event in yaml.parse(content[:_MAX_METADATA_BYTES]))
        is_small = len(content) <= _MAX_METADATA_BYTES and not has_aliases
        metadata = yaml.load(content, yaml.BaseLoader) if is_small else None  # noqa: S506 - creates only strings
    except (yaml.YAMLError, RecursionError):
        metadata = None
    identity = [metadata.get(key) for key in ("name", "version")] if isinstance(metadata, dict) else [None]
    if not all(isinstance(text, str) and 0 < len(text) < 256 and text.isprintable() for text in identity):
        raise _InvalidChartError(f"has no valid {_METADATA_FILE} with a name and a version. Check it with `helm lint`.")
    return dict(metadata or {})
