"""Gives each service of a release an image in the fleet's registry, by digest.

Every image goes through the local Docker Engine, also one that is not built. The user's registry credentials therefore
apply, and a rollback gets the same image even if its public tag has moved or vanished.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from fairlead_cli.deploy.compose import Compose
from fairlead_cli.deploy.history import ProjectRelease
from fairlead_cli.deploy.image_contents import add_file_facts, describe_image
from fairlead_cli.deploy.registry import ProjectRegistry
from fairlead_cli.deploy.translation.inputs import Document, Image, Project
from fairlead_cli.deploy.translation.mounts import list_volume_targets
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.errors import ImageError
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.images.platforms import AMD64, normalize_platform
from fairlead_wire.reasons import Reason


def name_local_image(project: Project, service: str) -> str:
    """Return the name of a service's image in Docker."""
    return str(project.services[service].get("image") or f"{project.name}-{service}".lower())


def list_unknown_images(project: Project) -> dict[str, Image]:
    """Return each service's image before it is inspected."""
    names = {service: name_local_image(project, service) for service in project.services}
    return {service: Image(name, name) for service, name in names.items()}


@dataclass(frozen=True)
class ImageOptions:
    """Whether to build, whether to pull images that are missing, and whether to pull all images."""

    builds: bool = True
    pulls_missing: bool = True
    pulls_all: bool = False


class ImageSupply:
    """Obtains a project's images in the local Docker Engine. `registry` is None if there is no fleet."""

    def __init__(self, project: Project, registry: ProjectRegistry | None, options: ImageOptions) -> None:
        self._project = project
        self._registry = registry
        self._options = options
        self._docker = EngineImages()
        self._local: dict[tuple[str, str], Image | None] = {}
        self._inspected: dict[str, Image] = {}
        self._pulled: set[str] = set()
        self._verified: set[str] = set()
        self.kept_sources: set[str] = set()
        """The images that keep their deployed version, because this machine has none or an older one."""
        # Services with the same build share one image, which two builds need not produce.
        builders: dict[str, str] = {}
        self._builders = {
            name: builders.setdefault(json.dumps([spec["build"], spec.get("platform")], sort_keys=True), name)
            for name, spec in project.services.items()
            if spec.get("build")
        }
        self._sources = {name_local_image(project, name): builder for name, builder in self._builders.items()}

    def build(self, compose: Compose) -> None:
        """Build the images for the servers' platform."""
        by_platform: dict[str, list[str]] = {}
        for name in dict.fromkeys(self._builders.values()) if self._options.builds else ():
            by_platform.setdefault(self._choose_platform(name), []).append(name)
        for platform, names in by_platform.items():
            users = (name for name, builder in self._builders.items() if builder in names)
            print_err(f"Building {', '.join(users)} for {platform}.")
            compose.build(names, platform, self._docker.host, _print_indented)

    def choose_images(self, releases: Sequence[ProjectRelease], current: ProjectRelease | None) -> dict[str, Image]:
        """Return each service's image. An image that the registry does not have yet has its local name."""
        known = {image.key: image for release in releases for image in release.images.values()}
        running = {image.source: image for image in current.images.values()} if current else {}
        images = {}
        for name in self._project.services:
            image = self._choose_image(name, running)
            if image.key:
                image = self._add_file_facts(image, known.get(image.key))
                reference = self._registry.find_reference(image) if self._registry else ""
                image = replace(image, reference=reference or image.source)
            images[name] = image
        return images

    def push(self, images: Mapping[str, Image], deployed: Collection[str]) -> dict[str, Image]:
        """Return the images with their names in the registry. Those in `deployed` already have copies on nodes."""
        assert self._registry is not None
        pushed = {}
        for name, image in images.items():
            reference = self._registry.find_reference(image)
            if not reference:
                users = (other for other in images if images[other].key == image.key)
                print_err(f"Pushing the image of {', '.join(users)}.")
                reference = self._registry.push(self._docker, image)
            elif reference not in deployed and reference not in self._verified:  # An earlier push was interrupted.
                self._registry.verify(reference, f"linux/{image.architecture}")
            self._verified.add(reference)
            pushed[name] = replace(image, reference=reference)
        return pushed

    def _choose_image(self, name: str, running: Mapping[str, Image]) -> Image:
        """Return the local image, or the running one if this machine has none or an older one.

        A colleague's outdated `postgres:16` therefore does not downgrade the database.
        """
        source = name_local_image(self._project, name)
        platform = self._choose_platform(name)
        if builder := self._sources.get(source):
            built = name_local_image(self._project, self._builders.get(name, builder))
            return self._read_local(built, platform) or self._report_missing(built, platform)
        policy = self._project.services[name].get("pull_policy")
        can_pull = self._options.pulls_missing and policy != "never"
        if can_pull and (self._options.pulls_all or policy == "always"):
            return self._read_local(source, platform, pulls=True) or self._report_missing(source, platform)
        local = self._read_local(source, platform)
        if (kept := running.get(source)) and self._can_keep(kept, local, platform):
            if local is None or local.key != kept.key:
                self.kept_sources.add(source)
            return kept
        return local or self._read_local(source, platform, pulls=can_pull) or self._report_missing(source, platform)

    def _can_keep(self, running: Image, local: Image | None, platform: str) -> bool:
        is_stored = self._registry is not None and bool(self._registry.find_reference(running))
        is_newer = local is None or running.created[:19] > local.created[:19]
        is_usable = f"linux/{running.architecture}" == platform and self._has_seeds(running)
        return is_stored and is_newer and is_usable

    def _read_local(self, source: str, platform: str, *, pulls: bool = False) -> Image | None:
        if pulls and source not in self._pulled:
            print_err(f"Pulling {source} for {platform}.")
            self._docker.pull(source, platform, _print_indented)
            self._pulled.add(source)
            self._local.pop((source, platform), None)
        if (source, platform) not in self._local:
            try:
                details = self._docker.read_image(source, platform)
            except ImageError:
                if self._options.pulls_missing:
                    raise
                details = None  # A dry run needs no Docker Engine.
            self._local[source, platform] = (
                describe_image(source, details, source in self._sources) if details else None
            )
        return self._local[source, platform]

    def _report_missing(self, source: str, platform: str) -> Image:
        if self._options.pulls_missing:
            raise Invalid(
                f"Docker has no image {source} for the servers' platform, {platform}.",
                "Build or pull the image for that platform. Check `platform`, `pull_policy` and `--no-build`.",
                reason=Reason.IMAGE_NOT_FOUND,
            )
        return Image(source, source)

    def _add_file_facts(self, image: Image, known: Image | None) -> Image:
        facts = self._inspected.get(image.key) or known
        if facts is None or not self._has_seeds(facts):
            facts = add_file_facts(self._docker, image, self._list_targets(image))
        self._inspected[image.key] = facts
        return replace(facts, source=image.source, built_id=image.built_id, created=max(image.created, facts.created))

    def _has_seeds(self, image: Image) -> bool:
        return image.has_shell or image.seeds.keys() >= self._list_targets(image)

    def _list_targets(self, image: Image) -> set[str]:
        specs: Collection[Document] = self._project.services.values()
        return {target for spec in specs for target in list_volume_targets(spec, image.config)}

    def _choose_platform(self, name: str) -> str:
        wanted = normalize_platform(self._project.services[name].get("platform", ""))
        available = self._registry.platforms if self._registry else [wanted or AMD64]
        if wanted and wanted not in available:
            raise Refused(
                f"Service {name} requires {wanted}, but the servers run {' and '.join(available)}.",
                "Remove the service's `platform`.",
                reason=Reason.COMPOSE_UNSUPPORTED,
            )
        return wanted or available[0]


def _print_indented(line: str) -> None:
    print_err(f"  {line}")
