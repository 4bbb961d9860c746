"""Pod directories inside the kubelet container's file system, and the programs that the kubelet needs for volumes."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from fairlead_agent.host.mounts import parse_mountinfo
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.inspection.host_inspection import find_missing_programs
from fairlead_agent.inspection.kubelet_directories import KubeletLayerScanner, find_layers
from fairlead_agent.runtime.port import OverlayLayers
from fairlead_wire.protocol.inspection import KubeletFolder

PODS_DIRECTORY = "/var/lib/kubelet/pods"
LAYERS = OverlayLayers("/overlay/own", ("/overlay/init", "/overlay/base"))
OVERLAY_OPTIONS = (
    "- overlay overlay rw,lowerdir=/overlay/init:/overlay/base,upperdir=/overlay/own,workdir=/overlay/work"
)
MOUNTS = f"""\
21 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw
90 21 0:50 /srv/shop {PODS_DIRECTORY}/u-1/volume-subpaths/data/shop/0 rw shared:1 {OVERLAY_OPTIONS}
91 21 0:50 /etc/ssl//deleted {PODS_DIRECTORY}/u-2/volume-subpaths/certificates/web/0 rw shared:1 {OVERLAY_OPTIONS}
92 21 8:1 /srv/fine {PODS_DIRECTORY}/u-3/volume-subpaths/data/web/0 rw shared:1 - ext4 /dev/sda1 rw
"""


def write_file(root: Path, path: str, content: str = "x", mtime: int = 1_000_000_000) -> None:
    file = root / path.lstrip("/")
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(content)
    os.utime(file, (mtime, mtime))


@pytest.fixture
def server(tmp_path: Path) -> Path:
    """The root of a server whose kubelet image has files in /etc and /usr, and an empty /srv."""
    for path in ("/overlay/init/etc/hosts", "/overlay/base/usr/libexec/git", "/overlay/base/etc/passwd"):
        write_file(tmp_path, path)
    for path in ("overlay/own", "overlay/base/srv", "var/log/pods/default_shop-0_u-1"):
        (tmp_path / path).mkdir(parents=True)
    return tmp_path


def scan_directories(server: Path, mounts: str = "") -> tuple[KubeletFolder, ...]:
    scanner = KubeletLayerScanner(HostPaths(str(server)), LAYERS, time.monotonic() + 10)
    return scanner.find_directories(parse_mountinfo(mounts))


def test_kubelet_and_docker_files_are_not_pod_directories(server: Path) -> None:
    write_file(server, "/overlay/own/usr/libexec/kubernetes/plugin")
    write_file(server, "/overlay/own/etc/machine-id", "")
    (server / "overlay/own/srv/made/for/a/pod").mkdir(parents=True)
    assert scan_directories(server) == ()


@pytest.mark.parametrize(
    ("file", "reported"),
    [
        ("/srv/shop/rows.db", "/srv"),
        ("/srv/rows.db", "/srv"),
        ("/data/shop/rows.db", "/data"),
        ("/etc/shop.conf", "/etc/shop.conf"),
        ("/etc/shop/shop.conf", "/etc/shop"),
    ],
)
def test_container_only_files_are_reported_until_copied_to_host(server: Path, file: str, reported: str) -> None:
    """The reported path can be copied to the host without copying any file of the image."""
    write_file(server, f"/overlay/own{file}", "rows")
    assert scan_directories(server) == (KubeletFolder(reported, unsaved=True),)
    write_file(server, file, "rows", mtime=1)
    assert scan_directories(server) == (KubeletFolder(reported, unsaved=True),), "another file of the same name"
    write_file(server, file, "rows")
    assert scan_directories(server) == ()


def test_only_pods_using_kubelet_container_paths_are_named(server: Path) -> None:
    image_only = KubeletFolder("/etc/ssl", pods=("u-2",))
    assert scan_directories(server, MOUNTS) == (image_only, KubeletFolder("/srv/shop", pods=("default/shop-0",)))
    write_file(server, "/overlay/own/srv/shop/rows.db")
    assert scan_directories(server, MOUNTS) == (
        image_only,
        KubeletFolder("/srv", unsaved=True, pods=("default/shop-0",)),
    )


@pytest.mark.parametrize(
    ("container", "options", "layers"),
    [
        ("c0ffee", OVERLAY_OPTIONS, LAYERS),
        ("beef", OVERLAY_OPTIONS, None),
        ("c0ffee", OVERLAY_OPTIONS.replace("/overlay/init", "init"), None),
    ],
    ids=["it runs", "another one runs", "shortened names"],
)
def test_containerd_layers_are_found_from_mount_options(container: str, options: str, layers: OverlayLayers) -> None:
    mounts = parse_mountinfo(
        f"{MOUNTS}93 21 0:50 / /var/lib/docker/rootfs/overlayfs/{container} rw shared:41 {options}"
    )
    assert find_layers(mounts, "c0ffee") == layers


def test_file_comparison_stops_at_deadline(server: Path) -> None:
    write_file(server, "/overlay/own/srv/rows.db")
    with pytest.raises(TimeoutError):
        KubeletLayerScanner(HostPaths(str(server)), LAYERS, time.monotonic() - 1).find_directories(())


def test_missing_mount_programs_are_reported(tmp_path: Path) -> None:
    paths = HostPaths(str(tmp_path))
    assert find_missing_programs(paths, ()) == ("mount", "umount")
    for name in ("mount", "umount"):
        write_file(tmp_path, f"/usr/bin/{name}")
    assert find_missing_programs(paths, parse_mountinfo("50 1 0:60 / /mnt/backup rw - nfs4 nas:/backup rw")) == ()
    volume = parse_mountinfo(f"50 1 0:60 / {PODS_DIRECTORY}/u-1/volumes/kubernetes.io~nfs/data rw - nfs4 nas:/data rw")
    assert find_missing_programs(paths, volume) == ("mount.nfs",)
    (tmp_path / "sbin").symlink_to("/usr/sbin")
    write_file(tmp_path, "/usr/sbin/mount.nfs")
    assert find_missing_programs(paths, volume) == ()
