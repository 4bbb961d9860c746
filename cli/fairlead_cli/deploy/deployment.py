"""The steps of `fairlead deploy`: check the project, build, push, lock, translate, and release.

The slow steps come before the lock. The images are chosen again under the lock, because another release may have
finished meanwhile.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass, field, replace

from fairlead_cli.deploy.compose import Compose
from fairlead_cli.deploy.copied_secrets import find_copied_secrets
from fairlead_cli.deploy.decisions.releases import ProjectRelease
from fairlead_cli.deploy.decisions.stores import find_data_images, keep_store_images
from fairlead_cli.deploy.history import History, find_projects
from fairlead_cli.deploy.images import ImageOptions, ImageSupply, list_unknown_images
from fairlead_cli.deploy.lock import lock_project
from fairlead_cli.deploy.registry import ProjectRegistry
from fairlead_cli.deploy.releasing import Draft, ReleaseOptions, Releaser
from fairlead_cli.deploy.rollout import observe_settled
from fairlead_cli.deploy.session import Namespace, Session
from fairlead_cli.deploy.traffic import read_network_facts
from fairlead_cli.deploy.translation.findings import Note
from fairlead_cli.deploy.translation.inputs import Image, Inputs, Project, Target, check_source, list_lost_variables
from fairlead_cli.deploy.translation.isolation import DEFAULT_POD_CIDR
from fairlead_cli.deploy.translation.objects import get_name, get_pod_template
from fairlead_cli.deploy.translation.sites import normalize_hostname, read_port_names
from fairlead_cli.deploy.translation.translate import Translation, choose_namespace, translate_project
from fairlead_cli.images.upload import ImageTooLarge
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import FairleadError, Invalid, Refused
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


def translate_offline(compose: Compose, hosts: HostChanges, options: ImageOptions) -> tuple[str, Translation]:
    """Return the name and the objects of a project for a user who has no fleet."""
    project = compose.read_project(_warn)
    supply = ImageSupply(project, None, options)
    supply.build(compose)
    images = supply.choose_images([], None, {})
    translation = translate_project(project, images, Target(hosts.added))
    message = f"The NetworkPolicies assume the pod CIDR {DEFAULT_POD_CIDR}. Replace it if your cluster has another."
    notes = [*translation.notes, *supply.list_notes(images), Note("default-pod-cidr", "", message)]
    return project.name, replace(translation, notes=notes)


def _warn(message: str) -> None:
    print_err(f"Warning: {message}")


class Deployment:
    """One run of `fairlead deploy` against a cluster. `is_named` is whether `-p` selected the project."""

    def __init__(
        self, session: Session, compose: Compose, is_named: bool, hosts: HostChanges, image_options: ImageOptions
    ) -> None:
        self._session = session
        self._compose = compose
        self._is_named = is_named
        self._hosts = hosts
        self._namespace = session.open_namespace(choose_namespace(compose.read_name()))
        self._history = History(self._namespace)
        self._recalled = self._history.inputs
        self._project = compose.recall(self._recalled).read_project(_warn)
        self._registry = ProjectRegistry(session, self._namespace.name)
        self._supply = ImageSupply(self._project, self._registry, image_options)
        self._claims: Mapping[str, Set[str]] = {}
        facts = read_network_facts(session, self._namespace)
        self._target = replace(
            read_limits(self._namespace),
            uses_containerd=not self._registry.pull_prefix,
            is_tenant=facts.is_tenant,
            networks=facts.networks,
        )

    @property
    def name(self) -> str:
        return self._namespace.name

    def prepare(self) -> Draft:
        """Build the images, and return the release without changing the cluster. Most refusals precede the build."""
        is_new = not (self._is_named or self._history.releases)
        for other in find_projects(self._session, self._project.inputs.source) if is_new else ():
            raise Refused(
                f"Project {other} comes from this source, but here its name would be {self.name}. Nothing was changed.",
                f"Add `-p {other}` to update it, or `-p {self.name}` to create a separate project.",
                reason=Reason.RELEASE_REJECTED,
            )
        self._claims = self._draft_release(list_unknown_images(self._project)).release.written_claims
        self._supply.build(self._compose)
        return self._draft_release(self._choose_images())

    def run(self, options: ReleaseOptions) -> None:
        """Deploy the project, or preview that. Raises `FairleadError`."""
        draft = self.prepare()
        if options.is_dry_run:
            self._release(self._namespace, draft, options)
            return
        with suppress(_ImageQuotaFullError):
            self._push(draft.release.images)
        ensure_namespace(self._session, self._namespace)
        with lock_project(self._namespace, self._session.user) as namespace:
            self._history = History(namespace)
            self._check_selection()
            if self._release(namespace, self._draft_release(self._push_within_quota()), options):
                self._registry.delete_unused(self._history.list_images(), SPARE_IMAGES)

    def _check_selection(self) -> None:
        """Raise `Refused` if a release has selected other files since this command read the project."""
        latest = self._history.inputs
        known = (item.selection for item in (self._recalled, self._project.inputs) if item)
        if latest and latest.selection not in known:
            raise Refused(
                f"Another release has changed the files or profiles of project {self.name}. Nothing was changed.",
                "Run the command again.",
                reason=Reason.PROJECT_LOCKED,
            )

    def _choose_images(self) -> dict[str, Image]:
        history = self._history
        current = history.current
        if current and history.is_interrupted:  # A store keeps the image that last used its data.
            current, _ = keep_store_images(
                current, history, find_data_images(history, observe_settled(self._namespace, history))
            )
        return self._supply.choose_images(history.releases, current, self._claims)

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

    def _draft_release(self, images: Mapping[str, Image]) -> Draft:
        """Translate the project for the present history. Raises `Invalid` or `Refused`."""
        history = self._history
        hosts = self._hosts.apply(history.latest.hosts if history.latest else {})
        draft = draft_release(history, self._project, images, replace(self._target, hosts=hosts))
        return replace(draft, notes=[*draft.notes, *self._supply.list_notes(images)])

    def _release(self, namespace: Namespace, draft: Draft, options: ReleaseOptions) -> bool:
        objects = list(draft.release.objects)
        risks = [] if self._history.current else find_copied_secrets(self._session, namespace.name, objects)
        if message := check_source(self._history.inputs or Inputs(), self._project.inputs, self._is_named):
            risks.append(message)
        draft = replace(draft, risks=[*draft.risks, *risks])
        observed = observe_settled(namespace, self._history)
        return Releaser(self._session, namespace, self._history, options).release(draft, observed)


def draft_release(history: History, project: Project, images: Mapping[str, Image], target: Target) -> Draft:
    """Return the next release of a project. Raises `Invalid`."""
    current = history.current
    running = list(current.objects) if current else []
    templates = {get_name(item): get_pod_template(item) for item in running if item["kind"] == "Deployment"}
    target = replace(target, salt=history.salt, port_names=read_port_names(running), templates=templates)
    translation = translate_project(project, images, target)
    replaced = current.first_number if current else 0
    release = ProjectRelease(
        0, translation.stages, images, target.hosts, history.salt, project.inputs, replaced=replaced
    )
    risks = list(_describe_local_images(images, current.images if current else {}))
    if lost := list_lost_variables(current.inputs if current else Inputs(), project):
        risks.append(f"These variables are now unset or empty: {', '.join(lost)}.")
    return Draft(release, translation.notes, risks, project.read_files)


def _describe_local_images(images: Mapping[str, Image], deployed: Mapping[str, Image]) -> Iterator[str]:
    """Yield a warning for each image that only this machine has, and that replaces a pulled or built image."""
    for name, image in images.items():
        old = deployed.get(name)
        if image.is_local_only and old and old.is_local_only is False and old.key != image.key:
            yield (
                f"{name} gets a {image.source} that was built or loaded on this machine, and can be older than the "
                f"deployed image. To use the registry's image, run `docker pull {image.source}`."
            )


class _ImageQuotaFullError(FairleadError):
    pass
