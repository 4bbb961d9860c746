"""How the agent limits local volumes with project quotas. The kernel's part is simulated."""

from __future__ import annotations

import os
import secrets
import shutil
from pathlib import Path

import pytest

from fairlead.agent.v1.volumes_pb2 import MeasureVolumes, VolumeCommand
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.project_quotas import ProjectQuota, ProjectQuotas
from fairlead_agent.policy import NodePolicy
from fairlead_agent.volumes.directories import discard_copy, prepare_copy, rename_directory
from fairlead_agent.volumes.size_limits import PROJECT_IDS, RECORDS_FILE, SizeLimits
from fairlead_agent.volumes.space import compute_usable_bytes
from fairlead_agent.volumes.usage import VolumeMeter
from fairlead_wire.protocol.volumes import get_copy_path

MIB = 2**20
NAME = "pvc-00000000-0000-0000-0000-000000000001_shop_data"
OTHER = "pvc-00000000-0000-0000-0000-000000000002_blog_data"


class FakeQuotas(ProjectQuotas):
    """Keeps each assigned file open, so that its inode number is not reused."""

    def __init__(self):
        self.limits = {}
        self.projects = {}
        self.inheriting = set()
        self.files = {}
        self.calls = []

    def are_enforced(self, fd):
        return True

    def read_quota(self, fd, project):
        files = [os.fstat(self.files[inode]) for inode, owner in self.projects.items() if owner == project]
        sizes = [status.st_blocks * 512 for status in files if status.st_nlink]
        return ProjectQuota(self.limits.get(project, 0), sum(sizes), len(sizes))

    def set_limit(self, fd, project, limit_bytes):
        self.limits[project] = limit_bytes

    def read_inherited_project(self, fd):
        inode = os.fstat(fd).st_ino
        return self.projects[inode] if inode in self.inheriting else 0

    def assign(self, fd, project, is_inherited):
        inode = os.fstat(fd).st_ino
        if inode not in self.files:
            self.files[inode] = os.dup(fd)
        self.projects[inode] = project
        self.calls.append(is_inherited)
        if is_inherited:
            self.inheriting.add(inode)

    def get_project(self, path):
        return self.projects.get(path.lstat().st_ino, 0)

    def get_limit(self, path):
        return self.limits.get(self.get_project(path), 0)


@pytest.fixture
def quotas():
    fake = FakeQuotas()
    yield fake
    for fd in fake.files.values():
        os.close(fd)


@pytest.fixture
def volume(tmp_path):
    for name in (NAME, OTHER):
        (tmp_path / "volumes" / name / "table").mkdir(parents=True)
        (tmp_path / "volumes" / name / "table/rows").write_text("rows")
    return tmp_path / "volumes" / NAME


@pytest.fixture
def enforce(tmp_path, quotas):
    """Run one pass, as a newly started agent."""
    return lambda limits, sizes=None: SizeLimits(HostPaths(str(tmp_path)), quotas).enforce(
        "/volumes", limits, sizes or {}
    )


def test_limit_covers_the_existing_files_and_nothing_outside(volume, quotas, enforce):
    neighbor = volume.with_name(OTHER)
    (volume / "link").symlink_to(neighbor)
    os.mkfifo(volume / "fifo")
    assert enforce({NAME: MIB, OTHER: 0}) == {NAME}
    assert set(quotas.projects) == {(volume / name).stat().st_ino for name in (".", "table", "table/rows")}
    assert quotas.get_limit(volume / "table/rows") == MIB
    assert quotas.calls[:3] == [False] * 3, "inheritance must wait for all files, or their renames fail"


def test_limit_stays_until_the_controller_changes_it(volume, quotas, enforce):
    enforce({NAME: MIB})
    quotas.calls.clear()
    assert (enforce({}), quotas.get_limit(volume), quotas.calls) == ({NAME}, MIB, [])
    assert (enforce({NAME: 2 * MIB}), quotas.get_limit(volume)) == ({NAME}, 2 * MIB)
    assert (enforce({NAME: 0}), quotas.get_limit(volume)) == (set(), 0)


def test_restored_directory_gets_its_own_project_and_deletion_frees_both(volume, quotas, enforce):
    before, staged = (Path(get_copy_path(str(volume), copy)) for copy in ("before-1", "staged-1"))
    enforce({NAME: MIB})
    prepare_copy(staged)
    rename_directory(volume, before)
    rename_directory(staged, volume)
    enforce({NAME: MIB})
    assert (quotas.get_limit(before), quotas.get_limit(volume)) == (0, MIB)

    rename_directory(volume, staged)
    rename_directory(before, volume)
    enforce({NAME: MIB})
    assert (quotas.get_limit(staged), quotas.get_limit(volume), len(quotas.limits)) == (0, MIB, 2)

    discard_copy(staged)
    shutil.rmtree(volume)
    assert not enforce({NAME: MIB})
    assert not any(quotas.limits.values())
    assert (volume.parent / RECORDS_FILE).read_text() == "[]"


def test_files_that_a_pod_moved_to_another_project_return(volume, quotas, enforce):
    enforce({NAME: MIB, OTHER: 5 * MIB})
    neighbor = volume.with_name(OTHER)
    quotas.projects[volume.stat().st_ino] = quotas.get_project(neighbor)
    enforce({NAME: MIB})
    assert (quotas.get_limit(volume), quotas.get_limit(neighbor)) == (MIB, 5 * MIB)

    quotas.projects[(volume / "table/rows").stat().st_ino] = 0
    enforce({NAME: MIB}, {NAME: 100 * MIB})
    assert quotas.get_limit(volume / "table/rows") == MIB


def test_ids_of_the_host_are_skipped(tmp_path, volume, quotas, enforce, monkeypatch):
    listed, named, limited, free = PROJECT_IDS[:4]
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/projects").write_text(f"{listed}:/srv/a\n")
    (tmp_path / "etc/projid").write_text(f"b:{named}\n")
    quotas.limits[limited] = MIB
    candidates = iter(PROJECT_IDS)
    monkeypatch.setattr(secrets, "choice", lambda _: next(candidates))
    enforce({NAME: MIB})
    assert quotas.get_project(volume) == free


def test_storage_directory_in_an_admins_project_is_left_alone(volume, quotas, enforce, monkeypatch):
    monkeypatch.setattr(quotas, "read_inherited_project", lambda _: 7)
    assert not enforce({NAME: MIB})
    assert not quotas.limits


def test_one_failing_volume_does_not_stop_the_others(volume, quotas, enforce, monkeypatch):
    def set_limit(fd, project, limit_bytes):
        if limit_bytes > MIB:
            raise OSError("out of range")
        quotas.limits[project] = limit_bytes

    monkeypatch.setattr(quotas, "set_limit", set_limit)
    assert enforce({NAME: 2**62, OTHER: MIB}) == {OTHER}
    assert enforce({NAME: MIB, OTHER: 2**62}) == {NAME}


@pytest.mark.parametrize("has_quotas", [True, False])
async def test_meter_reports_which_volumes_are_limited(tmp_path, volume, quotas, monkeypatch, has_quotas):
    monkeypatch.setattr(quotas, "are_enforced", lambda _: has_quotas)
    meter = VolumeMeter(HostPaths(str(tmp_path)), NodePolicy(), quotas=quotas)
    report = await meter.measure(
        MeasureVolumes(roots=["/volumes"], size_limits=[{"directory": NAME, "limit_bytes": MIB}]), 30
    )
    assert {item.name: item.is_limited for item in report.directories} == {NAME: has_quotas, OTHER: False}
    assert (volume.parent / RECORDS_FILE).exists() == has_quotas


def test_file_system_without_project_quotas_is_detected():
    fd = os.open("/proc", os.O_RDONLY)
    try:
        assert not ProjectQuotas().are_enforced(fd)
    finally:
        os.close(fd)


def test_free_space_for_a_backup_is_that_of_the_disk(volume, monkeypatch):
    statvfs = os.statvfs
    queried = []
    monkeypatch.setattr(os, "statvfs", lambda path: queried.append(path) or statvfs(path))
    compute_usable_bytes(HostPaths(), VolumeCommand(), volume)
    assert queried == [volume.parent]
