"""Cleanup removes everything that components left behind, and nothing else."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path

import pytest

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.footprint import FootprintCleaner
from fairlead_agent.host.mounts import HostMounts
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.removal import remove_tree
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_testing.agent.mount_namespace import NamespaceHost
from fairlead_wire.protocol.task import Footprint


@pytest.fixture
def cleaner(other_host: NamespaceHost) -> FootprintCleaner:
    return FootprintCleaner(other_host.paths, other_host.mounts, lambda path: "")


async def test_mounts_are_unmounted_deepest_first_before_directories(
    cleaner: FootprintCleaner, other_host: NamespaceHost
) -> None:
    kubelet, user_directory = f"{other_host.top}/kubelet", other_host.at("theirs")
    user_directory.mkdir()
    (user_directory / "data").write_text("precious")
    other_host.run("mkdir", "-p", f"{kubelet}/pods/a/token", f"{kubelet}/pods/a/host")
    other_host.run("mount", "-t", "tmpfs", "none", f"{kubelet}/pods")
    other_host.run("mkdir", "-p", f"{kubelet}/pods/a/token", f"{kubelet}/pods/a/host")
    other_host.run("mount", "-t", "tmpfs", "none", f"{kubelet}/pods/a/token")
    other_host.run("mount", "--bind", f"{other_host.top}/theirs", f"{kubelet}/pods/a/host")
    other_host.run("mount", "--bind", f"{other_host.top}/theirs", f"{kubelet}/pods/a/host")
    for _ in range(2):
        assert await cleaner.clean(Footprint(directories=(kubelet,)), False, FakeRuntime()) == ()
    assert other_host.list_mount_points() == []
    assert not other_host.at("kubelet").exists()
    assert (user_directory / "data").read_text() == "precious"


@pytest.mark.parametrize(("target", "is_kept"), [("disk", True), ("disk/kubelet", False)])
async def test_link_is_followed_only_to_a_dedicated_directory(
    cleaner: FootprintCleaner, other_host: NamespaceHost, target: str, is_kept: bool
) -> None:
    other_host.at(f"{target}/content").mkdir(parents=True)
    other_host.at("kubelet").symlink_to(target)
    notes = await cleaner.clean(Footprint(directories=(f"{other_host.top}/kubelet",)), False, FakeRuntime())
    assert other_host.at(f"{target}/content").exists() == bool(notes) == is_kept


async def test_busy_mount_is_removed(cleaner: FootprintCleaner, other_host: NamespaceHost) -> None:
    kubelet = f"{other_host.top}/kubelet"
    other_host.run("mkdir", "-p", f"{kubelet}/pod")
    other_host.run("mount", "-t", "tmpfs", "none", f"{kubelet}/pod")
    script = f"cd {kubelet}/pod && echo in && exec sleep 60"
    command = ("nsenter", "-t", str(other_host.pid), "-m", "--", "sh", "-c", script)
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    assert process.stdout is not None
    assert await process.stdout.readline() == b"in\n"
    await cleaner.clean(Footprint(directories=(kubelet,)), False, FakeRuntime())
    process.kill()
    await process.wait()
    assert not other_host.at("kubelet").exists()


async def test_dedicated_data_disk_is_emptied_and_stays_mounted(
    cleaner: FootprintCleaner, other_host: NamespaceHost
) -> None:
    other_host.at("etcd").mkdir()
    other_host.run("mount", "-t", "tmpfs", "none", f"{other_host.top}/etcd")
    other_host.at("etcd/snap").mkdir()
    other_host.at("etcd/snap/db").write_text("x")
    await cleaner.clean(Footprint(data_directories=(f"{other_host.top}/etcd",)), True, FakeRuntime())
    assert other_host.list_mount_points() == ["etcd"]
    assert list(other_host.at("etcd").iterdir()) == []


async def test_data_is_kept_and_reported_unless_deletion_is_requested(
    cleaner: FootprintCleaner, other_host: NamespaceHost
) -> None:
    data = other_host.at("etcd/data")
    footprint = Footprint(data_directories=(f"{other_host.top}/etcd/data",))
    assert await cleaner.clean(footprint, False, FakeRuntime()) == ()
    data.mkdir(parents=True)
    (data / "db").write_text("x")
    (message,) = await cleaner.clean(footprint, False, FakeRuntime())
    assert f"{other_host.top}/etcd/data was kept" in message
    assert (data / "db").exists()
    assert await cleaner.clean(footprint, True, FakeRuntime()) == ()
    assert not data.exists()


async def test_file_and_socket_removal_is_idempotent(cleaner: FootprintCleaner, other_host: NamespaceHost) -> None:
    socket = f"{other_host.top}/cri.sock"
    other_host.run("mknod", socket, "p")
    for _ in range(2):
        await cleaner.clean(Footprint(files=(socket,)), False, FakeRuntime())
    assert not other_host.at("cri.sock").exists()


async def test_interfaces_chains_and_tables_are_removed(other_host: NamespaceHost, network: tuple[str, ...]) -> None:
    for command in (
        "ip link add flannel.1 type vxlan id 1 dstport 8472",
        "ip link add mine type bridge",
        "iptables-nft -N KUBE-SERVICES",
        "iptables-legacy -N KUBE-SERVICES",
        "nft add table ip kube-proxy",
    ):
        _run(network, *command.split())
    cleaner = FootprintCleaner(other_host.paths, other_host.mounts, lambda path: "", network)
    footprint = Footprint(interfaces=("flannel.1",), chains=("KUBE-",), nft_tables=("ip kube-proxy",))
    for _ in range(2):
        assert await cleaner.clean(footprint, False, FakeRuntime()) == ()
    links = _run(network, "ip", "-brief", "link")
    assert "flannel.1" not in links
    assert "mine" in links
    assert "KUBE" not in _run(network, "iptables-nft-save") + _run(network, "iptables-legacy-save")
    assert "kube-proxy" not in _run(network, "nft", "list", "tables")


async def test_pod_containers_are_removed_before_sandboxes_and_others_kept(cleaner: FootprintCleaner) -> None:
    runtime = FakeRuntime()
    type_label = "io.kubernetes.docker.type"
    runtime.add("k8s_POD", {type_label: "podsandbox"})
    runtime.add("k8s_nginx", {type_label: "container"})
    runtime.add("people", {"app": "x"})
    await cleaner.clean(
        Footprint(container_labels=(f"{type_label}=container", f"{type_label}=podsandbox")), False, runtime
    )
    assert [call for call in runtime.calls if call.startswith("remove k8s")] == ["remove k8s_nginx", "remove k8s_POD"]
    assert runtime.get_container("people").name == "people"


@pytest.mark.parametrize(
    "footprint",
    [
        Footprint(container_labels=("fairlead.agent=true",)),
        Footprint(container_labels=("everything",)),
        Footprint(chains=("",)),
        Footprint(directories=("/forbidden",)),
        Footprint(files=("/forbidden/x",)),
        Footprint(data_directories=("/forbidden",)),
    ],
)
async def test_overly_broad_footprint_is_rejected_entirely(footprint: Footprint, other_host: NamespaceHost) -> None:
    cleaner = FootprintCleaner(
        other_host.paths, other_host.mounts, lambda path: "no." if path.startswith("/forbidden") else ""
    )
    with pytest.raises(HostFailure):
        await cleaner.clean(footprint, True, FakeRuntime())


def test_directory_containing_a_mount_is_not_removed(tmp_path: Path) -> None:
    (tmp_path / "top/bound").mkdir(parents=True)
    (tmp_path / "top/file").write_text("x")
    message = remove_tree(tmp_path / "top", [f"{tmp_path}/top/bound"])
    assert "still mounted" in message
    assert (tmp_path / "top/file").exists()


def test_a_link_is_removed_and_not_followed(tmp_path: Path) -> None:
    (tmp_path / "theirs").mkdir()
    (tmp_path / "theirs/file").write_text("x")
    (tmp_path / "top").mkdir()
    (tmp_path / "top/link").symlink_to(tmp_path / "theirs")
    assert remove_tree(tmp_path / "top", []) == ""
    assert (tmp_path / "theirs/file").exists()
    assert not (tmp_path / "top").exists()


def _run(network: tuple[str, ...], *argv: str) -> str:
    return subprocess.run((*network, *argv), check=True, capture_output=True, text=True, timeout=20).stdout


@pytest.mark.parametrize(
    "path",
    [
        "/var/lib/fairlead",
        "/var/lib/fairlead/journal.json",
        "/var/lib/fairlead-controller",
        "/var/lib/fairlead-controller/fairlead.db",
        "/var/lib",
        "/",
        "/link",
    ],
)
@pytest.mark.parametrize("kind", ["directories", "data_directories", "files"])
async def test_fairlead_data_is_never_removed_regardless_of_policy(tmp_path: Path, path: str, kind: str) -> None:
    data = tmp_path / "var/lib/fairlead-controller"
    data.mkdir(parents=True)
    (data / "fairlead.db").write_text("all")
    (tmp_path / "link").symlink_to("/var/lib/fairlead-controller")
    cleaner, runtime = FootprintCleaner(HostPaths(str(tmp_path)), HostMounts(), lambda path: ""), FakeRuntime()
    container_id = runtime.add("fairlead-controller", {"fairlead.controller": "true", "app": "x"})
    with pytest.raises(HostFailure, match="Fairlead data directory"):
        await cleaner.clean(Footprint(**{kind: (path,)}, container_labels=("app=x",)), True, runtime)
    await cleaner.clean(Footprint(container_labels=("app=x",)), True, runtime)
    assert runtime.get_container("fairlead-controller").id == container_id
    assert (data / "fairlead.db").read_text() == "all"
