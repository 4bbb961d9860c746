"""The CNI configuration, and what the CNI plugins leave on a host. The pod runtime runs the plugins."""

from __future__ import annotations

import json
from dataclasses import replace
from functools import cache

from fairlead_controller.plan import addresses, paths
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.task import Footprint

CNI_CONFIG_DIRECTORY = "/etc/cni/net.d"
CNI_PLUGINS = "/opt/cni/bin"
"""The host's plugins, which are searched after those in the image."""
CONFLIST = f"{CNI_CONFIG_DIRECTORY}/10-fairlead.conflist"
LEASES = "/run/cni-ipam"
"""On a tmpfs, so IP address leases do not survive a reboot."""
POD_CIDR_PLACEHOLDER, LAST_POD_PLACEHOLDER = "POD_RANGE", "LAST_POD"
"""Placeholders for a node's pod CIDR and last pod address in the template that all nodes share."""
VXLAN_HEADER = 50
DEFAULT_MTU = 1500
"""Used if the agent does not report the MTU of its network interface."""


def build_conflist(node: NodeContext) -> FileSpec:
    """Build a node's CNI configuration file, which both runtimes reread when it changes."""
    return FileSpec.from_content(CONFLIST, _render_cni_config(node))


def add_cni_footprint(footprint: Footprint) -> Footprint:
    """Add the state and the firewall rules of the CNI plugins to a runtime's footprint."""
    directories = (*footprint.directories, paths.CNI_STATE, LEASES)
    return replace(
        footprint, directories=directories, chains=("CNI-",), nft_tables=("ip cni_hostport", "ip6 cni_hostport")
    )


def _render_cni_config(node: NodeContext) -> str:
    pods, mtu = node.pod_cidr, (node.facts.mtu or DEFAULT_MTU) - VXLAN_HEADER
    if not node.facts.asks_questions:
        return _render_cni_template(mtu, subnet=POD_CIDR_PLACEHOLDER).replace(POD_CIDR_PLACEHOLDER, str(pods))
    # The last usable address is reserved for the agent's connectivity checks.
    template = _render_cni_template(mtu, subnet=POD_CIDR_PLACEHOLDER, rangeEnd=LAST_POD_PLACEHOLDER)
    return template.replace(POD_CIDR_PLACEHOLDER, str(pods)).replace(
        LAST_POD_PLACEHOLDER, str(addresses.get_last_pod_address(pods))
    )


@cache
def _render_cni_template(mtu: int, **bounds: str) -> str:
    """Render the CNI configuration with placeholders for the node's pod CIDR.

    `ptp` uses no bridge, so it needs neither bridge-netfilter nor hairpin mode. flannel does the masquerading. The MTU
    matches flannel's device, because larger packets would be dropped between nodes.

    This is cached because most nodes differ only in their CIDR. It would take a tenth of the planning time for a
    thousand nodes.
    """
    leases = {"type": "host-local", "dataDir": LEASES, "routes": [{"dst": "0.0.0.0/0"}], "ranges": [[bounds]]}
    plugins = [
        {"type": "ptp", "ipMasq": False, "mtu": mtu, "ipam": leases},
        {"type": "portmap", "capabilities": {"portMappings": True}},
    ]
    return json.dumps({"cniVersion": "1.0.0", "name": "fairlead", "plugins": plugins}, indent=2) + "\n"
