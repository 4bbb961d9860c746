"""Manages the images of a Docker Engine through the `docker` CLI."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from pathlib import Path

from fairlead_cli.images.archive import KEY_LABEL
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.process import run_tool

DEFAULT_HOST = "unix:///var/run/docker.sock"
QUICK_TIMEOUT_SECONDS = 120.0  # Docker responds slowly while it unpacks images
LOAD_TIMEOUT_SECONDS = 600.0
PULL_TIMEOUT_SECONDS = 900.0
BUILD_TIMEOUT_SECONDS = 1800.0
DIGEST_LINE = re.compile(r"^Digest: (sha256:[0-9a-f]{64})$", re.MULTILINE)
KEY_FORMAT = f'{{{{index .Config.Labels "{KEY_LABEL}"}}}}'


def find_context_host() -> str:
    """Return the address in the current Docker context, or an empty string if `docker` cannot report it."""
    command = ["docker", "context", "inspect", "--format", "{{.Endpoints.docker.Host}}"]
    try:
        return run_tool(command, timeout=QUICK_TIMEOUT_SECONDS, advice="").strip().rpartition("\n")[2]
    except ImageError:
        return ""


class EngineImages:
    """Inspects, loads, pulls, saves and builds images on the Docker Engine at `host`, an address as in DOCKER_HOST."""

    def __init__(self, host: str | None = None) -> None:
        self._requested_host = host or os.environ.get("DOCKER_HOST")

    @cached_property
    def host(self) -> str:
        """The Engine's address. The default is a local Engine: that of the current Docker context, if it is local."""
        if self._requested_host:
            return self._requested_host
        context_host = find_context_host()
        return context_host if context_host.startswith("unix://") else DEFAULT_HOST

    def get_cache_key(self, image: str) -> str | None:
        """Return the cache key that an image was built with.

        The result is empty for an image that Fairlead did not build, and None if the Engine does not have the image.
        """
        label = self._inspect(image, KEY_FORMAT)
        return "" if label == "<no value>" else label

    def get_image_id(self, image: str) -> str | None:
        """Return the ID of an image, or None if the Engine does not have it."""
        return self._inspect(image, "{{.Id}}")

    def _inspect(self, image: str, template: str) -> str | None:
        """Return the output of `docker image inspect` for a Go template, or None if the image does not exist."""
        try:
            return self._run_docker(
                "image", "inspect", "--format", template, image, timeout=QUICK_TIMEOUT_SECONDS
            ).strip()
        except ImageError as error:
            if "no such image" in error.message.lower():
                return None
            raise

    def load(self, archive: Path) -> None:
        """Load every image of an archive."""
        self._run_docker("load", "--quiet", "--input", str(archive), timeout=LOAD_TIMEOUT_SECONDS)

    def pull(self, image: str, platform: str, on_tick: Callable[[], None]) -> str:
        """Pull one platform of an image from its registry, and return the digest that the registry reported."""
        output = self._run_docker("pull", "--platform", platform, image, timeout=PULL_TIMEOUT_SECONDS, on_tick=on_tick)
        match = DIGEST_LINE.search(output)
        return match[1] if match else ""

    def restore_name(self, name: str, previous_id: str | None) -> None:
        """Undo a pull: point a name back to the image that it had before, or remove it if there was none."""
        current_id = self.get_image_id(name)
        if current_id in (None, previous_id):
            return
        with contextlib.suppress(ImageError):  # a leftover image is harmless
            self._run_docker("image", "rm", name, timeout=QUICK_TIMEOUT_SECONDS)
        if previous_id and "@" not in name:
            self._run_docker("tag", previous_id, name, timeout=QUICK_TIMEOUT_SECONDS)

    def save(self, images: Sequence[str], out: Path) -> None:
        """Write images to an archive with `docker save`."""
        self._run_docker("save", "--output", str(out), *images, timeout=LOAD_TIMEOUT_SECONDS)

    def remove_if_untagged(self, image_id: str) -> None:
        """Remove an image if it has no tags and no container uses it."""
        if self._inspect(image_id, "{{len .RepoTags}}") != "0":
            return
        with contextlib.suppress(ImageError):
            self._run_docker("image", "rm", image_id, timeout=QUICK_TIMEOUT_SECONDS)

    def build(
        self,
        context: Path,
        id_file: Path,
        labels: Mapping[str, str],
        build_args: Mapping[str, str],
        on_line: Callable[[str], None],
        on_tick: Callable[[], None],
    ) -> str:
        """Build an untagged image from the Dockerfile in `context` and return its ID, which is also written to
        `id_file`.
        """
        command = ["build", "--no-cache", "--force-rm", "--iidfile", str(id_file)]
        command += [argument for pair in labels.items() for argument in ("--label", "=".join(pair))]
        command += [argument for pair in build_args.items() for argument in ("--build-arg", "=".join(pair))]
        advice = (
            "If containers cannot reach the Debian package repositories, configure a DNS server or a proxy in Docker."
        )
        self._run_docker(
            *command,
            str(context),
            timeout=BUILD_TIMEOUT_SECONDS,
            advice=advice,
            on_line=on_line,
            on_tick=on_tick,
        )
        return id_file.read_text(encoding="ascii").strip()

    def _run_docker(
        self,
        *arguments: str,
        timeout: float,
        advice: str = "",
        on_line: Callable[[str], None] | None = None,
        on_tick: Callable[[], None] | None = None,
    ) -> str:
        """Run a `docker` command against this Docker Engine and return its output."""
        return run_tool(
            ["docker", *arguments],
            timeout=timeout,
            advice=advice or f"Run `docker -H {self.host} info` to check that Docker Engine is running.",
            # Use the classic builder, which every Engine has without a plugin.
            env={"DOCKER_HOST": self.host, "DOCKER_BUILDKIT": "0", "DOCKER_CLI_HINTS": "false"},
            on_line=on_line,
            on_tick=on_tick,
        )
