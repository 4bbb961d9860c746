"""Builds a Dockerfile that only copies files, without Docker.

Docker would load the base image, copy each file several times, and export all layers again.
"""

from __future__ import annotations

import json
import re
from pathlib import Path

from fairlead_cli.builder import docker_build, layers
from fairlead_cli.builder.job import BuildJob
from fairlead_cli.images import archive

# A layer replaces the parents of its files. These are plain directories in every base image, unlike /bin or /tmp.
COPY_LINE = re.compile(r"COPY (\w[\w./-]*) (/(?:opt|programs|usr/bin|usr/local)/[\w./-]*)")
ENTRYPOINT_LINE = re.compile(r'ENTRYPOINT (\[".*"\])')


def is_copy_only(dockerfile: str) -> bool:
    """Return whether only plain COPY and ENTRYPOINT instructions follow the FROM line."""
    return all(COPY_LINE.fullmatch(line) or ENTRYPOINT_LINE.fullmatch(line) for line in _list_instructions(dockerfile))


def build_copy_only_image(job: BuildJob, dockerfile: str, context: Path, base: Path) -> None:
    """Write an image that has the layers of the archive `base`, and one more layer for each COPY instruction."""
    job.step.update("writing the archive")
    [image] = archive.read_images_in_place(base)
    document = json.loads(b"".join(image.config.read_chunks()))
    settings = document["config"]
    settings["Labels"] = {**(settings.get("Labels") or {}), **job.labels}
    blobs = image.layers
    for line in _list_instructions(dockerfile):
        if copy := COPY_LINE.fullmatch(line):
            layers.write_layer(_collect_files(context / copy[1], copy[2]), job.scratch / "layer.tar")
            blobs += (archive.adopt_blob(job.scratch, job.scratch / "layer.tar"),)
            document["history"].append({"created_by": line})
        elif entrypoint := ENTRYPOINT_LINE.fullmatch(line):
            settings["Entrypoint"] = json.loads(entrypoint[1])
            settings["Cmd"] = None  # Docker also discards the base image's command
    content = archive.encode_canonical_json(docker_build.normalize_config(document, blobs))
    archive.write_archive([archive.Image(archive.add_blob(job.scratch, content), blobs, job.recipe.images)], job.out)


def _list_instructions(dockerfile: str) -> list[str]:
    """Return the lines after the FROM line, without comments."""
    return [line for line in dockerfile.splitlines() if line and not line.startswith("#")][1:]


def _collect_files(source: Path, target: str) -> dict[str, layers.LayerFile]:
    """Return the files that `COPY source target` adds, by their path in the image."""
    if source.is_dir():
        paths = {Path(target, path.relative_to(source)): path for path in source.rglob("*") if path.is_file()}
    elif target.endswith("/"):
        paths = {Path(target, source.name): source}
    else:
        paths = {Path(target): source}
    return {str(name): layers.LayerFile(path, path.stat().st_mode & 0o777) for name, path in paths.items()}
