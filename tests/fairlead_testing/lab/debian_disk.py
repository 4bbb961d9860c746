"""Builds and caches the root disks of virtual machines: Debian 13 with a kernel, systemd and Docker."""

from __future__ import annotations

import os
import shutil
from dataclasses import dataclass, replace
from pathlib import Path

from fairlead_cli.bringup.processes import run_checked
from fairlead_cli.builder import debian_base
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.cache import compute_key
from fairlead_cli.builder.upstream.locations import DEBIAN_MIRROR_VARIABLE
from fairlead_cli.lab.host import engine

SIZE = "12G"  # the file is sparse
BUILD_TIMEOUT_SECONDS = 1200.0
PACKAGES = (
    "ca-certificates,dbus,{docker}e2fsprogs,iproute2,kmod,linux-image-cloud-amd64,procps,"
    "qemu-guest-agent,systemd-resolved,systemd-sysv,udev"
)
SUITE = "trixie"
REQUIRED_PROGRAMS = {"mmdebstrap": "mmdebstrap", "qemu-system-x86_64": "qemu-system-x86"}
ADVICE = f"Check access to the Debian package repositories, or set {DEBIAN_MIRROR_VARIABLE} to a mirror"


@dataclass(frozen=True)
class GuestSystem:
    """Extra packages for a disk, and scripts that run in its root `before` and `after` the packages are installed."""

    packages: str
    before: str = ""
    after: str = ""
    has_docker: bool = True

    @property
    def base_packages(self) -> str:
        """The packages that every disk has."""
        return PACKAGES.format(docker="docker-cli,docker.io," if self.has_docker else "")


# Includes the parts of Debian's cloud images that affect Fairlead: AppArmor, nftables, resolved and netplan.
CLOUD_INIT = GuestSystem(
    "apparmor,cloud-init,iputils-ping,libnss-resolve,libpam-systemd,netplan.io,nftables,openssh-server"
)
# Ignition runs in the initramfs and calls SELinux's setfiles, which is a no-op here. As on Flatcar, units are disabled
# by default and Docker is socket-activated.
IGNITION = GuestSystem(
    "curl,dracut,dracut-network,ignition",
    before=r"""
mkdir -p etc/dracut.conf.d etc/selinux etc/systemd/system-preset
printf '%s\n' hostonly=no compress=cat 'add_dracutmodules+=" ignition "' > etc/dracut.conf.d/ignition.conf
printf '%s\n' SELINUX=disabled SELINUXTYPE=none > etc/selinux/config
ln -s ../bin/true usr/sbin/setfiles
""",
    after=r"""
printf '%s\n' 'enable docker.socket' 'enable systemd-network*' 'disable *' > etc/systemd/system-preset/50-few.preset
rm etc/systemd/system/multi-user.target.wants/docker.service
""",
)
# An installed server without first-boot provisioning. The package timers would compete for the CPUs.
DEBIAN_SERVER = GuestSystem(
    "apparmor,libnss-resolve,libpam-systemd,nftables",
    after="chroot . systemctl enable systemd-networkd; rm etc/systemd/system/timers.target.wants/*",
)
WITH_WIREGUARD_TOOLS = replace(DEBIAN_SERVER, packages="apparmor,libpam-systemd,nftables,wireguard-tools")
# A guest cannot resolve Debian's mirrors, so its only apt repository is a directory with Docker and its dependencies.
WITHOUT_DOCKER = GuestSystem(
    f"{DEBIAN_SERVER.packages},python3",
    after=DEBIAN_SERVER.after
    + r"""
mkdir -p srv/packages/partial
APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get -qy --download-only -o Dir::Cache::Archives="$PWD/srv/packages" \
  install docker.io docker-cli
rm -f etc/apt/sources.list.d/*
echo 'deb [trusted=yes] file:/srv/packages ./' > etc/apt/sources.list
cd srv/packages
for download in *.deb; do
  file=${download%%_*}.deb
  mv "$download" "$file"
  printf '%s\n' "$(dpkg-deb --field "$file")" "Filename: ./$file" "Size: $(stat -c %s "$file")" \
    "SHA256: $(sha256sum "$file" | cut -d ' ' -f 1)" ''
done > Packages
""",
    has_docker=False,
)


@dataclass(frozen=True)
class DiskImage:
    """A directory with a root file system, kernel and initrd. Virtual machines never write to it."""

    directory: Path

    @property
    def root(self) -> Path:
        return self.directory / "root.ext4"

    @property
    def kernel(self) -> Path:
        return self.directory / "vmlinuz"

    @property
    def initrd(self) -> Path:
        return self.directory / "initrd.img"


def ensure_debian_disk(system: GuestSystem) -> DiskImage:
    """Return the cached disk for a system, building it if necessary."""
    cache, mirror = ImageBuilder().cache, os.environ.get(DEBIAN_MIRROR_VARIABLE, "")
    key = compute_key(SUITE, SIZE, system.base_packages, system.packages, system.before, system.after, mirror)
    final = cache.get_directory("virtual-machine", key)
    install_programs()
    if not final.exists():
        with cache.write_atomically(final) as directory:
            directory.mkdir()
            _build_disk(system, DiskImage(directory), directory.parent / "root", mirror)
    return DiskImage(final)


def install_programs() -> None:
    """Install the missing Debian packages for building and running virtual machines."""
    missing = [package for program, package in REQUIRED_PROGRAMS.items() if not shutil.which(program)]
    if missing:
        run_checked(["apt-get", "update", "-q"], timeout=engine.INSTALL_TIMEOUT_SECONDS, advice=ADVICE)
        for package in missing:
            engine.apt_install(package, ADVICE)


def _build_disk(system: GuestSystem, disk: DiskImage, root: Path, mirror: str) -> None:
    packages = f"{system.base_packages},{system.packages}"
    args = ["mmdebstrap", "--variant=minbase", f"--include={packages}", *debian_base.SLIM_OPTIONS]
    for hook, script in (("essential", system.before), ("customize", system.after)):
        args.append(f'--{hook}-hook=set -e; cd "$1"; {script}')
    args += [SUITE, str(root)]
    run_checked([*args, mirror] if mirror else args, timeout=BUILD_TIMEOUT_SECONDS, advice=ADVICE)
    for pattern, destination in (("vmlinuz-*", disk.kernel), ("initrd.img-*", disk.initrd)):
        [file] = (root / "boot").glob(pattern)
        shutil.copy(file, destination)
    (root / "etc/hostname").unlink(missing_ok=True)  # it names the build machine
    stub = root / "etc/resolv.conf"
    stub.unlink(missing_ok=True)
    stub.symlink_to("/run/systemd/resolve/stub-resolv.conf")
    write_file_system(root, disk.root)


def write_file_system(directory: Path, disk: Path, size: str = SIZE) -> None:
    """Write a disk with an ext4 file system that contains the files of a directory.

    The inode tables count as initialized, so that the guest does not spend its first minutes on zeroing them.
    """
    args = ["mke2fs", "-q", "-t", "ext4", "-E", "lazy_itable_init=0", "-d", str(directory), str(disk), size]
    run_checked(args, timeout=BUILD_TIMEOUT_SECONDS, advice="Run `df -h` to check for a full disk")
