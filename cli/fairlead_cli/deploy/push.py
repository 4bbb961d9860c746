"""Uploads an image from a Docker Engine to the fleet's registry, for `fairlead deploy` and `images push`."""

from __future__ import annotations

import os
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import typer

from fairlead_cli.builder.cache import BuildCache, get_default_cache_root
from fairlead_cli.builder.locks import use_cache
from fairlead_cli.framework.options import run_with_client
from fairlead_cli.images import archive
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.private_layers import mark_layers_private
from fairlead_cli.images.progress import StepReporter
from fairlead_cli.images.render import show_progress
from fairlead_cli.images.upload import ImageUpload, UploadResult, upload_images
from fairlead_cli.render.rich_console import EscapingConsole
from fairlead_wire.images.tenant_names import is_tenant_image


def push_image(
    context: typer.Context,
    docker: EngineImages,
    name: str,
    reference: str,
    platform: str = "",
    check: Callable[[archive.Image], None] = lambda _: None,
) -> UploadResult:
    """Export an image from a Docker Engine and upload it to the fleet's registry, showing progress.

    `check` gets the exported image before the upload starts, and raises an error to prevent it.
    """
    with _create_scratch_dir() as scratch, show_progress(EscapingConsole(stderr=True)) as report:
        step = StepReporter("push", report, time.monotonic)
        step.update(f"exporting from {docker.host}")
        image = _export_image(docker, name, scratch, platform)
        if is_tenant_image(reference):
            image = mark_layers_private(image, scratch)
        check(image)
        manifest = archive.encode_canonical_json(archive.build_manifest(image))
        outgoing = ImageUpload(reference, manifest, (image.config, *image.layers))
        result = run_with_client(context, lambda client: upload_images(client, [outgoing], step))
        step.finish("sent")
    return result


@contextmanager
def _create_scratch_dir() -> Iterator[Path]:
    """Yield a temporary directory. Prefer the build cache, because /tmp can be too small for an image."""
    with ExitStack() as stack:
        try:
            cache = BuildCache(get_default_cache_root(os.environ, Path.home()))
            stack.enter_context(use_cache(cache))
            scratch = stack.enter_context(cache.create_scratch_dir())
        except (OSError, RuntimeError):  # A CI job can have a read-only home directory, or none.
            scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="fairlead-push-")))
        yield scratch


def _export_image(docker: EngineImages, name: str, scratch: Path, platform: str) -> archive.Image:
    """Export an image from a Docker Engine into blobs, as nodes receive them. Only zstd layers stay compressed."""
    saved = scratch / "saved.tar"
    docker.save(name, saved, platform)
    # Docker's archives may have no image names, which `read_images_in_place` requires.
    [image] = archive.unpack_images(saved, scratch)
    saved.unlink()
    return image
