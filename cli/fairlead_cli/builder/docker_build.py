"""Builds images from Dockerfiles with Docker, then rewrites them with fixed times and names to be reproducible."""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from fairlead_cli.builder import layers
from fairlead_cli.builder.job import BuildJob
from fairlead_cli.builder.retries import retry_transfer
from fairlead_cli.images import archive
from fairlead_cli.images.blob_reader import open_blob
from fairlead_cli.images.engine import EngineImages
from fairlead_wire.images.references import normalize_reference

STEP_LINE = re.compile(r"Step (\d+)/(\d+) : (.*)")
FROM_LINE = re.compile(r"^FROM +(\S+)", re.MULTILINE)
APT_DOWNLOAD_FAILURE = re.compile(r"[EW]: Failed to fetch ")
MACHINE_SETTINGS = ("Hostname", "Domainname", "Image")  # of the classic builder's temporary container
# Older Docker versions write these values for unset fields, and Docker 29 omits them. Adding them gives the image the
# same ID with every version.
UNSET_DEFAULTS = {
    **dict.fromkeys(("AttachStderr", "AttachStdin", "AttachStdout", "OpenStdin", "StdinOnce", "Tty"), False),
    **dict.fromkeys(("Cmd", "Entrypoint", "OnBuild", "Volumes")),
    **dict.fromkeys(("User", "WorkingDir"), ""),
}


def stage_context(directory: Path, binaries: Mapping[str, Path], extra: Mapping[str, Path], context: Path) -> None:
    """Create a build context with the recipe's files, its programs in bin/, and the `extra` directories by name."""
    shutil.copytree(directory, context, ignore=shutil.ignore_patterns("recipe.toml", "__pycache__"))
    (context / "bin").mkdir(exist_ok=True)
    for name, path in binaries.items():
        os.link(path, context / "bin" / name)
    for name, source in extra.items():
        shutil.copytree(source, context / name, copy_function=os.link)
    normalize_modes(context)


def replace_base_image(dockerfile: str, base: str, replacement: str) -> str:
    """Return a Dockerfile whose stages start from `replacement` instead of the image `base`."""
    return FROM_LINE.sub(
        lambda match: f"FROM {replacement}" if normalize_reference(match[1]) == normalize_reference(base) else match[0],
        dockerfile,
    )


def normalize_modes(directory: Path) -> None:
    """Set the modes of a tree to 0755 or 0644. Images keep the modes of their context, which vary between machines."""
    for path in (directory, *directory.rglob("*")):
        path.chmod(0o755 if path.is_dir() or path.stat().st_mode & 0o100 else 0o644)


def build_dockerfile_image(job: BuildJob, context: Path, base: Path, engine: EngineImages) -> None:
    """Build a staged context and write the image's archive. The Engine must already have loaded the archive `base`."""
    image_id = _build_with_retries(job, context, engine)
    try:
        job.step.update("writing the archive")
        saved = job.scratch / "saved.tar"
        engine.save(image_id, saved)
        normalize_image(saved, job, archive.read_layer_digests(base))
    finally:
        engine.remove_if_untagged(image_id)


def _build_with_retries(job: BuildJob, context: Path, engine: EngineImages) -> str:
    """Return the ID of the built image. A failed build is repeated if apt could not download a file.

    The error's last lines may not show that cause, because `apt-get update` only warns about a missing index.
    """
    failed_downloads: list[str] = []

    def report_line(line: str) -> None:
        if step := parse_step_line(line):
            job.step.update(step[2], done=step[0] - 1, total=step[1])
        elif APT_DOWNLOAD_FAILURE.search(line):
            failed_downloads.append(line)

    def build() -> str:
        failed_downloads.clear()
        build_args = {"SOURCE_DATE_EPOCH": str(archive.EPOCH)}
        return engine.build(context, job.scratch / "id", job.labels, build_args, report_line, job.step.tick)

    return retry_transfer(build, job.step, lambda _: bool(failed_downloads))


def parse_step_line(line: str) -> tuple[int, int, str] | None:
    """Parse a "Step" line of the classic builder into its number, the total and the instruction, or return None."""
    match = STEP_LINE.match(line)
    return (int(match[1]), int(match[2]), " ".join(match[3].split())) if match else None


def normalize_image(saved: Path, job: BuildJob, base_layers: set[str]) -> None:
    """Rewrite the only image of a `docker save` archive with fixed times and without details of the build machine.

    The layers whose digests are in `base_layers` stay unchanged.
    """
    blobs = job.scratch / "blobs"
    blobs.mkdir()
    [image] = archive.unpack_images(saved, blobs, in_place=True)
    new_layers = tuple(
        layer if layer.digest in base_layers else _normalize_layer_blob(layer, blobs) for layer in image.layers
    )
    # The classic builder records its own architecture for a stage that starts from scratch.
    original = json.loads(image.config.path.read_bytes()) | {"architecture": job.architecture}
    document = normalize_config(original, new_layers)
    config = archive.add_blob(blobs, archive.encode_canonical_json(document))
    archive.write_archive([archive.Image(config, new_layers, job.recipe.images)], job.out)


def normalize_config(document: Mapping[str, Any], new_layers: tuple[archive.Blob, ...]) -> dict[str, Any]:
    """Return an image configuration with the new layers, fixed times, and no details of the build machine."""
    explicit = {name: value for name, value in document["config"].items() if name not in MACHINE_SETTINGS}
    settings = {**UNSET_DEFAULTS, **explicit}
    history = [
        {name: entry[name] for name in ("created_by", "empty_layer") if name in entry}
        for entry in document.get("history", ())
    ]
    return {
        **archive.build_image_config(settings, new_layers, document["architecture"], ""),
        "history": [{"created": archive.CREATED, **entry} for entry in history],
    }


def _normalize_layer_blob(layer: archive.Blob, directory: Path) -> archive.Blob:
    """Rewrite a layer with fixed times and owners, and return it as a new blob in `directory`."""
    path = directory / "fixed"
    with open_blob(layer) as stream:
        layers.normalize_layer(stream, path)
    return archive.adopt_blob(directory, path)
