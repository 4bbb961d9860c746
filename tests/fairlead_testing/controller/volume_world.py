"""A cluster with volumes for tests of `fairlead volume`. Nodes, phases and the bucket are fakes."""

from __future__ import annotations

import io
import time
from pathlib import Path

import pytest

from fairlead_controller.backups.storages import FleetBucket, FleetSnapshotStorages
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.model.backups.volumes import (
    BackupMethod,
    Volume,
    VolumeBackup,
    VolumeCopy,
    VolumeInventory,
    VolumeOperation,
    VolumeRepository,
)
from fairlead_controller.store.encryption import BackupKey
from fairlead_controller.volumes.cluster import disks
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.cluster.objects import VolumeUser
from fairlead_controller.volumes.execution import group_phases
from fairlead_controller.volumes.execution.group_phases import GroupRunner
from fairlead_controller.volumes.execution.phases import PhaseRunner
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.restore_agent import run_restorable_cluster
from fairlead_wire.errors import FairleadError

DATA = Volume("shop/data", "pv-1", "lab-2", f"/volumes/pvc-{'0' * 36}_shop_data", "1Gi")
CACHE = Volume("shop/cache", "pv-2", "lab-2", "/volumes/cache", mode="false")
BACKUP = VolumeBackup("a" * 64, time.time() - 7200, BackupMethod.FREEZE, 5 << 20, verified_at=1.0)


class World:
    """The volumes of `lab`. `errors` has the error of a phase, and `outages` those of the next listings."""

    def __init__(self, beside: ThreadedServer, patch: pytest.MonkeyPatch, directory: Path, spec: str = "") -> None:
        self.lab = beside.do(beside.keep(run_restorable_cluster(beside.server, 3, spec)))
        self.volumes, self.backups, self.nodes_with_data = [CACHE, DATA], [BACKUP], {"lab-2"}
        self.errors, self.outages = dict[str, FairleadError](), list[FairleadError]()
        self.pod_states: list[bool | FairleadError | None] = [True]
        """Whether the pod is ready in each listing, or None if it is absent. The last state remains."""
        storages = FleetSnapshotStorages(beside.server.store, directory, "fleet", BackupKey("", b"key", b""))
        self.bucket: FleetBucket | None = storages.build_bucket(
            S3Settings("b", "", "", "https://s3.invalid", prefix="p")
        )
        for owner, name in ((beside.server.deps, "get_bucket"), (beside.server.deps.volumes, "_get_bucket")):
            patch.setitem(vars(owner), name, lambda: resolve(self.bucket))
        patch.setattr(VolumeCatalog, "scan", lambda *_: resolve(None))
        patch.setattr(VolumeCatalog, "list_cached", lambda *_: (VolumeRepository("repo", DATA, tuple(self.backups)),))
        patch.setattr(
            ClusterAccess,
            "list_claims",
            lambda _: resolve(self.outages.pop() if self.outages else VolumeInventory(tuple(self.volumes))),
        )
        patch.setattr(ClusterAccess, "list_users", lambda *_: resolve([VolumeUser("db-0", "uid", "lab-2")]))
        patch.setattr(ClusterAccess, "list_stranded_users", lambda *_: resolve([]))
        patch.setattr(ClusterAccess, "read_readiness", lambda _, volume: resolve(self._read_readiness(volume)))
        patch.setattr(ClusterAccess, "has_directory", lambda _, node, *__: resolve(node in self.nodes_with_data))
        patch.setattr(
            PhaseRunner, "run", lambda runner: resolve(self.errors.get(runner.operation.phase, runner.operation))
        )
        patch.setattr(PhaseRunner, "check_installable", lambda _: resolve(None))
        patch.setattr(GroupRunner, "_back_up", GroupRunner._run_in_turn)
        patch.setattr(GroupRunner, "_expire_backups", lambda _: resolve(None))
        patch.setattr(group_phases, "_record_restore", lambda _: resolve(None))
        patch.setattr(disks, "list_disks", self._list_disks)
        patch.setattr("sys.stdin", io.StringIO())

    def _read_readiness(self, volume: Volume) -> dict[str, bool] | FairleadError:
        state = self.pod_states.pop(0) if self.pod_states[1:] else self.pod_states[0]
        if isinstance(state, FairleadError):
            return state
        return {} if state is None else {f"{volume.namespace}/db-0": state}

    async def _list_disks(self, *_: object) -> disks.DiskListing:
        listing = disks.DiskListing()
        for name in {volume.directory_id for volume in self.volumes}:
            listing.copies[name] = [VolumeCopy(name, node) for node in self.nodes_with_data]
        return listing

    def list_operations(self) -> list[VolumeOperation]:
        return list(self.lab.server.store.now(lambda stored: stored.volume_operations.all("lab")))


async def resolve(value: object) -> object:
    if isinstance(value, Exception):
        raise value
    return value
