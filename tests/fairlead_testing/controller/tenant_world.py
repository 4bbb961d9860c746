"""A cluster with two tenants. Its Kubernetes objects, volume phases and bucket are fakes."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from fairlead_cli.local_state import contexts
from fairlead_controller.model.backups.volumes import Volume, VolumeBackup, VolumeRepository
from fairlead_controller.model.volume_usage import VolumeDirectory
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.cluster.objects import build_claim, build_volume
from fairlead_controller.volumes.cluster.usage import VolumeUsageMonitor
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import CliResult, Run
from fairlead_testing.controller.restore_agent import build_spec
from fairlead_testing.controller.volume_world import BACKUP, World, resolve
from fairlead_wire.security.identity import Role

TENANTS = """\
  addons: {networkPolicies: true}
  tenants:
    shop: {storage: 20Gi, namespaces: {staging: {cpu: 1, storage: 5Gi}}}
    shop-bank: {}
"""
FLEET_DETAILS = re.compile(r"bank|ledger|lab-\d|s3[:.]|/volumes/|/opt/|anna|--missing")
FAULT = "Node lab-2 cannot write s3://b/p while shop-bank/ledger is restored."
CREATED = "2020-01-01T00:00:00Z"


def create_volume(claim: str, number: int, capacity: str = "1Gi") -> Volume:
    name = f"pvc-{number:036}"
    spec = {"local": {}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local-path"}
    manifest = json.dumps({"metadata": {"annotations": {}}, "spec": spec})
    return Volume(claim, name, "lab-2", f"/volumes/{name}_{claim.replace('/', '_')}", capacity, manifest=manifest)


DATA, STAGING = create_volume("shop/data", 1), create_volume("shop-staging/data", 2)
LEDGER, GONE = create_volume("shop-bank/ledger", 3), create_volume("shop/gone", 4)


class TenantWorld(World):
    """The tenants `shop` and `shop-bank`. Each volume has one backup, and so has the deleted claim `shop/gone`."""

    def __init__(self, beside: ThreadedServer, patch: pytest.MonkeyPatch, directory: Path, run: Run) -> None:
        list_claims = ClusterAccess.list_claims
        super().__init__(beside, patch, directory, build_spec(3) + TENANTS)
        self._run = run
        self.volumes = [DATA, STAGING, LEDGER]
        self.namespaces = {name: (f"uid-{name}", CREATED) for name in ("shop", "shop-staging", "shop-bank")}
        self.stored: dict[Volume, VolumeBackup] = {
            volume: replace(BACKUP, id=str(number) * 64, namespace_uid=f"uid-{volume.namespace}")
            for number, volume in enumerate((DATA, STAGING, LEDGER, GONE), 1)
        }
        self.pending_claims: list[Any] = []
        self.admission: Exception | dict[str, object] = {}
        patch.setattr(ClusterAccess, "list_claims", list_claims)
        patch.setattr(ClusterAccess, "list_objects", lambda _, resource, *__: resolve(self._list(resource)))
        patch.setattr(ClusterAccess, "request", lambda _, verb, *__: resolve(self.admission if verb == "POST" else {}))
        patch.setattr(VolumeCatalog, "list_cached", lambda *_: self._list_repositories())
        patch.setattr(VolumeUsageMonitor, "list_directories", lambda *_: self._list_directories())
        self.credentials = beside.server.authority.issue_user(
            "dev@shop.lab", Role.TENANT_DEVELOPER, clusters=("lab/shop",)
        )
        keys = (self.credentials.authority, self.credentials.chain, self.credentials.key)
        context = contexts.Context(
            "member", beside.server.fleet_endpoint, self.credentials.fleet_id, *(key.decode() for key in keys)
        )
        contexts.save(context, beside.folder)
        assert run("context", "use", "test").code == 0

    def member(self, command: str) -> CliResult:
        """Run a volume command as a developer of `shop`. Its output may name only what the command has named."""
        result = self._run("--context", "member", "volume", *command.split())
        assert set(FLEET_DETAILS.findall(result.out + result.err)) <= set(FLEET_DETAILS.findall(command)), result
        return result

    def read(self, command: str) -> Any:
        result = self.member(f"{command} -o json")
        assert result.code == 0, result
        return json.loads(result.out)

    def admin(self, command: str) -> Any:
        result = self._run("volume", *command.split(), "-o", "json")
        assert result.code == 0, result
        return json.loads(result.out)

    def _list_repositories(self) -> tuple[VolumeRepository, ...]:
        return tuple(VolumeRepository(volume.name, volume, (backup,)) for volume, backup in self.stored.items())

    def _list_directories(self) -> tuple[VolumeDirectory, ...]:
        names = (volume.path.removeprefix("/volumes/") for volume in self.stored)
        return tuple(VolumeDirectory("lab-2", "/volumes", name, "", 4096, measured_at=1.0) for name in names)

    def _list(self, resource: str) -> list[Any]:
        objects: dict[str, list[Any]] = {"namespaces": [], "persistentvolumeclaims": [], "persistentvolumes": []}
        for name, (uid, created) in self.namespaces.items():
            objects["namespaces"].append({"metadata": {"name": name, "uid": uid, "creationTimestamp": created}})
        for volume in (*self.volumes, GONE):
            claim = build_claim(volume)
            claim["metadata"]["uid"] = volume.name
            persistent = dict(build_volume(volume, claim))
            persistent["metadata"]["creationTimestamp"] = CREATED
            objects["persistentvolumes"].append(persistent)
            if volume is GONE:
                persistent["status"] = {"phase": "Released"}
            else:
                objects["persistentvolumeclaims"].append(claim)
        for claim in self.pending_claims:
            objects["persistentvolumeclaims"].append(claim | {"metadata": claim["metadata"] | {"uid": "pending"}})
        return objects.get(resource, [])
