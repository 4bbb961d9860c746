"""Lets a thread connect to addresses that only a lab server can reach, such as its api-proxy and ClusterIPs."""

from __future__ import annotations

import ctypes
import os
from pathlib import Path

from fairlead_cli.lab.host import docker

_CLONE_NEWNET = 0x40000000


def get_process_directory(node: str) -> Path:
    """Return the /proc directory of a lab server's first process."""
    return Path("/proc", docker.run("inspect", "--format", "{{.State.Pid}}", node).strip())


def enter_server_network(node: str) -> None:
    """Move the calling thread, and the threads that it starts later, into a lab server's network namespace."""
    with (get_process_directory(node) / "ns/net").open() as namespace:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), _CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), namespace.name)
