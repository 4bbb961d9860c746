"""Lists the images that the lab needs, provides them from the builder, and loads them into Docker Engines."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from fairlead_cli.bringup.processes import CommandResult, StepError
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.builder.builder import BuiltImage, ImageBuilder
from fairlead_cli.builder.estimate import BuildCost
from fairlead_cli.builder.kubernetes_releases import strip_release_suffix
from fairlead_cli.bundle.kubernetes_release import ADDONS, CONTAINERD, RESTIC
from fairlead_cli.images import archive
from fairlead_cli.images.progress import BuildProgress
from fairlead_cli.images.render import format_estimate
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import DockerVersion, Lab, LabImageOrigin
from fairlead_cli.render.missing_images import format_image_count

REGISTRY = "registry"
NGINX = "nginx"
AGENT = "agent"
AGENT_BASE = "python-base"
PAUSE = "pause"
SERVER_IMAGES = {DockerVersion.DEBIAN: "lab-node", DockerVersion.NEWEST: "lab-node-docker29"}
HOST_IMAGES = (SERVER_IMAGES[DockerVersion.DEBIAN], REGISTRY, NGINX)
OPTIONAL_IMAGES = ("keepalived", CONTAINERD, RESTIC, *ADDONS)
# The images that a cluster can run. Shared layers come with the first image, because an Engine that loads two images
# with the same layers at once unpacks them twice.
COMPONENTS = (
    "kubelet",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "etcd",
    "coredns",
    "cri-dockerd",
    "kube-proxy",
    "flannel",
    "api-proxy",
    PAUSE,
    *OPTIONAL_IMAGES,
)
AGENT_IMAGES = (AGENT_BASE, AGENT)
MAX_PARALLEL_LOADS = 3
LOAD_TIMEOUT_SECONDS = 900.0  # `docker load` reports no progress
MIN_ESTIMATE_SECONDS = 30.0  # shorter estimates are not shown


def list_host_images(lab: Lab) -> tuple[str, ...]:
    """Return the names of the images that the host's Docker Engine needs for a lab."""
    return (SERVER_IMAGES[lab.docker], REGISTRY, NGINX)


class ImageSource:
    """Finds or builds each image once per run, so that all steps use the same images.

    `release` is the Kubernetes release, or empty for the default one. `origin` applies to all images.
    """

    def __init__(self, release: str = "", origin: LabImageOrigin = LabImageOrigin.AUTO) -> None:
        self._release = release
        self.origin = origin
        self._built: dict[str, BuiltImage] = {}

    def resolve_origin(self, names: Sequence[str]) -> None:
        """Decide between upstream and source for the named images, so that parallel builds cannot disagree."""
        image_builder = self._create_builder()
        self.origin = LabImageOrigin(image_builder.choose_source(self._resolve_recipe_names(image_builder, names)))

    def estimate_cost(self, names: Sequence[str]) -> BuildCost:
        """Estimate the cost of building or pulling those of the named images that are not cached."""
        if self.find(names) is not None:
            return BuildCost()
        image_builder = self._create_builder()
        return image_builder.estimate_cost(self._resolve_recipe_names(image_builder, names))

    def find(self, names: Sequence[str]) -> list[BuiltImage] | None:
        """Return the named container images from the build cache, or None if any is missing."""
        missing = [name for name in names if name not in self._built]
        if missing:
            image_builder = self._create_builder()
            self._record_images(image_builder.find(self._resolve_recipe_names(image_builder, missing)))
        return self.get(*names) if all(name in self._built for name in names) else None

    def list_available(self, names: Sequence[str]) -> list[str]:
        """Return the names of those images that need no build or download."""
        self.find(names)
        return [name for name in names if name in self._built]

    def build(self, names: Sequence[str], report: ReportStatus) -> list[BuiltImage]:
        """Return the images, building or pulling those that are not cached."""
        image_builder = self._create_builder(report)
        self._record_images(image_builder.build(self._resolve_recipe_names(image_builder, names)))
        return self.get(*names)

    def load(self, names: Sequence[str], report: ReportStatus) -> list[BuiltImage]:
        """Return the images after building them as needed and loading them into the host's Docker Engine."""
        image_builder = self._create_builder(report)
        self._record_images(image_builder.load(self._resolve_recipe_names(image_builder, names)))
        return self.get(*names)

    def get_program(self, name: str, report: ReportStatus) -> Path:
        """Return the path of a program such as kubectl, compiling it if it is not cached."""
        return self._create_builder(report).build_binary(name, self._release)

    def get(self, *names: str) -> list[BuiltImage]:
        """Return the named container images, which `find`, `build` or `load` must already have provided."""
        return [self._built[name] for name in names]

    def _create_builder(self, report: ReportStatus = lambda text: None) -> ImageBuilder:
        """Create an image builder that reports its progress as the status of a lab step."""
        return ImageBuilder(report=lambda progress: report(format_build_progress(progress)), source=self.origin.value)

    def _resolve_recipe_names(self, image_builder: ImageBuilder, names: Sequence[str]) -> list[str]:
        """Return the recipe names of these images for the release."""
        return [image_builder.recipes.resolve_for_release(name, self._release) for name in names]

    def _record_images(self, built: Mapping[str, BuiltImage]) -> None:
        """Remember images by name without the release suffix, so that `get` can return them."""
        self._built |= {strip_release_suffix(name): image for name, image in built.items()}


def format_build_progress(progress: BuildProgress) -> str:
    """Format a builder's progress update as one line."""
    percent = f" {100 * progress.done // progress.total}%" if progress.total else ""
    seconds_left = progress.seconds_left or 0.0
    left = f", {format_estimate(seconds_left)}" if seconds_left >= MIN_ESTIMATE_SECONDS else ""
    return f"{progress.step}: {progress.detail}{percent} ({progress.seconds:.0f} s){left}"


def format_image_origins(images: Iterable[BuiltImage]) -> str:
    """Count images by origin, as in "9 from the cache, 3 built"."""
    labels = {"cached": "from the cache", "build": "built", "pull": "pulled"}
    origins = [image.origin for image in images]
    return ", ".join(f"{origins.count(origin)} {label}" for origin, label in labels.items() if origin in origins)


def filter_missing(images: Iterable[BuiltImage], inspected: CommandResult) -> list[BuiltImage]:
    """Return the images whose IDs do not appear in the output of `docker image inspect`."""
    present_ids = {entry["Id"] for entry in json.loads(inspected.output or "[]")}
    return [image for image in images if not present_ids & image.ids]


def list_missing_on_host(images: Sequence[BuiltImage]) -> list[BuiltImage]:
    """Return the images that the host's Docker Engine is missing."""
    return filter_missing(images, docker.try_run("image", "inspect", *list_tags(images)))


def list_missing_on_node(node: str, images: Sequence[BuiltImage]) -> list[BuiltImage]:
    """Return the images that a server's Docker Engine is missing."""
    return filter_missing(images, docker.try_run("exec", node, "docker", "image", "inspect", *list_tags(images)))


def list_tags(images: Iterable[BuiltImage]) -> list[str]:
    """Return all tags of the images."""
    return [tag for image in images for tag in image.images]


def load_missing_images(
    node: str, images: Sequence[BuiltImage], report: ReportStatus, base: BuiltImage | None = None
) -> str:
    """Load the missing images into a server's Docker Engine in parallel, and return their number and size as text.

    If the server has `base`, only the layers on top of it are sent, as in a pull.
    """
    missing = list_missing_on_node(node, images)
    loaded = 0

    def load_image(image: BuiltImage) -> int:
        if base and (sent := load_upper_layers(node, image, base)):
            return sent
        docker.load_archive(node, image.archive, LOAD_TIMEOUT_SECONDS)
        return image.archive.stat().st_size

    with ThreadPoolExecutor(MAX_PARALLEL_LOADS, thread_name_prefix="lab-load") as pool:
        for count, size in enumerate(pool.map(load_image, missing), 1):
            loaded += size
            report(f"loaded {count} of {len(missing)} images")
    return f"{format_image_count(len(missing))}, {loaded / 1e6:.0f} MB"


def remove_other_images(node: str, images: Sequence[BuiltImage]) -> None:
    """Remove all images from a server's Docker Engine that have none of the given images' tags."""
    inspected = docker.try_run("exec", node, "docker", "image", "inspect", *list_tags(images))
    kept_ids = {entry["Id"] for entry in json.loads(inspected.output or "[]")}
    if others := set(docker.run("exec", node, "docker", "images", "--quiet", "--no-trunc").split()) - kept_ids:
        docker.run("exec", node, "docker", "rmi", "--force", *sorted(others))


def load_upper_layers(node: str, image: BuiltImage, base: BuiltImage) -> int:
    """Load an image without its base's layers, and return the bytes sent, or 0 if the server needs the base too."""
    with ImageBuilder().cache.create_scratch_dir() as scratch:
        path = scratch / "above.tar"
        archive.write_archive(
            archive.read_images_in_place(image.archive), path, archive.read_layer_digests(base.archive)
        )
        try:
            docker.load_archive(node, path, LOAD_TIMEOUT_SECONDS)
        except StepError:
            return 0
        return 0 if list_missing_on_node(node, [image]) else path.stat().st_size
