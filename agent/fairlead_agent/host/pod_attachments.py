"""Reads the CNI results that the pod runtime caches. Each describes how one pod is attached to the node."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_interface
from pathlib import Path
from typing import Any

from fairlead_agent.host.paths import HostPaths
from fairlead_wire.protocol.pod_runtimes import CNI_RESULTS

Address = IPv4Address | IPv6Address
_POD_INTERFACE = re.compile("veth[0-9a-f]{1,11}")


@dataclass(frozen=True)
class Attachment:
    """A pod's connection to its node. `interface` is the host's end of the veth pair, which has the `gateways`.

    `port_mappings` and `result` are the inputs of the portmap plugin. The keys of a port mapping are in lower case.
    """

    interface: str
    addresses: tuple[Address, ...] = ()
    gateways: tuple[Address, ...] = ()
    namespace: str = ""
    network: str = ""
    sandbox: str = ""
    port_mappings: tuple[Mapping[str, Any], ...] = ()
    result: Mapping[str, Any] = field(default_factory=dict)


def parse_cni_result(content: bytes) -> Attachment | None:
    """Parse a cached CNI result. Return None if it is incomplete or has no veth pair."""
    try:
        cached = json.loads(content)
        result = cached["result"]
        interface = result["interfaces"][0]["name"]
        if not _POD_INTERFACE.fullmatch(interface):
            return None
        leases = result.get("ips") or ()
        mappings = (cached.get("capabilityArgs") or {}).get("portMappings") or ()
        return Attachment(
            interface,
            addresses=tuple(ip_interface(lease["address"]).ip for lease in leases),
            gateways=tuple(ip_address(lease["gateway"]) for lease in leases if "gateway" in lease),
            namespace=dict(cached["cniArgs"])["K8S_POD_NAMESPACE"],
            network=cached.get("networkName", ""),
            sandbox=cached.get("containerId", ""),
            # The runtimes capitalize the keys differently, and portmap accepts any letter case.
            port_mappings=tuple({key.lower(): value for key, value in item.items()} for item in mappings),
            result=result,
        )
    except (ValueError, LookupError, TypeError, AttributeError):
        return None


class AttachmentReader:
    """Lists the cached CNI results of both runtimes, and parses each file once."""

    def __init__(self, paths: HostPaths) -> None:
        self._paths = paths
        self._attachments: dict[Path, Attachment] = {}

    def list_attachments(self) -> list[Attachment]:
        """Return the attachments. After a reboot, they include pods whose interface no longer exists."""
        attachments: dict[Path, Attachment] = {}
        for directory in CNI_RESULTS.values():
            for path in self._paths.resolve(directory).glob("*-eth0"):
                with suppress(OSError):
                    if attachment := self._attachments.get(path) or parse_cni_result(path.read_bytes()):
                        attachments[path] = attachment
        self._attachments = attachments
        return list(attachments.values())
