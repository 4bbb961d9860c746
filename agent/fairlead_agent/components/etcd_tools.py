"""Runs etcdctl and etcdutl inside this node's etcd container."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

from fairlead_agent.config import ETCD_CA, ETCD_CERTIFICATE, ETCD_ENDPOINT
from fairlead_agent.effects import HostFailure
from fairlead_agent.runtime.port import Container, ContainerStatus, Runtime
from fairlead_agent.timeouts import is_overloaded, scale_timeout
from fairlead_wire.protocol.task import get_container_name

ETCD = "etcd"
_BIN_DIRECTORY = "/usr/local/bin"
_DIAL_TIMEOUT_SECONDS = 2.0
"""etcdctl's default."""
_CONNECTION_FLAGS = (
    f"--endpoints={ETCD_ENDPOINT}",
    f"--cacert={ETCD_CA}",
    f"--cert={ETCD_CERTIFICATE}",
    f"--key={ETCD_CERTIFICATE.removesuffix('.crt')}.key",
)


async def find_etcd(runtime: Runtime) -> Container | None:
    """Return this node's running etcd container, or None. Raises `RuntimeFailure`."""
    candidates = (container for container in await runtime.containers() if container.name == get_container_name(ETCD))
    return next((container for container in candidates if container.status is ContainerStatus.RUNNING), None)


async def run_etcdctl(
    runtime: Runtime, etcd: Container, arguments: tuple[str, ...], timeout_seconds: float, error_prefix: str
) -> str:
    """Run etcdctl against the local member and return its output.

    Raises `HostFailure` with a message that starts with `error_prefix`, or `RuntimeFailure`.
    """
    if is_overloaded():
        arguments = (f"--dial-timeout={scale_timeout(_DIAL_TIMEOUT_SECONDS):g}s", *arguments)
    code, output = await runtime.run_inside(
        etcd.id, (f"{_BIN_DIRECTORY}/etcdctl", *_CONNECTION_FLAGS, *arguments), timeout_seconds
    )
    if code != 0:
        raise HostFailure(f"{error_prefix}: {get_last_line(output) or f'exit code {code}'}")
    return output


async def run_etcdutl(
    runtime: Runtime, etcd: Container, arguments: tuple[str, ...], timeout_seconds: float
) -> tuple[int, str]:
    """Run etcdutl, which works on files, and return its exit code and output. Raises `RuntimeFailure`."""
    return await runtime.run_inside(etcd.id, (f"{_BIN_DIRECTORY}/etcdutl", *arguments), timeout_seconds)


def parse_snapshot_status(output: str) -> dict[str, Any] | None:
    """Return the JSON line in the output of `etcdutl snapshot status`, which may be surrounded by log lines."""
    for line in reversed(output.splitlines()):
        with suppress(ValueError):
            status = json.loads(line)
            if isinstance(status, dict) and {"hash", "revision", "totalKey"} <= status.keys():
                return status
    return None


def get_last_line(output: str) -> str:
    """Return the last non-empty line of the output, truncated to fit in a message."""
    lines = [line.strip() for line in output.splitlines() if line.strip()]
    return lines[-1][:500] if lines else ""
