"""Runs the controller: becomes the leader, starts the subsystems, and listens until it is stopped.

The process is a *candidate* until it is the leader (see `leadership.candidate`). It is then *starting*, *serving* and
*stopping*. A SQLite controller that finds a newer controller on another node stops its subsystems and stays *idle*,
because Docker would restart it after an exit.

The check for a newer controller comes before the subsystems, so a replaced controller that finds its replacement sends
no command. The listeners open after the subsystems have started, and everything stops in reverse order. A background
task that fails is restarted by the supervisor.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from functools import partial

import structlog

from fairlead_controller.api.actions.autoscaled_nodes import AutoscaledNodes
from fairlead_controller.api.actions.join_checks import JoinChecker
from fairlead_controller.api.actions.reboot.window import RebootWindows
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.dispatch.fleet_ca_rotator import FleetCaRotator
from fairlead_controller.pki.server_certificate import ControllerCertificate
from fairlead_controller.process.address import choose_dashboard_host
from fairlead_controller.process.advertised import AdvertisedAddresses
from fairlead_controller.process.build import build_subsystems
from fairlead_controller.process.capacity import trim_memory_forever
from fairlead_controller.process.change_backups import back_up_changes
from fairlead_controller.process.controller_files import open_controller_files
from fairlead_controller.process.daily import run_maintenance_forever
from fairlead_controller.process.features import build_notifier, list_feature_tasks
from fairlead_controller.process.fleet_registry import build_registry_process
from fairlead_controller.process.image_tasks import list_image_tasks
from fairlead_controller.process.leadership.candidate import Candidate, Leadership
from fairlead_controller.process.leadership.directory import REPORT_INTERVAL_SECONDS
from fairlead_controller.process.leadership.health import HealthChecks, serve_health
from fairlead_controller.process.listeners import Listeners, open_listeners
from fairlead_controller.process.setup import read_fleet_and_ca
from fairlead_controller.process.takeover.fencing import ControllerFencing
from fairlead_controller.process.takeover.node_backups import NodeBackups
from fairlead_controller.process.usage_recorder import UsageRecorder
from fairlead_controller.reconcile.returned_nodes import delete_returned_nodes_forever
from fairlead_controller.spec.option_schemas import load_option_schemas
from fairlead_controller.store.key_sources import KEY_FILE, KeySource
from fairlead_controller.web.certificate import WebCertificate
from fairlead_controller.wiring.config import ServeConfig
from fairlead_controller.wiring.ports import Clock

_log = structlog.get_logger(__name__)

PROMOTION_TIMEOUT_SECONDS = 300.0
SHUTDOWN_TIMEOUT_SECONDS = 15.0
"""A leader that hangs while it starts or stops serves nothing, but would keep the standbys waiting."""


async def serve_until_signal(config: ServeConfig, key: KeySource | None, clock: Clock) -> None:
    """Run the controller until SIGTERM or SIGINT. Raises `FairleadError` if it cannot start.

    On PostgreSQL, the controller first waits as a standby, and the process exits with status 75 if it loses leadership.
    """
    stop = asyncio.Event()
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signal_number, stop.set)
    if replaced_by := await serve_until_stopped(config, key, clock, stop):
        _log.warning(
            f"the controller at {replaced_by} has taken over the fleet, so this controller stays idle",
            next_step="Remove this container with `docker rm --force fairlead-controller`.",
        )
        await stop.wait()
    _log.info("stopped")


async def serve_until_stopped(config: ServeConfig, key: KeySource | None, clock: Clock, stop: asyncio.Event) -> str:
    """Run the controller until `stop` is set or another controller has taken over. Return its address, or ""."""
    serving = asyncio.Event()
    candidate = Candidate(config, key, clock)
    leadership = None

    def is_serving() -> bool:
        return serving.is_set() and not stop.is_set() and leadership is not None and leadership.store.has_lease()

    with ExitStack() as deadline:
        async with AsyncExitStack() as stack:
            if config.health_port:
                checks = HealthChecks(is_serving, candidate.can_reach_database)
                await stack.enter_async_context(serve_health(config.listen, config.health_port, checks))
            if (leadership := await stack.enter_async_context(candidate.lead(stop))) is None:
                return ""
            fencing = ControllerFencing(leadership.store, config.data_dir)
            if not leadership.has_standbys:
                await fencing.check_holders()
            if fencing.replaced_by:
                return fencing.replaced_by
            with leadership.limit_duration("The takeover", PROMOTION_TIMEOUT_SECONDS):
                listeners = await stack.enter_async_context(_run_leader(config, leadership, clock, fencing))
            serving.set()
            _log_startup(config, leadership, listeners)
            await _wait_for_any(stop, fencing.replaced)
            _log.info("stopping")
            deadline.enter_context(leadership.limit_duration("The shutdown", SHUTDOWN_TIMEOUT_SECONDS))
    return fencing.replaced_by


async def _wait_for_any(*events: asyncio.Event) -> None:
    waits = [asyncio.create_task(event.wait()) for event in events]
    try:
        await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for wait in waits:
            wait.cancel()


def _log_startup(config: ServeConfig, leadership: Leadership, listeners: Listeners) -> None:
    _log.info("serving", enrolment=listeners.enrollment_endpoint, fleet=listeners.fleet_endpoint)
    if config.registry is None:
        _log.warning(
            "registry program not found, nodes cannot pull images from this controller",
            next_step="Start the controller with --registry PROGRAM.",
        )
    if kind := leadership.directory.network_filesystem:
        _log.warning(
            f"the database is on a network file system ({kind}) and can become corrupted",
            next_step="Move the data directory to a local disk.",
        )


@asynccontextmanager
async def run_controller(config: ServeConfig, key: KeySource | None, clock: Clock) -> AsyncIterator[Listeners]:
    """Become the leader, run the controller for the duration of the block, and yield its listeners."""
    async with Candidate(config, key, clock).lead(asyncio.Event()) as leadership:
        assert leadership is not None  # nothing stops the wait
        async with _run_leader(
            config, leadership, clock, ControllerFencing(leadership.store, config.data_dir)
        ) as listeners:
            yield listeners


@asynccontextmanager
async def _run_leader(
    config: ServeConfig, leadership: Leadership, clock: Clock, fencing: ControllerFencing
) -> AsyncIterator[Listeners]:
    """Start the subsystems and the listeners for the duration of the block. Shutdown is in reverse order."""
    async with AsyncExitStack() as stack:
        store = leadership.store
        require_lease = leadership.require_lease
        fleet, ca = await store.read(lambda repositories: read_fleet_and_ca(repositories, config.data_dir))
        files = await open_controller_files(
            stack, store, config.data_dir, leadership.shared, fleet.id, clock, require_lease or (lambda: None)
        )
        images = files.images
        s3_backups = files.s3_backups
        subsystems = build_subsystems(
            store,
            clock,
            images,
            load_option_schemas,
            files.read_disk_usage,
            files.storages,
            s3_backups,
            leadership.directory.get_status,
            require_lease,
            files.storages.get_volume_bucket,
            files.storages.open_node_bucket,
            get_node_backups=lambda: node_backups.get_status(),
            back_up_to_nodes=lambda: node_backups.back_up_now(),
            supervisor=leadership.supervisor,
            key_file=config.data_dir / KEY_FILE,
        )
        sessions = subsystems.dispatch.sessions
        node_backups: NodeBackups = NodeBackups(store, subsystems.dispatch, config, await store.read_backup_key())
        uses_holders = not leadership.has_standbys
        files.storages.guard_s3_deletion = partial(fencing.require_witness, sessions, uses_holders)
        files.storages.is_isolated = partial(fencing.is_isolated, sessions, uses_holders)
        stack.push_async_callback(subsystems.close)
        await subsystems.start()
        enroll_port = config.enroll_port or fleet.listen_ports[0]
        fleet_port = config.fleet_port or fleet.listen_ports[1]
        endpoints = subsystems.dispatch.endpoints
        own_host = config.advertised_host
        advertised = AdvertisedAddresses(
            endpoints, leadership.directory.get_status, own_host, (enroll_port, fleet_port)
        )
        await advertised.publish()
        server_certificate = ControllerCertificate(fleet.id, ca, clock)
        trust = subsystems.deps.fleet_trust
        trust.on_ca_change(lambda latest: server_certificate.set_cas(latest.serving, latest.bundle))
        await trust.reload()
        subsystems.deps.listener_credentials.append(server_certificate.describe)
        await leadership.refresh_replication()
        listeners = await open_listeners(
            subsystems, server_certificate.get_credentials, config.listen, enroll_port, fleet_port
        )
        stack.push_async_callback(listeners.stop)
        usage_recorder = UsageRecorder(subsystems.deps, leadership.shared.path)
        stack.push_async_callback(usage_recorder.save)
        notifier = build_notifier(subsystems.deps, uses_holders)
        stack.push_async_exit(notifier.alarms.announce_stop)
        tasks = BackgroundTasks(leadership.supervisor)
        stack.push_async_callback(tasks.close)
        if config.web.port:
            host = config.web.host or choose_dashboard_host(endpoints.fleet or fleet, own_host)
            certificate = WebCertificate(config.web, host, store, clock)
            await certificate.load()
            subsystems.deps.listener_credentials.append(certificate.describe)
            subsystems.site.listen(config.listen, config.web.port, certificate)
            tasks.supervise("reload the dashboard certificate", certificate.reload_periodically)
            _log.info("dashboard", url=subsystems.site.url)
        rotator = FleetCaRotator(store, subsystems.deps.feed, clock, subsystems.dispatch.sessions, trust)
        tasks.supervise("fleet CA rotation", rotator.run)
        node_cleanup = partial(
            delete_returned_nodes_forever, store, subsystems.deps.sessions, subsystems.deps.instructions
        )
        tasks.supervise("delete the Nodes of forgotten nodes", node_cleanup)
        tasks.supervise("check the nodes that join automatically", JoinChecker(subsystems.deps).run)
        tasks.supervise("forget vanished autoscaled nodes", AutoscaledNodes(subsystems.deps).run)
        tasks.supervise("run the reboot windows", RebootWindows(subsystems.deps).run)
        tasks.supervise("summarize the applications", subsystems.deps.applications.run)
        tasks.supervise("periodic maintenance", partial(run_maintenance_forever, store, store, clock))
        tasks.supervise("back up after changes", partial(back_up_changes, store, config.data_dir, clock))
        tasks.supervise("back up to S3", s3_backups.run)
        for name, task in list_feature_tasks(subsystems.deps, notifier):
            tasks.supervise(name, task)
        for name, task in list_image_tasks(images, subsystems, leadership.has_standbys):
            tasks.supervise(name, task)
        tasks.supervise("record the nodes' resource usage", usage_recorder.run)
        tasks.supervise("measure the event loop lag", subsystems.deps.loop_lag.run)
        tasks.supervise("release memory", partial(trim_memory_forever, store))
        if leadership.has_standbys:
            tasks.supervise("monitor the database", partial(_refresh_forever, leadership))
            tasks.supervise("remember changes", partial(_remember_changes_forever, leadership, subsystems.deps.feed))
            tasks.supervise("publish advertised addresses", advertised.publish_forever)
        else:
            tasks.supervise("back up to nodes", node_backups.run)
            tasks.supervise("detect a takeover", partial(fencing.watch_holders, sessions))
        if config.registry is not None:
            registry = build_registry_process(config, config.registry, images, endpoints, subsystems.deps)
            tasks.supervise("registry", registry.run)
        yield listeners


async def _remember_changes_forever(leadership: Leadership, feed: ChangeFeed) -> None:
    """Report soon after each event, so that the remembered audit position includes the newest change."""
    while True:
        version = feed.get_version("events")
        await asyncio.sleep(REPORT_INTERVAL_SECONDS / 20)
        await leadership.directory.report()
        await feed.wait_for_change("events", version)


async def _refresh_forever(leadership: Leadership) -> None:
    while True:
        await asyncio.sleep(REPORT_INTERVAL_SECONDS)
        await leadership.refresh_replication()
