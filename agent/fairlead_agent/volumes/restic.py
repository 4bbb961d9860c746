"""Runs restic in a container, and tunnels its connections from a Unix socket to the controller."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import grpc

from fairlead.agent.v1 import volumes_pb2
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.commands import run_checked
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.removal import remove_own_tree
from fairlead_agent.runtime.temporary import MAX_OOM_SCORE, TemporaryRuntime
from fairlead_agent.runtime.user_port import EngineRequest, UserEngine
from fairlead_agent.supervisor import wait_for_first
from fairlead_agent.volumes import lost_files
from fairlead_agent.volumes.containers import remove_container, start_container
from fairlead_agent.volumes.memory import check_not_killed, compute_memory_limit, compute_soft_limit
from fairlead_wire.errors import Unreachable
from fairlead_wire.protocol.task import Mount
from fairlead_wire.protocol.volumes import BACKUP_COPY, COPIES_DIRECTORY
from fairlead_wire.util.atomic_files import write_private
from fairlead_wire.util.cancellation import run_shielded

JOBS_DIRECTORY = "/run/fairlead/volumes"
"""On a tmpfs, because it has the repositories' passwords."""
CACHE_DIRECTORY = "/var/lib/fairlead/volume-cache"
MAX_CPUS, CPU_SHARES = 2, 256
FRAME_BYTES = 512 * 1024
OUTPUT_LINES = 20
SYNC_TIMEOUT_SECONDS = 3600.0
_ENVIRONMENT = (
    "RESTIC_REPOSITORY=rest:http+unix:///job/socket:/",
    "RESTIC_PASSWORD_FILE=/job/password",
    "RESTIC_CACHE_DIR=/cache",
    f"GOMAXPROCS={MAX_CPUS}",
)
_LOW_PRIORITY = ("ionice", "--ignore", "--class=2", "--classdata=7")
_BACK_UP_COPY = (*_LOW_PRIORITY, "restic")
"""The image's script would touch new files, and restic would then read the copy's placeholders."""
_BACK_UP_DIRECTORY = (
    *_LOW_PRIORITY,
    "/bin/sh",
    "-c",
    """{ sh /usr/local/bin/run-restic "$@"; echo $? >/tmp/code; } 2>&1 |
    grep -av '"message_type":"error".*: no such file or directory"'; exit "$(cat /tmp/code)" """,
    "backup",
)
"""Omits the errors about files that a pod has deleted. They would push other errors out of the last lines."""


def _is_backup_copy(directory: str) -> bool:
    return Path(directory).match(f"{COPIES_DIRECTORY}/*.{BACKUP_COPY}")


def locate_cache(paths: HostPaths, name: str) -> Path:
    """Return the agent's path of a job's cache."""
    return paths.resolve(f"{CACHE_DIRECTORY}/{name}")


@dataclass(frozen=True)
class ResticRunner:
    """Runs restic. `open_tunnel` starts a `TunnelRepository` call."""

    paths: HostPaths
    docker: UserEngine
    runtime: TemporaryRuntime
    open_tunnel: Callable[[], Any]

    async def run(
        self, name: str, image: str, request: volumes_pb2.RunRestic, directory: str
    ) -> volumes_pb2.VolumeResult:
        """Run a command to its end. `directory` is the host path of the data, or empty if the command needs none."""
        job, cache = f"{JOBS_DIRECTORY}/{name}", f"{CACHE_DIRECTORY}/{name}"
        mounts = [Mount(job, "/job", read_only=True), Mount(cache, "/cache")]
        if directory:
            mounts += (Mount(directory, "/data", read_only=True), Mount(directory, "/restore/data"))
        server = None
        try:
            for path in (job, cache):
                self.paths.resolve(path).mkdir(mode=0o700, parents=True, exist_ok=True)
            write_private(self.paths.resolve(job) / "password", request.password.encode())
            server = await asyncio.start_unix_server(
                partial(self._tunnel, request.grant), self.paths.resolve(job) / "socket", limit=FRAME_BYTES
            )
            body = await self._build_body(image, request.args)
            if request.skip_damaged:
                body["Entrypoint"] = lost_files.ENTRYPOINT
            elif request.args[0] == "backup":
                body["Entrypoint"] = _BACK_UP_COPY if _is_backup_copy(directory) else _BACK_UP_DIRECTORY
            await start_container(self.docker, name, body, mounts)
            async with await self.docker.open(EngineRequest("POST", f"/containers/{name}/wait")) as ending:
                await ending.read()
            state = await self.runtime.inspect_process(name)
            if state.pid:
                raise HostFailure("lost the connection to Docker while restic was running")
            check_not_killed(state, body["HostConfig"]["Memory"])
            if request.skip_damaged and request.args[0] == "restore" and state.exit_code:
                return await run_shielded(self._remove_lost_files(directory, cache))
            return volumes_pb2.VolumeResult(code=state.exit_code, output=await self.runtime.logs(name, OUTPUT_LINES))
        finally:
            if server:
                server.close()
            await run_shielded(self._clean_up(name, (job,) if request.keeps_cache else (job, cache)))

    async def _remove_lost_files(self, directory: str, cache: str) -> volumes_pb2.VolumeResult:
        copy = self.paths.resolve(directory)
        errors = self.paths.resolve(cache) / lost_files.ERRORS_FILE
        result = await asyncio.to_thread(lost_files.remove_lost_files, copy, errors)
        # The container flushes only a complete restore.
        await run_checked(("sync", "--file-system", str(copy)), seconds=SYNC_TIMEOUT_SECONDS)
        return result

    async def _build_body(self, image: str, args: Sequence[str]) -> dict[str, Any]:
        info = await self.docker.send(EngineRequest("GET", "/info"))
        limits = {
            "NanoCpus": min(MAX_CPUS, info["NCPU"]) * 10**9 if info.get("CpuCfsQuota") else 0,
            "CpuShares": CPU_SHARES,
            "Memory": compute_memory_limit(info["MemTotal"]) if info.get("MemoryLimit") else 0,
            "OomScoreAdj": MAX_OOM_SCORE,
            "Tmpfs": {"/tmp": "size=512m"},  # noqa: S108 - restic assembles each upload here
        }
        environment = (*_ENVIRONMENT, f"GOMEMLIMIT={compute_soft_limit(info['MemTotal'])}")
        return {"Image": image, "Cmd": list(args), "Env": environment, "HostConfig": limits}

    async def _clean_up(self, name: str, directories: Sequence[str]) -> None:
        try:
            await remove_container(self.docker, name)
        finally:
            for path in directories:
                await asyncio.to_thread(remove_own_tree, self.paths.resolve(path))

    async def _tunnel(self, grant: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Copy one connection in both directions. After an error, restic connects again."""

        async def send_requests() -> None:
            await call.write(volumes_pb2.TunnelRepositoryRequest(grant=grant))
            while chunk := await reader.read(FRAME_BYTES):
                await call.write(volumes_pb2.TunnelRepositoryRequest(data=chunk))

        async def receive_responses() -> None:
            while (frame := await call.read()) is not grpc.aio.EOF:
                writer.write(frame.data)
                await writer.drain()

        with closing(writer), suppress(grpc.RpcError, asyncio.InvalidStateError, OSError, Unreachable):
            call = self.open_tunnel()
            try:
                await wait_for_first(send_requests(), receive_responses())
            finally:
                call.cancel()
