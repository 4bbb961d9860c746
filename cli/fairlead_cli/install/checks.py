"""Finds unsuitable servers before anything changes. No I/O.

The controller's preflight checks are more thorough, but need an agent. A check with the same purpose has the same name.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from fairlead_cli.install.facts import Server
from fairlead_wire.errors import Problem, Refused
from fairlead_wire.images.platforms import SUPPORTED_PLATFORMS
from fairlead_wire.protocol.facts import parse_version
from fairlead_wire.reasons import Reason

MIB, GIB = 1024, 1024 * 1024  # in KiB
OLDEST_DOCKER = 23
CONTROL_PLANE_MEMORY_KIB, CONTROL_PLANE_CPUS = 1700 * MIB, 2
BUILD_MEMORY_KIB, BUILD_DISK_KIB = 3500 * MIB, 20 * GIB
NODE_DISK_KIB = 4 * GIB
CONTROLLER_PORTS, CONTROL_PLANE_PORTS, NODE_PORTS = {7070, 7071, 7072}, {2379, 2380, 6443}, {7443, 10250}
FLEET_PORT = 7071
SEED_PORT = 7073
CIDR_CHECK = "address-ranges"
DOWNLOAD_CHECK = "downloads"
SKIPPABLE = frozenset(
    {
        "memory",
        "processors",
        "disk-space",
        "ports",
        "machine-id",
        "address",
        "etcd-data",
        "firewall",
        "kernel",
        CIDR_CHECK,
        DOWNLOAD_CHECK,
    }
)
_HOSTNAME_PATTERN = re.compile(
    r"(?=.{1,49}$)(?!localhost($|\.))[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*"
)
ROLLBACK_FAILURE = "is stopped, because the rollback of its upgrade cannot restore the database"
ROLLBACK_ADVICE = (
    "If the disk is full, free space outside /var/lib/fairlead-controller. The rollback then completes automatically. "
    "If the backup is missing or damaged, run `fairlead fleet controller restore --from FILE` with another backup. "
    "Then check `fairlead fleet show`."
)
_RENAME = "Run `hostnamectl set-hostname NAME` on the server."


class Failure(NamedTuple):
    """A failed check of a server. The message includes the fix, unless that is the command's --bundle option."""

    server: Server
    check: str
    message: str
    is_build_failure: bool = False

    @property
    def problem(self) -> Problem:
        """The failure as a line of an error."""
        return Problem(f"{self.server.host.name} ({self.check})", self.message)


def require_no_failures(failures: Iterable[Failure], skipped: Collection[str] = ()) -> None:
    """Raise `Refused` with all failures that are not skipped."""
    if failed := [item for item in failures if item.check not in SKIPPABLE.intersection(skipped)]:
        options = " ".join(f"--skip-check {name}" for name in sorted(SKIPPABLE & {item.check for item in failed}))
        advice = "Fix the problems, and run the command again."
        if any(item.is_build_failure for item in failed):
            advice += " To avoid the build, create a bundle on another machine, and use --bundle."
        raise Refused(
            "The servers failed these checks. Nothing was changed.",
            f"{advice}{options and f' To accept a risk, add `{options}`.'}",
            [item.problem for item in failed],
            Reason.CHECKS_FAILED,
        )


def format_skip_options(error: Refused) -> str:
    """Return the options that skip the checks in an error of `require_no_failures`."""
    failed = (name for name in sorted(SKIPPABLE) if any(item.where.endswith(f"({name})") for item in error.problems))
    return " ".join(f"--skip-check {name}" for name in failed)


def check_system(server: Server, platforms: Collection[str]) -> Iterator[Failure]:
    """Check that a server can run containers from the images for `platforms`."""
    facts, fail = server.facts, partial(Failure, server)
    if facts.system != "Linux" or facts.platform not in SUPPORTED_PLATFORMS:
        yield fail("platform", f"{facts.system} on {facts.machine} is not supported. Use Linux on amd64 or arm64.")
        return
    if facts.platform not in platforms:
        yield fail(
            "platform", f"No images for {facts.platform}. Include it in `fairlead images bundle create --platform`."
        )
    if "flock" not in facts.programs:
        yield fail("programs", "`flock` is missing. Install util-linux.")
    if facts.needs_docker:
        if not facts.programs & {"apt-get", "dnf"}:
            yield fail("docker", "Docker is missing, and the server has neither apt nor dnf. Install Docker Engine.")
    elif not facts.docker_version:
        yield from check_docker_responds(server)
    elif facts.docker_root.startswith("/var/snap/"):
        yield fail("docker", "The Docker snap is not supported. Run `snap remove docker`.")
    elif parse_version(facts.docker_version) < (OLDEST_DOCKER,):
        yield fail("docker", f"Docker {facts.docker_version} is too old. Upgrade it to {OLDEST_DOCKER} or newer.")


def check_docker_responds(server: Server) -> Iterator[Failure]:
    """Check that the server's containers are known. Starting Docker could start the user's containers."""
    if not server.facts.needs_docker and not server.facts.docker_version:
        yield Failure(server, "docker", "Docker Engine does not respond. Run `systemctl start docker`.")


def check_controller(server: Server, image: str = "") -> Iterator[Failure]:
    """Check that a server has a standard controller that is not newer than `image`, or can get one."""
    facts, fail = server.facts, partial(Failure, server)
    if cause := facts.rollback_error.rstrip("."):
        yield fail("controller", f"The controller {ROLLBACK_FAILURE}: {cause}. {ROLLBACK_ADVICE}")
    elif facts.has_controller_updater:
        fix = "Run `docker start --attach fairlead-controller-updater` on the server, and wait until it exits."
        yield fail("controller", f"An earlier command is still replacing the controller. {fix}")
    elif facts.has_postgres or (facts.controller_state and not facts.has_standard_mount):
        yield fail("controller", "The controller uses PostgreSQL or another data directory. Use the manual steps.")
    elif not facts.controller_state and (used := facts.ports & CONTROLLER_PORTS):
        yield fail("controller", f"Another program uses the controller's port {min(used)}. Stop that program.")
    installed, new = (parse_version(name.rpartition(":")[2]) for name in (facts.controller_image, image))
    if image and installed > new:
        yield fail("version", f"{facts.controller_image} is newer than {image}. Use the newer CLI and its bundle.")


def check_existing_controller(server: Server) -> Iterator[Failure]:
    """Check that a controller, if there is one, runs with its fleet. A lost disk must never result in a new fleet."""
    facts = server.facts
    if failures := list(check_controller(server)):
        yield from failures
    elif facts.controller_state and not facts.fleet_id:
        fix = "Mount its disk, or run `fairlead fleet controller --host SURVIVOR restore` with another node."
        yield Failure(server, "database", f"The controller's database is missing or unreadable. {fix}")
    elif facts.controller_state not in ("", "running"):
        fix = "Check `docker logs fairlead-controller`, and run `docker start fairlead-controller`."
        if facts.controller_state == "created":
            fix += " If only fairlead-controller-next exists, first rename it with `docker rename`."
        yield Failure(server, "controller", f"The controller is not running ({facts.controller_state}). {fix}")


def check_web_port(server: Server, port: int) -> Iterator[Failure]:
    """Check that the controller has a web port or can get it. A systemd unit would discard the change."""
    facts, fail = server.facts, partial(Failure, server, "controller")
    if port == facts.web_port:
        return
    if facts.has_controller_unit:
        fix = f"Add --web-port {port} to OPTIONS in /etc/fairlead/controller.env, and restart the unit."
        yield fail(f"A systemd unit runs the controller. {fix}")
    elif port in facts.ports | CONTROLLER_PORTS | CONTROL_PLANE_PORTS | NODE_PORTS | {SEED_PORT}:
        yield fail(f"Port {port} is in use or reserved. Choose another --web-port.")


def check_container(server: Server) -> Iterator[Failure]:
    """Check that a controller's data has its container. Stopping the systemd unit removes the container."""
    if server.facts.has_database and not server.facts.controller_state:
        fix = "Start the controller, for example with `systemctl start fairlead-controller`."
        yield Failure(server, "controller", f"The server has a fleet's data, but no controller container. {fix}")


def check_build(server: Server, disk_kib: int = BUILD_DISK_KIB) -> Iterator[Failure]:
    """Check that a server can build the images."""
    facts, fail = server.facts, partial(Failure, server, is_build_failure=True)
    if "apt-get" not in facts.programs:
        yield fail("build", "Building the images requires Debian or Ubuntu.")
    if facts.memory_kib < BUILD_MEMORY_KIB:
        yield fail("memory", f"Building the images requires {BUILD_MEMORY_KIB // MIB} MiB of memory.")
    if facts.free_kib < disk_kib and not facts.has_build:
        yield fail("disk-space", f"Building the images requires {disk_kib // GIB} GiB free in /var/lib.")


def check_fleet(servers: Sequence[Server], fleet_id: str) -> Iterator[Failure]:
    """Check that no server belongs to another fleet. `fleet_id` is empty for a new fleet."""
    if not fleet_id and not any(server.facts.controller_state for server in servers):
        yield from _check_new_fleet(servers)
        return
    for server in servers:
        if others := {server.facts.node_fleet, server.facts.fleet_id} - {"", fleet_id}:
            fix = "Omit the server, or remove it from that fleet and run `fairlead fleet uninstall` for it."
            yield Failure(server, "fleet", f"The server belongs to another fleet ({min(others)}). {fix}")


def _check_new_fleet(servers: Sequence[Server]) -> Iterator[Failure]:
    """Check servers of which none has a controller. Nodes among them may be the survivors of a lost controller."""
    for server in servers:
        target = server.host.target
        if fleet_id := server.facts.node_fleet:
            takeover = (
                f"fairlead fleet controller --host {target} restore" if target else "fairlead fleet controller restore"
            )
            fix = f"Also list the controller's server. If that server is lost, run `{takeover}`."
            yield Failure(server, "fleet", f"The server is a node of an existing fleet ({fleet_id}). {fix}")
        elif server.facts.replaced_by and server is servers[0]:
            fix = "Move or delete /var/lib/fairlead-controller."
            yield Failure(server, "controller", f"The server has the data of a replaced controller. {fix}")


def check_reconnect(server: Server, endpoint: str) -> Iterator[Failure]:
    """Check that a server's agent can get a controller address. A drill's controller has a loopback address."""
    yield from check_docker_responds(server)
    if not server.facts.node_id:
        yield Failure(server, "fleet", "The server is not a node. Use `fairlead node add`.")
    elif endpoint.startswith(("localhost:", "127.", "[::1]:")):
        yield Failure(server, "fleet", f"Servers cannot reach a controller at {endpoint}. Select another context.")
    elif server.facts.has_agent_unit:
        yield Failure(server, "fleet", f"A systemd unit runs the agent. Set CONTROLLER={endpoint}, and restart it.")


def check_names(servers: Sequence[Server], node_ids: Mapping[str, str]) -> Iterator[Failure]:
    """Check the servers against the fleet's nodes, whose IDs are given by name."""
    for server in servers:
        facts = server.facts
        if facts.node_id and facts.node_id not in node_ids.values():
            fix = f"Run `fairlead fleet uninstall {server.host.target}` first."
            yield Failure(server, "fleet", f"The server has the identity of a node that is not in this fleet. {fix}")
        elif not facts.node_id and not facts.agent_state and facts.hostname in node_ids:
            fix = (
                f"If you reinstalled that node, run `fairlead node forget {facts.hostname}`. Otherwise, run "
                "`hostnamectl set-hostname NAME` on the server."
            )
            yield Failure(server, "host-name", f"The fleet already has a node named {facts.hostname}. {fix}")


def check_nodes(servers: Sequence[Server], control_planes: int) -> Iterator[Failure]:
    """Check that servers can become nodes. The first `control_planes` servers also run the control plane."""
    owners: dict[tuple[str, str], Server] = {}
    for position, server in enumerate(servers):
        facts = server.facts
        for check, noun, value, fix in (
            ("host-name", "hostname", facts.hostname, _RENAME),
            ("machine-id", "machine ID", facts.machine_id, "Delete /etc/machine-id, and reboot the server."),
        ):
            if value and (owner := owners.setdefault((check, value), server)) is not server:
                yield Failure(server, check, f"{owner.host.name} has the same {noun}, {value}. {fix}")
        if not facts.node_id:
            yield from _check_new_node(server, position < control_planes)


def _check_new_node(server: Server, is_control_plane: bool) -> Iterator[Failure]:
    facts, fail = server.facts, partial(Failure, server)
    if not _HOSTNAME_PATTERN.fullmatch(facts.hostname):
        rule = "at most 49 letters, digits, hyphens and dots, and not localhost"
        yield fail("host-name", f"The hostname {facts.hostname!r} is not a valid node name ({rule}). {_RENAME}")
    if facts.docker_free_kib < NODE_DISK_KIB:
        yield fail("disk-space", f"Docker's disk has less than {NODE_DISK_KIB // GIB} GiB free.")
    if used := facts.ports & (NODE_PORTS | CONTROL_PLANE_PORTS if is_control_plane else NODE_PORTS):
        yield fail("ports", f"Port {max(used)} is in use. Check whether the server runs another Kubernetes.")
    if is_control_plane and facts.memory_kib < CONTROL_PLANE_MEMORY_KIB:
        yield fail("memory", f"A control plane node requires {CONTROL_PLANE_MEMORY_KIB // MIB} MiB of memory.")
    if is_control_plane and facts.cpus < CONTROL_PLANE_CPUS:
        yield fail("processors", f"A control plane node requires {CONTROL_PLANE_CPUS} CPUs.")
    if is_control_plane and facts.has_etcd_data:
        yield fail("etcd-data", "/var/lib/etcd/data contains an earlier cluster's data. Move or delete the directory.")


def check_address(servers: Sequence[Server], address: str) -> Iterator[Failure]:
    """Check the address of a new controller on the first server. Docker sends no certificate to a loopback registry."""
    fix = "Set --address to a hostname or IPv4 address at which all servers reach this server."
    if (
        not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9.-]*", address)
        or address in ("localhost", "0.0.0.0")  # noqa: S104
        or address.startswith("127.")
    ):
        yield Failure(servers[0], "controller", f"The controller cannot use the address {address!r}. {fix}")
    elif any(server.address == address for server in servers[1:]):
        yield Failure(servers[0], "address", f"Another server also has the address {address}. {fix}")
