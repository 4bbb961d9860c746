"""Files, directories and mounts on a host in another mount namespace, and how changes to them are reverted."""

from __future__ import annotations

import errno
import os
import shutil
import time
from pathlib import Path

import pytest

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.files import append_line
from fairlead_agent.host.ledger import Ledger, list_ledgers
from fairlead_agent.host.linux_host import LOGIND_DIRECTORY, LinuxHost
from fairlead_agent.host.paths import HostPaths
from fairlead_testing.agent.mount_namespace import NamespaceHost
from fairlead_wire.protocol.assignment import CertificateSpec, FileSpec
from fairlead_wire.protocol.task import compute_digest

CLUSTER = "lab"


def build_host(namespace: NamespaceHost, state: Path) -> LinuxHost:
    facts = FactsReader(controller="192.0.2.1", agent_version="0.1.0")
    return LinuxHost(
        facts=facts,
        guard=lambda path: "",
        paths=namespace.paths,
        mounts=namespace.mounts,
        state=state,
        generate_marker=lambda: "mark",
    )


@pytest.fixture
def host(other_host: NamespaceHost, tmp_path: Path) -> LinuxHost:
    return build_host(other_host, tmp_path / "state")


async def test_a_file_is_written_with_its_mode_and_read_back(host: LinuxHost, other_host: NamespaceHost) -> None:
    path = f"{other_host.top}/etc/kubernetes/a.yaml"
    assert (await host.read_file_digest(path), await host.read_file_mode(path)) == ("", 0)
    await host.write_file(FileSpec.from_content(path, "content", mode=0o640), CLUSTER)
    assert await host.read_file_digest(path) == compute_digest(b"content")
    assert await host.read_file_mode(path) == 0o640
    assert abs(await host.read_file_ctime(path) - time.time() * 1000) < 60_000
    assert await host.read_file(path) == b"content"
    assert not (Path(other_host.top) / "etc").exists(), "it was written in this namespace"


async def test_private_key_is_readable_only_by_root(host: LinuxHost, other_host: NamespaceHost) -> None:
    spec = CertificateSpec(f"{other_host.top}/pki/a.crt", "cluster", "a")
    old_umask = os.umask(0)
    try:
        await host.write_key_and_certificate(spec, b"key", b"certificate", CLUSTER)
    finally:
        os.umask(old_umask)
    assert (await host.read_file_mode(spec.key_path), await host.read_file_mode(spec.path)) == (0o600, 0o644)
    assert sorted(path.name for path in other_host.at("pki").iterdir()) == ["a.crt", "a.key"]


async def test_revert_restores_original_host_state(host: LinuxHost, other_host: NamespaceHost) -> None:
    existing, link = other_host.at("etc/there"), other_host.at("etc/link")
    existing.parent.mkdir()
    existing.write_text("before")
    existing.chmod(0o640)
    os.chown(existing, 12, 34)
    link.symlink_to("there")
    for name in ("there", "link", "new", "made/for/it"):
        for content in ("first", "second"):
            await host.write_file(FileSpec.from_content(f"{other_host.top}/etc/{name}", content), CLUSTER)
    await host.make_directory(f"{other_host.top}/var/lib/etcd", CLUSTER)
    assert link.read_text() == "second"

    assert await host.undo_ledger(CLUSTER) == ()
    status = existing.stat()
    assert (existing.read_text(), oct(status.st_mode & 0o777), status.st_uid, status.st_gid) == (
        "before",
        "0o640",
        12,
        34,
    )
    assert link.readlink() == Path("there")
    assert sorted(path.name for path in other_host.at("").rglob("*")) == ["etc", "link", "there"]
    assert await host.undo_ledger(CLUSTER) == ()


async def test_kernel_settings_changed_by_components_are_restored(other_host: NamespaceHost, tmp_path: Path) -> None:
    overcommit, panic = tmp_path / "sys/vm/overcommit_memory", tmp_path / "sys/kernel/panic"
    for setting in (overcommit, panic):
        setting.parent.mkdir(parents=True)
        setting.write_text("0\n")
    facts = FactsReader(controller="192.0.2.1", agent_version="0.1.0")

    def create_host() -> LinuxHost:
        return LinuxHost(
            facts=facts,
            guard=lambda path: "",
            paths=other_host.paths,
            mounts=other_host.mounts,
            state=tmp_path,
            proc_sys=tmp_path / "sys",
        )

    for _ in range(2):  # The node may join again.
        await create_host().write_file(FileSpec.from_content(f"{other_host.top}/a", "a"), CLUSTER)
        overcommit.write_text("1\n")  # The kubelet sets this when it starts.
        restarted_host = create_host()  # Simulates a restarted agent.
        await restarted_host.write_file(FileSpec.from_content(f"{other_host.top}/b", "b"), CLUSTER)
        await restarted_host.undo_ledger("registries.folder")
        assert overcommit.read_text() == "1\n", "the cluster lives on"
        await restarted_host.undo_ledger(CLUSTER)
        assert (overcommit.read_text(), panic.read_text()) == ("0", "0\n")


@pytest.mark.parametrize("existed", [False, True])
async def test_logind_directory_is_removed_only_if_the_kubelet_created_it(tmp_path: Path, existed: bool) -> None:
    paths = HostPaths(str(tmp_path))
    directory = paths.resolve(LOGIND_DIRECTORY)
    directory.parent.mkdir(parents=True)
    if existed:
        directory.mkdir()
    host = LinuxHost(
        facts=FactsReader(controller="", agent_version=""), guard=lambda path: "", paths=paths, state=tmp_path
    )
    await host.make_directory("/var/lib/kubelet", CLUSTER)
    directory.mkdir(exist_ok=True)  # The kubelet does this when it starts.
    await host.undo_ledger(CLUSTER)
    assert directory.exists() is existed


async def test_revert_resumes_after_restart_or_crash(
    host: LinuxHost, other_host: NamespaceHost, tmp_path: Path
) -> None:
    path = f"{other_host.top}/etc/there"
    other_host.at("etc").mkdir()
    other_host.at("etc/there").write_text("before")
    await host.write_file(FileSpec.from_content(path, "ours"), CLUSTER)
    restarted_host = build_host(other_host, tmp_path / "state")
    await restarted_host.write_file(FileSpec.from_content(path, "ours, later"), CLUSTER)
    ledger = Ledger(tmp_path / "state", CLUSTER)
    ledger.record_directory(f"{other_host.top}/never-made")
    append_line(tmp_path / "state/ledger/lab/entries", '{"kind": "file", "path": "/torn')
    assert list_ledgers(tmp_path / "state") == (CLUSTER,)
    assert await restarted_host.undo_ledger(CLUSTER) == ()
    assert other_host.at("etc/there").read_text() == "before"
    assert list_ledgers(tmp_path / "state") == ()


async def test_revert_interrupted_in_last_step_completes(
    host: LinuxHost, other_host: NamespaceHost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The saved copies may already be deleted, but all files are restored by then."""
    other_host.at("etc").mkdir()
    other_host.at("etc/there").write_text("before")
    await host.write_file(FileSpec.from_content(f"{other_host.top}/etc/there", "ours"), CLUSTER)
    real_rmtree = shutil.rmtree

    def fail_midway(directory: Path) -> None:
        real_rmtree(directory / "saved")
        raise OSError(errno.EIO, "the power is gone", str(directory))

    with monkeypatch.context() as patch:
        patch.setattr(shutil, "rmtree", fail_midway)
        with pytest.raises(HostFailure):
            await host.undo_ledger(CLUSTER)
    restarted_host = build_host(other_host, tmp_path / "state")
    assert await restarted_host.undo_ledger(CLUSTER) == ()
    assert other_host.at("etc/there").read_text() == "before"
    assert list_ledgers(tmp_path / "state") == ()


async def test_foreign_files_are_kept_and_reported(host: LinuxHost, other_host: NamespaceHost) -> None:
    await host.write_file(FileSpec.from_content(f"{other_host.top}/etc/kubernetes/deep/ours", "x"), CLUSTER)
    other_host.at("etc/kubernetes/deep/theirs").write_text("x")
    messages = await host.undo_ledger(CLUSTER)
    assert [message.split()[0] for message in messages] == [f"{other_host.top}/etc"]
    assert [path.name for path in other_host.at("etc/kubernetes/deep").iterdir()] == ["theirs"]


async def test_clusters_are_reverted_independently(host: LinuxHost, other_host: NamespaceHost) -> None:
    await host.write_file(FileSpec.from_content(f"{other_host.top}/one", "1"), "one")
    await host.write_file(FileSpec.from_content(f"{other_host.top}/two", "2"), "two")
    await host.undo_ledger("one")
    assert [path.name for path in other_host.at("").iterdir()] == ["two"]


async def test_shared_directory_is_mounted_once_and_unmounted_on_revert(
    host: LinuxHost, other_host: NamespaceHost
) -> None:
    path = f"{other_host.top}/kubelet"
    for _ in range(2):
        await host.make_directory(f"{path}:rshared", CLUSTER)
    assert other_host.list_mount_points() == ["kubelet"]
    assert other_host.mounts.is_shared(path)
    other_host.at("kubelet/pod").mkdir()
    other_host.run("mount", "-t", "tmpfs", "none", f"{path}/pod")
    assert other_host.list_mount_points() == ["kubelet", "kubelet/pod"]
    await host.undo_ledger(CLUSTER)
    assert other_host.list_mount_points() == []


async def test_already_shared_directory_is_not_mounted(host: LinuxHost, other_host: NamespaceHost) -> None:
    other_host.run("mount", "--make-rshared", other_host.top)
    await host.make_directory(f"{other_host.top}/kubelet:rshared", CLUSTER)
    assert other_host.list_mount_points() == []


async def test_symlinks_resolve_relative_to_host_root(host: LinuxHost, other_host: NamespaceHost) -> None:
    other_host.at("data").mkdir()
    other_host.at("lib").symlink_to(f"{other_host.top}/data")
    await host.write_file(FileSpec.from_content(f"{other_host.top}/lib/deep/file", "x"), CLUSTER)
    assert other_host.at("data/deep/file").read_text() == "x"
    assert await host.read_file(f"{other_host.top}/lib/deep/file") == b"x"


@pytest.mark.parametrize("path", ["relative", "/etc/../root/x", "", "/../x"])
async def test_only_normalized_absolute_paths_are_accepted(host: LinuxHost, path: str) -> None:
    with pytest.raises(HostFailure, match="absolute"):
        await host.write_file(FileSpec.from_content(path, "x"), CLUSTER)


async def test_failures_include_remedy(host: LinuxHost, other_host: NamespaceHost) -> None:
    with pytest.raises(HostFailure, match="none: No such file"):
        await host.read_file(f"{other_host.top}/none")
    other_host.at("folder").mkdir()
    with pytest.raises(HostFailure, match=r"not a regular file.*move"):
        await host.write_file(FileSpec.from_content(f"{other_host.top}/folder", "x"), CLUSTER)
    other_host.run("mount", "-t", "tmpfs", "-o", "size=16k", "none", f"{other_host.top}/folder")
    with pytest.raises(HostFailure, match=r"No space left.*disk space"):
        await host.write_file(FileSpec.from_content(f"{other_host.top}/folder/big", b"x" * 65536), CLUSTER)
    assert list(other_host.at("folder").iterdir()) == []
    with pytest.raises(HostFailure, match="only rshared"):
        await host.make_directory(f"{other_host.top}/x:private", CLUSTER)


async def test_boot_id_changes_with_marker_in_run(tmp_path: Path) -> None:
    markers = iter(["one", "two"])
    host = LinuxHost(
        facts=FactsReader(controller="192.0.2.1", agent_version="0.1.0"),
        guard=lambda path: "",
        paths=HostPaths(str(tmp_path)),
        state=tmp_path / "state",
        generate_marker=lambda: next(markers),
    )
    (tmp_path / "run").mkdir()
    boot_id = host.read_boot_id()
    assert host.read_boot_id() == boot_id
    (tmp_path / "run/fairlead/boot").unlink()
    assert host.read_boot_id() != boot_id
