"""Creates and starts the lab's servers: privileged containers that each run their own Docker Engine."""

from __future__ import annotations

import json
import tarfile
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from io import BytesIO
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS, wait_until
from fairlead_cli.lab import ipv6, network
from fairlead_cli.lab.host import docker, machine
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.network import LabAddresses
from fairlead_cli.system import shipped_files

# the image's entrypoint passes this runtime to dockerd if it exists
RUNTIME_PATH = "/usr/local/bin/fairlead-lab-runtime"
SETTINGS_PATH = "/etc/docker/daemon.json"
RESOLVERS_PATH = "/usr/local/etc/resolv.conf"  # the server copies this to its resolv.conf at each boot
HOST_RESOLVER_FILES = (
    Path("/etc/resolv.conf"),
    # The upstream servers of a local stub resolver.
    Path("/run/systemd/resolve/resolv.conf"),
    Path("/run/NetworkManager/no-stub-resolv.conf"),
)
VERSION_COMMAND = "docker version --format '{{.Server.Version}}'"
AWAIT_SOCKET_COMMAND = "for _ in $(seq 100); do [ -S /var/run/docker.sock ] && break; sleep 0.05; done"
"""Waits up to 5 seconds on the server, because each `docker exec` takes CPU time from the starting Engine."""


@dataclass(frozen=True)
class BootSettings:
    """The additional options of `docker create` and keys of daemon.json that a server's init system requires."""

    container_options: tuple[str, ...] = ()
    daemon_config: Mapping[str, Any] = field(default_factory=dict)


WITHOUT_INIT_SYSTEM = BootSettings()


def build_daemon_config(registry: IPv4Address) -> dict[str, Any]:
    """Build a server's daemon.json, which sets only a Docker Hub mirror and `live-restore` to keep pods running."""
    return {"registry-mirrors": [f"http://{registry}:5000"], "live-restore": True}


def parse_nameservers(text: str) -> list[str]:
    """Return the IPv4 nameservers of a resolv.conf, without loopback addresses, which a container cannot reach."""
    lines = [line.split() for line in text.splitlines()]
    nameservers = [fields[1] for fields in lines if len(fields) > 1 and fields[0] == "nameserver"]
    return [address for address in nameservers if not address.startswith("127.") and ":" not in address]


def find_nameservers() -> list[str]:
    """Return the DNS servers of this machine that a container can reach."""
    for path in HOST_RESOLVER_FILES:
        with suppress(OSError):
            if nameservers := parse_nameservers(path.read_text(encoding="utf-8", errors="replace")):
                return nameservers
    return []


def write_server_files(lab: Lab, node: str, registry: IPv4Address, boot: BootSettings = WITHOUT_INIT_SYSTEM) -> Path:
    """Write a tar archive of the files that a server needs before its first start, and return its path.

    `docker cp` of a directory would apply this user's ID and umask to the server's /etc and /usr.
    """
    files = {
        SETTINGS_PATH: (json.dumps({**build_daemon_config(registry), **boot.daemon_config}, indent=2) + "\n").encode(),
        RESOLVERS_PATH: "".join(f"nameserver {address}\n" for address in find_nameservers()).encode(),
    }
    if machine.needs_runtime_wrapper():
        files[RUNTIME_PATH] = shipped_files.RUNTIME.read_bytes()
    archive = lab.directory / "servers" / f"{node}.tar"
    archive.parent.mkdir(parents=True, exist_ok=True)
    with tarfile.open(archive, "w") as tar:
        for path, content in files.items():
            member = tarfile.TarInfo(path.lstrip("/"))
            member.size = len(content)
            member.mode = 0o755 if path == RUNTIME_PATH else 0o644
            tar.addfile(member, BytesIO(content))
    return archive


def get_temporary_name(node: str) -> str:
    """Return the name of a server's container during setup, so that an interruption leaves no incomplete server."""
    return f"{node}-unfinished"


def list_container_options(lab: Lab, name: str) -> list[str]:
    """Return the options of `docker create` that every container of the server image requires."""
    options = ["--pull=never", "--privileged", "--name", name, "--label", lab.label]
    if machine.has_cgroup_v2():  # the server rearranges its root cgroup, which must not be this machine's
        options.append("--cgroupns=private")
    return [*options, "--tmpfs", "/run", "--tmpfs", "/tmp:exec"]  # noqa: S108


def build_create_arguments(
    lab: Lab, node: str, address: IPv4Address, image: str, boot: BootSettings = WITHOUT_INIT_SYSTEM
) -> list[str]:
    """Build the arguments of the `docker create` command for a server."""
    arguments = ["create", *list_container_options(lab, get_temporary_name(node)), "--hostname", node]
    arguments += ["--network", lab.network, "--ip", str(address), *boot.container_options]
    for volume, path in lab.get_volumes(node).items():
        arguments += ["--mount", f"type=volume,source={volume},target={path},volume-label={lab.label}"]
    if Path("/lib/modules").is_dir():
        arguments += ["--volume", "/lib/modules:/lib/modules:ro"]
    if lab.dual_stack_marker.exists():
        return [*arguments, "--entrypoint", "sh", image, "-ec", ipv6.render_boot_script(address)]
    return [*arguments, image]


def create_server(
    lab: Lab,
    node: str,
    addresses: LabAddresses,
    image: str,
    populate_volumes: Callable[[str], object],
    boot: BootSettings,
) -> None:
    """Create a server's volumes, container and files without starting it. `populate_volumes` adds the images."""
    docker.try_run("container", "rm", "--force", get_temporary_name(node))
    address = addresses.get_server_address(lab.nodes.index(node))
    docker.run(*build_create_arguments(lab, node, address, image, boot))
    populate_volumes(node)
    if second := network.find_second_addresses(lab):
        connect_arguments = [
            "--ip",
            str(second.get_server_address(lab.nodes.index(node))),
            lab.second_network,
            get_temporary_name(node),
        ]
        docker.run("network", "connect", *connect_arguments)
    docker.extract_archive(get_temporary_name(node), write_server_files(lab, node, addresses.registry, boot))
    docker.run("rename", get_temporary_name(node), node)


def get_engine_version(node: str) -> str | None:
    """Return the version of a server's Docker Engine, or None if it does not respond."""
    result = docker.run_on_node(node, VERSION_COMMAND, timeout=15)
    return result.output.strip() if result.ok and result.output.strip() else None


def start_server(node: str) -> str:
    """Start a server, wait for its Docker Engine, and return the Engine's version."""
    docker.run("start", node, advice=f"Run `docker logs {node}` for details")
    return wait_until(
        lambda: poll_engine_version(node),
        description=f"Docker Engine on {node} responds",
        timeout=STALL_TIMEOUT_SECONDS,
        advice=lambda: f"Last lines of the server's log:\n{docker.read_logs(node)}",
    )


def poll_engine_version(node: str) -> str | None:
    """Return the version of a server's Docker Engine, or None while it is starting.

    Raises StepError if the server has exited, because waiting longer is pointless.
    """
    result = docker.run_on_node(node, f"{AWAIT_SOCKET_COMMAND}; {VERSION_COMMAND}")
    if result.ok:
        return result.output.strip()
    if not docker.is_running(node):
        raise StepError(
            f"server {node} exited during startup", f"Last lines of the server's log:\n{docker.read_logs(node)}"
        )
    return None


def is_up(node: str) -> bool:
    """Return whether a server is running and its Docker Engine responds."""
    return docker.is_running(node) and get_engine_version(node) is not None


def ensure_server(
    lab: Lab,
    node: str,
    addresses: LabAddresses,
    image: str,
    populate_volumes: Callable[[str], object],
    boot: BootSettings = WITHOUT_INIT_SYSTEM,
) -> str:
    """Create and start a server as needed, and return the version of its Docker Engine."""
    if docker.inspect("container", node) is None:
        create_server(lab, node, addresses, image, populate_volumes, boot)
    return start_server(node)
