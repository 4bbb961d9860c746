"""`volume ls` and `volume delete-backups` with the real catalog. The bucket and Kubernetes are in memory."""

import io
import json
import time
from dataclasses import replace

import pytest

from fairlead_cli.commands import volume_deletion
from fairlead_controller.backups import storages
from fairlead_controller.backups.controller_backup_names import BackupName
from fairlead_controller.backups.objects.s3 import StoredObject
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.model.backups.volumes import VolumeAction, VolumeOperation, VolumePhase, VolumeRepository
from fairlead_controller.store.encryption import BackupKey
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.cluster.objects import parse_volumes
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog, get_repository_path
from fairlead_controller.web.pages import PageRequest, Pages
from fairlead_testing.controller.restore_agent import run_restorable_cluster
from fairlead_testing.controller.volume_world import BACKUP, resolve
from fairlead_testing.simulation.volumes.kubernetes import CLAIM, CLAIMS, VOLUME_NAME, VOLUMES, FakeKubernetes
from fairlead_testing.simulation.volumes.restic import MemoryBucket
from fairlead_wire.errors import Refused, Unreachable
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import Role

pytestmark = pytest.mark.slow
OLD = replace(BACKUP, created_at=time.time() - 9 * 86_400)
FILES = ("config", *(f"{kind}/{OLD.id}" for kind in ("keys", "snapshots", "index", "data/aa")))


class Bucket(MemoryBucket):
    """Refuses to delete the objects whose names contain `protected`."""

    protected = "nothing"

    def locate(self, name):
        return f"s3://bucket/{name}"

    async def iter_objects(self, prefix):
        for name in [name for name in self.files if name.startswith(prefix)]:
            yield StoredObject(name, len(self.files[name]), 0)

    async def delete(self, name):
        if self.protected in name:
            raise Refused("Denied.")
        await super().delete(name)


class World:
    """The cluster `lab` with one claim, and an empty bucket."""

    def __init__(self, beside, patch, fairlead):
        self.beside = beside
        self.fairlead = fairlead
        self.outage = None
        self.kubernetes = FakeKubernetes()
        self.kubernetes.provision("lab-1", f"/volumes/{VOLUME_NAME}_default_data")
        objects = self.kubernetes.objects
        [self.volume] = parse_volumes(objects[VOLUMES].values(), objects[CLAIMS].values())
        self.s3 = s3 = Bucket()
        self.bucket = storages.FleetBucket(S3Settings("bucket", "", ""), s3, s3, None, BackupKey("", b"key", b""), s3)
        beside.do(beside.keep(run_restorable_cluster(beside.server, 1)))
        for owner, name in ((beside.server.deps, "get_bucket"), (beside.server.deps.volumes, "_get_bucket")):
            patch.setitem(vars(owner), name, lambda: resolve(self.bucket))
        patch.setattr(
            ClusterAccess,
            "list_objects",
            lambda _, kind, *__: resolve(self.outage or [*objects.get(kind, {}).values()]),
        )
        patch.setattr("sys.stdin", io.StringIO())

    def add_repository(self, cluster="lab", suffix="", backup=OLD, is_damaged=False, **changes):
        volume = replace(self.volume, **changes)
        path = get_repository_path(cluster, volume, suffix)
        self.beside.do(
            VolumeCatalog(self.bucket).write(VolumeRepository(path, volume, (backup,), is_damaged=is_damaged))
        )
        self.s3.files |= {f"{path}/{name}": b"x" for name in FILES}
        return path

    def add_claim(self, name, source, **metadata):
        claim = {"metadata": {"namespace": "default", "name": name, **metadata}, "spec": {"volumeName": name}}
        reference = {"uid": self.kubernetes.create(CLAIMS, claim)["metadata"]["uid"]}
        self.kubernetes.create(VOLUMES, {"metadata": {"name": name}, "spec": {source: {}, "claimRef": reference}})

    def run(self, command):
        return self.fairlead("volume", *command.split())

    def read(self, command):
        return json.loads(self.run(f"{command} -o json").out)

    def delete(self, arguments):
        """Return the causes of the deleted repositories, and the reason codes of the kept ones."""
        result = self.run(f"delete-backups {arguments} -y -o json")
        document = json.loads(result.out)
        assert bool(result.code) == bool(document["kept"]), result
        return [item["cause"] for item in document["deleted"]], [item["reason"] for item in document["kept"]]

    def expect_refusal(self, arguments):
        before = dict(self.s3.files)
        self.run(f"delete-backups {arguments}").expect_error()
        assert self.s3.files == before


@pytest.fixture
def world(beside, monkeypatch, fairlead):
    return World(beside, monkeypatch, fairlead)


def test_every_bound_claim_is_listed_with_a_reason(world, beside):
    world.add_claim("ceph", "csi")
    world.add_claim("manual", "local")
    world.add_claim("scratch", "local", ownerReferences=[{"kind": "Pod"}])
    world.add_repository(backup=BACKUP)
    world.add_repository(name="pv-earlier")
    listing = world.read("ls")
    reasons = {item["claim"]: item["not_backed_up"]["reason"] for item in listing["unsupported_volumes"]}
    assert reasons == {"default/ceph": "csi", "default/manual": "not-provisioned", "default/scratch": "ephemeral"}
    [volume] = listing["volumes"]
    assert volume["not_backed_up"]["reason"] == "no-schedule"
    assert [item["earlier_volume"] for item in volume["backups"]] == [False, True]
    assert "pv-earlier" in world.run(f"ls {CLAIM}").out
    assert world.run("ls -o name").out.split() == [CLAIM]
    assert world.read("backup --all --dry-run")["skipped"] == []  # a skipped volume would change the exit code
    page = Pages(beside.server.deps).get_page(PageRequest("cluster", "lab", "", Role.VIEWER, ()))
    beside.do(page.fragments.cache.get())
    for text in (world.run("ls").out, world.run("backup --all --dry-run").out, page.fragments.html_by_id["volumes"]):
        assert all(claim in text for claim in reasons), text
    world.bucket = None
    assert world.read("ls")["volumes"][0]["not_backed_up"]["reason"] == "no-s3"


def test_only_the_selected_unused_backups_are_deleted_after_consent(world, fairlead, monkeypatch):
    world.add_repository()
    needed = dict(world.s3.files)
    path = world.add_repository(claim="default/gone", name="pv-1")
    needed[f"{path}/data/notes.txt"] = world.s3.files[f"{path}/data/notes.txt"] = b"not from restic"
    world.s3.files[f"{path}/snapshots/{'b' * 64}"] = b"repaired"
    world.add_repository(cluster="old")
    [preview] = world.read("delete-backups --all --dry-run -y")["deleted"]
    assert (preview["backup_ids"], preview["other_snapshots"]) == ([OLD.id], 1)
    for arguments in ("--all", "-y", f"{CLAIM} -y", "default/gone --all -y", "--all --volume= -y"):
        world.expect_refusal(arguments)
    monkeypatch.setattr(
        volume_deletion, "require_consent", lambda _: world.add_repository(claim="default/gone", name="pv-10")
    )
    world.run("delete-backups --all").expect_error("preview")
    assert world.delete("default/gone --volume pv-1") == (["deleted-claim"], [])
    assert world.delete("--all") == (["deleted-claim"], [])
    assert world.delete("--all --cluster old") == (["deleted-cluster"], [])
    assert world.delete("default/gone") == ([], [])
    assert world.s3.files == needed
    assert "DeleteVolumeBackups" in fairlead("audit", "ls").out


def test_uncertain_state_deletes_nothing(world, beside):
    path = world.add_repository()
    world.kubernetes.objects[VOLUMES].clear()  # the claim is Lost
    world.expect_refusal(f"{CLAIM} -y")
    world.kubernetes.objects[CLAIMS].clear()
    world.outage = Unreachable("No API server.")
    world.expect_refusal("--all -y")
    world.outage = None
    copy = replace(world.volume, claim="default/copy")
    restore = VolumeOperation(
        "op", "lab", VolumeAction.RESTORE, VolumePhase.AWAIT_CONFIRMATION, copy, "lab-1", repository=path
    )
    beside.store(lambda stored: stored.volume_operations.put(restore))
    assert world.delete("--all") == ([], [Reason.OPERATION_IN_PROGRESS])
    world.add_repository(cluster="old")
    beside.store(lambda stored: stored.fleets.put(replace(stored.fleets.get(), restored_at=1.0)))
    world.expect_refusal("--all --cluster old -y")


def test_backups_of_an_existing_claim_need_a_replacement_and_a_stopped_writer(world):
    world.add_repository(name="pv-earlier")
    world.add_repository(is_damaged=True)
    world.add_repository(suffix="0123abcd")
    for backup in (replace(BACKUP, size=0), replace(BACKUP, verified_at=0)):
        world.add_repository(suffix="2", backup=backup)
        assert world.delete("--all --before-restore") == ([], [Reason.VOLUME_BACKUP_NEEDED] * 3)
    current = world.add_repository(suffix="2")
    assert world.delete(CLAIM) == (["earlier-volume", "damaged"], [Reason.STORAGE_NOT_OWNED])
    recent = BackupName(1, int(time.time()), "ab", "0123abcd").database_object
    world.s3.files[recent] = b""
    assert world.delete("--all --before-restore") == ([], [Reason.STORAGE_NOT_OWNED])
    del world.s3.files[recent]
    assert world.delete("--all --before-restore") == (["superseded"], [])
    assert {name[: len(current)] for name in world.s3.files} == {current}


def test_interrupted_deletion_offers_no_backup_and_can_be_repeated(world):
    path = world.add_repository(claim="default/gone")
    world.s3.protected = "/"
    world.expect_refusal("--all -y")
    world.s3.protected = "/index/"
    world.run("delete-backups --all -y").expect_error()
    assert [name.partition("/")[0] for name in FILES if f"{path}/{name}" not in world.s3.files] == ["snapshots"]
    assert world.run("ls -o name").out.split() == [CLAIM]
    world.s3.protected = "nothing"
    assert world.delete("default/gone") == (["deleted-claim"], [])
    assert world.s3.files == {}


def test_least_useful_repository_can_be_deleted_if_all_are_damaged(world):
    world.add_repository(is_damaged=True)
    world.add_repository(suffix="2", backup=replace(OLD, created_at=OLD.created_at + 1), is_damaged=True)
    assert world.delete(CLAIM) == ([], [Reason.VOLUME_BACKUP_NEEDED] * 2)
    needed = dict(world.s3.files)
    world.add_repository(suffix="3", backup=replace(OLD, created_at=time.time(), verified_at=0), is_damaged=True)
    assert world.delete(CLAIM) == (["damaged"], [Reason.VOLUME_BACKUP_NEEDED] * 2)
    assert world.s3.files == needed
