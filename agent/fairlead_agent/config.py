"""The agent's settings. They contain no secrets, because the join token is read from a file."""

from __future__ import annotations

from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

from fairlead_wire.errors import Invalid
from fairlead_wire.util.hosts import is_host, split_address

# The credentials with which the agent on a control plane node applies objects. See fairlead_controller.plan.paths.
APISERVER_CLIENT_CERTIFICATE = "/etc/kubernetes/pki/agent/client.crt"
APISERVER_CA = "/etc/kubernetes/pki/authorities/ca.crt"
API_PROXY_PORT = 7443
FLANNEL_CLIENT_CERTIFICATE = "/etc/kubernetes/pki/flannel/client.crt"
KUBELET_CLIENT_CERTIFICATE = "/etc/kubernetes/pki/kubelet/client.crt"
# The paths and endpoint that etcd's tools use inside its container.
ETCD_DIRECTORY = "/var/lib/etcd"
ETCD_DATA_DIRECTORY = f"{ETCD_DIRECTORY}/data"
ETCD_DATABASE = f"{ETCD_DATA_DIRECTORY}/member/snap/db"
ETCD_ENDPOINT = "https://127.0.0.1:2379"
ETCD_CERTIFICATE = "/etc/kubernetes/pki/etcd/healthcheck-client.crt"
ETCD_CA = "/etc/kubernetes/pki/authorities/etcd-ca.crt"


@dataclass(frozen=True)
class AgentSettings:
    """The agent's command-line settings.

    - `controller`: HOST:PORT of the controller's enrollment listener, or several separated by commas.
    - `state`: the agent's state directory.
    - `host_root`: where the host's `/` is mounted, or "" if the agent runs directly on the host.
    - `docker`: the URL of the Docker Engine's socket.
    - `address`: the IP address that other nodes connect to, or "" for the source address toward the controller.
    """

    controller: str
    state: Path = Path("/var/lib/fairlead")
    host_root: str = "/host"
    docker: str = "unix:///var/run/docker.sock"
    address: str = ""

    @property
    def controller_host(self) -> str:
        """The hostname or IP address in the first controller address, without port and brackets."""
        return self.controller.partition(",")[0].rpartition(":")[0].strip("[]")


def parse_settings(controller: str, state: Path, host_root: str, docker: str, address: str = "") -> AgentSettings:
    """Validate the command-line values and return them as settings. Raises `Invalid` for a malformed address."""
    for entry in controller.split(","):
        host, port = split_address(entry)
        if not host or not 0 < port < 65536:
            raise Invalid(f"Invalid controller address {entry!r}.", "Use HOST:PORT, for example fleet:7070.")
    if address and not is_host(address):
        raise Invalid(f"Invalid node address {address!r}.", "Use this server's IPv4 address, for example 192.0.2.11.")
    return AgentSettings(controller, state, host_root.rstrip("/"), docker, address)


def get_agent_version() -> str:
    """Return the version of the installed Fairlead package, or "unknown"."""
    try:
        return version("fairlead")
    except PackageNotFoundError:
        return "unknown"
