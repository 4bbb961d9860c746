"""Provides the images: from a bundle on the workstation, or from a build on the controller's server."""

from __future__ import annotations

import base64
import gzip
import json
import math
import os
import tarfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from importlib.metadata import version
from pathlib import Path
from typing import IO, cast

from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.builder.estimate import BuildCost, estimate_cost
from fairlead_cli.builder.plan import list_needed_binaries, plan_builds
from fairlead_cli.builder.python_files import list_package_files
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.builder.variant import BuildVariant, ImageSource
from fairlead_cli.bundle.build_comparison import is_outdated
from fairlead_cli.bundle.docker_archive import stream_images
from fairlead_cli.bundle.document import ImageEntry
from fairlead_cli.bundle.download import find_released_bundle
from fairlead_cli.bundle.kubernetes_release import (
    FAIRLEAD_IMAGES,
    STANDARD_IMAGES,
    list_caveats,
    list_kubernetes_release_recipes,
)
from fairlead_cli.bundle.open_verified import open_verified_bundle
from fairlead_cli.bundle.reader import Bundle
from fairlead_cli.bundle.selection import filter_images
from fairlead_cli.bundle.upload import import_images
from fairlead_cli.images.progress import BuildProgress, StepReporter
from fairlead_cli.images.running import list_running_images
from fairlead_cli.images.upload import list_fleet_images
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.bundle_source import BundleSource
from fairlead_cli.install.checks import BUILD_DISK_KIB, GIB
from fairlead_cli.install.facts import Server
from fairlead_cli.install.mirrors import read_mirror_settings
from fairlead_cli.render.console import print_err
from fairlead_cli.render.missing_images import format_image_count
from fairlead_cli.system import shipped_files
from fairlead_wire.errors import Invalid
from fairlead_wire.images.platforms import get_architecture
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.images.versions import Versions, format_version_options, read_image_versions

_BUILD_TOOLS_GIB = 3  # Python, Go and Debian packages
_BUILD_COPIES = 3  # the cache, the bundle and the fleet's registry
_ORIGINS = {"upstream": "upstream's images and programs", "source": "source code, which is slow"}
_SOURCE_FILES = (
    *(f"deploy/{name}" for name in ("environment.sh", "wheel_files.py", "images", "lab")),
    "nginx-test-pod.yaml",
    "pyproject.toml",
    "constraints.txt",
    "LICENSE",
    "README.md",
)


@dataclass(frozen=True)
class ImageSupply:
    """The images `names` for the controller on `server` and its fleet. Without a `bundle`, the server builds them.

    `source` is the value of --from. `is_default_release` is set if no option, spec or bundle has chosen `release`.
    `versions` has the patches to use instead of the pinned ones. `is_rebuild` discards the cache of an earlier run.
    """

    server: Server
    bundle: BundleSource | None
    release: str
    source: ImageSource | None = None
    is_default_release: bool = False
    names: frozenset[str] = frozenset(STANDARD_IMAGES)
    versions: Versions = field(default_factory=dict)
    is_rebuild: bool = False

    @property
    def platforms(self) -> Sequence[str]:
        """The platforms for which there are images."""
        return self._opened.document.platforms if self._opened else [self.server.facts.platform]

    @property
    def controller_image(self) -> str:
        """The reference of the controller's image."""
        return f"fairlead/controller:{version('fairlead')}"

    @property
    def has_fixed_bundle(self) -> bool:
        """Whether the user has specified a bundle. The servers may then have no internet access."""
        return self.bundle is not None and not self.bundle.is_released

    @property
    def _opened(self) -> Bundle | None:
        return self.bundle.opened if self.bundle else None

    def switch_kubernetes_release(self, release: str) -> ImageSupply | None:
        """Return the supply of another Kubernetes version, or None if that version is not available."""
        try:
            return None if self.has_fixed_bundle else choose_images(self.server, None, release, self.source)
        except Invalid:
            return None

    def select(self, references: Mapping[str, str], is_rebuild: bool = False) -> ImageSupply:
        """Return the supply of these images. A released bundle has no later patches or Debian packages."""
        versions = read_image_versions(references.values())
        needs_build = is_rebuild or bool(format_version_options(versions, self.release))
        bundle = None if needs_build and not self.has_fixed_bundle else self.bundle
        return replace(self, bundle=bundle, names=frozenset(references), versions=versions, is_rebuild=is_rebuild)

    def list_references(self) -> dict[str, str]:
        """Return the full reference of each image, by name."""
        recipes = load_recipes(shipped_files.ROOT, self.release, self.versions)
        return {
            name: normalize_reference(recipes.recipes[recipes.resolve_for_release(name, self.release)].images[0])
            for name in self.names
        }

    def load_variant(self) -> BuildVariant:
        """Return how the server would obtain each image."""
        recipes = load_recipes(shipped_files.ROOT, self.release, self.versions)
        return BuildVariant(recipes, self.source or "upstream", get_architecture(self.server.facts.platform))

    def estimate_disk_kib(self) -> int:
        """Return the free space that a build requires. Adding images requires less than an installation or upgrade."""
        if "controller" in self.names:
            return BUILD_DISK_KIB
        cost = self._estimate_cost()
        images_gib = math.ceil((_BUILD_COPIES * cost.cache_bytes + cost.docker_bytes) / 2**30)
        return min((_BUILD_TOOLS_GIB + images_gib) * GIB, BUILD_DISK_KIB)

    def estimate_build_bytes(self) -> int:
        """Return the typical space of a build and its tools, without the import and without a safety margin."""
        cost = self._estimate_cost()
        return _BUILD_TOOLS_GIB * 2**30 + cost.cache_bytes + cost.docker_bytes

    def _estimate_cost(self) -> BuildCost:
        variant = self.load_variant()
        names = list_kubernetes_release_recipes(self.release, variant.recipes, only=self.names)
        planned = plan_builds(variant, names, lambda _: False)
        modules = {item.module for item in list_needed_binaries(variant, planned) if not variant.find_download(item)}
        return estimate_cost(variant, planned, modules, cpus=1)

    def describe(self) -> str:
        """Return where the images come from and what cannot be verified, as an item of the plan."""
        images = f"{format_image_count(len(self.names))} for Kubernetes {self.release}"
        if self.bundle:
            lines = [f"load {images} from {self.bundle.location}", self.bundle.describe_verification()]
        else:
            source = self.source or "upstream"
            lines = [f"install build tools with apt, and build {images} from {_ORIGINS[source]}"]
            if mirrors := read_mirror_settings(os.environ).variables:
                lines.append(f"The server uses this machine's {', '.join(mirrors)}.")
            if "FAIRLEAD_DEBIAN_MIRROR" in mirrors and source != "source":
                lines.append("FAIRLEAD_DEBIAN_MIRROR applies only to --from source. This build needs deb.debian.org.")
            lines += list_caveats(self.release, self.load_variant(), self.names)
        return "\n    ".join(lines)

    def verify(self) -> None:
        """Raise an error if the bundle is damaged or is missing an image. A download has its own checksum."""
        if self.bundle and self._opened:
            if missing := self.names - {entry.name for entry in self._opened.document.images}:
                raise Invalid(
                    f"{self.bundle.location} is missing required images: {', '.join(sorted(missing))}.",
                    f"Run `fairlead images bundle create --kubernetes {self.release} --out FILE`.",
                )
            if isinstance(self.bundle.location, Path):
                print_err(f"Verifying {self.bundle.location}…")
                open_verified_bundle(self.bundle.location, "", create_reporter(lambda _: None))

    def obtain(self, report: ReportStatus) -> None:
        """Download the bundle, or build the images on the server."""
        if self.bundle:
            self.bundle.open(create_reporter(report))
            return
        report("sending the source")
        self.server.host.change(report, "receive_source", write_input=write_source)
        mirrors = read_mirror_settings(os.environ)
        settings = [f"{name}={value}" for name, value in mirrors.variables.items()]
        options = [f"--kubernetes={self.release}", f"--from={self.source or 'upstream'}"]
        options += [f"--only={name}" for name in sorted(self.names)]
        options += format_version_options(self.versions, self.release)
        options += ["--refresh"] if self.is_rebuild else []
        self.server.host.change(report, "run_job", "build_bundle", mirrors.netrc, *settings, "--", *options)

    def provide_controller(self, report: ReportStatus) -> str:
        """Obtain the images, and load the controller's image into the server's Docker if it is one of them."""
        self.obtain(report)
        if "controller" in self.names:
            self._load_controller(report)
        return "loaded" if self.bundle else "built"

    def _load_controller(self, report: ReportStatus) -> None:
        host, bundle = self.server.host, self._opened
        if bundle is None:
            host.change(report, "run_job", "load_built_controller")
            return
        [entry] = filter_images(bundle.document, ["controller"], [self.server.facts.platform])

        def report_progress(sent: int) -> None:
            report(f"{sent // 10**6} of {entry.size // 10**6} MB")

        def write_image(stream: IO[bytes]) -> None:
            with gzip.GzipFile("", "wb", compresslevel=1, fileobj=stream) as compressed:
                stream_images(bundle, [entry], cast(IO[bytes], compressed), report_progress)

        if host.read("read_image_id", self.controller_image) not in (entry.id, entry.manifest):
            host.change(report, "load_controller_image", write_input=write_image)

    def import_into_fleet(self, access: FleetAccess, report: ReportStatus) -> str:
        """Upload the images to the fleet's registry, which verifies every blob.

        A bundle can be older than the fleet's last update, so its images never downgrade Debian packages.
        """
        if self.bundle:
            bundle = self.bundle.open(create_reporter(report))
            entries = [entry for entry in bundle.document.images if entry.name in self.names]
            outdated = list_outdated(entries, access)
            entries = [entry for entry in entries if entry not in outdated]
            access.run(lambda client: import_images(client, bundle, entries, create_reporter(report)))
            if outdated:
                return f"imported, and kept the newer builds of {', '.join(sorted({item.name for item in outdated}))}"
        else:
            endpoint = f"127.0.0.1:{access.fleet_port}"
            context = replace(access.get_context(), endpoint=endpoint, endpoints=(), takeover_endpoints=())
            self.server.host.change(report, "run_job", "import_bundle", json.dumps(asdict(context)))
        return "imported"

    def read_kubectl(self, platform: str) -> bytes:
        """Return kubectl for a platform, or nothing if the bundle does not have it."""
        if self._opened:
            return self._opened.read_program("kubectl", platform)
        return base64.b64decode(self.server.host.read("read_kubectl", platform))

    def remove_build(self, report: ReportStatus) -> str:
        """Delete the build cache, which would count against the kubelet's disk threshold."""
        self.server.host.change(report, "remove_build")
        return "deleted"

    def remove_build_tools(self, report: ReportStatus) -> str:
        """Delete the compiler and the sources of a completed build, while other steps change the server."""
        self.server.host.change_unlocked(report, "remove_build_tools")
        return "deleted"

    def remove_own_build(self, report: ReportStatus) -> str:
        """Delete the cache of a build that this command has completed, while other steps change the server."""
        self.server.host.change_unlocked(report, "remove_build_cache")
        return "deleted"


def choose_images(
    server: Server, bundle: BundleSource | None, release: str, source: ImageSource | None = None
) -> ImageSupply:
    """Return the images that --bundle, --kubernetes and --from select. Raises `Invalid` for an unsupported version."""
    if bundle and bundle.opened:
        document = bundle.opened.document
        versions = read_image_versions(reference for entry in document.images for reference in entry.references)
        return ImageSupply(server, bundle, document.release, versions=versions)
    recipes = load_recipes(shipped_files.ROOT, release)
    chosen = release or recipes.release
    list_kubernetes_release_recipes(chosen, recipes)  # raises for an unsupported version
    released = None if source else find_released_bundle(chosen, server.facts.platform)
    bundle = BundleSource(released, is_released=True) if released else None
    return ImageSupply(server, bundle, chosen, source, is_default_release=not release)


def list_outdated(entries: Sequence[ImageEntry], access: FleetAccess) -> list[ImageEntry]:
    """Return the images that would replace a stored tag, although the fleet runs it with newer Debian packages."""
    stored = {(image.reference, image.platform): image.image_id for image in access.run(list_fleet_images).images}
    replacing = [
        entry
        for entry in entries
        if entry.name not in FAIRLEAD_IMAGES
        and stored.get((normalize_reference(entry.references[0]), entry.platform), entry.id) != entry.id
    ]
    if not replacing:
        return []
    try:
        running = access.run(lambda client: list_running_images(client, "", show_debian_packages=True))
    except Invalid:  # a layer is unreadable, and the fix is an import
        return []
    return [entry for entry in replacing if is_outdated(entry, running)]


def create_reporter(report: ReportStatus) -> StepReporter:
    """Return a reporter that shows the progress of a transfer as a step's status."""

    def show(update: BuildProgress) -> None:
        amount = f" ({update.done} of {update.total} MB)" if update.total else ""
        report(update.detail + amount)

    return StepReporter("", show, time.monotonic)


def write_source(stream: IO[bytes]) -> None:
    """Write this Fairlead as a compressed tar archive with the layout of a clone, also if it is a wheel."""
    with tarfile.open(fileobj=stream, mode="w|gz", dereference=True) as tar:
        for name, path in list_package_files(shipped_files.find_package_dirs()).items():
            tar.add(path, f"{shipped_files.SOURCES[name.partition('/')[0]]}/{name}")
        for name in _SOURCE_FILES:
            tar.add(shipped_files.ROOT / name, name)
