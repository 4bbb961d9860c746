"""Creates the controller's subsystems and connects them through their ports."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from fairlead_controller.api.authorization import Authorizer
from fairlead_controller.api.core import Core
from fairlead_controller.api.dependencies import ApiDependencies, get_agent_image, get_empty_disk_usage
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.manager import SnapshotManager
from fairlead_controller.backups.status import ScheduleHistory
from fairlead_controller.backups.storages import FleetBucket
from fairlead_controller.concurrency.background import create_supervisor
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.dispatch.server import Dispatch
from fairlead_controller.image_recovery.holder_images import HolderImages
from fairlead_controller.image_recovery.pushed_copies import PushedImageCopies
from fairlead_controller.model.backups.node_backups import NodeBackupStatus
from fairlead_controller.model.controllers import HighAvailabilityStatus
from fairlead_controller.model.disk_usage import ControllerDisk
from fairlead_controller.pki.fleet_trust import FleetTrustCache
from fairlead_controller.plan.operations.copy_placement import get_copy_schedule
from fairlead_controller.plan.operations.volumes import get_volume_schedule
from fairlead_controller.plan.validation.component_options import SchemaLookup
from fairlead_controller.reconcile.agent_upgrades import AgentUpgrader
from fairlead_controller.reconcile.applications import ApplicationMonitor
from fairlead_controller.reconcile.loop import ClusterReconciler
from fairlead_controller.store.port import Store
from fairlead_controller.updates.undo import undo_failed_update
from fairlead_controller.volumes.manager import VolumeManager
from fairlead_controller.volumes.repositories.holders import OpenNodeBucket
from fairlead_controller.web.site import DashboardSite
from fairlead_controller.wiring.ports import Clock, ControllerBackups, FleetImages, SnapshotStorages
from fairlead_wire.util.supervisor import Supervisor


@dataclass(frozen=True)
class Subsystems:
    """The controller's subsystems behind the two listeners. The caller that opened the store must close it."""

    dispatch: Dispatch
    reconciler: ClusterReconciler
    deps: ApiDependencies
    site: DashboardSite

    async def start(self) -> None:
        """Load the stored observations and start reconciling every cluster. Call before any listener opens."""
        await self.dispatch.start(self.reconciler)
        await self.reconciler.start()
        await self.deps.backups.start()
        self.deps.volumes.start()
        self.deps.agent_upgrader.wake()

    async def close(self) -> None:
        """Stop the dashboard, the backups and the reconciler, and write pending agent updates.

        Call after the listeners are closed.
        """
        await self.site.close()
        await self.deps.agent_upgrader.close()
        await self.deps.volumes.close()
        await self.deps.backups.close()
        await self.reconciler.close()
        await self.dispatch.close()


def build_subsystems(
    store: Store,
    clock: Clock,
    images: FleetImages,
    option_schemas: SchemaLookup,
    read_disk_usage: Callable[[], Awaitable[ControllerDisk]] = get_empty_disk_usage,
    storages: SnapshotStorages | None = None,
    controller_backups: ControllerBackups | None = None,
    get_availability: Callable[[], HighAvailabilityStatus] = HighAvailabilityStatus,
    require_lease: Callable[[], None] | None = None,
    get_bucket: Callable[[], Awaitable[FleetBucket | None]] | None = None,
    open_node_bucket: OpenNodeBucket | None = None,
    get_node_backups: Callable[[], NodeBackupStatus] = NodeBackupStatus,
    supervisor: Supervisor | None = None,
    back_up_to_nodes: Callable[[], Awaitable[None]] | None = None,
    key_file: Path | None = None,
) -> Subsystems:
    """Create and connect the agent dispatch, the reconciler, the backups, the API dependencies and the dashboard.

    Without `storages`, snapshots are not copied off the nodes.
    """
    supervisor = supervisor or create_supervisor(clock.now)
    feed = ChangeFeed()
    dispatch = Dispatch.build(store, feed, clock, images)
    reconciler = ClusterReconciler(
        store=store,
        feed=feed,
        clock=clock,
        sessions=dispatch.sessions,
        observations=dispatch.observations,
        causes=dispatch.causes,
        instructions=dispatch.instructions,
        supervisor=supervisor,
    )
    deps = replace(
        build_api_dependencies(
            Core(store, clock, feed), dispatch, reconciler, images, supervisor, storages, get_bucket, open_node_bucket
        ),
        get_option_schema=option_schemas,
        get_disk_usage=read_disk_usage,
        controller_backups=controller_backups,
        get_availability=get_availability,
        require_lease=require_lease,
        get_node_backups=get_node_backups,
        back_up_to_nodes=back_up_to_nodes,
        key_file=key_file,
    )
    reconciler.on_update_failed(partial(undo_failed_update, deps))
    return Subsystems(dispatch, reconciler, deps, DashboardSite(deps))


def build_api_dependencies(
    core: Core,
    dispatch: Dispatch,
    reconciler: ClusterReconciler,
    images: FleetImages,
    supervisor: Supervisor,
    storages: SnapshotStorages | None = None,
    get_bucket: Callable[[], Awaitable[FleetBucket | None]] | None = None,
    open_node_bucket: OpenNodeBucket | None = None,
) -> ApiDependencies:
    """Create the workers that the API's services share. None of them is started."""
    store = core.store
    clock = core.clock
    feed = core.feed
    sessions = dispatch.sessions
    instructions = dispatch.instructions
    backup_deps = BackupDependencies(
        store, feed, clock, sessions, instructions, dispatch.relays, reconciler, supervisor=supervisor
    )
    volume_deps = replace(backup_deps, get_recovering_images=lambda: images.recovering)
    volumes = VolumeManager(volume_deps, get_bucket, open_node_bucket)
    holder_images = HolderImages(store, clock, sessions, instructions, images, volumes.list_copy_holders)
    return ApiDependencies(
        store=store,
        clock=clock,
        feed=feed,
        sessions=sessions,
        observations=dispatch.observations,
        relays=dispatch.relays,
        reconciler=reconciler,
        agent_image=get_agent_image(),
        instructions=instructions,
        inspections=dispatch.inspections,
        images=images,
        backups=SnapshotManager(replace(backup_deps, storages=storages)),
        endpoints=dispatch.endpoints,
        authorizer=Authorizer(store, feed, clock),
        fleet_trust=FleetTrustCache(store),
        volumes=volumes,
        volume_schedules=ScheduleHistory(store, get_volume_schedule),
        copy_schedules=ScheduleHistory(store, get_copy_schedule),
        applications=ApplicationMonitor(store, clock, sessions, instructions),
        holder_images=holder_images,
        pushed_copies=PushedImageCopies(store, clock, instructions, images, lambda: holder_images.holders),
        agent_upgrader=AgentUpgrader(store, feed, clock, sessions, instructions, supervisor=supervisor),
        get_bucket=get_bucket,
        supervisor=supervisor,
    )
