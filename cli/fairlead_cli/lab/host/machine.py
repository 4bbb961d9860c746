"""Detects the properties of this machine that determine how Docker must be started."""

from __future__ import annotations

import os
import platform
import shutil
from contextlib import suppress
from pathlib import Path

from fairlead_cli.bringup.processes import StepError

CAP_SYS_RESOURCE = 24  # the bit's number, from linux/capability.h
INOTIFY_LIMIT_FILE = Path("/proc/sys/fs/inotify/max_user_instances")
MIN_INOTIFY_INSTANCES = 8192
INOTIFY_INSTANCES_PER_SERVER = 24  # twice what a server without user pods needs


def require_linux() -> None:
    """Raise StepError on any other operating system, before a step fails for a reason that is harder to understand."""
    if platform.system() != "Linux":
        system = {"Darwin": "macOS"}.get(platform.system(), platform.system())
        raise StepError(
            f"the lab requires Linux, and this machine runs {system}", "Run the lab in a Linux virtual machine"
        )


def has_capability(status: str, number: int) -> bool:
    """Return whether the text of /proc/self/status lists a capability in the bounding set.

    The bounding set is the limit for every process on the machine, including dockerd. The effective set is empty for
    users other than root.
    """
    for line in status.splitlines():
        if line.startswith("CapBnd:"):
            return bool(int(line.split()[1], 16) >> number & 1)
    return True


def needs_runtime_wrapper() -> bool:
    """Return whether CAP_SYS_RESOURCE is missing, in which case plain runc cannot start privileged containers."""
    return not has_capability(Path("/proc/self/status").read_text(encoding="utf-8"), CAP_SYS_RESOURCE)


def has_systemd() -> bool:
    """Return whether systemd is the service manager, using the same test as sd_booted(3)."""
    return Path("/run/systemd/system").is_dir()


def has_cgroup_v2() -> bool:
    """Return whether this machine uses only the unified cgroup hierarchy."""
    return Path("/sys/fs/cgroup/cgroup.controllers").exists()


def has_apparmor() -> bool:
    """Return whether the kernel enforces AppArmor profiles."""
    return Path("/sys/kernel/security/apparmor").is_dir()


def is_ufw_enabled() -> bool:
    """Return whether the ufw firewall is enabled. Unlike `ufw status`, this does not require root."""
    with suppress(OSError):
        return b"ENABLED=yes" in Path("/etc/ufw/ufw.conf").read_bytes().splitlines()
    return False


def is_root() -> bool:
    """Return whether this process runs as root, and so may install packages and start daemons."""
    return os.geteuid() == 0


def find_program(name: str) -> str | None:
    """Return the path of a program, also in the sbin directories, which are not in every user's PATH."""
    return shutil.which(name) or shutil.which(name, path="/usr/local/sbin:/usr/sbin:/sbin")


def has_apt() -> bool:
    """Return whether `apt-get` is available, as on Debian and its derivatives."""
    return shutil.which("apt-get") is not None


def raise_inotify_limit() -> None:
    """Raise the limit on inotify instances so that it is enough for all servers.

    The kernel counts them per user, and all servers share this machine's root. Ten servers exhaust the default of 128,
    and kube-proxy then exits with "too many open files". A higher limit costs nothing.
    """
    with suppress(OSError, ValueError):  # not root, or a different kernel: small labs still work
        if int(INOTIFY_LIMIT_FILE.read_text(encoding="ascii")) < MIN_INOTIFY_INSTANCES:
            INOTIFY_LIMIT_FILE.write_text(f"{MIN_INOTIFY_INSTANCES}\n", encoding="ascii")


def has_enough_inotify_instances(servers: int) -> bool:
    """Return whether the limit on inotify instances is enough for this number of servers, or cannot be read."""
    try:
        return int(INOTIFY_LIMIT_FILE.read_text(encoding="ascii")) >= servers * INOTIFY_INSTANCES_PER_SERVER
    except (OSError, ValueError):
        return True
