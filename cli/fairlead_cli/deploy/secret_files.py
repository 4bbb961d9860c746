"""Refuses an image that contains a project's env files, secrets or manifests.

Files are compared by content, so their names in the image do not matter. Every layer is searched, because anyone who
can pull an image can read a file that a later layer deletes.
"""

from __future__ import annotations

import os
import re
import tarfile
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import IO

from fairlead_cli.deploy.local_files import find_project_root
from fairlead_cli.deploy.translation.arguments import SECRET_WORD
from fairlead_cli.deploy.translation.inputs import MAX_FILE_BYTES, Project
from fairlead_cli.deploy.translation.volumes import DirectoryUse
from fairlead_cli.images import archive
from fairlead_wire.errors import Problem, Refused
from fairlead_wire.kubernetes.object_fields import get_map
from fairlead_wire.protocol.projects import MANAGER, MANAGER_LABEL
from fairlead_wire.reasons import Reason

MIN_DISTINCT_BYTES = 6
"""A shorter secret, such as `root`, can equal an unrelated file. It matches only under its own name."""
HEAD_BYTES = 1024
_ENV_NAME = re.compile(r"\.env([._-].*)?|\.envrc|.*\.env")
_SAMPLE_NAME = re.compile(r"[._-](example|sample|template|tpl|dist|defaults?|schema)\b|^(example|sample)\.")
_VALUE = re.compile(rb"""^[^#=:\n]+[=:](?![ \t]+#)[ \t]*(?!""|'')\S""", re.MULTILINE)
_SECRET_LINE = re.compile(rf"^[\w ]*{SECRET_WORD}\w*=\S{{12,}}".encode(), re.MULTILINE | re.IGNORECASE)
_MANIFEST = re.compile(rf"\n    {MANAGER_LABEL}: {MANAGER}\r?\n".encode())
_FOREIGN_DIRECTORIES = (".git", "node_modules", "site-packages", "vendor")


def refuse_secret_files(project: Project, service: str, image: archive.Image) -> None:
    """Raise `Refused` if a layer of a service's image has one of the project's confidential files."""
    build = get_map(project.services, service, "build")
    context = Path(build["context"]) if build.get("context", "").startswith("/") else None  # It can be a URL.
    search = _Search(project, context)
    found = [match for layer in dict.fromkeys(image.layers) for match in search.search_layer(layer)]
    if not found:
        return
    lines = "\n".join(dict.fromkeys(_format_ignore_line(source, context) for source, _ in found))
    raise Refused(
        f"The image of service {service} contains env files or secrets, and was not pushed. Nothing was changed.",
        "If a file has no secrets and belongs in the image, add it to the top-level `x-fairlead.directories`, as in "
        f"`./.env: image`. Otherwise, add these lines to the image's .dockerignore, and build it again:\n{lines}",
        [Problem(str(source), f"The image has it at {path}.") for source, path in dict.fromkeys(found)],
        Reason.IMAGE_CONTAINS_SECRETS,
    )


def _format_ignore_line(source: Path, context: Path | None) -> str:
    is_in_context = context is not None and source.is_relative_to(context)
    path = os.path.relpath(source, context) if is_in_context else source.name
    escaped = re.sub(r"[][*?\\]|^[!#]", r"\\\g<0>", path)
    return escaped if is_in_context else f"**/{escaped}"


class _Search:
    """The contents of a project's confidential files, and the search for them."""

    def __init__(self, project: Project, context: Path | None) -> None:
        uses = get_map(project.document, "x-fairlead", "directories")
        keys = (key for key, use in uses.items() if str(use).lower() == DirectoryUse.IMAGE)
        self._allowed = set(_read_files(Path(project.directory, key) for key in keys).values())
        # Without a local context, Docker may have built the image from any directory of the repository.
        nearby = _read_files(_list_env_files(context or find_project_root(Path(project.directory))))
        samples = {path: content for path, content in nearby.items() if _SAMPLE_NAME.search(path.name)}
        env_files = {path: nearby[path] for path in nearby.keys() - samples} | _read_files(map(Path, project.env_files))
        files = {path: content for path, content in env_files.items() if _VALUE.search(content)}
        files |= _list_secret_contents(project)
        self._files = {path: files[path] for path in sorted(files) if files[path] not in self._allowed}
        self._sizes = set(map(len, self._files.values()))
        # A new .env is often an unchanged copy of a sample, which does not make the sample confidential.
        self._samples = {(path.name, content) for path, content in samples.items() if path not in files}

    def search_layer(self, layer: archive.Blob) -> Iterator[tuple[Path, str]]:
        """Yield each confidential file in an uncompressed layer, with its path in the image."""
        with layer.open() as stream, tarfile.open(fileobj=stream, mode="r:") as tar:
            while member := tar.next():
                tar.members.clear()  # type: ignore[attr-defined]  # The list would grow with each file.
                name = member.name.rpartition("/")[2]
                # Opening each file through `tarfile` would take most of the time.
                head = os.pread(stream.fileno(), min(member.size, HEAD_BYTES), layer.offset + member.offset_data)
                is_candidate = member.size in self._sizes or _ENV_NAME.fullmatch(name) or _MANIFEST.search(head)
                if is_candidate and member.isfile() and (file := tar.extractfile(member)):
                    yield from ((source, str(Path("/", member.name))) for source in self._match(name, file))

    def _match(self, name: str, file: IO[bytes]) -> Iterator[Path]:
        is_env_file = bool(_ENV_NAME.fullmatch(name)) and not _SAMPLE_NAME.search(name)
        content = file.read(MAX_FILE_BYTES)
        if content in self._allowed or (name, content) in self._samples:
            return
        is_distinct = len(content.strip()) >= MIN_DISTINCT_BYTES
        copied = [path for path, own in self._files.items() if own == content and (is_distinct or path.name == name)]
        # An image that was built before the last edit of an env file still has most of its secrets.
        lines = set(_SECRET_LINE.findall(content) if is_env_file else ())
        yield from copied or (
            path for path, own in self._files.items() if lines.intersection(_SECRET_LINE.findall(own))
        )
        if _MANIFEST.search(content[:HEAD_BYTES]):
            file.seek(0)
            if any(line.rstrip() == b"kind: Secret" for line in iter(partial(file.readline, HEAD_BYTES), b"")):
                yield Path(name)


def _list_secret_contents(project: Project) -> Iterator[tuple[Path, bytes]]:
    for source in (item.get("file", "") for item in get_map(project.document, "secrets").values()):
        if local := project.paths.get(source):
            yield from (
                (Path(source, name), file.content) for name, file in local.files.items() if file.content.strip()
            )


def _list_env_files(root: Path) -> Iterator[Path]:
    for directory, children, names in os.walk(root):
        children[:] = (name for name in children if name not in _FOREIGN_DIRECTORIES)
        yield from (Path(directory, name) for name in names if _ENV_NAME.fullmatch(name))


def _read_files(paths: Iterable[Path]) -> dict[Path, bytes]:
    """Return the contents of those paths that are readable regular files. Reading a named pipe could block."""
    contents = {}
    for path in paths:
        with suppress(OSError):
            if path.is_file() and path.stat().st_size <= MAX_FILE_BYTES:
                contents[path] = path.read_bytes()
    return contents
