"""Builds the connection to the controller, with the commands and relays that it serves."""

from __future__ import annotations

from functools import partial

from fairlead_agent.host.copy_store import CopyStore
from fairlead_agent.host.docker_hooks import DockerHooks
from fairlead_agent.host.reboot import run_on_host
from fairlead_agent.identity.enroll import Enroller
from fairlead_agent.identity.renewer import IdentityRenewer
from fairlead_agent.images.export import ImageExporter
from fairlead_agent.pod_runtime.source_sync import PullSourceSync
from fairlead_agent.session.commands import CommandHandlers
from fairlead_agent.session.connection import ControllerConnection
from fairlead_agent.session.relay_targets import AllowedTargets
from fairlead_agent.session.session import HelloInfo, Outbox, SessionServices
from fairlead_agent.supervisor import wait_for_first
from fairlead_agent.wiring.shared import SharedParts
from fairlead_agent.wiring.subsystems import Subsystems
from fairlead_wire.images.exports import IMAGES_RELAY_TARGET
from fairlead_wire.protocol.docker_calls import RELAY_TARGET
from fairlead_wire.protocol.facts import Facts


def build_connection(shared: SharedParts, subsystems: Subsystems) -> ControllerConnection:
    """Create the connection to the controller, without connecting."""
    store = shared.identity.store
    clock = shared.clock
    return ControllerConnection(
        enroller=Enroller(shared.config.controller, store, shared.read_facts, clock.random, shared.identity.book),
        renewer=IdentityRenewer(store, clock.wall, clock.random),
        outbox=Outbox(shared.reporter, shared.event_queue),
        services=SessionServices(
            AllowedTargets(snapshots=subsystems.snapshots),
            _build_command_handlers(shared, subsystems),
            {IMAGES_RELAY_TARGET: _build_image_exporter(shared, subsystems), RELAY_TARGET: subsystems.docker_calls},
            subsystems.images.fetcher,
            subsystems.seed.reconciler,
            subsystems.usage_meter.read,
            DockerHooks(shared.host.linux, shared.paths, run_on_host),
        ),
        get_hello_info=partial(_collect_hello_info, shared),
        random=clock.random,
    )


def _build_command_handlers(shared: SharedParts, subsystems: Subsystems) -> CommandHandlers:
    fetcher = subsystems.images.fetcher
    sync_sources = PullSourceSync(shared.sources.allowed, fetcher.trust_fleet_registries, subsystems.containerd.prepare)
    return CommandHandlers(
        inspector=subsystems.inspector,
        snapshots=subsystems.snapshots,
        image_fetcher=fetcher,
        sync_sources=sync_sources,
        pushed_images=subsystems.seed.pushed_images,
        drains=shared.clients.drains,
        lister=shared.clients.lister,
        report_cordons=lambda: shared.late.conditions.check_cordons(),
        verifier=subsystems.verifier,
        rebooter=shared.host.rebooter,
        upgrades=subsystems.upgrades,
        volumes=subsystems.volumes,
        volume_meter=subsystems.volume_meter,
        apiserver=shared.clients.apiserver,
        copies=CopyStore(shared.config.state),
        alarm=subsystems.alarm,
        dns_keeper=subsystems.dns_keeper,
        releases=subsystems.releases,
    )


def _build_image_exporter(shared: SharedParts, subsystems: Subsystems) -> ImageExporter:
    return ImageExporter(
        shared.user_docker,
        shared.paths,
        shared.sources.allowed,
        shared.policy.find_image_refusal,
        subsystems.seed.find_storage,
    )


async def _collect_hello_info(shared: SharedParts) -> HelloInfo:
    """Collect the host information for the hello message of the next session."""
    return HelloInfo(await shared.read_facts(), shared.host.linux.read_boot_id(), partial(_wait_for_new_facts, shared))


async def _wait_for_new_facts(shared: SharedParts, reported: Facts) -> Facts:
    """Wait until the host differs from the reported facts, and return the current ones."""
    host = shared.host
    await wait_for_first(
        host.reader.wait_for_network_change(reported),
        host.reader.wait_for_larger_disk(reported),
        host.rebooter.wait_for_change(reported),
    )
    return await shared.read_facts()
