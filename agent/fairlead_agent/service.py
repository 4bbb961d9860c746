"""Wires up all parts of the agent and runs them until it is stopped.

The main loop and the background tasks run in one task group. The supervisor restarts a background task that fails,
and the others keep running. A failure of the main loop stops the agent, which Docker then restarts from the journal. A
signal cancels all tasks and leaves the containers running. A background task can read the loop's view at any time, but
changes it only through the loop.
"""

from __future__ import annotations

import asyncio
import logging
import os
import random
import signal
import time
from contextlib import AsyncExitStack, closing, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from fairlead_agent import logs
from fairlead_agent.components.condition_monitor import ConditionMonitor, connect_to_apiserver
from fairlead_agent.components.draining import NodeDrainer
from fairlead_agent.components.etcd_maintenance import EtcdMaintainer
from fairlead_agent.components.etcd_members import EtcdMembershipClient
from fairlead_agent.components.etcd_snapshots import EtcdSnapshots
from fairlead_agent.components.http_calls import HttpCalls
from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.components.listing import ObjectLister
from fairlead_agent.components.liveness_probes import HostLivenessProber
from fairlead_agent.components.managed_objects import ObjectRouter
from fairlead_agent.components.objects import KubernetesApplier
from fairlead_agent.components.probes import HostProber, has_flannel_lease
from fairlead_agent.components.restore.etcd_data import HostEtcdData
from fairlead_agent.components.restore.etcdutl import ContainerEtcdutl
from fairlead_agent.components.restore.former_member import FormerMemberMonitor, query_peer
from fairlead_agent.components.restore.objects import RestoredObjects
from fairlead_agent.components.secret_rewrites.rewriter import ClusterSecretRewriter
from fairlead_agent.components.shutdown_pods import delete_shutdown_pods_forever
from fairlead_agent.components.workload_readiness import WorkloadChecker
from fairlead_agent.config import (
    API_PROXY_PORT,
    APISERVER_CA,
    APISERVER_CLIENT_CERTIFICATE,
    ETCD_CA,
    ETCD_CERTIFICATE,
    FLANNEL_CLIENT_CERTIFICATE,
    KUBELET_CLIENT_CERTIFICATE,
    AgentSettings,
    get_agent_version,
    parse_settings,
)
from fairlead_agent.data_directories import list_data_directories
from fairlead_agent.docker_calls.permission import OFF, DockerPermission
from fairlead_agent.docker_calls.relay_call import DockerCallServer
from fairlead_agent.effects import HostFailure, Policy
from fairlead_agent.firewall.boot_firewall import LEAK_GUARD_UNIT, BootFirewall
from fairlead_agent.firewall.leak_guard import LeakGuard
from fairlead_agent.firewall.node_firewall import NodeFirewallReconciler
from fairlead_agent.firewall.pod_firewall import PodFirewallReconciler
from fairlead_agent.helm_releases.container import ContainerHelm
from fairlead_agent.helm_releases.memory import RunMemory
from fairlead_agent.helm_releases.reconciler import HelmReleaseReconciler, read_agent_credentials
from fairlead_agent.host import memory_trim
from fairlead_agent.host.copy_store import CopyStore
from fairlead_agent.host.docker_root import find_docker_root
from fairlead_agent.host.facts import RESOLV_CONF, FactsReader
from fairlead_agent.host.forwarding import ForwardingReconciler
from fairlead_agent.host.linux_host import LinuxHost
from fairlead_agent.host.overload import OverloadMonitor, run_with_flexible_timeouts
from fairlead_agent.host.ownership import OwnershipReconciler
from fairlead_agent.host.paths import HostPaths, resolve_engine_url
from fairlead_agent.host.pod_attachments import AttachmentReader
from fairlead_agent.host.priorities import PriorityReconciler
from fairlead_agent.host.reboot import HostRebooter, run_on_host
from fairlead_agent.host.unused_files import UnusedFileCleaner
from fairlead_agent.host.usage import UsageMeter
from fairlead_agent.http_client import HttpClient
from fairlead_agent.identity.endpoint_book import EndpointBook
from fairlead_agent.identity.enroll import Enroller
from fairlead_agent.identity.renewer import IdentityRenewer
from fairlead_agent.identity.store import IdentityStore
from fairlead_agent.images.addon_images import keep_addon_images
from fairlead_agent.images.export import ImageExporter
from fairlead_agent.images.fetching import ImageFetcher
from fairlead_agent.images.garbage_collector import ImageGarbageCollector
from fairlead_agent.images.local_backups import ImageBackups
from fairlead_agent.images.pod_logins import PodLoginReconciler
from fairlead_agent.images.pushed_images import PushedImageKeeper
from fairlead_agent.images.registry_trust import RegistryTrust
from fairlead_agent.images.seed import SeedReconciler
from fairlead_agent.images.seed_files import SeedFiles
from fairlead_agent.images.seed_storage import find_seed_storage
from fairlead_agent.images.sources import ImageSourcesCache
from fairlead_agent.images.spare_images import SpareImageKeeper
from fairlead_agent.inspection import disks
from fairlead_agent.inspection.host_inspection import HostInspection
from fairlead_agent.inspection.response import InspectionResponder
from fairlead_agent.journal import Journal
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.loop import AgentLoop, Clock
from fairlead_agent.machine.restore.stopping import APISERVER
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.pod_network.endpoint import PodNetworkEndpoint
from fairlead_agent.pod_network.exclusion.reconciler import NodeExclusion
from fairlead_agent.pod_network.ingress_check import IngressMonitor
from fairlead_agent.pod_network.repair.portmap import find_portmap
from fairlead_agent.pod_network.repair.reconciler import PodNetworkRepair
from fairlead_agent.pod_runtime.container_metrics import ContainerMetricsRepair
from fairlead_agent.pod_runtime.containerd import HostContainerd
from fairlead_agent.pod_runtime.source_sync import PullSourceSync
from fairlead_agent.policy import DenyAllPolicy, NodePolicy, load_policy
from fairlead_agent.runtime.docker_engine import DockerEngine
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_agent.runtime.user_engine import DockerUserEngine
from fairlead_agent.session.commands import CommandHandlers
from fairlead_agent.session.connection import ControllerConnection
from fairlead_agent.session.controller_alarm import ControllerAlarm, is_controller_serving
from fairlead_agent.session.event_queue import EventQueue
from fairlead_agent.session.relay_targets import AllowedTargets
from fairlead_agent.session.reporter import Reporter
from fairlead_agent.session.session import HelloInfo, Outbox, SessionServices
from fairlead_agent.supervisor import create_supervisor, wait_for_first
from fairlead_agent.timeouts import extend_timeouts_while
from fairlead_agent.upgrade.container_settings import find_container_id
from fairlead_agent.upgrade.containers import AgentContainers
from fairlead_agent.upgrade.handler import AgentInstallation, UpgradeHandler
from fairlead_agent.upgrade.record import UpgradeFiles
from fairlead_agent.upgrade.state_lock import lock_state_directory
from fairlead_agent.upgrade.updater import Updater
from fairlead_agent.verification.etcd_reader import connect_to_live_member
from fairlead_agent.verification.sandbox import Sandbox
from fairlead_agent.verification.tasks import find_key_prefix
from fairlead_agent.verification.verifier import SnapshotVerifier
from fairlead_agent.volumes.commands import VolumeCommands
from fairlead_agent.volumes.freezer import PodFreezer
from fairlead_agent.volumes.restic import ResticRunner
from fairlead_agent.volumes.usage import VolumeMeter
from fairlead_agent.worker import Worker
from fairlead_wire.errors import Refused
from fairlead_wire.images.exports import IMAGES_RELAY_TARGET
from fairlead_wire.protocol.docker_calls import RELAY_TARGET
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.object_targets import EtcdMembership, HelmTarget, NodeDrain, WorkloadReadiness
from fairlead_wire.util.heap import limit_arenas
from fairlead_wire.util.supervisor import Supervisor, Work

_log = logging.getLogger("fairlead_agent")
DEFAULT_STATE = "/var/lib/fairlead"
DEFAULT_HOST_ROOT = "/host"
DEFAULT_DOCKER = "unix:///var/run/docker.sock"


def run_agent(
    controller: list[str],
    state: str = DEFAULT_STATE,
    host_root: str = DEFAULT_HOST_ROOT,
    docker: str = DEFAULT_DOCKER,
    address: str = "",
    *,
    dry_run: bool = False,
) -> None:
    """Run the agent with the options of `fairlead-agent run`."""
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # the agent logs gRPC failures itself
    limit_arenas(1)
    logs.configure_logging()
    # Older agents use only the last option, so that one is the preferred address.
    config = parse_settings(",".join(reversed(controller)), Path(state), host_root, docker, address)
    asyncio.run(check_startup(config) if dry_run else serve(config))


def run_updater(state: str, docker: str) -> None:
    """Replace the agent's container, as the agent has recorded."""
    logs.configure_logging()
    files = UpgradeFiles(Path(state))
    with closing(DockerEngine(docker)) as runtime, closing(DockerUserEngine(docker)) as engine:
        if (record := files.load()) is not None:
            asyncio.run(run_with_flexible_timeouts(Updater(AgentContainers(runtime, engine), files, record).run()))
        else:  # Docker would restart this container forever if it only exited.
            asyncio.run(runtime.remove(_find_own_container_id()))


async def check_startup(config: AgentSettings) -> None:
    """Read everything that the agent needs at startup, and change nothing. Raises `Refused`."""
    Journal(config.state).load()
    IdentityStore(config.state).load()
    try:
        load_policy(config.state / "policy.json")
        with closing(DockerEngine(resolve_engine_url(config.docker, HostPaths(config.host_root)))) as runtime:
            await runtime.engine()
    except (HostFailure, RuntimeFailure) as failure:
        raise Refused(f"The agent cannot run on this server: {failure}") from None


async def serve(config: AgentSettings) -> None:
    """Run the agent until SIGTERM or SIGINT.

    Raises `Refused` if the journal or the identity cannot be read, or if another agent uses the state directory.
    """
    agent_task = asyncio.create_task(_run_services(config))
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signal_number, agent_task.cancel)
    with suppress(asyncio.CancelledError):
        await agent_task


async def _run_services(config: AgentSettings) -> None:
    """Build the agent and run its main loop and supervised background tasks."""
    async with AsyncExitStack() as exit_stack:
        await exit_stack.enter_async_context(lock_state_directory(config.state))
        overload = OverloadMonitor(time.monotonic)
        exit_stack.enter_context(extend_timeouts_while(overload.is_overloaded))
        supervisor = create_supervisor()
        agent = await _build_agent(config, exit_stack, supervisor)
        await agent.node_firewall.restore_after_boot()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(supervisor.run("overload monitor", partial(overload.run, agent.loop.report_overload)))
            tasks.create_task(agent.loop.run())
            for name, work in _list_background_tasks(agent, config).items():
                tasks.create_task(supervisor.run(name, work))


def _list_background_tasks(agent: _Agent, config: AgentSettings) -> dict[str, Work]:
    """Return the tasks that run next to the main loop, by their names in the log."""
    get_state = agent.loop.get_persistent_state
    metrics_repair = ContainerMetricsRepair(agent.containerd.docker)
    forwarding = ForwardingReconciler(HostPaths(config.host_root), get_assignment=lambda: get_state().assignment)
    return {
        "controller connection": partial(agent.connection.run, agent.loop),
        "controller alarm": agent.alarm.run,
        "image garbage collector": agent.keeper.run,
        "spare image fetcher": agent.spare_images.run,
        "pause image fetcher": partial(agent.fetching.keep_auxiliary_images, get_state),
        "add-on image fetcher": partial(keep_addon_images, get_state, agent.fetching.fetch_if_allowed),
        "pod registry credential sync": agent.pod_logins.run,
        "component file cleanup": agent.file_cleaner.run,
        "etcd maintenance": agent.etcd.run,
        "node condition monitor": agent.conditions.run,
        "etcd membership check": agent.former_member.run,
        "snapshot sandbox cleanup": agent.verifier.remove_leftovers_forever,
        "file ownership": agent.ownership.run,
        "node firewall": agent.node_firewall.run,
        "boot firewall": partial(agent.node_firewall.keep_saved, agent.boot_firewall),
        "boot leak guard": partial(agent.leak_guard.keep_saved, agent.boot_leak_guard),
        "pod firewall": agent.pod_firewall.run,
        "pod network repair": agent.network_repair.run,
        "node exclusion": agent.exclusion.run,
        "ingress check": agent.ingress.run,
        "terminated pod cleanup": partial(delete_shutdown_pods_forever, agent.apiserver, get_state),
        "containerd settings": partial(agent.containerd.keep_settings, get_state),
        "container metrics": partial(metrics_repair.run, get_state),
        "process priorities": partial(agent.priorities.run, get_state),
        "memory trimming": memory_trim.trim_memory_forever,
        "pod traffic forwarding": forwarding.run,
    }


@dataclass(frozen=True)
class _Agent:
    """The long-running parts of the agent."""

    loop: AgentLoop
    connection: ControllerConnection
    alarm: ControllerAlarm
    keeper: ImageGarbageCollector
    spare_images: SpareImageKeeper
    fetching: ImageFetcher
    pod_logins: PodLoginReconciler
    file_cleaner: UnusedFileCleaner
    etcd: EtcdMaintainer
    conditions: ConditionMonitor
    former_member: FormerMemberMonitor
    verifier: SnapshotVerifier
    ownership: OwnershipReconciler
    node_firewall: NodeFirewallReconciler
    boot_firewall: BootFirewall
    leak_guard: LeakGuard
    boot_leak_guard: BootFirewall
    pod_firewall: PodFirewallReconciler
    containerd: HostContainerd
    network_repair: PodNetworkRepair
    exclusion: NodeExclusion
    ingress: IngressMonitor
    apiserver: HttpClient
    priorities: PriorityReconciler


async def _build_agent(config: AgentSettings, exit_stack: AsyncExitStack, supervisor: Supervisor) -> _Agent:
    """Create and connect all parts of the agent. Their cleanup is registered with `exit_stack`."""
    paths = HostPaths(config.host_root)
    journal = Journal(config.state)
    persistent = journal.load()
    with suppress(OSError):  # the next save encrypts the secrets too
        journal.encrypt_plaintext(persistent)
    engine = resolve_engine_url(config.docker, paths)
    runtime = DockerEngine(engine)
    prober = HostProber(paths)
    cluster = KubernetesApplier(APISERVER_CLIENT_CERTIFICATE, APISERVER_CA, paths=paths)
    members = EtcdMembershipClient(ETCD_CERTIFICATE, ETCD_CA, paths=paths)
    drains = NodeDrainer(
        APISERVER_CLIENT_CERTIFICATE, APISERVER_CA, paths=paths, get_assignment=lambda: loop.view.assignment
    )
    lister = ObjectLister(APISERVER_CLIENT_CERTIFICATE, APISERVER_CA, paths=paths)
    apiserver = connect_to_apiserver(APISERVER_CLIENT_CERTIFICATE, APISERVER_CA, paths)
    live_etcd = connect_to_live_member(paths)
    for resource in (runtime, prober, cluster, members, drains, lister, apiserver, live_etcd):
        exit_stack.callback(resource.close)
    policy = await _load_node_policy(config, runtime)
    sources = ImageSourcesCache(isinstance(policy, NodePolicy) and policy.fleet_images)
    user_docker = DockerUserEngine(engine, logins=lambda: sources.current.logins)
    exit_stack.callback(user_docker.close)
    agent_resolv_conf = Path(RESOLV_CONF) if config.host_root else None
    store = IdentityStore(config.state)
    book = EndpointBook(store)
    arguments = config.controller.split(",")
    if identity := store.load():  # fails on an unreadable identity before anything runs
        book.open(identity, arguments)
    reader = FactsReader(
        controller=config.controller_host,
        agent_version=get_agent_version(),
        address=config.address,
        paths=paths,
        agent_resolv_conf=agent_resolv_conf,
        list_fallbacks=lambda: [book.known.last.host] if book.known.last else [],
    )
    guard = policy.find_removal_refusal if isinstance(policy, NodePolicy) else policy.find_file_refusal
    host = LinuxHost(facts=reader, guard=guard, paths=paths, state=config.state)
    refusal = policy.find_reboot_refusal() if isinstance(policy, NodePolicy) else policy.find_check_refusal()
    rebooter = HostRebooter(
        paths,
        config.state / "last-reboot",
        host.read_boot_id,
        refusal,
        run_on_host,
        prepare=members.transfer_leadership,
    )
    clock = Clock(time.monotonic, time.time, random.SystemRandom().random)
    reporter = Reporter()
    event_queue = EventQueue()

    async def read_facts() -> Facts:
        return rebooter.add_facts(await host.read_facts(runtime))

    async def collect_hello_info() -> HelloInfo:
        """Collect the host information for the hello message of the next session."""
        return HelloInfo(await read_facts(), host.read_boot_id(), wait_for_new_facts)

    async def wait_for_new_facts(reported: Facts) -> Facts:
        """Wait until the host differs from the reported facts, and return the current ones."""
        await wait_for_first(reader.wait_for_network_change(reported), rebooter.wait_for_change(reported))
        return await read_facts()

    inspection = HostInspection(runtime, read_facts, reader.find_address, paths, state=config.state)
    inspector = InspectionResponder(inspection.inspect, clock.wall)
    snapshots = EtcdSnapshots(runtime, paths, clock.wall, lambda name: connection.download_snapshot(name))
    keeper = ImageGarbageCollector(
        runtime,
        config.state,
        lambda: loop.get_persistent_state(),
        lambda: disks.measure_used_fraction(paths, policy.docker_root if isinstance(policy, NodePolicy) else "/"),
        clock.wall,
        lambda kind, message: loop.emit_event(kind, message),
    )
    fetching = ImageFetcher(
        runtime=runtime,
        sources=sources,
        trust=RegistryTrust(host, store.load),
        refusal=policy.find_image_refusal,
        on_fetched=keeper.record_fetch,
        backups=ImageBackups(runtime, config.state),
    )
    verifier = SnapshotVerifier(
        Sandbox(runtime, paths, policy), snapshots.ensure_local, fetching.fetch_if_allowed, live_etcd
    )
    calls = DockerCallServer(
        user_docker, get_docker_permission(policy, config.state / "policy.json"), is_empty=paths.is_empty, paths=paths
    )
    installation = AgentInstallation(
        _find_own_container_id(),
        paths,
        ("update", "--state", str(config.state), "--docker", engine),
        partial(_find_upgrade_refusal, policy),
    )
    upgrades = UpgradeHandler(
        AgentContainers(runtime, user_docker), UpgradeFiles(config.state), installation, fetching.fetch_if_allowed
    )
    seed_files = SeedFiles(
        config.state / "seed", store.load, lambda request: connection.issue_seed_certificate(request), clock.wall
    )
    find_seed = partial(find_seed_storage, user_docker, paths)
    pushed_images = PushedImageKeeper(sources, lambda: seed.wait_until_keeping(), find_seed, clock.wall)
    seed: SeedReconciler = SeedReconciler(
        engine=user_docker,
        files=seed_files,
        fetch=fetching.fetch_if_allowed,
        prober=prober,
        has_unknown_copies=pushed_images.has_unknown_copies,
        allowed=sources.allowed,
    )
    containerd = HostContainerd(paths, user_docker, guard, sources.get_if_loaded)
    restic = ResticRunner(paths, user_docker, runtime, lambda: connection.open_repository_tunnel())
    volumes = VolumeCommands(
        paths, restic, PodFreezer(paths, user_docker), apiserver, policy, fetching.fetch_newest_build
    )
    await volumes.remove_leftovers()
    helm = ContainerHelm(paths, user_docker, runtime, fetching.fetch_if_allowed)
    with suppress(RuntimeFailure):  # Otherwise, they are removed before Helm runs.
        await helm.remove_leftovers()
    endpoint = Endpoint("127.0.0.1", 6443, ca=APISERVER_CA, certificate=APISERVER_CLIENT_CERTIFICATE)
    release_api = KubernetesApi(exit_stack.enter_context(closing(HttpCalls(endpoint, paths, "releases"))))
    releases = HelmReleaseReconciler(
        release_api,
        helm,
        partial(read_agent_credentials, paths),
        lambda: loop.view.assignment,
        clock.wall,
        RunMemory(config.state / "releases.json"),
    )
    exit_stack.push_async_callback(releases.close)
    objects = ObjectRouter(
        cluster,
        {
            EtcdMembership.kind: members,
            NodeDrain.kind: drains,
            HelmTarget.kind: releases,
            WorkloadReadiness.kind: WorkloadChecker(apiserver),
        },
        {NodeDrain.kind: drains},
    )
    volume_meter = VolumeMeter(paths, policy)
    usage_meter = UsageMeter(
        paths,
        lambda: list_data_directories(policy, loop.get_persistent_state().assignment, volume_meter.disk_paths),
        list_failing_tasks=supervisor.list_failing_tasks,
    )
    sender = ContainerHelm(paths, user_docker, runtime, fetching.fetch_if_allowed, owner="notify")
    with suppress(RuntimeFailure):
        await sender.remove_leftovers()
    alarm = ControllerAlarm(
        config.state, sender, partial(is_controller_serving, store, book), clock.monotonic, clock.wall
    )
    connection = ControllerConnection(
        enroller=Enroller(config.controller, store, read_facts, clock.random, book),
        renewer=IdentityRenewer(store, clock.wall, clock.random),
        outbox=Outbox(reporter, event_queue),
        services=SessionServices(
            AllowedTargets(snapshots=snapshots),
            CommandHandlers(
                inspector=inspector,
                snapshots=snapshots,
                image_fetcher=fetching,
                sync_sources=PullSourceSync(sources.allowed, fetching.trust_fleet_registries, containerd.prepare),
                pushed_images=pushed_images,
                drains=drains,
                lister=lister,
                report_cordons=lambda: conditions.check_cordons(),
                verifier=verifier,
                rebooter=rebooter,
                upgrades=upgrades,
                volumes=volumes,
                volume_meter=volume_meter,
                apiserver=apiserver,
                copies=CopyStore(config.state),
                alarm=alarm,
                releases=releases,
            ),
            {
                IMAGES_RELAY_TARGET: ImageExporter(
                    user_docker, paths, sources.allowed, policy.find_image_refusal, find_seed
                ),
                RELAY_TARGET: calls,
            },
            fetching,
            seed,
            usage_meter.read,
        ),
        get_hello_info=collect_hello_info,
        random=clock.random,
    )

    async def save_state(new_state: PersistentState) -> None:
        """Write the persistent state to the journal in a worker thread. A stopped API server may get other data."""
        if APISERVER in new_state.stopped:
            cluster.forget_applied()
            releases.interrupt()
        await asyncio.to_thread(journal.save, new_state)

    check_runner = PodNetworkEndpoint(lambda: asyncio.to_thread(reader.read_resolvers))
    exit_stack.callback(check_runner.close)
    etcd_data = HostEtcdData(paths, snapshots, ContainerEtcdutl(user_docker), guard)
    secrets = ClusterSecretRewriter(
        exit_stack.enter_context(closing(connect_to_apiserver(APISERVER_CLIENT_CERTIFICATE, APISERVER_CA, paths))),
        exit_stack.enter_context(closing(connect_to_live_member(paths))),
        lambda: loop.view.assignment,
        lambda assignment: find_key_prefix(assignment.tasks),
    )
    ownership = OwnershipReconciler(paths, policy, lambda: loop.get_persistent_state())
    worker = Worker(
        runtime=runtime,
        host=host,
        prober=prober,
        objects=objects,
        issuer=connection,
        wall=clock.wall,
        monotonic=clock.monotonic,
        image_fetcher=fetching,
        checker=check_runner,
        etcd_data=etcd_data,
        rebooter=rebooter,
        secrets=secrets,
        reconcile_objects=RestoredObjects(secrets.apiserver, lambda: loop.view.assignment.objects).perform,
        ownership=ownership,
        pod_runtime=containerd,
        liveness=HostLivenessProber(paths),
    )
    loop = AgentLoop(
        worker=worker,
        policy=policy,
        persistent=persistent,
        save=save_state,
        reporter=reporter,
        event_queue=event_queue,
        clock=clock,
    )
    if journal.warning:
        loop.emit_event("journal-key-lost", journal.warning)
    file_cleaner = UnusedFileCleaner(paths, config.state, lambda: loop.view, guard)
    etcd = EtcdMaintainer(
        runtime, prober, loop.get_persistent_state, clock.wall, loop.emit_event, loop.list_etcd_members
    )
    conditions = ConditionMonitor(apiserver, paths, loop.get_persistent_state, loop.report_condition)

    def has_kubelet() -> bool:
        return any(task.component == "kubelet" for task in loop.get_persistent_state().assignment.tasks)

    pod_logins = PodLoginReconciler(host, sources.get_pod_logins, has_kubelet)
    former_member = FormerMemberMonitor(
        lambda: loop.view,
        partial(query_peer, paths),
        loop.report_former_member,
        loop.report_removal,
        loop.report_membership,
    )

    def list_controller_endpoints() -> tuple[str, ...]:
        """Return the controller's listeners as HOST:PORT. Its registry comes after the zone's seed."""
        listeners = [address for item in book.known.candidates for address in (item.fleet, item.enrollment)]
        return (*(listeners or arguments), *sources.current.registries[-1:])

    def connect_as(certificate: str) -> HttpCalls:
        """Connect to any API server with the identity of one of this node's components."""
        endpoint = Endpoint("127.0.0.1", API_PROXY_PORT, ca=APISERVER_CA, certificate=certificate)
        return exit_stack.enter_context(closing(HttpCalls(endpoint, paths, "pod-network", threads=1)))

    as_flannel = connect_as(FLANNEL_CLIENT_CERTIFICATE)
    firewall = PodFirewallReconciler(paths, loop.get_persistent_state, list_controller_endpoints, loop.report_condition)
    leak_guard = LeakGuard(lambda: loop.get_persistent_state().assignment, list_controller_endpoints)
    return _Agent(
        loop,
        connection,
        alarm,
        keeper,
        SpareImageKeeper(sources, config.state, fetching.fetch_fleet_build, keeper.disk_usage),
        fetching,
        pod_logins,
        file_cleaner,
        etcd,
        conditions,
        former_member,
        verifier,
        ownership,
        NodeFirewallReconciler(loop.get_persistent_state, loop.report_condition),
        BootFirewall(host, paths),
        leak_guard,
        BootFirewall(host, paths, unit=LEAK_GUARD_UNIT),
        firewall,
        containerd,
        PodNetworkRepair(
            paths, loop, partial(find_portmap, user_docker), leak_guard, partial(has_flannel_lease, as_flannel)
        ),
        NodeExclusion(as_flannel, connect_as(KUBELET_CLIENT_CERTIFICATE), lambda: loop.view, loop.emit_event),
        IngressMonitor(AttachmentReader(paths), reader.find_address, loop.report_condition),
        apiserver,
        PriorityReconciler(user_docker, _find_own_container_id(), host.record_setting),
    )


def _find_own_container_id() -> str:
    """Return the ID of the container that this process runs in, or "" if there is none."""
    return find_container_id(Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="replace"))


def _find_upgrade_refusal(policy: Policy, image: str) -> str:
    """Return why the node policy forbids an agent upgrade to an image, or "" if it is allowed."""
    refusal = policy.find_agent_upgrade_refusal() if isinstance(policy, NodePolicy) else ""
    return refusal or policy.find_image_refusal(image)


async def _load_node_policy(config: AgentSettings, runtime: DockerEngine) -> Policy:
    """Load the node policy, or return one that denies everything if the file is invalid."""
    try:
        policy = load_policy(config.state / "policy.json")
    except HostFailure as error:
        _log.error("the node policy file is invalid, so the agent refuses all changes to this node: %s", error)
        return DenyAllPolicy(str(error))
    return replace(policy, docker_root=await find_docker_root(runtime, config.state) or policy.docker_root)


def get_docker_permission(policy: Policy, file: Path) -> DockerPermission:
    """Return which Docker commands users may run on this node. An unreadable policy allows none."""
    level = policy.docker if isinstance(policy, NodePolicy) else OFF
    policy_error = policy.reason if isinstance(policy, DenyAllPolicy) else ""
    return DockerPermission(level, str(file), policy_error)
