"""Runs the portmap CNI plugin as the pod runtime does, so that both use the same iptables backend."""

from __future__ import annotations

import json
from collections.abc import Sequence

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.commands import run_command
from fairlead_agent.pod_network.repair.faults import MapHostPorts
from fairlead_agent.runtime.user_port import EngineRequest, UserEngine
from fairlead_wire.protocol.cni import CNI_PLUGINS, CNI_VERSION, IMAGE_PLUGINS, NETWORK_NAME
from fairlead_wire.protocol.pod_runtimes import CONTAINERD, CONTAINERD_HOME
from fairlead_wire.protocol.task import get_container_name

_SEARCH_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/bin"
_ANY_PORT = ({"hostPort": 1, "containerPort": 1, "protocol": "tcp"},)
"""portmap deletes all rules of a sandbox, but only if the request lists a port."""


async def find_portmap(docker: UserEngine, runtime: str) -> Sequence[str]:
    """Return the command that starts the plugin in the runtime's mount namespace. Raises `RuntimeFailure`."""
    if runtime == CONTAINERD:
        return ("nsenter", "--target=1", "--mount", "--", f"{CONTAINERD_HOME}/cni/portmap")
    container = await docker.send(EngineRequest("GET", f"/containers/{get_container_name(runtime)}/json"))
    return ("nsenter", f"--target={container['State']['Pid']}", "--mount", "--", f"{IMAGE_PLUGINS}/portmap")


async def map_host_ports(portmap: Sequence[str], request: MapHostPorts) -> None:
    """Write or delete the rules of a sandbox's host ports. Raises `HostFailure`."""
    pod = request.pod
    configuration: dict[str, object] = {
        "cniVersion": CNI_VERSION,
        "name": NETWORK_NAME,
        "type": "portmap",
        "runtimeConfig": {"portMappings": pod.port_mappings if pod else _ANY_PORT},
    }
    if pod:
        configuration["prevResult"] = pod.result
    environment = (
        f"PATH={_SEARCH_PATH}",
        f"CNI_COMMAND={'ADD' if pod else 'DEL'}",
        f"CNI_CONTAINERID={request.sandbox}",
        f"CNI_PATH={CNI_PLUGINS}",
        "CNI_IFNAME=eth0",
        # The protocol requires a network namespace, but portmap never enters it.
        "CNI_NETNS=/proc/self/ns/net",
        "CNI_NETNS_OVERRIDE=1",
    )
    result = await run_command(("env", *environment, *portmap), json.dumps(configuration))
    if result.code != 0:
        raise HostFailure(f"portmap failed: {' '.join((result.out or result.err).split())}")
