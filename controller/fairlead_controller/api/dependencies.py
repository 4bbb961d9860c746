"""The dependencies that all API services share."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from importlib.metadata import version
from pathlib import Path
from typing import Protocol

from fairlead_controller.api.authorization import Authorizer
from fairlead_controller.api.core import Core
from fairlead_controller.backups.manager import SnapshotManager
from fairlead_controller.backups.status import ScheduleHistory
from fairlead_controller.backups.storages import FleetBucket
from fairlead_controller.concurrency.background import create_supervisor
from fairlead_controller.concurrency.loop_lag import LoopLagMonitor
from fairlead_controller.concurrency.shared_runs import SharedRuns
from fairlead_controller.image_recovery.holder_images import HolderImages
from fairlead_controller.image_recovery.pushed_copies import PushedImageCopies
from fairlead_controller.model.backups.node_backups import NodeBackupStatus
from fairlead_controller.model.controllers import HighAvailabilityStatus
from fairlead_controller.model.disk_usage import ControllerDisk
from fairlead_controller.model.operation import Operation, Step
from fairlead_controller.model.preflight import JoinFindings
from fairlead_controller.model.security.credentials import Credential
from fairlead_controller.model.tenant_usage import TenantSample
from fairlead_controller.model.usage_history import UsageHistory
from fairlead_controller.pki.fleet_trust import FleetTrustCache
from fairlead_controller.plan.validation.component_options import SchemaLookup, get_no_schemas
from fairlead_controller.reconcile.agent_upgrades import AgentUpgrader
from fairlead_controller.reconcile.applications import ApplicationMonitor
from fairlead_controller.volumes.manager import VolumeManager
from fairlead_controller.wiring.ports import (
    ControllerBackups,
    Endpoints,
    FleetImages,
    Inspections,
    Instructions,
    ObservationView,
    Reconciler,
    Relays,
    Sessions,
)
from fairlead_wire.util.supervisor import Supervisor


def get_agent_image() -> str:
    """Return the agent's image reference for this release, in the form "fairlead/agent:VERSION"."""
    return f"fairlead/agent:{version('fairlead')}"


async def get_empty_disk_usage() -> ControllerDisk:
    """Return an empty disk usage report, for a database that is not stored on disk."""
    return ControllerDisk()


class ProgressReconciler(Reconciler, Protocol):
    """A reconciler that can also report the progress of an operation."""

    async def get_operation_progress(self, operation: Operation) -> tuple[Operation, tuple[Step, ...]]:
        """Return the operation with the current state of its steps."""


@dataclass
class RegistryStatus:
    """`unrestricted_program` is the path of the registry program if that program serves users and removed nodes."""

    unrestricted_program: str = ""


@dataclass(frozen=True)
class ApiDependencies(Core):
    """The interfaces through which API services use the rest of the controller. `process.build` creates them."""

    sessions: Sessions
    observations: ObservationView
    relays: Relays
    reconciler: ProgressReconciler
    agent_image: str
    instructions: Instructions
    inspections: Inspections
    images: FleetImages
    backups: SnapshotManager
    endpoints: Endpoints
    authorizer: Authorizer
    fleet_trust: FleetTrustCache
    volumes: VolumeManager
    volume_schedules: ScheduleHistory
    copy_schedules: ScheduleHistory
    applications: ApplicationMonitor
    holder_images: HolderImages
    pushed_copies: PushedImageCopies
    agent_upgrader: AgentUpgrader
    get_option_schema: SchemaLookup = get_no_schemas
    get_disk_usage: Callable[[], Awaitable[ControllerDisk]] = get_empty_disk_usage
    parser_locks: dict[str, asyncio.Lock] = field(default_factory=dict)
    """By user name. Each user's specs are parsed one at a time, so that one user cannot occupy every thread."""
    member_runs: SharedRuns = field(default_factory=SharedRuns)
    """Work on a whole cluster that the calls of tenants' members share."""
    controller_backups: ControllerBackups | None = None
    get_availability: Callable[[], HighAvailabilityStatus] = HighAvailabilityStatus
    require_lease: Callable[[], None] | None = None
    """Exits the process unless this controller is still the leader. None if the database allows no standbys."""
    listener_credentials: list[Callable[[], Sequence[Credential]]] = field(default_factory=list)
    """Functions that describe the listeners' certificates, which exist only in memory."""
    loop_lag: LoopLagMonitor = field(default_factory=LoopLagMonitor)
    get_bucket: Callable[[], Awaitable[FleetBucket | None]] | None = None
    get_node_backups: Callable[[], NodeBackupStatus] = NodeBackupStatus
    back_up_to_nodes: Callable[[], Awaitable[None]] | None = None
    """Waits until a holder has a backup of the current database. Raises `FairleadError` if none gets one."""
    key_file: Path | None = None
    """The default location of the encryption key, which fleet admins can export."""
    join_findings: JoinFindings = field(default_factory=JoinFindings)
    forgotten_calls: dict[str, float] = field(default_factory=dict)
    """The time at which the agent of each forgotten node last called, by node ID."""
    registry_status: RegistryStatus = field(default_factory=RegistryStatus)
    supervisor: Supervisor = field(default_factory=create_supervisor)
    """Restarts the controller's background tasks, and lists those that keep failing."""
    usage_histories: dict[str, UsageHistory] = field(default_factory=dict)
    """The data of the dashboard's charts, by node ID. Only `process.usage_recorder` writes it."""
    tenant_samples: dict[str, dict[str, TenantSample]] = field(default_factory=dict)
    """The latest samples, by cluster and tenant name. Only `tenants.usage_recorder` writes them."""
