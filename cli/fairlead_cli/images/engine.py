"""Manages the images of a Docker Engine through the `docker` CLI."""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
import tarfile
import threading
from collections.abc import Callable, Iterator, Mapping
from functools import cached_property, partial
from pathlib import Path
from typing import Any

from fairlead_cli.images.archive import KEY_LABEL
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.process import run_tool
from fairlead_wire.images import saved_archives
from fairlead_wire.images.platforms import normalize_platform
from fairlead_wire.images.references import get_repository

DEFAULT_HOST = "unix:///var/run/docker.sock"
QUICK_TIMEOUT_SECONDS = 120.0  # Docker responds slowly while it unpacks images
LOAD_TIMEOUT_SECONDS = 600.0
BUILD_TIMEOUT_SECONDS = 1800.0
IDENTITY_API_VERSION = (1, 53)  # Docker 29.2
MISSING_CONTENT = re.compile(r"content digest \S+ not found")
MISSING_PATH = re.compile("could not find the file|no such (container:path|file)|not a directory", re.IGNORECASE)
KEY_FORMAT = f'{{{{index .Config.Labels "{KEY_LABEL}"}}}}'


def find_context_host() -> str:
    """Return the address in the current Docker context, or an empty string if `docker` cannot report it."""
    command = ["docker", "context", "inspect", "--format", "{{.Endpoints.docker.Host}}"]
    try:
        return run_tool(command, timeout=QUICK_TIMEOUT_SECONDS, advice="").strip().rpartition("\n")[2]
    except ImageError:
        return ""


class EngineImages:
    """Inspects, loads, saves and builds images on the Docker Engine at `host`, an address as in DOCKER_HOST."""

    def __init__(self, host: str | None = None) -> None:
        self._requested_host = host or os.environ.get("DOCKER_HOST")

    @cached_property
    def host(self) -> str:
        """The Engine's address. The default is a local Engine: that of the current Docker context, if it is local."""
        if self._requested_host:
            return self._requested_host
        context_host = find_context_host()
        return context_host if context_host.startswith("unix://") else DEFAULT_HOST

    @cached_property
    def info(self) -> Mapping[str, Any]:
        """The output of `docker info`, which is empty if there is no running Engine."""
        try:
            output = self._run_docker("info", "--format", "{{json .}}", timeout=QUICK_TIMEOUT_SECONDS)
        except ImageError:
            return {}
        return next((json.loads(line) for line in output.splitlines() if line.startswith("{")), {})  # skips warnings

    def get_cache_key(self, image: str) -> str | None:
        """Return the cache key that an image was built with.

        The result is empty for an image that Fairlead did not build, and None if the Engine does not have the image.
        """
        label = self._inspect(image, KEY_FORMAT)
        return "" if label == "<no value>" else label

    def get_image_id(self, image: str) -> str | None:
        """Return the ID of an image, or None if the Engine does not have it."""
        return self._inspect(image, "{{.Id}}")

    def read_image(self, image: str, platform: str) -> Mapping[str, Any] | None:
        """Return the output of `docker image inspect`, or None if the Engine has no such image for the platform."""
        try:
            output = self._inspect(image, "{{json .}}", *self._select_platform(platform)) or ""
        except ImageError as error:
            if "does not provide the specified platform" not in error.message:
                raise
            return None
        details: Mapping[str, Any] = next((json.loads(line) for line in output.splitlines() if line[:1] == "{"), {})
        return details if f"{details.get('Os')}/{details.get('Architecture')}" == platform else None

    def is_local_only(self, image: str, details: Mapping[str, Any]) -> bool:
        """Return whether an image was built, loaded or tagged here, and never pulled from its repository or pushed.

        The containerd image store reports a digest for every name. Only its `Identity` shows the origin. If Docker is
        too old to report that, the result is False.
        """
        origins = details.get("RepoDigests") or ()
        if details.get("Identity") or (self._uses_containerd and self._reports_identity):
            origins = [entry.get("Repository", "") for entry in (details.get("Identity") or {}).get("Pull") or ()]
        return get_repository(image) not in map(get_repository, origins)

    @property
    def _uses_containerd(self) -> bool:
        return "io.containerd.snapshotter" in str(self.info.get("DriverStatus"))

    @cached_property
    def _reports_identity(self) -> bool:
        # The client reports the version that it has negotiated with the Engine.
        output = self._run_docker("version", "--format", "{{.Client.APIVersion}}", timeout=QUICK_TIMEOUT_SECONDS)
        return tuple(map(int, re.findall("[0-9]+", output)[-2:])) >= IDENTITY_API_VERSION

    def pull(self, image: str, platform: str, on_line: Callable[[str], None]) -> None:
        """Pull one platform of an image, with this user's registry credentials."""
        advice = "Check the image's name, and run `docker login` for a private registry."
        arguments = ("pull", "--platform", platform, image)
        self._run_docker(*arguments, timeout=BUILD_TIMEOUT_SECONDS, advice=advice, on_line=on_line)

    @contextlib.contextmanager
    def open_files(self, image: str, platform: str) -> Iterator[Callable[[str, int], bytes | None]]:
        """Yield a function that returns up to a number of bytes of a tar archive of a path, or None if it is missing.

        The container that provides the files never starts.
        """
        arguments = ("create", "--platform", platform, "--pull", "never", "--entrypoint", "none", image)
        container = self._run_docker(*arguments, timeout=QUICK_TIMEOUT_SECONDS).split()[-1]
        try:
            yield partial(self._read_archive, container)
        finally:
            self._run_docker("rm", "--volumes", container, timeout=QUICK_TIMEOUT_SECONDS)

    def _read_archive(self, container: str, path: str, max_bytes: int) -> bytes | None:
        command = ["docker", "cp", "--follow-link", f"{container}:{path}", "-"]
        environment = {**os.environ, "DOCKER_HOST": self.host}
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            assert process.stdout is not None
            assert process.stderr is not None
            timer = threading.Timer(QUICK_TIMEOUT_SECONDS, process.kill)
            timer.daemon = True
            timer.start()
            content = process.stdout.read(max_bytes)
            process.kill()
            timer.cancel()
            failure = process.stderr.read().decode(errors="replace").strip()
        if content or MISSING_PATH.search(failure):
            return content or None
        raise ImageError(f"Cannot read {path} in an image: {failure or 'timed out'}.", "Check that Docker is running.")

    def _select_platform(self, platform: str) -> tuple[str, ...]:
        """Return the option that selects a foreign platform. Only the containerd image store has several per name."""
        has_several = bool(platform) and self._uses_containerd
        is_foreign = has_several and platform != normalize_platform(str(self.info.get("Architecture")))
        return ("--platform", platform) if is_foreign else ()

    def _inspect(self, image: str, template: str, *options: str) -> str | None:
        """Return the output of `docker image inspect` for a Go template, or None if the image does not exist."""
        try:
            return self._run_docker(
                "image", "inspect", "--format", template, *options, image, timeout=QUICK_TIMEOUT_SECONDS
            ).strip()
        except ImageError as error:
            if "no such image" in error.message.lower():
                return None
            raise

    def load(self, archive: Path) -> None:
        """Load every image of an archive."""
        self._run_docker("load", "--quiet", "--input", str(archive), timeout=LOAD_TIMEOUT_SECONDS)

    def save(self, image: str, out: Path, platform: str = "") -> None:
        """Write an image to an archive with `docker save`. Raises ImageError if Docker has only a part of the image."""
        options = ("--output", str(out), *self._select_platform(platform))
        try:
            self._run_docker("save", *options, image, timeout=LOAD_TIMEOUT_SECONDS)
        except ImageError as error:
            if not MISSING_CONTENT.search(error.message):
                raise
            raise ImageError(
                f"Cannot export {image}. With the containerd image store, `docker save` requires this machine's "
                "platform of a multi-platform image, and Docker does not have its content.",
                "Pull one platform with `docker pull NAME@DIGEST`, and name it with `docker tag`. "
                "`docker manifest inspect NAME` lists the digests.",
            ) from error
        with tarfile.open(out) as tar:
            if not saved_archives.is_complete(tar):
                raise ImageError(
                    f"Cannot export {image}: `docker save` omitted its layers. {saved_archives.OMISSION_CAUSE}",
                    "Run `sudo ctr -n moby content fetch NAME` on Docker's machine, and try again. NAME is the full "
                    "name of the pulled image or base image, such as docker.io/library/debian:13.",
                )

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
        # Docker's bridge may be disabled, have no NAT, or have a larger MTU than the uplink.
        if "name=userns" not in (self.info.get("SecurityOptions") or ()):  # `userns-remap` forbids the host's network
            command.append("--network=host")
        command += [argument for pair in labels.items() for argument in ("--label", "=".join(pair))]
        command += [argument for pair in build_args.items() for argument in ("--build-arg", "=".join(pair))]
        advice = (
            "If the build cannot reach the Debian package repositories, check this machine's DNS servers, or set "
            "`proxies` in ~/.docker/config.json."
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
