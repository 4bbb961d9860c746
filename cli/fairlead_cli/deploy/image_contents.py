"""Reads what the translation must know about a local image: its configuration, its users and its volumes' files."""

from __future__ import annotations

import base64
import gzip
import io
import tarfile
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Any

from fairlead_cli.deploy.translation.inputs import MAX_SEED_BYTES, Image
from fairlead_cli.deploy.translation.objects import compute_hash
from fairlead_cli.images.engine import EngineImages
from fairlead_wire.kubernetes.object_fields import get_list, get_map

MAX_ACCOUNTS = 200
MAX_ACCOUNT_FILE_BYTES = 1 << 20
_CONFIG_FIELDS = ("Cmd", "ExposedPorts", "Healthcheck", "Shell", "Volumes")
_PROCESS_FIELDS = (*_CONFIG_FIELDS, "Entrypoint", "Env", "StopSignal", "User", "WorkingDir")
"""Labels are not among them, because Compose labels each build with its own version and the service's name."""

ReadArchive = Callable[[str, int], bytes | None]


def describe_image(source: str, details: Mapping[str, Any], is_built: bool) -> Image:
    """Return an image from the output of `docker image inspect`, without the facts from its files."""
    config = get_map(details, "Config")
    process = {name: config[name] for name in _PROCESS_FIELDS if config.get(name)}
    key = compute_hash([get_list(details, "RootFS", "Layers"), process, details["Architecture"]])
    kept = {name: config[name] for name in _CONFIG_FIELDS if config.get(name)}
    created = str(details.get("Created") or "")
    return Image(
        source, source, key, details["Architecture"], created, kept, built_id=details["Id"] if is_built else ""
    )


def add_file_facts(docker: EngineImages, image: Image, volume_targets: Iterable[str]) -> Image:
    """Return the image with its users and groups, and with the files for new volumes if it has no shell."""
    with (
        docker.open_files(image.built_id or image.source, f"linux/{image.architecture}") as read,
        ThreadPoolExecutor() as pool,
    ):
        accounts = pool.map(lambda path: _read_accounts(read, path), ("/etc/passwd", "/etc/group"))
        has_shell = all(list(pool.map(lambda path: read(path, 1), ("/bin/sh", "/bin/cp"))))
        users, groups = accounts
        seeds = {} if has_shell else {target: _read_seed(read, target) for target in volume_targets}
    return replace(
        image,
        users={row[0]: [int(row[2]), int(row[3])] for row in users if row[3].isdecimal()},
        groups={row[0]: int(row[2]) for row in groups},
        has_shell=has_shell,
        seeds={target: seed for target, seed in seeds.items() if seed is not None},
    )


def _read_accounts(read: ReadArchive, path: str) -> list[list[str]]:
    """Return the rows of /etc/passwd or /etc/group, each with a numeric ID in its third field."""
    try:
        with tarfile.open(fileobj=io.BytesIO(read(path, MAX_ACCOUNT_FILE_BYTES) or b"")) as archive:
            file = archive.extractfile(archive.getmembers()[0])
            text = file.read().decode(errors="replace") if file else ""
    except tarfile.TarError:
        return []
    rows = (line.split(":") for line in text.splitlines())
    return [row for row in rows if row[3:] and row[2].isdecimal()][:MAX_ACCOUNTS]


def _read_seed(read: ReadArchive, directory: str) -> str | None:
    """Return a directory as in `Image.seeds`, or None if it is too large."""
    content = read(directory, MAX_SEED_BYTES + 1)
    if content is None or len(content) > MAX_SEED_BYTES:
        return "" if content is None else None
    packed = io.BytesIO()
    with tarfile.open(fileobj=io.BytesIO(content)) as source, tarfile.open(fileobj=packed, mode="w") as target:
        for member in source:
            file = source.extractfile(member) if member.isfile() else None
            member.pax_headers = {}
            member.name = _replace_top_directory(member.name)
            if member.islnk():
                member.linkname = _replace_top_directory(member.linkname)
            target.addfile(member, file)
    return base64.b64encode(gzip.compress(packed.getvalue(), mtime=0)).decode()


def _replace_top_directory(name: str) -> str:
    return f"./{name.partition('/')[2]}"
