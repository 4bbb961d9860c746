"""Pulls an upstream image through Docker and writes it as an archive in the same format as a built image."""

from __future__ import annotations

import json
from functools import partial

from fairlead_cli.builder.cache import BuildCache
from fairlead_cli.builder.job import BuildJob
from fairlead_cli.builder.provenance import Provenance, Source
from fairlead_cli.builder.retries import retry_transfer
from fairlead_cli.builder.upstream.locations import REGISTRY_MIRROR_VARIABLE, UpstreamLocations
from fairlead_cli.images import archive
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.errors import ImageError
from fairlead_wire.images.references import normalize_reference

ADVICE = f"Try again, set {REGISTRY_MIRROR_VARIABLE} to a mirror, or add `--from source` to build all images instead."


def pull_image(
    job: BuildJob, pinned_digest: str, locations: UpstreamLocations, engine: EngineImages, cache: BuildCache
) -> Provenance:
    """Write the archive of a recipe's upstream image, which is pulled by `pinned_digest` unless that is empty.

    The Engine's own images stay as they were. Raises ImageError if the pull fails or returns another platform.
    """
    reference = job.recipe.images[0]
    name = locations.locate_image(reference)
    if pinned_digest:
        name = f"{name.rpartition(':')[0]}@{pinned_digest}"
    saved = job.scratch / "saved.tar"
    job.step.update("pulling")
    previous_id = engine.get_image_id(name)
    try:
        digest = retry_transfer(partial(engine.pull, name, f"linux/{job.architecture}", job.step.tick), job.step)
    except ImageError as error:
        raise ImageError(f"Cannot pull {reference}: {error.message}", ADVICE) from error
    try:
        job.step.update("writing the archive")
        engine.save([name], saved)
    finally:
        engine.restore_name(name, previous_id)
    [image, *_] = archive.unpack_images(saved, job.scratch, partial(find_cached_layer, cache), in_place=True)
    _check_image(image, reference, job.architecture)
    archive.write_archive([archive.Image(image.config, image.layers, job.recipe.images)], job.out)
    return Provenance("pulled", (Source(normalize_reference(reference), pinned_digest or digest),))


def find_cached_layer(cache: BuildCache, digest: str) -> archive.Blob | None:
    """Return a layer of any cached image. Docker may omit a layer from a pull because a build has loaded it before."""
    images = (image for path in cache.list_archives() for image in archive.read_images_in_place(path))
    return next((layer for image in images for layer in image.layers if layer.digest == digest), None)


def _check_image(image: archive.Image, reference: str, architecture: str) -> None:
    """Raise ImageError unless a pulled image has the requested architecture and its layers could be decompressed."""
    config = json.loads(image.config.path.read_bytes())
    # Docker accepts a single-platform image of the wrong architecture with only a warning.
    if config["architecture"] != architecture:
        raise ImageError(
            f"The registry has {reference} only for {config['architecture']}, not for {architecture}.", ADVICE
        )
    if [f"sha256:{layer.digest}" for layer in image.layers] != config["rootfs"]["diff_ids"]:
        raise ImageError(f"The layers of {reference} use a compression format other than gzip.", ADVICE)
