"""Saves and restores the sysctls that the kubelet and kube-proxy change, and restores the agent's cgroup settings."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

KUBELET_SYSCTLS = (
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
)
KUBE_PROXY_SYSCTLS = (
    "net/netfilter/nf_conntrack_max",
    "net/netfilter/nf_conntrack_tcp_timeout_established",
    "net/netfilter/nf_conntrack_tcp_timeout_close_wait",
)


def read_settings(proc_sys: Path) -> dict[str, str]:
    """Return the values of the tracked sysctls by name, omitting those that this kernel does not have."""
    values = {}
    for name in (*KUBELET_SYSCTLS, *KUBE_PROXY_SYSCTLS):
        with suppress(OSError):
            values[name] = (proc_sys / name).read_text(encoding="ascii").strip()
    return values


def restore_settings(original: Mapping[str, str], proc_sys: Path) -> None:
    """Restore the sysctls that differ from `original`.

    Write errors are ignored. In a nested container some sysctls are read-only, so they cannot have been changed.
    """
    current = read_settings(proc_sys)
    for name, value in original.items():
        if current.get(name, value) != value:
            with suppress(OSError):
                (proc_sys / name).write_text(value, encoding="ascii")


def restore_cgroup_settings(original: Mapping[str, str], host_root: str) -> None:
    """Restore the entries of `original` that are cgroup files. The cgroup may no longer exist."""
    for path, value in original.items():
        if path.startswith("/sys/fs/cgroup/"):
            with suppress(OSError):
                Path(host_root + path).write_text(value, encoding="ascii")
