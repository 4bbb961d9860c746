"""Assignments, which describe the desired state of one node at one revision, and the increments between them.

An agent never removes something just because its assignment does not list it. Removals are explicit entries. This
module has no I/O.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, fields, replace
from enum import IntEnum, StrEnum
from functools import cached_property
from operator import attrgetter, is_
from typing import Any, Protocol, TypeVar

from fairlead_wire.protocol.actions import Action
from fairlead_wire.protocol.object_targets import ObjectTarget, PatchedObject, decode_target
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import (
    Footprint,
    TaskSpec,
    TaskState,
    compute_digest,
    to_canonical_json,
    without_defaults,
)

CONNECTIVITY_CHECK_PORT = 7074
"""The port in the pod network on which each agent accepts the connectivity checks of other agents."""


class RemovalKind(StrEnum):
    """What an agent must remove: a component's container, a Kubernetes object or Fairlead's traces on the host."""

    TASK = "task"
    OBJECT = "object"
    HOST = "host"


class QuestionKind(StrEnum):
    """The type of a network connectivity check that an agent runs: TCP, DNS or HTTP.

    - `CONNECT` opens a TCP connection.
    - `RESOLVE` resolves a DNS name.
    - `RESOLVE_OUTSIDE` resolves a name outside the cluster, if the host itself can resolve one.
    - `FETCH` sends an HTTP GET and expects a 2xx status.
    """

    CONNECT = "connect"
    RESOLVE = "resolve"
    RESOLVE_OUTSIDE = "resolve_outside"
    FETCH = "fetch"


class Subject(IntEnum):
    """The kind of thing whose state an agent reports, such as a container, a file or a Kubernetes object."""

    UNSPECIFIED = 0
    TASK = 1
    OBJECT = 2
    REMOVAL = 3
    ORPHAN = 4
    FILE = 5
    QUESTION = 6
    MEMBERS = 7
    CONDITION = 8
    ACTION = 9
    WORKLOADS = 10


@dataclass(frozen=True)
class FileSpec:
    """A file that the agent maintains on the host.

    `mode` holds the permission bits. A secret file has mode 0600, and its content is never displayed.
    """

    path: str
    content: bytes = field(repr=False)
    mode: int = 0o644
    digest: str = ""
    secret: bool = False

    @staticmethod
    def from_content(path: str, content: str | bytes, mode: int = 0o644, secret: bool = False) -> FileSpec:
        """Create a file spec and compute the digest of its content."""
        raw = content.encode() if isinstance(content, str) else content
        return FileSpec(path, raw, 0o600 if secret else mode, compute_digest(raw), secret)

    @property
    def key(self) -> str:
        """The key of this file in a node's desired state: "file/PATH"."""
        return f"file/{self.path}"


@dataclass(frozen=True)
class CertificateSpec:
    """A certificate that a node needs. The agent generates the key, and the controller signs exactly these fields.

    `authority` names the CA. `issuer` is the CA's key identifier in hexadecimal, or empty to accept any. It is needed
    because every cluster has CAs with the same names, so a certificate from a deleted cluster would otherwise look
    valid. A certificate whose `notBefore` field is earlier than `min_not_before` must be reissued. So must one whose
    hexadecimal serial number does not end with `serial_suffix`. `owner` is the numeric user and group ID of both files.
    """

    path: str
    authority: str
    common_name: str
    organization: str = ""
    dns_names: tuple[str, ...] = ()
    ip_addresses: tuple[str, ...] = ()
    server: bool = False
    client: bool = False
    days: int = 365
    issuer: str = ""
    min_not_before: int = 0
    owner: int = 0
    serial_suffix: str = ""

    @property
    def key_path(self) -> str:
        """The path of the private key."""
        return self.path.removesuffix(".crt") + ".key"

    @property
    def key(self) -> str:
        """The key of this certificate in a node's desired state: "certificate/PATH"."""
        return f"certificate/{self.path}"

    @cached_property
    def digest(self) -> str:
        """The hash of all fields, which shows whether a node's certificate was issued for the current requirements."""
        return compute_digest(to_canonical_json(without_defaults(self)).encode())


@dataclass(frozen=True)
class ObjectSpec:
    """A Kubernetes object that the agent maintains, or a pseudo-object. The type of `target` distinguishes them.

    `path` is its URL path and `manifest` is canonical JSON. A change of `digest` applies the object again, even if the
    manifest is the same.
    """

    name: str
    path: str
    manifest: str
    digest: str = ""

    @staticmethod
    def from_manifest(name: str, path: str, manifest: str) -> ObjectSpec:
        """Create an object spec and compute the digest of its manifest."""
        return ObjectSpec(name, path, manifest, compute_digest(manifest.encode()))

    @property
    def key(self) -> str:
        """The key of this Kubernetes object in a node's desired state: "object/NAME"."""
        return f"object/{self.name}"

    @cached_property
    def target(self) -> ObjectTarget:
        """The Kubernetes object, drain, Helm release or etcd membership that this spec maintains."""
        return decode_target(self.name)

    @cached_property
    def object_name(self) -> str:
        """The name of the removal that undoes this spec. For a patch, it is the name of the patched object."""
        return self.target.object_name if isinstance(self.target, PatchedObject) else self.name


@dataclass(frozen=True)
class Question:
    """A connectivity check that the agent repeats, and that must pass for pods to work on the node.

    `source` is the address in the node's pod CIDR from which the check is sent, or empty for the host. The agent
    configures this address and accepts the checks of other nodes on it at `CONNECTIVITY_CHECK_PORT`.

    `text` is the DNS name to resolve or the HTTP path to get. If `identity` is set, the DNS server must report it as
    its NSID, so a server with an outdated configuration fails the check.
    """

    name: str
    kind: QuestionKind
    source: str
    host: str
    port: int
    text: str = ""
    identity: str = ""

    @property
    def key(self) -> str:
        """The key of this connectivity check in a node's desired state: "question/NAME"."""
        return f"question/{self.name}"

    @cached_property
    def digest(self) -> str:
        """The hash of this connectivity check, which separates its results from an earlier check of that name."""
        return compute_digest(to_canonical_json(without_defaults(self)).encode())


@dataclass(frozen=True)
class Removal:
    """An explicit request that an agent remove a container, a Kubernetes object or Fairlead's traces on its host.

    It includes the hash of the target and the reason.
    """

    kind: RemovalKind
    name: str
    hash: str = ""
    reason: str = ""
    destroy_data: bool = False
    footprint: Footprint = field(default_factory=Footprint)
    path: str = ""

    @property
    def key(self) -> str:
        """The key of this removal request in a node's desired state: "removal/KIND/NAME"."""
        return f"removal/{self.kind}/{self.name}"

    @cached_property
    def target(self) -> ObjectTarget | None:
        """The target of the object that is removed, or None for the removal of a container or of the host's traces."""
        return decode_target(self.name) if self.kind is RemovalKind.OBJECT else None

    @property
    def object_names(self) -> tuple[str, ...]:
        """The names of the object specs that this removal undoes. Deleting a Node also undoes its patch."""
        if self.kind is not RemovalKind.OBJECT:
            return ()
        return (self.name, PatchedObject(self.name).name) if self.name.startswith("node/") else (self.name,)


@dataclass(frozen=True)
class Assignment:
    """The complete desired state of one node, which the controller sends to the node's agent.

    Revision 0 means that nothing is assigned yet. An agent at revision 0 changes nothing. `stopped` has the assigned
    components that must not run.
    """

    cluster: str = ""
    node: str = ""
    revision: int = 0
    tasks: tuple[TaskSpec, ...] = ()
    files: tuple[FileSpec, ...] = ()
    certificates: tuple[CertificateSpec, ...] = ()
    objects: tuple[ObjectSpec, ...] = ()
    removals: tuple[Removal, ...] = ()
    questions: tuple[Question, ...] = ()
    actions: tuple[Action, ...] = ()
    stopped: tuple[str, ...] = ()

    def find_task(self, component: str) -> TaskSpec | None:
        """Return the desired container of a component on this node, or None if the component is not assigned."""
        return next((task for task in self.tasks if task.component == component), None)

    def has_same_content(self, other: Assignment) -> bool:
        """Return whether two desired states of a node are equal apart from their revision numbers."""
        return bool(_get_content(self) == _get_content(other))


_get_content = attrgetter(*(item.name for item in fields(Assignment) if item.name != "revision"))


@dataclass(frozen=True)
class Increment:
    """The changes that turn revision `applies_to` of a node's desired state into revision `results_in`.

    `dropped` lists the keys of entries that the agent stops managing. It does not remove them from the node.
    `actions` and `stopped` are complete lists.
    """

    applies_to: int
    results_in: int
    cluster: str
    node: str
    tasks: tuple[TaskSpec, ...] = ()
    files: tuple[FileSpec, ...] = ()
    certificates: tuple[CertificateSpec, ...] = ()
    objects: tuple[ObjectSpec, ...] = ()
    removals: tuple[Removal, ...] = ()
    dropped: tuple[str, ...] = ()
    questions: tuple[Question, ...] = ()
    actions: tuple[Action, ...] = ()
    stopped: tuple[str, ...] = ()


class RevisionGapError(ValueError):
    """An update of a node's desired state does not start at the current revision, so the whole state must be sent."""


DOCKER_UNREACHABLE_MESSAGE = "Docker is not responding"
"""The text that agents display when the node's Docker is at fault. Programs use the reason code instead."""


class ObservationReason(IntEnum):
    """The machine-readable cause of a reported state. session.proto describes each code."""

    UNSPECIFIED = 0
    DOCKER_UNREACHABLE = 1
    CONTAINER_EXITED = 2
    ROLLED_BACK = 3
    OBJECT_KEPT = 4
    LIVENESS_RESTART = 5
    CLOCK_SKEW = 6
    RELEASE_HELD = 7
    RELEASE_DIFFERS = 8
    RELEASE_LOCKED = 9
    RELEASE_RUNNING = 10

    @classmethod
    def _missing_(cls, value: object) -> ObservationReason:
        """Treat a code that only a newer agent knows as no code."""
        return cls.UNSPECIFIED

    @property
    def describes_exit(self) -> bool:
        """Whether the accompanying message already describes how the container ended."""
        return self in (ObservationReason.CONTAINER_EXITED, ObservationReason.ROLLED_BACK)


@dataclass(frozen=True, slots=True)
class Observation:
    """An agent's latest report on the state of one thing, such as a container, a file or a Kubernetes object.

    `observed_ms` is Unix time in milliseconds by the agent's clock. `message` is for users, and `reason` for programs.
    `snapshots` has the result of a completed action. The controller does not store it, and agents resend it.
    `expires_at` is the Unix time at which a certificate file expires, or 0 if that is unknown.
    `log` is the end of a failed Helm hook's log. It can contain passwords, so the controller never stores it.
    """

    subject: Subject
    name: str
    hash: str = ""
    state: TaskState = TaskState.PENDING
    message: str = ""
    restarts: int = 0
    sequence: int = 0
    observed_ms: int = 0
    reason: ObservationReason = ObservationReason.UNSPECIFIED
    snapshots: tuple[Snapshot, ...] = ()
    expires_at: int = 0
    log: str = field(default="", repr=False)

    @property
    def identity(self) -> tuple[Subject, str]:
        """The kind and name that identify the container, file or other thing that the agent reports on."""
        return (self.subject, self.name)

    def has_same_content(self, other: Observation | None) -> bool:
        """Return whether two observations are equal apart from their sequence numbers and times."""
        return other is not None and self._content == other._content

    @property
    def _content(self) -> tuple[object, ...]:
        """The fields of an agent's report without its sequence number and time, for detecting real changes."""
        return (
            self.subject,
            self.name,
            self.hash,
            self.state,
            self.message,
            self.restarts,
            self.reason,
            self.snapshots,
            self.expires_at,
            self.log,
        )


class _KeyedEntry(Protocol):
    """A file, certificate or other entry of a node's desired state that has a unique key."""

    @property
    def key(self) -> str: ...


Entry = TypeVar("Entry", bound=_KeyedEntry)
T = TypeVar("T")
_get_key: Callable[[_KeyedEntry], str] = attrgetter("key")
# These fields identify and order entries of one kind as their keys do, and are several times faster to read.
_get_component, _get_path, _get_name = attrgetter("component"), attrgetter("path"), attrgetter("name")


def get_task_key(task: TaskSpec) -> str:
    """Return the key of a component's container in a node's desired state: "task/COMPONENT"."""
    return f"task/{task.component}"


def compute_increment(old: Assignment, new: Assignment) -> Increment:
    """Return the changes that turn a node's `old` desired state into the `new` one."""
    dropped: list[str] = []

    def find_updates(
        before: tuple[T, ...], after: tuple[T, ...], get_id: Callable[[T], str], get_key: Callable[[T], str]
    ) -> tuple[T, ...]:
        """Return the new and changed entries of one kind, and note the keys of those that are gone."""
        if before == after:
            return ()
        remaining = dict(zip(map(get_id, before), before, strict=True))
        updates = [
            entry for entry in after if (was := remaining.pop(get_id(entry), None)) is not entry and was != entry
        ]
        dropped.extend(map(get_key, remaining.values()))
        return tuple(updates)

    return Increment(
        old.revision,
        new.revision,
        new.cluster,
        new.node,
        tasks=find_updates(old.tasks, new.tasks, _get_component, get_task_key),
        files=find_updates(old.files, new.files, _get_path, _get_key),
        certificates=find_updates(old.certificates, new.certificates, _get_path, _get_key),
        objects=find_updates(old.objects, new.objects, _get_name, _get_key),
        removals=find_updates(old.removals, new.removals, _get_key, _get_key),
        questions=find_updates(old.questions, new.questions, _get_name, _get_key),
        dropped=tuple(dropped),
        actions=new.actions,
        stopped=new.stopped,
    )


def apply_increment(current: Assignment, increment: Increment) -> Assignment:
    """Return a node's desired state after applying an incremental update to it.

    Raises `RevisionGapError` if the increment starts at another revision.
    """
    if increment.applies_to != current.revision:
        raise RevisionGapError(
            f"the configuration update applies to revision {increment.applies_to}, but the node is at revision "
            f"{current.revision}"
        )
    dropped = set(increment.dropped)
    tasks = {get_task_key(task): task for task in current.tasks if get_task_key(task) not in dropped}
    tasks |= {get_task_key(task): task for task in increment.tasks}
    return Assignment(
        increment.cluster,
        increment.node,
        increment.results_in,
        tuple(sorted(tasks.values(), key=lambda task: task.component)),
        _merge_entries(current.files, increment.files, dropped),
        _merge_entries(current.certificates, increment.certificates, dropped),
        _merge_entries(current.objects, increment.objects, dropped),
        _merge_entries(current.removals, increment.removals, dropped),
        _merge_entries(current.questions, increment.questions, dropped),
        increment.actions,
        increment.stopped,
    )


def normalize_assignment(assignment: Assignment) -> Assignment:
    """Return a node's desired state with its entries sorted, so that equal content compares equal.

    Anything that is already sorted is returned as the same object, which takes no memory and is fast to compare.
    """
    changes: dict[str, Any] = {}
    for name, get_id in _SORT_ORDERS:
        entries = getattr(assignment, name)
        ordered = tuple(sorted(entries, key=get_id))
        if type(entries) is not tuple or not all(map(is_, ordered, entries)):
            changes[name] = ordered
    return replace(assignment, **changes) if changes else assignment


_SORT_ORDERS: tuple[tuple[str, Callable[[Any], str]], ...] = (
    ("tasks", _get_component),
    ("files", _get_path),
    ("certificates", _get_path),
    ("objects", _get_name),
    ("removals", _get_key),
    ("questions", _get_name),
)


def _merge_entries(current: tuple[Entry, ...], updates: tuple[Entry, ...], dropped: set[str]) -> tuple[Entry, ...]:
    """Return the entries of a node's desired state without the dropped keys and with the updates, sorted by key."""
    entries = {entry.key: entry for entry in current if entry.key not in dropped}
    entries |= {entry.key: entry for entry in updates}
    return tuple(sorted(entries.values(), key=_get_key))
