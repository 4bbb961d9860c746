"""Builds Debian's base image with mmdebstrap when it cannot be pulled from a registry."""

from __future__ import annotations

import os
from pathlib import Path

from fairlead_cli.builder import host_tools, layers
from fairlead_cli.builder.job import BuildJob
from fairlead_cli.builder.upstream.locations import DEBIAN_MIRROR_VARIABLE
from fairlead_cli.images import archive
from fairlead_cli.images.process import run_tool

BUILD_TIMEOUT_SECONDS = 1800.0  # allows for a cross-build, in which dpkg runs under emulation
# The same exclusions as in Debian's slim images. dpkg also applies them to packages that are installed later.
EXCLUDED_SHARE_DIRS = ("doc", "groff", "info", "lintian", "locale", "man")
SLIM_OPTIONS = [f"--dpkgopt=path-exclude=/usr/share/{name}/*" for name in EXCLUDED_SHARE_DIRS]
SLIM_OPTIONS += ["--dpkgopt=path-include=/usr/share/doc/*/copyright", '--aptopt=Acquire::Languages "none"']
SLIM_OPTIONS += ["--dpkgopt=force-unsafe-io"]  # as in those images, because an image build needs no fsync
HOST_SPECIFIC_FILES = frozenset({"etc/hostname", "etc/resolv.conf"})


def build_debian_image(job: BuildJob) -> None:
    """Bootstrap a minimal Debian system and write it as an image archive. Requires root or user namespaces."""
    host_tools.require_program("mmdebstrap", "build the Debian base image without a registry", job.step)
    host_tools.require_package(host_tools.DEBIAN_KEYRING, "verify Debian's packages", job.step)
    rootfs = job.scratch / "rootfs.tar"
    run_tool(
        build_mmdebstrap_command(
            job.recipe.suite, rootfs, os.environ.get(DEBIAN_MIRROR_VARIABLE, ""), job.architecture
        ),
        timeout=BUILD_TIMEOUT_SECONDS,
        advice=f"Check that this machine can reach the Debian package repositories, or set {DEBIAN_MIRROR_VARIABLE} "
        "to a mirror.",
        env={"SOURCE_DATE_EPOCH": str(archive.EPOCH)},
        on_line=lambda line: job.step.update(line.removeprefix("I: ")),
        on_tick=job.step.tick,
    )
    layer = job.scratch / "layer.tar"
    with rootfs.open("rb") as stream:
        layers.normalize_layer(stream, layer, HOST_SPECIFIC_FILES)
    blob = archive.adopt_blob(job.scratch, layer)
    settings = {"Cmd": list(job.recipe.command), "Labels": job.labels}
    document = archive.build_image_config(settings, [blob], job.architecture, "mmdebstrap")
    config = archive.add_blob(job.scratch, archive.encode_canonical_json(document))
    archive.write_archive([archive.Image(config, (blob,), job.recipe.images)], job.out)


def build_mmdebstrap_command(suite: str, out: Path, mirror: str, architecture: str) -> list[str]:
    """Build the mmdebstrap command. Without a mirror, it uses Debian's default one, including security updates."""
    arguments = ["mmdebstrap", "--variant=minbase", "--format=tar", f"--architectures={architecture}"]
    # The builder has checked for emulation, and mmdebstrap's own check requires another package.
    arguments += ["--skip=check/qemu", *SLIM_OPTIONS, suite, str(out)]
    return [*arguments, mirror] if mirror else arguments
