"""The real data path of volume backups in one process: controller, gRPC tunnel, agent, restic and an S3 server.

Only Kubernetes and the agent's session are replaced. A pod is a cgroup on this machine.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, cast
from unittest.mock import AsyncMock, Mock, patch
from uuid import uuid4

from fairlead.agent.v1 import session_pb2, volumes_pb2, volumes_pb2_grpc
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.copy_store import CopyStore
from fairlead_agent.host.facts import CAPABILITIES
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.runtime.docker_engine import DockerEngine
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_agent.runtime.user_engine import DockerUserEngine
from fairlead_agent.volumes import backup_copies, freezer, restic
from fairlead_agent.volumes.commands import VolumeCommands
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_controller.backups.storages import FleetSnapshotStorages
from fairlead_controller.dispatch.volume_repositories import VolumeRepositoryService
from fairlead_controller.model.backups.volumes import Volume, VolumeBackup
from fairlead_controller.model.node import Node
from fairlead_controller.plan.catalog import RESTIC_IMAGE
from fairlead_controller.store.encryption import derive_backup_key
from fairlead_controller.volumes.capture.backup import back_up_group
from fairlead_controller.volumes.capture.backup_source import BackupSource
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.cluster.objects import VolumeUser
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog, get_repository_path
from fairlead_controller.volumes.repositories.repository import ResticRepository
from fairlead_controller.volumes.repositories.rest_server import Grant
from fairlead_testing.controller.fleet_server import FleetServer, run_fleet_server
from fairlead_testing.images.engine_image import get_docker_socket
from fairlead_testing.s3_server import S3Server, run_s3_server
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.volumes import get_copy_path
from fairlead_wire.security.channels import open_channel

NODE, KEY = "one", bytes(range(32))


@dataclass
class DataPath:
    """One node and a bucket. It stands in for `ClusterAccess`, and every pod uses every volume."""

    root: Path
    s3: S3Server
    deps: FleetServer
    node: Node
    commands: VolumeCommands
    grants: dict[tuple[str, str], Grant]
    storages: FleetSnapshotStorages
    catalog: VolumeCatalog
    pods: list[VolumeUser] = field(default_factory=list)

    def require_node(self, name: str) -> Node:
        return self.node

    def supports_copies(self, *nodes: str) -> bool:
        return Capability.VOLUME_COPIES in self.node.facts.capabilities

    async def list_users(self, volume: Volume) -> list[VolumeUser]:
        return self.pods

    async def read_mark(self, volume: Volume) -> str:
        return volume.mark

    async def has_directory(self, node: str, volume: Volume, copy: str = "") -> bool:
        return (await self.run_step(node, volume, copy=copy)).exists

    async def run_step(self, node: str, volume: Volume, seconds: float = 0, **fields: Any) -> volumes_pb2.VolumeResult:
        command = volumes_pb2.VolumeCommand(path=volume.path, image=RESTIC_IMAGE, **fields)
        try:
            return await self.commands.execute(command, Mock())
        except (HostFailure, RuntimeFailure) as failure:
            raise Refused(str(failure)) from None

    def create_volume(self, root: Path | None = None, claim: str = "data") -> Volume:
        name = f"pvc-{uuid4()}"
        (directory := (root or self.root) / f"{name}_shop_{claim}").mkdir()
        return Volume(f"shop/{claim}", name, NODE, str(directory))

    def open_repository(self, name: str) -> ResticRepository:
        access = cast(ClusterAccess, self)
        return ResticRepository(access, self.catalog, f"volumes/prod/{name}", self.grants, lambda _: None)

    async def open_copies(self, volume: Volume) -> ResticRepository:
        """Return a volume's repository on the node `two`, whose agent stores its files in `root`."""
        store = CopyStore(self.root)

        async def execute(node_id: str, instruction: Any, timeout: float) -> session_pb2.InstructionResult:
            try:
                return session_pb2.InstructionResult(copy=await asyncio.to_thread(store.execute, instruction.copy))
            except HostFailure as failure:
                raise Refused(str(failure)) from None

        bucket = await self.storages.open_node_bucket(replace(self.node, name="two"), Mock(execute=execute))
        path = get_repository_path("prod", volume, "", "two")
        return ResticRepository(cast(ClusterAccess, self), VolumeCatalog(bucket), path, self.grants, lambda _: None)

    async def back_up(self, repository: ResticRepository, volume: Volume, max_freeze_seconds: int) -> VolumeBackup:
        [backup] = await back_up_group([await BackupSource.open(repository, volume, NODE)], max_freeze_seconds)
        assert isinstance(backup, VolumeBackup)
        return backup

    async def restore(self, repository: ResticRepository, volume: Volume, backup: VolumeBackup) -> Path:
        """Restore a backup into a copy of the volume, and return the copy's directory."""
        await repository.restore(NODE, volume, "staged", backup)
        return Path(get_copy_path(volume.path, "staged"))

    async def run_plain_restic(self, repository: str, password: str, *arguments: str) -> None:
        """Run restic directly against the bucket, in the directory `root`."""
        environment = {
            "RESTIC_REPOSITORY": self.catalog.bucket.s3.locate(repository).replace("s3:/", f"s3:{self.s3.endpoint}"),
            "RESTIC_PASSWORD": password,
            "AWS_ACCESS_KEY_ID": self.s3.settings.access_key_id,
            "AWS_SECRET_ACCESS_KEY": self.s3.settings.secret_access_key,
        }
        command = ["docker", "run", "--rm", "--network=host", "--entrypoint=restic", f"--workdir={self.root}"]
        command += [f"--volume={self.root}:{self.root}", *(f"--env={name}" for name in environment), RESTIC_IMAGE]
        await asyncio.to_thread(
            subprocess.run, [*command, "--quiet", *arguments], env=os.environ | environment, check=True, timeout=900
        )

    @contextmanager
    def run_pod(self, volume: Volume, script: str = "print(); input()") -> Iterator[Path]:
        """Run a Python script in a pod's cgroup, wait for its first line, and provide the freezer's control file."""
        root, uid = Path(freezer.CGROUPS), str(uuid4())
        is_unified = (root / "cgroup.procs").exists()
        cgroup = root / ("" if is_unified else "freezer") / f"kubepods-test-{uid[:8]}/pod{uid}"
        control = cgroup / ("cgroup.freeze" if is_unified else "freezer.state")
        cgroup.mkdir(parents=True)
        process = subprocess.Popen(
            [sys.executable, "-Suc", script], cwd=volume.path, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        self.pods.append(VolumeUser("writer", uid, NODE))
        try:
            (cgroup / "cgroup.procs").write_text(str(process.pid))
            assert process.stdout is not None
            assert process.stdout.readline()
            yield control
        finally:
            self.pods.pop()
            control.write_text("0" if is_unified else "THAWED")
            process.kill()
            process.communicate()
            cgroup.rmdir()
            cgroup.parent.rmdir()


@contextmanager
def provide_restic(directory: Path) -> Iterator[None]:
    """Copy restic from its image to a new directory in PATH, as the controller's image has it."""
    directory.mkdir()
    command = ["docker", "run", "--rm", "--network=none", "--entrypoint=cp", f"--volume={directory}:/out", RESTIC_IMAGE]
    subprocess.run([*command, "/usr/bin/restic", "/out"], check=True, timeout=120)
    with patch.dict(os.environ, PATH=f"{directory}:{os.environ['PATH']}"):
        yield


@asynccontextmanager
async def run_data_path() -> AsyncIterator[DataPath]:
    """Start all parts. The files are in /var/tmp, because /tmp can be a tmpfs."""
    ImageBuilder().load(["restic"])
    grants: dict[tuple[str, str], Grant] = {}

    def add_service(listener: Any, server: FleetServer) -> None:
        service = VolumeRepositoryService(server.store, grants)
        volumes_pb2_grpc.add_VolumeRepositoryServiceServicer_to_server(service, listener)

    async with AsyncExitStack() as stack:
        enter, paths, url = stack.enter_context, HostPaths(), f"unix://{get_docker_socket()}"
        root = Path(enter(tempfile.TemporaryDirectory(dir="/var/tmp")))
        enter(patch.multiple(restic, JOBS_DIRECTORY=f"{root}/jobs", CACHE_DIRECTORY=f"{root}/cache"))
        enter(patch.object(freezer, "RECORDS_DIRECTORY", f"{root}/frozen"))
        enter(provide_restic(root / "bin"))
        enter(patch.object(backup_copies, "RECORDS_DIRECTORY", f"{root}/copies"))
        s3 = enter(run_s3_server(directory=root))
        server = await stack.enter_async_context(run_fleet_server(extra=add_service))
        node, credentials = server.node(NODE)
        node = replace(node, facts=replace(node.facts, capabilities=CAPABILITIES))
        channel = await stack.enter_async_context(open_channel(server.fleet_endpoint, credentials, bulk=True))
        docker, runtime = enter(closing(DockerUserEngine(url))), enter(closing(DockerEngine(url)))
        tunnel = volumes_pb2_grpc.VolumeRepositoryServiceStub(channel).TunnelRepository
        runner, policy = restic.ResticRunner(paths, docker, runtime, cast(Any, tunnel)), Mock(find_check_refusal=str)
        commands = VolumeCommands(paths, runner, freezer.PodFreezer(paths, docker, ""), Mock(), policy, AsyncMock())
        storages = FleetSnapshotStorages(server.store, root, server.fleet_id, derive_backup_key(KEY, bytes(16)))
        bucket = storages.build_bucket(s3.settings)
        stack.callback(bucket.s3.close)
        yield DataPath(root, s3, server, node, commands, grants, storages, VolumeCatalog(bucket))
