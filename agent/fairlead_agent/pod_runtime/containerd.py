"""Keeps containerd's settings in step with Docker's and the fleet's, and removes its pods."""

from __future__ import annotations

import asyncio
import json
import logging
import os
import re
import signal
import threading
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.mounts import HostMounts, find_mount_at
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.pod_attachments import parse_cni_result
from fairlead_agent.images.registry_trust import CERTS_DIRECTORY
from fairlead_agent.images.sources import ImageSources
from fairlead_agent.inspection.settings import PROC, read_daemon_config, read_dockerd_environment
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.pod_runtime.pull_sources import PullSources, build_pull_sources
from fairlead_agent.pod_runtime.settings import HOSTS_DIRECTORIES, DockerSettings, render_files
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_agent.runtime.user_port import EngineRequest, UserEngine
from fairlead_agent.timeouts import scale_timeout
from fairlead_wire.images.proxy import ENVIRONMENT_FILE, MARKER_VARIABLE
from fairlead_wire.protocol.cni import NETWORK_NAME
from fairlead_wire.protocol.pod_runtimes import (
    CNI_RESULTS,
    CONTAINERD,
    CONTAINERD_CGROUP,
    CONTAINERD_HOME,
    CONTAINERD_PULL_SOURCES,
    CONTAINERD_SOURCES_MARKER,
    CONTAINERD_STATE,
    CONTAINERD_USER_HOSTS,
    POD_CONTAINER_LABELS,
)
from fairlead_wire.protocol.task import Footprint, TaskSpec
from fairlead_wire.util.atomic_files import read_or_empty, replace_file

SYNC_INTERVAL_SECONDS = 30.0
REGISTRY_POLL_SECONDS = 2.0
KILL_TIMEOUT_SECONDS = 30.0
BUNDLES = f"{CONTAINERD_STATE}/io.containerd.runtime.v2.task/k8s.io"
_CONTAINER_ID = re.compile("[0-9a-f]{64}")
_POD_NETWORK_NAMESPACE = re.compile("/var/run/netns/cni-[0-9a-f-]+")
_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class HostContainerd:
    """Implements `effects.PodRuntimeHooks`. `guard` returns why the node policy forbids removing a path, or "".

    `get_sources` returns None until the controller has sent the image sources.
    """

    paths: HostPaths
    docker: UserEngine
    guard: Callable[[str], str]
    get_sources: Callable[[], ImageSources | None]
    mounts: HostMounts = field(default_factory=HostMounts)
    proc: Path = PROC
    _write_lock: threading.Lock = field(default_factory=threading.Lock, init=False)

    async def prepare(self, task: TaskSpec) -> None:
        """Write the settings that containerd reads at startup."""
        if task.component == CONTAINERD:
            if refusal := self.guard(CONTAINERD_HOME):
                raise HostFailure(refusal)
            await asyncio.to_thread(self._write_settings, await self.docker.send(EngineRequest("GET", "/info")))

    async def keep_settings(self, get_state: Callable[[], PersistentState]) -> None:
        """Update the settings periodically, and soon after a registry's settings change. Runs forever.

        containerd's container reloads the settings without affecting pods.
        """
        clock = asyncio.get_running_loop().time
        synced_inputs = None
        next_sync = 0.0
        while True:
            await asyncio.sleep(REGISTRY_POLL_SECONDS)
            if task := get_state().assignment.find_task(CONTAINERD):
                try:
                    inputs = (self.get_sources(), await asyncio.to_thread(self._list_registry_files))
                    if inputs != synced_inputs or clock() >= next_sync:
                        synced_inputs = inputs
                        next_sync = clock() + SYNC_INTERVAL_SECONDS
                        await self.prepare(task)
                except (HostFailure, RuntimeFailure, OSError) as failure:
                    _log.warning("cannot update containerd's settings: %s", failure)

    async def remove_pods(self, footprint: Footprint) -> None:
        """Kill containerd's pods if the footprint has them. This does not call containerd, which may be broken."""
        if footprint.container_labels != POD_CONTAINER_LABELS[CONTAINERD]:
            return
        if refusal := self.guard(CONTAINERD_STATE):
            raise HostFailure(refusal)
        bundles = list(self.paths.resolve(BUNDLES).glob("*"))
        # First, because containerd deletes the bundle of a killed container.
        for path in set(filter(_POD_NETWORK_NAMESPACE.fullmatch, self._list_namespaces(bundles))):
            await self._remove_network_namespace(path)
        await self._kill_cgroups({bundle.name for bundle in bundles})
        if CONTAINERD_STATE in footprint.directories:
            await self._kill_cgroups({CONTAINERD_CGROUP})
            root = self.proc / "1/root/sys/fs/cgroup"
            for cgroup in (root / CONTAINERD_CGROUP, *root.glob(f"*/{CONTAINERD_CGROUP}")):
                with suppress(OSError):
                    cgroup.rmdir()

    def _write_settings(self, info: dict[str, object]) -> None:
        if self.paths.resolve(CONTAINERD_HOME).is_dir():  # otherwise the component is not launched yet, or was removed
            with self._write_lock:  # a slower thread would overwrite newer sources
                self._write_files(self._read_docker(info))

    def _write_files(self, docker: DockerSettings) -> None:
        sources = self._find_pull_sources(docker)
        texts = {
            CONTAINERD_SOURCES_MARKER: "# The agent keeps pull-sources.json up to date.\n",  # must be written first
            **render_files(docker, sources.list_hosts()),
            CONTAINERD_PULL_SOURCES: sources.render(),
        }
        files = {self.paths.resolve(path): text.encode() for path, text in texts.items()}
        for path, content in files.items():
            if read_or_empty(path) != content:
                path.parent.mkdir(parents=True, exist_ok=True)
                replace_file(path, content, 0o700 if content.startswith(b"#!") else 0o600)
        for directory in HOSTS_DIRECTORIES:
            for obsolete in set(self.paths.resolve(directory).glob("*/hosts.toml")) - files.keys():
                obsolete.unlink()
                obsolete.parent.rmdir()  # an empty directory would hide Docker's certificates

    def _find_pull_sources(self, docker: DockerSettings) -> PullSources:
        if (sources := self.get_sources()) is not None:
            return build_pull_sources(sources, docker)
        return PullSources.parse(read_or_empty(self.paths.resolve(CONTAINERD_PULL_SOURCES)))

    def _list_registry_files(self) -> tuple[dict[str, list[str]], set[str]]:
        """Return Docker's certificate files by registry, and the names of the user's directories for containerd."""
        certificates: dict[str, list[str]] = {}
        for entry in sorted(self.paths.resolve(CERTS_DIRECTORY).glob("*")):
            directory = f"{CERTS_DIRECTORY}/{entry.name}"  # can be a symbolic link
            if names := sorted(path.name for path in self.paths.resolve(directory).glob("*")):
                certificates[entry.name] = [f"{directory}/{name}" for name in names]
        return certificates, {path.name for path in self.paths.resolve(CONTAINERD_USER_HOSTS).glob("*")}

    def _read_docker(self, info: dict[str, object]) -> DockerSettings:
        """Read Docker's settings, with the fleet's current proxy even if Docker has not been restarted to load it."""
        loaded = read_dockerd_environment(self.paths, self.proc) or set()
        own = () if f"{MARKER_VARIABLE}=1".encode() in loaded else loaded
        variables = read_or_empty(self.paths.resolve(ENVIRONMENT_FILE)).splitlines() or own
        environment = dict(variable.decode(errors="replace").partition("=")[::2] for variable in variables)
        config = read_daemon_config(self.paths, self.proc) or {}
        return DockerSettings(info, config, environment, *self._list_registry_files())

    def _list_namespaces(self, bundles: Iterable[Path]) -> Iterator[str]:
        """Yield the paths of the pods' Linux namespaces. A sandbox can have a CNI result but no container."""
        for bundle in bundles:
            with suppress(OSError, ValueError, KeyError):
                namespaces = json.loads((bundle / "config.json").read_bytes())["linux"]["namespaces"]
                yield from (item.get("path", "") for item in namespaces)
        for path in self.paths.resolve(CNI_RESULTS[CONTAINERD]).glob("*-eth0"):
            with suppress(OSError, AttributeError):  # other programs also use this directory
                if (pod := parse_cni_result(path.read_bytes())) and pod.network == NETWORK_NAME:
                    yield from (str(item.get("sandbox")) for item in pod.result["interfaces"])

    async def _remove_network_namespace(self, path: str) -> None:
        """Release a pod's network namespace, so that its interface and route disappear with its last process."""
        if find_mount_at(self.mounts.list_host_mounts(), mount_point := self.paths.canonicalize(path)):
            await self.mounts.unmount(mount_point)
        self.paths.locate(path).unlink(missing_ok=True)

    async def _kill_cgroups(self, names: Collection[str]) -> None:
        """Kill the processes of these containers or cgroups, and wait until none can write to a volume."""
        deadline = asyncio.get_running_loop().time() + scale_timeout(KILL_TIMEOUT_SECONDS)
        while pids := await asyncio.to_thread(lambda: list(self._list_processes(names))):
            if asyncio.get_running_loop().time() > deadline:
                raise HostFailure(f"process {pids[0]} of a pod does not exit (check for a hung volume, or reboot)")
            for pid in pids:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            await asyncio.sleep(0.1)

    def _list_processes(self, names: Collection[str]) -> Iterator[int]:
        for process in self.proc.glob("[0-9]*"):
            with suppress(OSError):
                cgroups = (process / "cgroup").read_text(errors="replace")
                parts = set(_CONTAINER_ID.findall(cgroups))
                # A lab on this server has cgroups of the same name, but its own PID namespace.
                if f"/{CONTAINERD_CGROUP}\n" in cgroups and (process / "ns/pid").samefile(self.proc / "1/ns/pid"):
                    parts.add(CONTAINERD_CGROUP)
                if not parts.isdisjoint(names) and b"\nState:\tZ" not in (process / "status").read_bytes():
                    yield int(process.name)
