"""Loads a bundle's images into a Docker Engine, or writes them to a file or pipe for `docker load`."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import IO

from fairlead_cli.bundle import atomic_output, docker_archive, selection
from fairlead_cli.bundle.document import BundleDocument, ImageEntry
from fairlead_cli.bundle.reader import Bundle
from fairlead_cli.images.engine import QUICK_TIMEOUT_SECONDS, EngineImages
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.process import run_tool
from fairlead_cli.images.progress import StepReporter
from fairlead_wire.errors import Invalid
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.images.platforms import normalize_platform

ARCHIVE_PREFIX = "docker-archive:"
LOAD_TIMEOUT_SECONDS = 1800.0  # a gigabyte on a slow disk takes minutes
EXIT_TIMEOUT_SECONDS = 10.0
MEGABYTE = 1_000_000
METADATA_BYTES = 1_000_000  # an upper bound for the manifests and headers of an archive

InputWriter = Callable[[IO[bytes]], object]


def choose_platform(document: BundleDocument, requested: Sequence[str], engine: EngineImages | None) -> str:
    """Return the platform to load: the requested one, the Engine's, or the bundle's only one for an archive.

    Raises Missing if the bundle does not have the Engine's platform, and Invalid if the choice is ambiguous.
    """
    if engine and not requested:
        platform = query_engine_platform(engine)
        selection.require_platform(document, platform, f"the Docker Engine at {engine.host}")
        return platform
    first, *others = requested or document.platforms
    if others:
        raise Invalid(
            f"Docker loads one platform for each image name, so choose between {' and '.join([first, *others])}.",
            f"Specify the platform of the destination, such as --platform {first}.",
        )
    return first


def query_engine_platform(engine: EngineImages) -> str:
    """Return the platform of a Docker Engine. Raises ImageError if the Engine does not report it."""
    advice = f"Run `docker -H {engine.host} info` to check that Docker Engine is running."
    output = run_tool(
        ["docker", "version", "--format", "platform={{.Server.Os}}/{{.Server.Arch}}"],
        timeout=QUICK_TIMEOUT_SECONDS,
        advice=advice,
        env={"DOCKER_HOST": engine.host},
    )
    match = re.search(r"^platform=(\w+/\w+)$", output, re.MULTILINE)  # the output can include warnings
    if not match:
        raise ImageError(f"The Docker Engine at {engine.host} did not report its platform.", advice)
    return normalize_platform(match[1])


def add_build_references(document: BundleDocument, entries: Sequence[ImageEntry]) -> list[ImageEntry]:
    """Return the images with the additional names that clusters run them by after `fairlead images bundle import`.

    Components use the build tag of their platform's image. Add-ons use the build tag of all platforms together.
    """
    tagged = []
    for entry in entries:
        all_ids = [image.id for image in document.images if image.name == entry.name]
        names = [add_build_tag(reference, ids) for reference in entry.references for ids in ([entry.id], all_ids)]
        tagged.append(entry.model_copy(update={"references": tuple(dict.fromkeys([*entry.references, *names]))}))
    return tagged


def load_into_engine(
    bundle: Bundle, entries: Sequence[ImageEntry], engine: EngineImages, step: StepReporter
) -> list[ImageEntry]:
    """Load the images that an Engine is missing, and return them. Raises ImageError if the load fails."""
    missing = [entry for entry in entries if not has_image(engine, entry)]
    if missing:
        step.update(f"loading {len(missing)} images into {engine.host}")
        run_docker_load(
            lambda stream: docker_archive.stream_images(
                bundle, missing, stream, _create_progress_callback(step, missing)
            ),
            engine.host,
        )
    wrong = [entry.references[0] for entry in missing if not has_image(engine, entry)]
    if wrong:
        message = f"After `docker load`, these images on {engine.host} do not match the bundle: {', '.join(wrong)}."
        raise ImageError(
            message,
            "Run `docker image ls` on that host, and check whether another process is loading images with "
            "the same tags.",
        )
    return missing


def export_archive(bundle: Bundle, entries: Sequence[ImageEntry], destination: str, step: StepReporter) -> None:
    """Write an archive for `docker load` to a file, or to standard output if `destination` is `-`."""
    on_progress = _create_progress_callback(step, entries)
    if destination == "-":
        docker_archive.stream_images(bundle, entries, sys.stdout.buffer, on_progress)
        return
    with atomic_output.open_atomically(Path(destination), sum_image_sizes(entries) + METADATA_BYTES) as stream:
        docker_archive.stream_images(bundle, entries, stream, on_progress)


def has_image(engine: EngineImages, entry: ImageEntry) -> bool:
    """Return whether an Engine has an image under all its names.

    The containerd store uses the manifest digest as the ID.
    """
    return all(engine.get_image_id(reference) in (entry.id, entry.manifest) for reference in entry.references)


def sum_image_sizes(entries: Sequence[ImageEntry]) -> int:
    """Return the total bytes of the images. Shared layers count each time, so this is an upper bound."""
    return sum(entry.size for entry in entries)


def run_docker_load(write_input: InputWriter, host: str, timeout: float = LOAD_TIMEOUT_SECONDS) -> None:
    """Run `docker load` on the data that `write_input` writes.

    Raises ImageError with its last output line if it fails.
    """
    environment = {**os.environ, "DOCKER_HOST": host, "DOCKER_CLI_HINTS": "false"}
    with tempfile.TemporaryFile() as output:
        try:
            process = subprocess.Popen(
                ["docker", "load", "--quiet"], stdin=subprocess.PIPE, stdout=output, stderr=output, env=environment
            )
        except FileNotFoundError as error:
            advice = f"Install the Docker CLI, or write an archive with --to {ARCHIVE_PREFIX}FILE."
            raise ImageError("`docker` is not installed.", advice) from error
        is_overdue = _feed_process(process, write_input, timeout)
        if process.returncode != 0:
            output.seek(0)
            lines = output.read().decode("utf-8", "replace").strip().splitlines()
            reason = f"timed out after {timeout:.0f} s" if is_overdue else _describe_exit(process.returncode, lines)
            raise ImageError(
                f"`docker load` on {host} failed: {reason}",
                f"Run `docker -H {host} info` to check that Docker is running, and check that host for a full disk.",
            )


def _describe_exit(code: int, lines: Sequence[str]) -> str:
    """Return the reason for a process's failure: the signal that killed it, its last output line, or its exit code."""
    if code < 0:
        return f"killed by signal {-code}"
    return lines[-1] if lines else f"exited with code {code} and no error message"


def _feed_process(process: subprocess.Popen[bytes], write_input: InputWriter, timeout: float) -> bool:
    """Write a process's standard input, wait for it to exit, and return whether it timed out.

    The process is killed after `timeout` seconds or on an exception.
    """
    assert process.stdin is not None
    overdue = threading.Event()

    def kill_overdue_process() -> None:
        overdue.set()
        process.kill()

    alarm = threading.Timer(timeout, kill_overdue_process)
    alarm.start()
    try:
        with contextlib.suppress(BrokenPipeError):  # it exited early, and its output has the reason
            write_input(process.stdin)
        with contextlib.suppress(BrokenPipeError):
            process.stdin.close()
        process.wait()
    finally:
        alarm.cancel()
        if process.poll() is None:
            process.kill()
        with contextlib.suppress(BrokenPipeError):
            process.stdin.close()
        process.wait(EXIT_TIMEOUT_SECONDS)
    return overdue.is_set()


def _create_progress_callback(step: StepReporter, entries: Sequence[ImageEntry]) -> Callable[[int], None]:
    """Return a callback that takes the bytes written and reports them to the step once per megabyte."""
    total = sum_image_sizes(entries) // MEGABYTE  # an upper bound: images share layers
    reported_mb = -1

    def report_bytes(written: int) -> None:
        nonlocal reported_mb
        if written // MEGABYTE != reported_mb:
            reported_mb = written // MEGABYTE
            step.update(f"{reported_mb} MB", done=reported_mb, total=total)

    return report_bytes
