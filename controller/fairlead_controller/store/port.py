"""The interface to the controller's database. It exposes frozen `model` values, never table rows.

Repositories are synchronous and exist for one transaction. `Store` runs a function over them in a worker thread or, in
tests, inline. Keys and assignments are encrypted at rest, and callers see them decrypted.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol, TypeVar

from fairlead_controller.model.agent_upgrade import AgentUpgrade
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.backups.volumes import VolumeOperation
from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase, ImagePins
from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.model.event import ALL_EVENTS, Event, EventFilter
from fairlead_controller.model.expiry_clock import ExpiryClock
from fairlead_controller.model.fleet import CaRecord, FleetRecord, TokenRecord
from fairlead_controller.model.fleet_image import PlatformImages, TaggedImages
from fairlead_controller.model.move import Move
from fairlead_controller.model.node import Claim, ForgottenNode, Node
from fairlead_controller.model.notifications import NotificationSettings, NotificationState
from fairlead_controller.model.operation import Operation
from fairlead_controller.model.pending_node import WaitingServer
from fairlead_controller.model.registry import FleetProxy, UpstreamRegistry
from fairlead_controller.model.security.fleet_ca import CaHolder, FleetCaRotation
from fairlead_controller.model.security.issued_kubeconfig import IssuedKubeconfig
from fairlead_controller.model.security.sso import SsoSettings
from fairlead_controller.model.tenant_usage import DailyUsage, TenantRecord
from fairlead_controller.model.user import User, WebSession
from fairlead_wire.images.proxy import ProxySettings
from fairlead_wire.protocol.assignment import Assignment, Observation
from fairlead_wire.security.audit_chain import AuditLine

T = TypeVar("T")
RECENT_OPERATIONS = 100
"""Decisions read this many of a cluster's newest operations, which therefore never expire."""
ALL_OPERATIONS = 2**31 - 1
"""A page size that selects every stored operation."""


@dataclass(frozen=True)
class Revision:
    """One accepted version of a cluster's spec, as the user wrote it. Times are Unix times in seconds."""

    cluster: str
    number: int
    spec_yaml: str
    accepted_at: float
    first_accepted_at: float
    files: Mapping[str, str] = field(default_factory=dict)
    principal: str = ""


@dataclass(frozen=True)
class RevisionSummary:
    """The number, acceptance time, Kubernetes version and image pins of a stored revision."""

    number: int
    accepted_at: float
    kubernetes: str
    image_pins: ImagePins = field(default_factory=dict)


@dataclass(slots=True)
class AssignmentVersion:
    """One version of a node's assignment. The store sets `decrypted` when any caller first reads that version."""

    revision: int
    decrypted: Assignment | None = None


class FleetRepository(Protocol):
    """Stores the single fleet record."""

    def get(self) -> FleetRecord | None: ...
    def put(self, fleet: FleetRecord) -> None: ...
    def get_node_endpoints(self) -> dict[str, tuple[str, ...]]:
        """Return the controller addresses that each agent last reported as saved, by node ID."""
        ...

    def put_node_endpoints(self, addresses: Mapping[str, Sequence[str]]) -> None: ...
    def remove_node_endpoints(self, node_ids: Iterable[str]) -> None: ...


class CaRepository(Protocol):
    """Stores certificate authorities (CAs) and signing keys by scope and name. A scope is the fleet or a cluster."""

    def get(self, scope: str, name: str) -> CaRecord | None: ...
    def list_scope(self, scope: str) -> tuple[CaRecord, ...]:
        """Return all CAs and keys of a scope, sorted by name."""
        ...

    def put(self, ca: CaRecord) -> None: ...
    def remove(self, scope: str, name: str) -> None:
        """Delete one CA or key, if it exists."""

    def remove_scope(self, scope: str) -> None:
        """Delete all CAs and signing keys of a scope, such as a cluster."""


class NodeRepository(Protocol):
    """Stores the enrolled nodes, with their last-seen times and session epochs."""

    def get(self, node_id: str) -> Node | None: ...
    def get_by_name(self, name: str) -> Node | None: ...
    def get_by_token_and_key(self, token_id: str, key_digest: str) -> Node | None:
        """Return the node that enrolled with this join token and key, or None."""
        ...

    def all(self) -> tuple[Node, ...]:
        """Return all nodes, sorted by name."""
        ...

    def put(self, node: Node) -> None: ...
    def put_many(self, nodes: Iterable[Node]) -> None: ...
    def remove(self, node_id: str) -> None:
        """Delete a node with its last-seen time and session epoch. The node must not have a claim."""
        ...

    def add_forgotten(self, node: ForgottenNode) -> None:
        """Record that a node was forgotten. The oldest records beyond a limit are deleted."""

    def is_forgotten(self, node_id: str) -> bool: ...
    def list_forgotten(self) -> tuple[ForgottenNode, ...]:
        """Return the forgotten nodes, newest first."""
        ...

    def get_last_seen(self) -> Mapping[str, float]: ...
    def set_last_seen(self, last_seen: Mapping[str, float]) -> None: ...
    def start_sessions(self, node_ids: Sequence[str], at: float) -> list[int]:
        """Mark the nodes as seen, and return a new session number for each entry. A node's numbers start at 1."""
        ...


class TokenRepository(Protocol):
    """Stores join tokens."""

    def add(self, token: TokenRecord) -> None: ...
    def get(self, token_id: str) -> TokenRecord | None: ...
    def get_by_secret_hash(self, secret_hash: str) -> TokenRecord | None: ...
    def all(self) -> tuple[TokenRecord, ...]:
        """Return all join tokens, newest first."""
        ...

    def use(self, token_id: str, node_id: str, at: float) -> None:
        """Count one use of a join token by a node."""

    def revoke(self, token_id: str, at: float) -> None: ...
    def prune(self, before: float) -> int:
        """Delete the tokens that expired before that time and that no server refers to. Return their number."""
        ...


class WaitingServerRepository(Protocol):
    """Stores the servers that wait for approval to enroll, and those that were rejected."""

    def get(self, key_digest: str) -> WaitingServer | None: ...
    def all(self) -> tuple[WaitingServer, ...]:
        """Return all waiting and rejected servers, longest waiting first."""
        ...

    def put(self, server: WaitingServer) -> None: ...
    def remove(self, key_digest: str) -> None: ...
    def prune(self, before: float) -> int:
        """Delete the servers whose last request was before that time, and return their number."""
        ...


class ClusterRepository(Protocol):
    """Stores clusters and the accepted revisions of their specs. Expiry leaves gaps in the revision numbers."""

    def get(self, name: str, revision: int = 0) -> Cluster | None:
        """Return the cluster at the given revision, or at its newest revision for 0."""
        ...

    def all(self) -> tuple[Cluster, ...]: ...
    def get_revision(self, name: str, number: int = 0) -> Revision | None:
        """Return the given revision of the cluster's spec, or the newest revision for 0."""
        ...

    def add_revision(
        self,
        spec: ClusterSpec,
        spec_yaml: str,
        files: Mapping[str, str],
        at: float,
        principal: str = "",
        image_pins: ImagePins | None = None,
        edition: Edition = LATEST_EDITION,
        born_secure: bool = False,
    ) -> Cluster:
        """Store the spec as the cluster's next revision and return the cluster.

        A new cluster starts at revision 1. `born_secure` is ignored for an existing cluster.
        """
        ...

    def list_revisions(self, name: str) -> list[RevisionSummary]:
        """Return the cluster's stored revisions, newest first, without reading their files."""
        ...

    def remove_revisions(self, name: str, numbers: Collection[int]) -> None:
        """Delete earlier revisions, and the files that no other revision has."""

    def list_unconverted_revisions(self) -> Sequence[tuple[str, int]]:
        """Return the cluster and number of each revision that has its own copy of all files, as up to 0.3.0."""
        ...

    def convert_revision(self, name: str, number: int) -> None:
        """Store a revision's files as shared parts, if the revision still exists."""

    def set_phase(self, name: str, phase: ClusterPhase, destroy_data: bool) -> None: ...
    def list_creation_times(self) -> dict[str, float]: ...
    def set_creation_time(self, name: str, at: float) -> None: ...
    def set_operations(self, cluster: Cluster) -> None: ...
    def remove(self, name: str) -> None: ...


class ClaimRepository(Protocol):
    """Stores claims, each of which assigns one node to a cluster."""

    def get(self, node_id: str) -> Claim | None: ...
    def all(self) -> tuple[Claim, ...]: ...
    def add(self, claim: Claim) -> None: ...
    def add_many(self, claims: Iterable[Claim]) -> None: ...
    def remove(self, node_id: str) -> None: ...
    def remove_many(self, node_ids: Collection[str]) -> None: ...


class AssignmentRepository(Protocol):
    """Stores the newest assignment of each node."""

    def get(self, node_id: str) -> Assignment:
        """Return the node's newest assignment, or an empty assignment with revision 0 if it has none."""
        ...

    def get_many(self, node_ids: Iterable[str]) -> Mapping[str, Assignment]:
        """Return what `get` returns for each node, by node ID. Uncached assignments are read together."""
        ...

    def get_version(self, node_id: str) -> AssignmentVersion:
        """Return the version of the node's newest assignment, without decrypting it."""
        ...

    def put(self, node_id: str, assignment: Assignment) -> None: ...
    def put_many(self, assignments: Mapping[str, Assignment]) -> None:
        """Store assignments by node ID. The number of statements does not depend on the number of nodes."""

    def remove(self, node_id: str) -> None: ...


class ObservationRepository(Protocol):
    """Stores the latest observations of each node."""

    def list_for_node(self, node_id: str) -> tuple[Observation, ...]: ...
    def list_for_nodes(self, node_ids: Collection[str]) -> Mapping[str, Sequence[Observation]]: ...
    def put(self, node_id: str, observations: Iterable[Observation]) -> None:
        """Store a node's status reports, keeping only the newest one for each item, such as a container."""
        ...

    def put_many(self, by_node: Mapping[str, Iterable[Observation]]) -> None: ...
    def clear_many(self, node_ids: Collection[str]) -> None: ...
    def clear(self, node_id: str) -> None:
        """Delete all stored status reports of a node."""


class OperationRepository(Protocol):
    """Stores running and finished operations."""

    def add(self, operation: Operation) -> None: ...
    def put(self, operation: Operation) -> None: ...
    def get(self, operation_id: str) -> Operation | None: ...
    def get_by_request(self, request_id: str) -> Operation | None: ...
    def get_running(self, cluster: str) -> Operation | None:
        """Return the cluster's first running operation in the order of `list_running`, or None."""
        ...

    def list_running(self, cluster: str) -> tuple[Operation, ...]:
        """Return the cluster's running operations: the apply or deletion first, then node operations, newest first."""
        ...

    def get_newest_for_node(self, node: str) -> Operation | None:
        """Return the latest removal or replacement of a node with this name, or None."""
        ...

    def all(
        self,
        cluster: str = "",
        limit: int = RECENT_OPERATIONS,
        before: float = 0.0,
        last: str = "",
        among: Sequence[str] = (),
        state: str = "",
    ) -> tuple[Operation, ...]:
        """Return a page of operations, newest first.

        `before` and `last` are the creation time and ID of the previous page's last operation. A `before` of 0 selects
        the first page. `among` limits the result to those clusters.
        """
        ...

    def list_cluster_names(self) -> set[str]:
        """Return the names of the clusters that have operations, including deleted clusters."""
        ...

    def list_nodes_with_failed_replacement(self) -> set[str]:
        """Return the names of the nodes that a failed operation was replacing with a node that still exists."""
        ...

    def remove_many(self, operation_ids: Iterable[str]) -> None: ...


class MoveRepository(Protocol):
    """Stores the planned changes on nodes (moves) that each cluster operation started."""

    def record(self, cluster: str, operation_id: str, moves: Iterable[Move], at: float) -> None:
        """Store the planned changes on nodes that an operation started at Unix time `at`."""

    def list_for_operation(self, operation_id: str) -> tuple[Move, ...]: ...
    def prune(self, before: float, max_count: int) -> int:
        """Delete the moves from before that time or beyond the newest `max_count`, and return their number.

        The moves of running operations stay.
        """
        ...


class ExpiryClockRepository(Protocol):
    """Stores the clock by which history expires."""

    def get(self) -> ExpiryClock: ...
    def put(self, clock: ExpiryClock) -> None: ...


class EventRepository(Protocol):
    """Stores the event log."""

    def append(self, event: Event, at: float) -> Event:
        """Append an event and return it with its ID and time set."""
        ...

    def append_many(self, events: Iterable[Event], at: float) -> list[int]:
        """Append events in order and return their IDs."""
        ...

    def list_page(
        self, cluster: str = "", node: str = "", limit: int = 100, before_id: int = 0, only: EventFilter = ALL_EVENTS
    ) -> tuple[Event, ...]:
        """Return the newest `limit` matching events, oldest first. A nonzero `before_id` selects older events only."""
        ...

    def list_after(
        self, event_id: int, cluster: str = "", node: str = "", limit: int = 500, only: EventFilter = ALL_EVENTS
    ) -> tuple[Event, ...]: ...
    def list_for_component(self, node: str, component: str, limit: int = 200) -> tuple[Event, ...]:
        """Return the newest events about a component on a node or about the node itself, newest first."""
        ...

    def get(self, event_id: int) -> Event | None: ...
    def get_newest_id(self) -> int: ...
    def list_newest_ids_of_nodes(self, kind: str) -> list[int]:
        """Return the ID of each enrolled node's newest event of this kind."""
        ...

    def prune(self, before: float, max_count: int, kept_ids: Collection[int] = ()) -> int:
        """Delete the events from before that time or beyond the newest `max_count`, and return their number."""
        ...


class RegistryRepository(Protocol):
    """Stores the settings of external image registries, and the HTTP proxy through which nodes reach them."""

    def get(self, host: str) -> UpstreamRegistry | None: ...
    def all(self) -> tuple[UpstreamRegistry, ...]:
        """Return all registries, sorted by host."""
        ...

    def put(self, registry: UpstreamRegistry) -> None: ...
    def remove(self, host: str) -> bool:
        """Delete a registry and return whether it existed."""
        ...

    def get_proxy(self) -> FleetProxy | None: ...
    def get_node_proxy(self) -> ProxySettings | None:
        """Return the proxy as nodes receive it, with the complete bypass list."""
        ...

    def put_proxy(self, proxy: FleetProxy) -> None: ...
    def remove_proxy(self) -> bool:
        """Delete the proxy and return whether it existed."""
        ...


class UserRepository(Protocol):
    """Stores users and their invitations."""

    def get(self, name: str) -> User | None: ...
    def get_by_invitation(self, invitation: str) -> User | None: ...
    def all(self) -> tuple[User, ...]:
        """Return all users, sorted by name."""
        ...

    def put(self, user: User) -> None: ...


class WebSessionRepository(Protocol):
    """Stores dashboard sessions."""

    def get_by_secret_hash(self, secret_hash: str) -> WebSession | None: ...
    def all(self) -> tuple[WebSession, ...]:
        """Return all dashboard sessions, oldest first."""
        ...

    def put(self, session: WebSession) -> None: ...
    def remove(self, sessions: Iterable[WebSession]) -> None: ...


class KubeconfigRepository(Protocol):
    """Stores the records of issued static kubeconfigs."""

    def add(self, record: IssuedKubeconfig) -> None:
        """Store a record and delete expired ones. Above `MAX_RECORDS_PER_REQUESTER`, delete the first to expire."""

    def list_unexpired(self, now: float, cluster: str = "") -> tuple[IssuedKubeconfig, ...]:
        """Return the records of one cluster, or of all clusters, newest first. Their CA may have been dropped."""
        ...


class TenantUsageRepository(Protocol):
    """Stores the usage histories of tenants. Removing a tenant from its cluster's spec marks its record as deleted."""

    def list_records(self) -> list[TenantRecord]:
        """Return the records of all tenants, including deleted ones."""
        ...

    def mark_seen(self, cluster: str, names: Collection[str], at: float) -> dict[str, TenantRecord]:
        """Store an attempt to sample tenants, and return their records by name. A new tenant gets a record."""
        ...

    def list_days(self, days: range, tenant_ids: Collection[int]) -> list[DailyUsage]:
        """Return the stored totals of some tenants on some days."""
        ...

    def put_days(self, usages: Iterable[DailyUsage]) -> None:
        """Insert or replace totals."""

    def prune(self, first_day: int) -> int:
        """Delete the totals before a day and the tenants that were deleted before it, and return their number."""
        ...


class AuditRepository(Protocol):
    """Stores the append-only, hash-chained audit log."""

    def append(self, line: AuditLine, at: float) -> None:
        """Append a line and set its time, number and hashes."""
        ...

    def list_page(self, principal: str = "", limit: int = 100, before: int = 0) -> tuple[AuditLine, ...]:
        """Return the newest `limit` audit lines, oldest first. A nonzero `before` selects lower line numbers only."""
        ...

    def list_after(self, number: int, principal: str = "", limit: int = 500) -> tuple[AuditLine, ...]: ...
    def get_chain_end(self) -> AuditLine:
        """Return the number and hash of the last appended line, from their encrypted copy."""
        ...

    def get_last_expired(self) -> AuditLine:
        """Return the number and hash of the line after which the stored log starts, from their encrypted copy."""
        ...

    def prune(self, before: float, min_count: int) -> int:
        """Delete one batch of the lines from before that time, and return their number.

        The newest `min_count` lines stay, and so does a batch with a break in its hash chain.
        """
        ...


class SnapshotRepository(Protocol):
    """Stores the records of etcd snapshots. Only `list_deleted` returns records that are marked as deleted."""

    def get(self, name: str) -> SnapshotRecord | None: ...
    def all(self, cluster: str = "") -> tuple[SnapshotRecord, ...]:
        """Return the snapshots of one cluster, or of all clusters, newest first."""
        ...

    def list_deleted(self, cluster: str = "") -> tuple[SnapshotRecord, ...]:
        """Return the deleted snapshots that still have copies, of one cluster or of all clusters."""
        ...

    def put(self, record: SnapshotRecord) -> None: ...
    def remove(self, name: str) -> None: ...


class S3SettingsRepository(Protocol):
    """Stores the fleet's S3 storage settings."""

    def get(self) -> S3Settings | None: ...
    def put(self, settings: S3Settings) -> None: ...
    def remove(self) -> None: ...
    def put_drill_source(self, settings: S3Settings) -> None: ...

    def get_drill_source(self) -> S3Settings | None:
        """Return a drill's read-only access to the original's storage. `get` hides it from everything that uploads."""


class SsoSettingsRepository(Protocol):
    """Stores the fleet's single sign-on settings."""

    def get(self) -> SsoSettings | None: ...
    def put(self, settings: SsoSettings) -> None: ...
    def remove(self) -> None: ...


class NotificationRepository(Protocol):
    """Stores the notification settings and the record of sent messages."""

    def get_settings(self) -> NotificationSettings: ...
    def put_settings(self, settings: NotificationSettings) -> None: ...
    def get_state(self) -> NotificationState: ...
    def put_state(self, state: NotificationState) -> None: ...


class ImageRecordRepository(Protocol):
    """Stores the list of the images in the fleet's registry."""

    def all(self) -> TaggedImages: ...
    def put(self, reference: str, images: PlatformImages) -> None: ...
    def remove(self, reference: str) -> None: ...
    def list_deleted(self) -> Mapping[str, float]:
        """Return the Unix time at which each deletion of a tag was stored, by reference and oldest first."""
        ...

    def put_deleted(self, references: Sequence[str], at: float) -> None:
        """Replace the list of deleted tags. Existing entries keep their time and order."""
        ...

    def read_digest(self) -> str:
        """Return a digest that changes with any record, or "" if there is no record."""
        ...


class AgentUpgradeRepository(Protocol):
    """Stores the latest agent upgrade."""

    def get(self) -> AgentUpgrade | None: ...
    def put(self, upgrade: AgentUpgrade) -> None: ...


class VolumeOperationRepository(Protocol):
    """Stores the operations on volumes. `all` returns the oldest first."""

    def get(self, operation_id: str) -> VolumeOperation | None: ...
    def all(self, cluster: str) -> tuple[VolumeOperation, ...]: ...
    def put(self, operation: VolumeOperation) -> None: ...
    def remove(self, operation_id: str) -> None: ...


class FleetCaRepository(Protocol):
    """Stores the latest fleet CA rotation, and the nodes and users that it tracks."""

    def get_rotation(self) -> FleetCaRotation | None: ...
    def put_rotation(self, rotation: FleetCaRotation) -> None: ...
    def get_holder(self, name: str) -> CaHolder | None: ...
    def get_holders(self) -> dict[str, CaHolder]: ...
    def put_holders(self, holders: Iterable[CaHolder]) -> None: ...
    def remove_holders(self, names: Iterable[str]) -> None: ...


class Repositories(Protocol):
    """The repositories that share one transaction."""

    fleets: FleetRepository
    cas: CaRepository
    fleet_ca: FleetCaRepository
    nodes: NodeRepository
    tokens: TokenRepository
    waiting: WaitingServerRepository
    clusters: ClusterRepository
    expiry_clock: ExpiryClockRepository
    claims: ClaimRepository
    assignments: AssignmentRepository
    observations: ObservationRepository
    operations: OperationRepository
    moves: MoveRepository
    events: EventRepository
    registries: RegistryRepository
    users: UserRepository
    web_sessions: WebSessionRepository
    kubeconfigs: KubeconfigRepository
    tenant_usage: TenantUsageRepository
    audit: AuditRepository
    snapshots: SnapshotRepository
    s3_settings: S3SettingsRepository
    sso_settings: SsoSettingsRepository
    notifications: NotificationRepository
    image_records: ImageRecordRepository
    agent_upgrades: AgentUpgradeRepository
    volume_operations: VolumeOperationRepository


class Store(Protocol):
    """Runs functions over the repositories in database transactions."""

    async def read(self, work: Callable[[Repositories], T]) -> T:
        """Run `work` in a read-only transaction with a consistent view, and return its result."""
        ...

    async def get_node(self, node_id: str) -> Node | None:
        """Return a node by ID, usually from memory without a transaction. Every agent call starts with this lookup."""
        ...

    async def write(self, work: Callable[[Repositories], T]) -> T:
        """Run `work` in an exclusive write transaction and return its result. An exception rolls back all changes."""
        ...

    async def write_relaxed(self, work: Callable[[Repositories], T]) -> T:
        """Run `work` in a cheaper write transaction that a power failure may lose.

        Use this for data that agents report again anyway.
        """
        ...

    async def compact(self) -> None:
        """Return the space of deleted rows to the file system, if there is much of it. Writes wait for this."""

    async def close(self) -> None: ...
