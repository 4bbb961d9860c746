"""The releases of a project, and the state of its namespace."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from enum import StrEnum

from fairlead_cli.deploy.translation.inputs import Document, Image, Inputs, Target
from fairlead_cli.deploy.translation.objects import get_label, get_name, is_one_time_service, to_object_name
from fairlead_cli.deploy.translation.services import ROLE_LABEL, Role
from fairlead_cli.deploy.translation.translate import Stages
from fairlead_cli.deploy.translation.writers import list_written_claims
from fairlead_wire.protocol.projects import MANAGER, MANAGER_LABEL

CLAIM = "PersistentVolumeClaim"
WORKLOAD_KINDS = ("Deployment", "Job", "CronJob")
PRUNED_KINDS = ("Ingress", "CronJob", "Deployment", "Service", "NetworkPolicy")
"""In the order of their deletion. Volumes are never deleted, and Secrets stay for rollbacks."""

ObjectKey = tuple[str, str]
"""A kind and a name."""
DataImages = Mapping[str, Mapping[str, str]]
"""The image with which each store has last run on a volume, by claim and service."""


class ReleaseState(StrEnum):
    """The outcome of a release."""

    UNFINISHED = "unfinished"
    DEPLOYED = "deployed"
    FAILED = "failed"


@dataclass(frozen=True)
class ProjectRelease:
    """One release of a project. Only its `state` changes after it has started.

    `hosts`, `salt` and `inputs` pass on to the next release. A rollback has an `origin`: the number of the release
    that first had its content. `replaced` is such a number for the content that ran before this content.
    `data_images` describes the volumes at the start of the release. `site_statuses` has the HTTP status of each URL
    from the last time when no release was unfinished.
    """

    number: int
    stages: Stages
    images: Mapping[str, Image]
    hosts: Mapping[str, str]
    salt: str = field(repr=False)
    inputs: Inputs = field(default_factory=Inputs)
    data_images: DataImages = field(default_factory=dict)
    site_statuses: Mapping[str, int] = field(default_factory=dict)
    user: str = ""
    description: str = ""
    origin: int = 0
    replaced: int = 0
    is_restore: bool = False
    """Whether the release starts the services after `fairlead app restore`. Only that command can undo it."""
    state: ReleaseState = ReleaseState.UNFINISHED
    created_at: float = 0.0

    @property
    def first_number(self) -> int:
        return self.origin or self.number

    @property
    def objects(self) -> Iterator[Document]:
        return (document for stage in self.stages for document in stage)

    @property
    def jobs(self) -> list[Document]:
        """The services that run once. The name of each identifies its image, command and variables."""
        return list(filter(is_one_time_service, self.objects))

    @property
    def written_claims(self) -> Mapping[str, Set[str]]:
        """The volumes to which each long-running service writes, by its name in Compose."""
        return self._map_claims(item for item in self.objects if item["kind"] == "Deployment")

    @property
    def stores(self) -> Mapping[str, Set[str]]:
        """The same for the services with the role `store`."""
        return self._map_claims(filter(is_store, self.objects))

    def _map_claims(self, deployments: Iterable[Document]) -> dict[str, Set[str]]:
        claims = {get_name(item): list_written_claims(item) for item in deployments}
        return {name: claims[to_object_name(name)] for name in self.images if to_object_name(name) in claims}

    def has_objects_of(self, other: ProjectRelease) -> bool:
        """Return whether two releases have the same objects, in any order."""
        return index_objects(map(strip_data, self.objects)) == index_objects(map(strip_data, other.objects))

    def has_inputs_of(self, other: ProjectRelease) -> bool:
        """Return whether two releases have the same source, files and profiles."""
        return replace(self.inputs, variables=()) == replace(other.inputs, variables=())


@dataclass
class Releases:
    """The recorded releases of one project, oldest first."""

    releases: list[ProjectRelease]

    @property
    def deployed(self) -> Sequence[ProjectRelease]:
        return [release for release in self.releases if release.state is ReleaseState.DEPLOYED]

    @property
    def current(self) -> ProjectRelease | None:
        """The newest release that became ready."""
        return self.deployed[-1] if self.deployed else None

    @property
    def latest(self) -> ProjectRelease | None:
        return self.releases[-1] if self.releases else None

    @property
    def is_interrupted(self) -> bool:
        """Whether any object can be in the middle of a change."""
        return self.latest is not None and self.latest.state is ReleaseState.UNFINISHED

    @property
    def inputs(self) -> Inputs | None:
        """The inputs that the project remembers. A release that was undone does not change them."""
        release = self.latest if self.is_interrupted else self.current or self.latest
        return release.inputs if release else None

    @property
    def active(self) -> Sequence[ProjectRelease]:
        """The releases whose objects can still exist. A release deletes only those objects."""
        first = self.current.number if self.current else 0
        return [release for release in self.releases if release.number >= first]

    def find_origin(self, release: ProjectRelease) -> ProjectRelease:
        """Return the record that has the jobs of a release's content. That of a rollback has none."""
        same = (item for item in self.releases if item.first_number == release.origin and item.jobs)
        return release if release.jobs else next(same, release)

    def list_images(self) -> set[str]:
        """Return the images that a rollback, or a repetition of the latest release, can need."""
        unfinished = (release for release in self.active if release.state is ReleaseState.UNFINISHED)
        releases = (*self.deployed, *unfinished, *self.releases[-1:])
        return {image.reference for release in releases for image in release.images.values()}


@dataclass(frozen=True)
class Observation:
    """A namespace at the Unix time `now`.

    `live` has the objects with which a release can collide, and the project's pods and Secrets. `accepted` has the
    result of a dry run for each object of the release. `can_hold` is whether the ingress can keep visitors waiting.
    `tenancy` has the facts of a namespace that belongs to a tenant. The registry no longer has the `lost_images`.
    """

    live: Mapping[ObjectKey, Document]
    now: float
    accepted: Mapping[ObjectKey, Document] = field(default_factory=dict)
    can_hold: bool = False
    tenancy: Target = field(default_factory=Target)
    lost_images: frozenset[str] = frozenset()

    def select(self, *kinds: str) -> list[Document]:
        """Return the live objects of these kinds that have the labels of `fairlead deploy`."""
        return [item for kind in kinds for key, item in self.live.items() if key[0] == kind and is_managed(item)]


def get_key(document: Document) -> ObjectKey:
    """Return the kind and the name of an object."""
    return document["kind"], get_name(document)


def index_objects(documents: Iterable[Document]) -> dict[ObjectKey, Document]:
    """Return objects by their keys."""
    return {get_key(document): document for document in documents}


def is_managed(document: Document) -> bool:
    """Return whether an object has the label of `fairlead deploy`. Commands such as `kubectl expose` copy it."""
    return get_label(document, MANAGER_LABEL) == MANAGER


def is_store(document: Document) -> bool:
    """Return whether an object runs a service with the role `store`."""
    return get_label(document, ROLE_LABEL) == Role.STORE


def strip_data(document: Document) -> Document:
    """Return an object as a record has it."""
    return {key: value for key, value in document.items() if key != "data"}
