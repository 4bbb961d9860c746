"""Inspects the host for conditions that would break Kubernetes. The inspection is read-only and has a deadline.

The steps are independent. A step that fails or times out returns its default and adds a message to `gaps`.
"""

from __future__ import annotations

import asyncio
import math
import secrets
import time
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TypeVar

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.facts import can_resolve
from fairlead_agent.host.mounts import HostMounts, MountPoint
from fairlead_agent.host.paths import HostPaths, find_existing_directory, is_within
from fairlead_agent.inspection import boot, disks, leftovers
from fairlead_agent.inspection.arp_probe import find_address_holders
from fairlead_agent.inspection.kubelet_directories import KubeletLayerScanner, find_layers
from fairlead_agent.inspection.network import HostNetwork
from fairlead_agent.inspection.packets import FirewallTester
from fairlead_agent.inspection.proxy import add_proxy_details
from fairlead_agent.inspection.settings import (
    HostSettings,
    build_engine_details,
    has_private_mounts,
    read_host_settings,
)
from fairlead_agent.inspection.sockets import ProcessScanner, build_listeners
from fairlead_agent.runtime.port import EngineUnavailable, OverlayLayers, Runtime, RuntimeFailure
from fairlead_agent.timeouts import scale_timeout
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.inspection import (
    CGROUP_CONTROLLERS,
    CONTAINERD_DIRECTORY,
    ETCD_DIRECTORY,
    FIREWALL_STEP,
    KUBELET_DIRECTORY,
    Disk,
    EngineDetails,
    Holder,
    InspectHost,
    Inspection,
    KubeletFolder,
    Listener,
    Route,
    Stopped,
    SyncLatency,
)

SEARCH_PATH = ("/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin")
"""The PATH of the kubelet's image."""
REQUIRED_PROGRAMS = ("mount", "umount")
MOUNT_HELPERS = {"nfs": "mount.nfs", "nfs4": "mount.nfs"}
"""The helper that `mount` runs for each file system type. It is required only if pods have such volumes."""

TIMEOUT_SECONDS = 5.0
"""The deadline for the whole inspection, even if a disk or Docker hangs."""
FACTS_SECONDS = 2.5
PROCESSES_SECONDS = 2.5
SYNC_SECONDS = 2.0
DIRECTORIES_SECONDS = 2.5
_DEFAULT_SETTINGS = HostSettings(False, CGROUP_CONTROLLERS, 0, True, 0, False, False, 0)
KUBELET = "kubelet"
INIT_ROOT = "/proc/1/root"
"""The host's own mounts. The agent's copies keep their old options after a remount."""
T = TypeVar("T")


class StepRunner:
    """Runs inspection steps under a shared deadline and collects a message for each step that fails."""

    def __init__(self, seconds: float) -> None:
        self._deadline = asyncio.get_running_loop().time() + scale_timeout(seconds)
        self._failures: list[str] = []

    async def run_step(self, label: str, step: Awaitable[T], default: T, max_seconds: float = math.inf) -> T:
        """Await one step of a host inspection and return its result, or record the failure and return `default`.

        `max_seconds` limits this step further than the shared deadline.
        """
        deadline = min(self._deadline, asyncio.get_running_loop().time() + scale_timeout(max_seconds))
        try:
            async with asyncio.timeout_at(deadline):
                return await step
        except TimeoutError as error:
            self._failures.append(f"{label}: {str(error) or 'timed out'}")
        except (HostFailure, RuntimeFailure, OSError, ValueError) as error:
            self._failures.append(f"{label}: {error}")
        return default

    def list_failures(self) -> tuple[str, ...]:
        """Return the sorted messages of the steps that failed or timed out."""
        return tuple(sorted(self._failures))


@dataclass(frozen=True)
class HostInspection:
    """Collects the host data for preflight checks, such as open ports, routes, disks and firewall behavior.

    `facts` reads the current facts. `address` returns the node's address without calling Docker. `state` is the
    directory with the agent's ledgers, and `seconds` is the deadline for a whole inspection.
    """

    runtime: Runtime
    facts: Callable[[], Awaitable[Facts]]
    address: Callable[[], Awaitable[str]]
    paths: HostPaths = field(default_factory=HostPaths)
    network: HostNetwork = field(default_factory=HostNetwork)
    mounts: HostMounts = field(default_factory=HostMounts)
    firewall_tester: FirewallTester = field(default_factory=FirewallTester)
    state: Path = Path("/var/lib/fairlead")
    seconds: float = TIMEOUT_SECONDS
    can_resolve: Callable[[str], Awaitable[bool]] = can_resolve

    async def inspect(self, request: InspectHost) -> Inspection:
        """Collect the host's data for preflight checks, running the inspection steps concurrently.

        Only the steps that need Docker's container list wait for it, because that call can use up the whole deadline.
        """
        steps = StepRunner(self.seconds)
        (
            host,
            (open_ports, foreign_processes),
            (routes, missing_features, holders),
            (programs, directories),
            (files, has_etcd_data),
            (init_without_docker, uncoordinated_reboots),
        ) = await asyncio.gather(
            self._read_host(steps, request),
            steps.run_step("processes and ports", self._inspect_processes(), ((), ())),
            self._inspect_network(steps, request),
            self._inspect_volumes(steps),
            steps.run_step("leftover Kubernetes files", asyncio.to_thread(self._find_leftovers), ((), False)),
            steps.run_step("boot settings", asyncio.to_thread(self._inspect_boot), ("", False)),
        )
        return replace(
            host,
            missing_features=missing_features,
            listeners=open_ports,
            routes=routes,
            foreign_files=files,
            foreign_processes=foreign_processes,
            etcd_data=has_etcd_data,
            gaps=steps.list_failures(),
            missing_programs=programs,
            kubelet_folders=directories or (),
            kubelet_folders_known=directories is not None,
            holders=holders,
            init_without_docker=init_without_docker,
            uncoordinated_reboots=uncoordinated_reboots,
        )

    async def _find_wildcard_domains(self, domains: tuple[str, ...]) -> tuple[str, ...]:
        """Return the search domains in which a random name resolves. Without a reachable DNS server, there are none."""
        lookups = [self.can_resolve(f"fairlead-{secrets.token_hex(6)}.{domain}.") for domain in domains]
        return tuple(
            domain for domain, resolves in zip(domains, await asyncio.gather(*lookups), strict=True) if resolves
        )

    async def _read_host(self, steps: StepRunner, request: InspectHost) -> Inspection:
        """Read the host's facts and settings for preflight checks, then test its firewall, disks and DNS.

        These tests depend on the facts or use much CPU.

        The CPU-heavy steps come second so that they do not slow down Docker, whose timeout is shorter.
        """
        facts, engine, host_settings = await asyncio.gather(
            steps.run_step("system information", self.facts(), Facts(""), FACTS_SECONDS),
            steps.run_step("Docker", self._inspect_engine(), EngineDetails(answers=False), FACTS_SECONDS),
            steps.run_step("kernel settings", asyncio.to_thread(read_host_settings, self.paths), _DEFAULT_SETTINGS),
        )
        init_paths = HostPaths(INIT_ROOT) if self.paths.root else self.paths
        (stopped, latency), disk_usage, noexec, wildcards = await asyncio.gather(
            self._test_firewall_and_disk(steps, request),
            steps.run_step(
                "free disk space",
                asyncio.to_thread(self._measure_disks, facts.docker_root, engine, request.uses_containerd),
                (),
            ),
            steps.run_step("mount options", asyncio.to_thread(disks.find_noexec_directories, init_paths), ()),
            self._find_wildcard_domains(facts.search_domains),
        )
        return Inspection(
            facts=facts,
            engine=engine,
            systemd=host_settings.systemd,
            cgroup_controllers=host_settings.cgroup_controllers,
            swap_bytes=host_settings.swap_bytes,
            ip_forward=host_settings.ip_forward,
            inotify_instances=host_settings.inotify_instances,
            unbounded_logs=host_settings.unbounded_logs,
            selinux_enforcing=host_settings.selinux_enforcing,
            inherited_open_files=host_settings.inherited_open_files,
            ipv6_disabled=host_settings.ipv6_disabled,
            noexec_directories=noexec,
            stopped=stopped,
            etcd_sync=latency,
            disks=disk_usage,
            wildcard_domains=wildcards,
        )

    async def _test_firewall_and_disk(
        self, steps: StepRunner, request: InspectHost
    ) -> tuple[tuple[Stopped, ...], SyncLatency]:
        """Test the firewall and then measure etcd's disk latency. A busy CPU would make the disk look slow."""
        stopped = await steps.run_step(FIREWALL_STEP, self._find_blocked_packets(request), ())
        return stopped, await steps.run_step(
            "etcd disk latency", asyncio.to_thread(self._measure_etcd_latency), SyncLatency()
        )

    async def _find_blocked_packets(self, request: InspectHost) -> tuple[Stopped, ...]:
        """Return those test packets of cluster traffic that the host's firewall would block."""
        blocked = await self.firewall_tester.find_blocked_packets(await self.address(), request.packets)
        if request.ipv6_address:
            blocked += await self.firewall_tester.find_blocked_packets(request.ipv6_address, request.packets)
        return blocked

    async def _inspect_network(
        self, steps: StepRunner, request: InspectHost
    ) -> tuple[tuple[Route, ...], tuple[str, ...], tuple[Holder, ...]]:
        """Return the host's routes, its missing kernel features, and the holders of the requested addresses."""
        return await asyncio.gather(
            steps.run_step("network routes", self.network.list_routes(bool(request.ipv6_address)), ()),
            steps.run_step("kernel features", self.network.find_missing_features(request.uses_wireguard), ()),
            steps.run_step("IP address conflicts", find_address_holders(request.addresses), ()),
        )

    async def _inspect_volumes(self, steps: StepRunner) -> tuple[tuple[str, ...], tuple[KubeletFolder, ...] | None]:
        """Return the missing mount programs, and the pod directories inside the kubelet's container."""
        return await asyncio.gather(
            steps.run_step(
                "mount programs",
                asyncio.to_thread(lambda: find_missing_programs(self.paths, self.mounts.list_host_mounts())),
                (),
            ),
            steps.run_step("pod directories in the kubelet container", self._inspect_kubelet_directories(), None),
        )

    async def _inspect_engine(self) -> EngineDetails:
        """Return Docker's configuration."""
        info = await self.runtime.engine()
        details = build_engine_details(info, await asyncio.to_thread(has_private_mounts, self.paths))
        return await asyncio.to_thread(add_proxy_details, details, info, self.paths)

    async def _inspect_processes(self) -> tuple[tuple[Listener, ...], tuple[str, ...]]:
        """Return the listening sockets and the processes of other Kubernetes installations."""
        try:
            fairlead_container_ids = frozenset(container.id for container in await self.runtime.containers())
        except RuntimeFailure:  # Another step reports this failure.
            fairlead_container_ids = frozenset()
        return await asyncio.to_thread(self._scan_processes, fairlead_container_ids)

    def _scan_processes(self, fairlead_container_ids: frozenset[str]) -> tuple[tuple[Listener, ...], tuple[str, ...]]:
        """Scan /proc for listening sockets and the processes of other Kubernetes installations."""
        processes = ProcessScanner(time.monotonic() + scale_timeout(PROCESSES_SECONDS))
        sockets = processes.list_listening_sockets()
        owners = processes.find_socket_owners({socket.inode for socket in sockets})
        foreign_processes = tuple(
            process.description for process in processes.find_foreign_kubernetes(fairlead_container_ids)
        )
        return build_listeners(sockets, owners, fairlead_container_ids), foreign_processes

    async def _inspect_kubelet_directories(self) -> tuple[KubeletFolder, ...] | None:
        """Return the pod directories inside the kubelet's container, or None if Docker does not reveal them."""
        try:
            kubelet = next(
                (container for container in await self.runtime.containers() if container.component == KUBELET), None
            )
        except EngineUnavailable:  # Another step reports this failure.
            return None
        if kubelet is None:
            return ()
        return await asyncio.to_thread(self._scan_kubelet_layers, kubelet.id, await self.runtime.layers(kubelet.id))

    def _scan_kubelet_layers(
        self, container_id: str, reported_layers: OverlayLayers | None
    ) -> tuple[KubeletFolder, ...] | None:
        """Scan the overlay layers of the kubelet's container, or return None if they cannot be located."""
        mounts = self.mounts.list_host_mounts()
        layers = reported_layers or find_layers(mounts, container_id)
        return (
            KubeletLayerScanner(
                self.paths, layers, time.monotonic() + scale_timeout(DIRECTORIES_SECONDS)
            ).find_directories(mounts)
            if layers
            else None
        )

    def _measure_disks(self, docker_root: str, engine: EngineDetails, uses_containerd: bool) -> tuple[Disk, ...]:
        """Return the usage of the disks of Docker, etcd, the kubelet and, if it is separate, containerd."""
        has_store = uses_containerd or engine.containerd_store
        has_image_disk = has_store and disks.has_separate_image_disk(self.paths, docker_root, uses_containerd)
        disk_paths = (
            docker_root,
            ETCD_DIRECTORY,
            KUBELET_DIRECTORY,
            *([CONTAINERD_DIRECTORY] if has_image_disk else []),
        )
        return tuple(disks.measure_disk(self.paths, path) for path in disk_paths)

    def _find_leftovers(self) -> tuple[tuple[str, ...], bool]:
        """Return the Kubernetes files that Fairlead does not manage, and whether etcd data exists."""
        managed_files = leftovers.list_managed_files(self.state)
        return leftovers.find_foreign_files(self.paths, managed_files), leftovers.has_etcd_data(self.paths)

    def _inspect_boot(self) -> tuple[str, bool]:
        """Return the init system if it does not start Docker, and whether the host reboots without coordination."""
        return boot.find_init_without_docker(self.paths), boot.has_uncoordinated_reboots(self.paths)

    def _measure_etcd_latency(self) -> SyncLatency:
        """Measure the sync latency of the disk that etcd would use."""
        return disks.measure_sync_latency(find_existing_directory(self.paths, ETCD_DIRECTORY), SYNC_SECONDS)


def find_missing_programs(paths: HostPaths, mounts: Iterable[MountPoint]) -> tuple[str, ...]:
    """Return the mount programs that the kubelet needs and that are not installed on the host.

    The kubelet works in the host's mount namespace, so it runs the host's programs.
    """
    filesystems = {mount.filesystem for mount in mounts if is_within(mount.path, KUBELET_DIRECTORY)}
    needed = dict.fromkeys(
        (*REQUIRED_PROGRAMS, *(MOUNT_HELPERS[filesystem] for filesystem in sorted(filesystems & set(MOUNT_HELPERS))))
    )
    return tuple(
        name for name in needed if not any(paths.resolve(f"{directory}/{name}").exists() for directory in SEARCH_PATH)
    )
