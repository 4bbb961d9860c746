"""Gives each service of a release an image in the fleet's registry, by digest.

Every image goes through the local Docker Engine, also one that is not built. The user's registry credentials therefore
apply, and a rollback gets the same image even if its public tag has moved or vanished.

A release does not depend on the copies that this machine has pulled earlier. A `store` keeps its deployed image, and
every other tag is pulled. Only an image that exists nowhere but on this machine is used as it is.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping, Sequence, Set
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial

from fairlead_cli.deploy.compose import Compose
from fairlead_cli.deploy.decisions.releases import ProjectRelease
from fairlead_cli.deploy.image_contents import add_file_facts, describe_image
from fairlead_cli.deploy.registry import ProjectRegistry
from fairlead_cli.deploy.secret_files import refuse_secret_files
from fairlead_cli.deploy.translation.findings import Note
from fairlead_cli.deploy.translation.inputs import Image, Project
from fairlead_cli.deploy.translation.mounts import list_volume_targets
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.errors import ImageError
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.images.platforms import AMD64, normalize_platform
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.kubernetes.object_fields import get_field
from fairlead_wire.reasons import Reason

MAX_CONCURRENT_PULLS = 4


def name_local_image(project: Project, service: str) -> str:
    """Return the name of a service's image in Docker."""
    return str(project.services[service].get("image") or f"{project.name}-{service}".lower())


def list_unknown_images(project: Project) -> dict[str, Image]:
    """Return each service's image before it is inspected."""
    names = {service: name_local_image(project, service) for service in project.services}
    return {service: Image(name, name) for service, name in names.items()}


@dataclass(frozen=True)
class ImageOptions:
    """Whether to build, whether to pull at all, and whether to pull also the images of the `store` services."""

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
        self._pulled: set[tuple[str, str]] = set()
        self._local_only: set[str] = set()
        self._verified: set[str] = set()
        self._kept: dict[str, Image] = {}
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

    def choose_images(
        self, releases: Sequence[ProjectRelease], current: ProjectRelease | None, claims: Mapping[str, Set[str]]
    ) -> dict[str, Image]:
        """Return each service's image. An image that the registry does not have yet has its local name.

        `claims` has the volumes to which each service will write.
        """
        known = {image.key: image for release in releases for image in release.images.values()}
        self._kept = self._list_kept(current, claims) if current else {}
        deployed = self._list_deployed(current) if current else {}
        self._pull_images(deployed)
        images = {}
        for name in self._project.services:
            image = self._choose_image(name, deployed)
            if image.key:
                image = self._add_file_facts(name, image, known.get(image.key))
                reference = self._registry.find_reference(image) if self._registry else ""
                image = replace(image, reference=reference or image.source)
            images[name] = image
        return images

    def list_notes(self, images: Mapping[str, Image]) -> Iterator[Note]:
        """Yield the notes on the origin of the images from `choose_images`."""
        for name, image in images.items():
            is_built = bool(self._project.services[name].get("build"))
            if name in self._kept:
                yield Note("image-kept", name, f"It keeps the deployed {image.source}. `--pull` updates it.")
            elif not image.key:
                message = "This machine does not have its image, so its ports, volumes and health check are unknown."
                yield Note("image-unknown", name, f"{message} `--build` obtains it.")
            elif is_built and not self._options.builds:
                yield Note("image-not-built", name, "Its image is from the last build. `--build` builds it again.")
            elif image.source in self._local_only:
                yield Note(
                    "image-local", name, f"{image.source} is not pulled. It was built or loaded on this machine."
                )
            elif not self._options.pulls_missing and self._can_pull(name) and "@" not in image.source:
                message = f"{image.source} was not checked for a newer image. `--build` pulls it."
                yield Note("image-not-checked", name, message)
            if is_built and image.reference == image.source and not self._options.pulls_missing:
                yield Note("image-not-pushed", name, f"Manifests require `fairlead images push {image.source}`.")

    def push(self, images: Mapping[str, Image], deployed: Collection[str]) -> dict[str, Image]:
        """Return the images with their names in the registry. Those in `deployed` already have copies on nodes."""
        assert self._registry is not None
        pushed = {}
        for name, image in images.items():
            reference = self._registry.find_reference(image)
            if not reference:
                users = (other for other in images if images[other].key == image.key)
                print_err(f"Pushing the image of {', '.join(users)}.")
                reference = self._registry.push(self._docker, image, partial(refuse_secret_files, self._project, name))
            elif reference not in deployed and reference not in self._verified:  # An earlier push was interrupted.
                self._registry.verify(reference, f"linux/{image.architecture}")
            self._verified.add(reference)
            pushed[name] = replace(image, reference=reference)
        return pushed

    def _list_deployed(self, current: ProjectRelease) -> dict[str, Image]:
        """Return the deployed image of each service's `image`. An app and a store can have two versions of one tag."""
        return {
            name: image
            for name in self._project.services
            for image in (*current.images.values(), current.images.get(name))
            if image and image.source == name_local_image(self._project, name)
        }

    def _list_kept(self, current: ProjectRelease, claims: Mapping[str, Set[str]]) -> dict[str, Image]:
        """Return the deployed image for each service that has the `image` of a store.

        Stores can have different images of one tag. A service gets that of its volume, whatever its name is.
        """
        stores = {name: volumes for name, volumes in current.stores.items() if self._can_keep(name)}
        kept = {}
        for name in filter(self._can_keep, self._project.services):
            source = name_local_image(self._project, name)
            ranks = {
                store: (not volumes.isdisjoint(claims.get(name, ())), store == name)
                for store, volumes in stores.items()
                if normalize_reference(current.images[store].source) == normalize_reference(source)
            }
            if ranks and not (source in self._sources or "@" in source):
                kept[name] = replace(current.images[max(ranks, key=ranks.__getitem__)], source=source)
        return kept

    def _can_keep(self, name: str) -> bool:
        is_app = get_field(self._project.services, name, "x-fairlead", "role") == "app"
        return not is_app and not self._is_update_requested(name)

    def _is_update_requested(self, name: str) -> bool:
        return self._options.pulls_all or get_field(self._project.services, name, "pull_policy") == "always"

    def _can_pull(self, name: str) -> bool:
        is_built = name_local_image(self._project, name) in self._sources
        return not is_built and self._project.services[name].get("pull_policy") != "never"

    def _needs_pull(self, name: str, deployed: Mapping[str, Image]) -> bool:
        source = name_local_image(self._project, name)
        if name in self._kept or not self._options.pulls_missing or not self._can_pull(name):
            return False
        if "@" in source and self._can_reuse(name, deployed.get(name)):
            return False
        if self._read_local(source, self._choose_platform(name)) is None:
            return True
        return "@" not in source and (source not in self._local_only or self._is_update_requested(name))

    def _pull_images(self, deployed: Mapping[str, Image]) -> None:
        names = (name for name in self._project.services if self._needs_pull(name, deployed))
        wanted = {(name_local_image(self._project, name), self._choose_platform(name)): name for name in names}
        with ThreadPoolExecutor(MAX_CONCURRENT_PULLS) as pool:
            list(pool.map(self._pull, (name for key, name in wanted.items() if key not in self._pulled)))
        self._pulled.update(wanted)

    def _pull(self, name: str) -> None:
        source = name_local_image(self._project, name)
        platform = self._choose_platform(name)
        print_err(f"Pulling {source} for {platform}.")
        try:
            self._docker.pull(source, platform, partial(_print_pulled_layer, source))
        except ImageError as error:
            # `--pull` applies to all images, also to those that no registry has.
            if source in self._local_only and self._project.services[name].get("pull_policy") != "always":
                return
            raise ImageError(
                f"Cannot pull {source} for service {name}. Nothing was changed. {error.message.rstrip()}",
                f"{error.next_step} To use an image of this machine instead, set `pull_policy: never`.",
                reason=Reason.IMAGE_NOT_PULLED,
            ) from error
        self._local.pop((source, platform), None)
        self._local_only.discard(source)

    def _choose_image(self, name: str, deployed: Mapping[str, Image]) -> Image:
        source = name_local_image(self._project, name)
        platform = self._choose_platform(name)
        if builder := self._sources.get(source):
            built = name_local_image(self._project, self._builders.get(name, builder))
            return self._read_local(built, platform) or self._report_missing(built, platform)
        if kept := self._kept.get(name):
            return self._require_kept(name, kept)
        if "@" in source and self._can_reuse(name, deployed.get(name)):
            return deployed[name]
        local = self._read_local(source, platform)
        # A dry run cannot resolve the tag, and a copy from an earlier pull can be older than the deployed image.
        is_own = local is not None and (source in self._local_only or not self._can_pull(name))
        if not self._options.pulls_missing and not is_own and self._can_reuse(name, deployed.get(name)):
            return deployed[name]
        return local or self._report_missing(source, platform)

    def _require_kept(self, name: str, kept: Image) -> Image:
        """Return the deployed image of a store. If it is unusable, never replace it silently. Raises `Refused`."""
        if self._can_reuse(name, kept):
            return kept
        local = self._read_local(kept.source, self._choose_platform(name))
        if local is None or local.key != kept.key:
            raise Refused(
                f"Service {name} cannot keep the deployed {kept.source}, because the fleet's registry has lost it, or "
                "the service's platform or volumes have changed. Nothing was changed.",
                "Add `--pull` to deploy the current image of that tag.",
                reason=Reason.IMAGE_NOT_FOUND,
            )
        return local

    def _can_reuse(self, name: str, image: Image | None) -> bool:
        """Return whether a service can run a deployed image, which this machine does not need to have."""
        if image is None or self._registry is None or not self._registry.find_reference(image):
            return False
        has_platform = bool(self._project.services[name].get("platform"))
        platforms = [self._choose_platform(name)] if has_platform else self._registry.platforms
        return f"linux/{image.architecture}" in platforms and self._has_seeds(name, image)

    def _read_local(self, source: str, platform: str) -> Image | None:
        if (source, platform) not in self._local:
            try:
                details = self._docker.read_image(source, platform)
            except ImageError:
                if self._options.pulls_missing:
                    raise
                details = None  # A dry run needs no Docker Engine.
            is_built = source in self._sources
            if details and not is_built and self._docker.is_local_only(source, details):
                self._local_only.add(source)
            image = describe_image(source, details, is_built) if details else None
            self._local[source, platform] = replace(image, is_local_only=source in self._local_only) if image else None
        return self._local[source, platform]

    def _report_missing(self, source: str, platform: str) -> Image:
        if self._options.pulls_missing:
            raise Invalid(
                f"Docker has no image {source} for the servers' platform, {platform}.",
                "Build or pull the image for that platform. Check `platform`, `pull_policy` and `--no-build`.",
                reason=Reason.IMAGE_NOT_FOUND,
            )
        return Image(source, source)

    def _add_file_facts(self, name: str, image: Image, known: Image | None) -> Image:
        # A deployed image has its own facts, and Docker can have another image under its name.
        candidates = (image if image.reference != image.source else None, self._inspected.get(image.key), known)
        facts = next((item for item in candidates if item and self._has_seeds(name, item)), None)
        if facts is None:
            specs = self._project.services.values()
            targets = {target for spec in specs for target in list_volume_targets(spec, image.config)}
            facts = self._inspected[image.key] = add_file_facts(self._docker, image, targets)
        facts = replace(facts, created=max(image.created, facts.created))
        return replace(facts, source=image.source, built_id=image.built_id, is_local_only=image.is_local_only)

    def _has_seeds(self, name: str, image: Image) -> bool:
        targets = list_volume_targets(self._project.services[name], image.config)
        return image.has_shell or image.seeds.keys() >= set(targets)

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


def _print_pulled_layer(source: str, line: str) -> None:
    if line.endswith("Pull complete"):
        print_err(f"  {source}: {line}")


def _print_indented(line: str) -> None:
    print_err(f"  {line}")
