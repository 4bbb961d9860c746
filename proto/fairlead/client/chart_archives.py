"""Packs the charts and values in a cluster spec's `charts` for the controller.

Downloaded charts are cached by their exact version, so that an unchanged spec needs no network.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import os
import re
import tarfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import yaml

from fairlead.client.helm import ChartEntry, find_local_path, list_entries, pull_chart, run_helm
from fairlead_wire.kubernetes import helm_charts
from fairlead_wire.kubernetes.helm_releases import CHART_FILE_PREFIX, encode_chart_upload
from fairlead_wire.kubernetes.manifest_paths import MAX_SOURCE_LENGTH
from fairlead_wire.util.atomic_files import write_private
from fairlead_wire.util.config_paths import get_home
from fairlead_wire.util.helm_yaml import RepeatedAnchors
from fairlead_wire.util.text_files import read_text

CACHE_DAYS = 90
_THREADS = 4
_UNICODE_INDENT = re.compile("^ *[\u00a0\u2000-\u200b\u3000]", re.MULTILINE)


def pack_charts(content: Any, directory: Path) -> dict[str, str]:
    """Return the upload for each chart of a parsed spec, by the key under which the controller expects it.

    Invalid entries are skipped, because the controller reports them with line numbers. Raises `Invalid` if a chart or
    a values file cannot be read.
    """
    entries = list(list_entries(content, "charts"))
    if not entries or len(entries) > helm_charts.MAX_RELEASES:
        return {}
    with ThreadPoolExecutor(_THREADS) as threads:
        uploads = threads.map(partial(_build_upload, directory=directory), entries)
        return {f"{CHART_FILE_PREFIX}{entry.key}": upload for entry, upload in zip(entries, uploads, strict=True)}


def _build_upload(entry: ChartEntry, directory: Path) -> str:
    values = [_read_values(entry, directory / file) for file in entry.values_files]
    if helm_charts.is_remote_chart(entry.chart, entry.repo):
        archive = _download(entry)
    else:
        path = find_local_path(entry, directory)
        archive = _pack_directory(entry, path) if path.is_dir() else _read_archive(entry, path)
    return encode_chart_upload(archive, values)


def _read_values(entry: ChartEntry, path: Path) -> str:
    """Return the text of a values file. Helm would silently ignore the settings of the files that this refuses."""
    try:
        text = read_text(path, "#")
    except OSError as error:
        raise entry.build_error(f"cannot read {path} ({error.strerror})", "Use a path relative to the spec.") from None
    if not text.strip():
        raise entry.build_error(f"{path} is empty", "Add the chart's values to it, or remove it from `valuesFiles`.")
    if match := _UNICODE_INDENT.search(text):
        line = text.count("\n", 0, match.start()) + 1
        raise entry.build_error(f"line {line} of {path} has non-breaking spaces", "Indent it with regular spaces.")
    if problem := _find_yaml_problem(text):
        raise entry.build_error(f"{path} {problem}", "Correct the file. It must have `key: value` pairs in YAML.")
    return text


class _ValuesLoader(RepeatedAnchors, yaml.CSafeLoader):
    """Parses a values file as the agent does."""


def _find_yaml_problem(text: str) -> str:
    """Return what is wrong with a values file. The text itself is omitted, because it can contain a password."""
    try:
        documents = list(yaml.compose_all(text, _ValuesLoader))
    except yaml.MarkedYAMLError as error:
        return f"has invalid YAML in line {error.problem_mark.line + 1 if error.problem_mark else 1}"
    except (yaml.YAMLError, RecursionError):
        return "has invalid YAML"
    is_map = all(isinstance(node, yaml.MappingNode) or node.tag.endswith(":null") for node in documents)
    return "" if is_map else "is not a map"


def _read_archive(entry: ChartEntry, path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            archive = file.read(MAX_SOURCE_LENGTH + 1)
    except OSError as error:
        raise entry.build_error(f"cannot read {path} ({error.strerror})", "Check its permissions.") from None
    if len(archive) > MAX_SOURCE_LENGTH:
        next_step = "List the files that the chart does not need in its .helmignore."
        raise entry.build_error(f"its archive is larger than {MAX_SOURCE_LENGTH >> 20} MiB", next_step)
    return archive


def _pack_directory(entry: ChartEntry, path: Path) -> bytes:
    with TemporaryDirectory(prefix="fairlead-chart-") as scratch:
        next_step = "Fix the chart. If it has dependencies, run `helm dependency build` first."
        run_helm(entry, ["package", f"--destination={scratch}", "--", str(path)], next_step)
        return _remove_timestamps(_read_archive(entry, next(Path(scratch).iterdir())))


def _remove_timestamps(archive: bytes) -> bytes:
    """Return an archive that is the same each time, so that `apply --pin` accepts the plan."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=io.BytesIO(archive)) as source, tarfile.open(fileobj=packed, mode="w") as target:
        files = {member.name: member for member in source if member.isfile()}
        contents = {name: stream.read() for name, member in files.items() if (stream := source.extractfile(member))}
        for name, content in sorted(contents.items()):
            member = tarfile.TarInfo(name)
            member.size = len(content)
            target.addfile(member, io.BytesIO(content))
    return gzip.compress(packed.getvalue(), compresslevel=6, mtime=0)


def _download(entry: ChartEntry) -> bytes:
    """Return a remote chart from the cache, or download it. The cache is optional, so its errors are ignored."""
    name = hashlib.sha256(json.dumps([entry.repo, entry.chart, entry.version]).encode()).hexdigest()
    path = _get_cache_directory() / f"{name}.tgz"
    with suppress(OSError):
        os.utime(path)
        return path.read_bytes()
    with TemporaryDirectory(prefix="fairlead-chart-") as scratch:
        archive = _read_archive(entry, pull_chart(entry, Path(scratch)))
    with suppress(OSError):
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_private(path, archive)
        for other in path.parent.glob("*.tgz"):
            if other.stat().st_mtime < time.time() - CACHE_DAYS * 86400:
                other.unlink()
    return archive


def _get_cache_directory() -> Path:
    if configured := os.environ.get("FAIRLEAD_CACHE"):
        return Path(configured) / "charts"
    return Path(os.environ.get("XDG_CACHE_HOME") or get_home() / ".cache") / "fairlead" / "charts"
