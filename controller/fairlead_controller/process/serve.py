"""Runs the controller: opens the store, starts the subsystems, and listens until it is stopped."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import structlog

from fairlead_controller.api.dependencies import get_agent_image
from fairlead_controller.backups.storages import FleetSnapshotStorages
from fairlead_controller.config import ServeConfig, format_endpoint, parse_endpoint_host, parse_endpoint_port
from fairlead_controller.dispatch.fleet_ca_rotator import FleetCaRotator
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.images.registry_process import RegistryProcess, RegistryProcessConfig
from fairlead_controller.model.fleet import FleetRecord
from fairlead_controller.pki.fleet_ca import issue_registry_certificate
from fairlead_controller.pki.fleet_trust import FleetTrustCache
from fairlead_controller.pki.server_certificate import ControllerCertificate
from fairlead_controller.pki.signing import IssueStamp
from fairlead_controller.ports import Clock
from fairlead_controller.process.build import build_subsystems
from fairlead_controller.process.change_backups import back_up_changes
from fairlead_controller.process.daily import run_maintenance_forever
from fairlead_controller.process.image_backups import IMAGES_DIR
from fairlead_controller.process.listeners import Listeners, open_listeners
from fairlead_controller.process.s3_backups import S3Backups
from fairlead_controller.process.setup import read_fleet_and_ca
from fairlead_controller.reconcile.pinned_images import list_pinned_images
from fairlead_controller.spec.option_schemas import load_option_schemas
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.sqlite.backup import DiskUsageMonitor
from fairlead_controller.store.sqlite.filesystem_check import detect_network_filesystem
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_controller.web.certificate import WebCertificate
from fairlead_wire.images.references import get_repository
from fairlead_wire.security.channels import Credentials
from fairlead_wire.security.identity import encode_key_pem, generate_key

_log = structlog.get_logger(__name__)


async def serve_until_signal(config: ServeConfig, key: KeySource | None, clock: Clock) -> None:
    """Run the controller until SIGTERM or SIGINT. Raises `FairleadError` if it cannot start."""
    stop = asyncio.Event()
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signal_number, stop.set)
    async with run_controller(config, key, clock) as listeners:
        _log.info("serving", enrolment=listeners.enrollment_endpoint, fleet=listeners.fleet_endpoint)
        if config.registry is None:
            _log.warning(
                "registry program not found, nodes cannot pull images from this controller",
                next_step="Start the controller with --registry PROGRAM.",
            )
        if kind := detect_network_filesystem(config.data_dir):
            _log.warning(
                f"the database is on a network file system ({kind}) and can become corrupted",
                next_step="Move the data directory to a local disk.",
            )
        await stop.wait()
        _log.info("stopping")
    _log.info("stopped")


@asynccontextmanager
async def run_controller(config: ServeConfig, key: KeySource | None, clock: Clock) -> AsyncIterator[Listeners]:
    """Run a controller for the duration of the block, and yield its listeners. Shutdown is in reverse order."""
    async with AsyncExitStack() as stack:
        store = await asyncio.to_thread(SqliteStore.open_exclusive, config.data_dir, key)
        stack.push_async_callback(store.close)
        fleet, ca = await store.read(lambda repositories: read_fleet_and_ca(repositories, config.data_dir))
        # The path must be absolute, because the registry process has another working directory.
        images = StoredImages(
            (config.data_dir / IMAGES_DIR).absolute(),
            clock.now,
            read_pinned_builds=lambda: store.read(list_pinned_images),
        )
        stack.push_async_callback(images.close)
        await images.open()
        storages = FleetSnapshotStorages(store, config.data_dir, fleet.id, await store.read_backup_key())
        stack.callback(storages.close)
        await storages.open()
        s3_backups = S3Backups(store, storages, images, config.data_dir, clock)
        subsystems = build_subsystems(
            store,
            clock,
            images,
            load_option_schemas,
            DiskUsageMonitor(config.data_dir).read,
            storages,
            s3_backups,
        )
        stack.push_async_callback(subsystems.close)
        await subsystems.start()
        enroll_port = config.enroll_port or parse_endpoint_port(fleet.enrolment_endpoint)
        fleet_port = config.fleet_port or parse_endpoint_port(fleet.fleet_endpoint)
        server_certificate, trust = ControllerCertificate(fleet.id, ca, clock), subsystems.deps.fleet_trust
        trust.on_ca_change(lambda latest: server_certificate.set_cas(latest.serving, latest.bundle))
        await trust.reload()
        listeners = await open_listeners(
            subsystems, server_certificate.get_credentials, config.listen, enroll_port, fleet_port
        )
        stack.push_async_callback(listeners.stop)
        if config.web.port:
            certificate = WebCertificate(
                config.web, config.web.host or parse_endpoint_host(fleet.fleet_endpoint), store, clock
            )
            await certificate.load()
            subsystems.site.listen(config.listen, config.web.port, certificate)
            _start_background_task(stack, "reload the dashboard certificate", certificate.reload_periodically())
            _log.info("dashboard", url=subsystems.site.url)
        rotator = FleetCaRotator(store, subsystems.deps.feed, clock, subsystems.dispatch.sessions, trust)
        _start_background_task(stack, "fleet CA rotation", rotator.run())
        _start_background_task(stack, "periodic maintenance", run_maintenance_forever(store, store, clock))
        _start_background_task(stack, "back up after changes", back_up_changes(store, config.data_dir, clock))
        _start_background_task(stack, "back up to S3", s3_backups.run())
        _start_background_task(stack, "delete unused image blobs", images.collect_garbage_forever())
        if config.registry is not None:
            registry_config = _build_registry_config(config, config.registry, images.directory, fleet, trust, clock)
            registry = RegistryProcess(registry_config, images.set_registry_endpoint, images.set_anonymous_pulls)
            trust.on_ca_change(lambda _: registry.restart())
            _start_background_task(stack, "registry", registry.run())
        yield listeners


def _build_registry_config(
    config: ServeConfig, program: Path, root: Path, fleet: FleetRecord, trust: FleetTrustCache, clock: Clock
) -> RegistryProcessConfig:
    host = parse_endpoint_host(fleet.fleet_endpoint)

    def issue_credentials() -> Credentials:
        assert trust.current is not None  # loaded before the listeners open
        key, ca = generate_key(), trust.current.serving
        chain = issue_registry_certificate(ca, fleet.id, host, key.public_key(), IssueStamp.generate(clock))
        return Credentials(fleet.id, trust.current.bundle, chain, encode_key_pem(key))

    registry_endpoint = format_endpoint(host, config.registry_port)
    agent_repository = get_repository(get_agent_image())
    return RegistryProcessConfig(
        program, root, config.listen, config.registry_port, registry_endpoint, issue_credentials, agent_repository
    )


def _start_background_task(stack: AsyncExitStack, name: str, coroutine: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine as a background task until the exit stack is closed."""
    task = asyncio.create_task(coroutine, name=name)
    task.add_done_callback(_make_failure_logger(name))
    stack.push_async_callback(_cancel_and_wait, task)


async def _cancel_and_wait(task: asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.wait([task])


def _make_failure_logger(name: str) -> Callable[[asyncio.Task[None]], None]:
    """Return a done callback that logs the exception of a failed background task."""

    def log_failure(task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            _log.error("background task failed", task=name, exc_info=error)

    return log_failure
