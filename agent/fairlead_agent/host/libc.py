"""Detects the host's C library, which a dynamically linked kubelet loads from the host's file system."""

from __future__ import annotations

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_wire.protocol.facts import GLIBC, MUSL, NO_LIBC

_GLIBC_LOADERS = {"x86_64": "/lib64/ld-linux-x86-64.so.2", "aarch64": "/lib/ld-linux-aarch64.so.1"}
"""The dynamic loader that programs linked against glibc name, by `uname -m`."""
_GLIBC_SYMBOL_VERSION = b"GLIBC_PRIVATE"
"""Distinguishes glibc's loader from the substitutes that Alpine's gcompat and NixOS install at the same path."""


def detect_libc(paths: HostPaths, machine: str) -> str:
    """Return the value of `Facts.libc` for a host whose `uname -m` is `machine`."""
    if machine not in _GLIBC_LOADERS:
        return ""
    try:
        loader = paths.resolve(_GLIBC_LOADERS[machine])
        if loader.is_file() and _GLIBC_SYMBOL_VERSION in loader.read_bytes():
            return GLIBC
        if paths.resolve(f"/lib/ld-musl-{machine}.so.1").is_file():
            return MUSL
        # Without /etc, the host's file system is not mounted in the agent's container.
        return NO_LIBC if paths.resolve("/etc").is_dir() else ""
    except (OSError, HostFailure):
        return ""
