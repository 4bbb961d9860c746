"""The steps of `fairlead deploy`: check the project, build, push, lock, translate, and release.

The slow steps come before the lock. The images are chosen again under the lock, because another release may have
finished meanwhile.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from fairlead_cli.deploy.compose import Compose
from fairlead_cli.deploy.history import History, ProjectRelease
from fairlead_cli.deploy.images import ImageOptions, ImageSupply, list_unknown_images
from fairlead_cli.deploy.lock import lock_project
from fairlead_cli.deploy.registry import ProjectRegistry
from fairlead_cli.deploy.releasing import ReleaseOptions, Releaser
from fairlead_cli.deploy.session import Namespace, Session
from fairlead_cli.deploy.translation.findings import Note
from fairlead_cli.deploy.translation.inputs import Image, Project, Target
from fairlead_cli.deploy.translation.sites import normalize_hostname, read_port_names
from fairlead_cli.deploy.translation.translate import Translation, choose_namespace, translate_project
from fairlead_cli.images.upload import ImageTooLarge
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import FairleadError, Invalid
from fairlead_wire.kubernetes.object_fields import get_list, get_map
from fairlead_wire.kubernetes.quantities import parse_quantity
from fairlead_wire.reasons import Reason

SPARE_IMAGES = 10
"""This many images outlast the history, because the restore of an etcd snapshot can return to an older release."""


@dataclass(frozen=True)
class HostChanges:
    """The values of `--host` by hostname, and the hostnames of `--remove-host`."""

    added: Mapping[str, str] = field(default_factory=dict)
    removed: Sequence[str] = ()

    def apply(self, remembered: Mapping[str, str]) -> dict[str, str]:
        """Return the hostnames of the next release."""
        kept = {name: destination for name, destination in remembered.items() if name not in self.removed}
        return {**kept, **self.added}


def parse_host_options(added: Sequence[str], removed: Sequence[str]) -> HostChanges:
    """Parse `--host HOSTNAME[=SERVICE[:PORT]]` and `--remove-host`. Raises `Invalid`."""

    def parse_hostname(text: str) -> str:
        written = text.partition("=")[0].strip().removeprefix("https://").removeprefix("http://").removesuffix("/")
        if hostname := normalize_hostname(written):
            return hostname
        raise Invalid(f"{written!r} is not a hostname.", "Use a value such as `--host shop.example.com=web:8000`.")

    destinations = {parse_hostname(text): text.partition("=")[2].strip() for text in added}
    return HostChanges(destinations, list(map(parse_hostname, removed)))


def read_limits(namespace: Namespace) -> Target:
    """Return a namespace's quotas and its default memory limit."""

    def read_lowest(limits: Sequence[Mapping[str, str]], resource: str) -> int:
        return min((int(parse_quantity(item[resource])) for item in limits if resource in item), default=0)

    quotas = [get_map(quota, "spec", "hard") for quota in namespace.list_objects("ResourceQuota", "")]
    ranges = (get_list(item, "spec", "limits") for item in namespace.list_objects("LimitRange", ""))
    defaults = [get_map(limit, "default") for limits in ranges for limit in limits]
    return Target(
        memory_quota_bytes=read_lowest(quotas, "limits.memory"),
        storage_quota_bytes=read_lowest(quotas, "requests.storage"),
        default_memory_bytes=read_lowest(defaults, "memory"),
    )


def ensure_namespace(session: Session, namespace: Namespace) -> None:
    """Create a project's namespace if it is missing. The namespace belongs to the user, and is never deleted."""
    if not session.own_namespaces and namespace.get("Namespace", namespace.name) is None:
        namespace.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace.name}})


def translate_offline(compose: Compose, project: Project, hosts: HostChanges, options: ImageOptions) -> Translation:
    """Return the objects of a project for a user who has no fleet."""
    supply = ImageSupply(project, None, options)
    supply.build(compose)
    images = supply.choose_images([], None)
    translation = translate_project(project, images, Target(hosts.added))
    return replace(translation, notes=[*translation.notes, *_note_images(images, supply, options, project)])


class Deployment:
    """One run of `fairlead deploy` against a cluster."""

    def __init__(self, session: Session, project: Project, hosts: HostChanges, image_options: ImageOptions) -> None:
        self._session = session
        self._project = project
        self._hosts = hosts
        self._image_options = image_options
        self._namespace = session.open_namespace(choose_namespace(project.name))
        self._registry = ProjectRegistry(session, self._namespace.name)
        self._supply = ImageSupply(project, self._registry, image_options)
        self._limits = replace(read_limits(self._namespace), uses_containerd=not self._registry.pull_prefix)
        self._history = History(self._namespace)

    def prepare(self, compose: Compose) -> tuple[ProjectRelease, Sequence[Note]]:
        """Build the images, and return the release without changing the cluster. Refusals come before the build."""
        self._draft_release(list_unknown_images(self._project))
        self._supply.build(compose)
        return self._draft_release(self._choose_images())

    def run(self, compose: Compose, options: ReleaseOptions) -> None:
        """Deploy the project, or preview that. Raises `FairleadError`."""
        draft, notes = self.prepare(compose)
        if options.is_dry_run:
            Releaser(self._session, self._namespace, self._history, options).release(draft, notes)
            return
        with suppress(_ImageQuotaFullError):
            self._push(draft.images)
        ensure_namespace(self._session, self._namespace)
        with lock_project(self._namespace, self._session.user) as namespace:
            self._history = History(namespace)
            draft, notes = self._draft_release(self._push_within_quota())
            if Releaser(self._session, namespace, self._history, options).release(draft, notes):
                self._registry.delete_unused(self._history.list_images(), SPARE_IMAGES)

    def _choose_images(self) -> dict[str, Image]:
        return self._supply.choose_images(self._history.releases, self._history.current)

    def _push(self, images: Mapping[str, Image]) -> dict[str, Image]:
        try:
            return self._supply.push(images, self._history.list_images())
        except FairleadError as error:
            if error.reason == Reason.IMAGE_QUOTA_EXCEEDED and not isinstance(error, ImageTooLarge):
                raise _ImageQuotaFullError(error.message, error.next_step, reason=error.reason) from None
            raise

    def _push_within_quota(self) -> dict[str, Image]:
        """Push the images. If the history's images fill a tenant's quota, shorten the history instead of failing."""
        while True:
            self._registry.refresh()
            images = self._choose_images()
            try:
                return self._push(images)
            except _ImageQuotaFullError:
                needed = {*self._history.list_images(), *(image.reference for image in images.values())}
                if self._registry.delete_unused(needed):
                    continue
                # The current release and one earlier release remain, so that a rollback stays possible.
                deployed = self._history.deployed
                if len(deployed) <= 2:
                    raise
                print_err(f"Warning: The image quota is full. Deleting release {deployed[0].number} from the history.")
                self._history.trim(len(deployed) - 1)

    def _draft_release(self, images: Mapping[str, Image]) -> tuple[ProjectRelease, Sequence[Note]]:
        history = self._history
        hosts = self._hosts.apply(history.latest.hosts if history.latest else {})
        port_names = read_port_names(history.current.objects if history.current else ())
        target = replace(self._limits, hosts=hosts, salt=history.salt, port_names=port_names)
        translation = translate_project(self._project, images, target)
        notes = [*translation.notes, *_note_images(images, self._supply, self._image_options, self._project)]
        replaced = history.current.first_number if history.current else 0
        return ProjectRelease(0, translation.stages, images, hosts, history.salt, replaced=replaced), notes


class _ImageQuotaFullError(FairleadError):
    pass


def _note_images(
    images: Mapping[str, Image], supply: ImageSupply, options: ImageOptions, project: Project
) -> Iterator[Note]:
    for service, image in images.items():
        if image.source in supply.kept_sources:
            message = f"It keeps the deployed {image.source}. `--pull` updates it."
            yield Note("image-kept", service, message)
        elif not image.key:
            message = "This machine does not have its image, so its ports, volumes and health check are unknown."
            yield Note("image-unknown", service, f"{message} `--build` obtains it.")
        elif not options.builds and project.services[service].get("build"):
            yield Note("image-not-built", service, "Its image is from the last build. `--build` builds it again.")
        if project.services[service].get("build") and image.reference == image.source and not options.pulls_missing:
            yield Note("image-not-pushed", service, f"Manifests require `fairlead images push {image.source}`.")
