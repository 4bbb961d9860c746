"""The controller's validated command-line settings and their defaults."""

from __future__ import annotations

import os
import re
import shutil
import socket
import time
from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import IPv6Address, ip_address
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.util.config_paths import find_config_file, list_config_directories
from fairlead_wire.util.hosts import is_host_name

if TYPE_CHECKING:
    from fairlead_controller.wiring.ports import Clock

ENROLL_PORT = 7070
FLEET_PORT = 7071
REGISTRY_PORT = 7072
REGISTRY_PROGRAM = "registry"
DEFAULT_DATA_DIR = Path("/var/lib/fairlead-controller")
LogFormat = Literal["console", "json"]
_CONTROLLER_NAME_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")


@dataclass(frozen=True)
class WebConfig:
    """Settings of the dashboard's HTTPS port.

    A `port` of 0 disables the listener. Without a `certificate`, the controller issues one for `host`.
    """

    port: int = 0
    host: str = ""
    certificate: Path | None = None
    key: Path | None = None

    def __post_init__(self) -> None:
        if not self.port and (self.host or self.certificate or self.key):
            raise Invalid("--web-host, --web-certificate and --web-key require --web-port.", "Add --web-port 7074.")
        if self.key and not self.certificate:
            raise Invalid("--web-key requires --web-certificate.", "Add --web-certificate FILE.")


@dataclass(frozen=True)
class ServeConfig:
    """Settings of the `serve` command.

    A port of 0 means the port that `init` stored. `registry` is the path of the registry program, or None to run no
    registry. A `health_port` of 0 disables that port. `name` and `advertise_address` are empty unless specified.
    """

    data_dir: Path
    listen: str = "0.0.0.0"  # noqa: S104  # agents connect from anywhere, over TLS
    enroll_port: int = 0
    fleet_port: int = 0
    registry: Path | None = None
    registry_port: int = REGISTRY_PORT
    web: WebConfig = WebConfig()
    database_url_file: Path | None = None
    shared_dir: Path | None = None
    name: str = ""
    advertise_address: str = ""
    health_port: int = 0

    def __post_init__(self) -> None:
        if self.name and not _CONTROLLER_NAME_PATTERN.fullmatch(self.name):
            raise Invalid(
                f"{self.name!r} is not a valid controller name.",
                "Set --name to at most 64 letters, digits, dots, hyphens and underscores, such as controller-1.",
            )
        if self.advertise_address:
            _check_advertise_address(self.advertise_address)
        if self.health_port:
            check_port(self.health_port)

    @property
    def controller_name(self) -> str:
        """The name under which `fairlead fleet show` lists this controller."""
        return self.name or socket.gethostname()

    @property
    def advertised_host(self) -> str:
        """The advertised hostname or IP address in canonical form and without brackets, or an empty string."""
        if not self.advertise_address:
            return ""
        return parse_endpoint_host(format_endpoint(self.advertise_address, FLEET_PORT))


def _check_advertise_address(host: str) -> None:
    """Raise `Invalid` unless other machines can connect to the host."""
    if parse_endpoint_host(format_endpoint(host, FLEET_PORT)) in ("0.0.0.0", "::"):  # noqa: S104
        raise Invalid(
            f"Cannot advertise {host}, because nodes cannot connect to a wildcard address.",
            "Set --advertise-address to the hostname or IP address at which nodes and users reach this controller.",
        )


def find_registry_program(program: str) -> Path | None:
    """Return the path of the registry program, or None if none is specified and none is on the PATH.

    Raises `Missing` if the specified program does not exist.
    """
    path = shutil.which(program or REGISTRY_PROGRAM)
    if program and path is None:
        raise Missing(
            f"Registry program {program} not found.",
            "Set --registry to the CNCF Distribution binary (/bin/registry in the registry image), or omit the option.",
        )
    return Path(path).resolve() if path else None


def create_system_clock() -> Clock:
    """Return a `Clock` that uses the system time and the system's random source."""
    from fairlead_controller.wiring.ports import Clock  # imports all of `model`, which `--help` does not need

    return Clock(time.time, os.urandom)


def format_endpoint(host: str, port: int) -> str:
    """Return "host:port", with an IPv6 address in brackets.

    Raises `Invalid` if the host is neither a hostname nor an IP address, or if the port is out of range.
    """
    check_port(port)
    unbracketed = host.removeprefix("[").removesuffix("]")
    try:
        address = ip_address(unbracketed)
    except ValueError:
        if not is_host_name(host):
            raise Invalid(
                f"{host!r} is not a valid hostname or IP address.",
                "Specify the hostname or IP address at which nodes and users reach this controller, without a port.",
            ) from None
        return f"{host}:{port}"
    return f"[{address}]:{port}" if isinstance(address, IPv6Address) else f"{address}:{port}"


def parse_endpoint_host(endpoint: str) -> str:
    """Return the host of "host:port", without the brackets of an IPv6 address."""
    return endpoint.rpartition(":")[0].removeprefix("[").removesuffix("]")


def check_port(port: int) -> None:
    """Raise `Invalid` unless the port is between 1 and 65535."""
    if not 1 <= port <= 65535:
        raise Invalid(f"{port} is not a valid port.", "Use a number from 1 to 65535.")


def get_default_context_path(name: str, environment: Mapping[str, str] = os.environ) -> Path:
    """Return the path at which the `fairlead` CLI on this machine looks for the named context."""
    file_name = f"{name.replace(':', '-').strip('[]')}.json"
    return find_config_file(f"contexts/{file_name}", list_config_directories(environment))
