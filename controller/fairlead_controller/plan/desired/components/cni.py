"""The CNI configuration, and what the CNI plugins leave on a host. The pod runtime runs the plugins."""

from __future__ import annotations

import json
from dataclasses import replace
from functools import cache

from fairlead_controller.model.edition import Edition
from fairlead_controller.plan import addresses, paths
from fairlead_controller.plan.desired.components.component_spec import mount_writable
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.cni import (
    CNI_PLUGINS,
    CNI_VERSION,
    CONFLIST,
    NETWORK_NAME,
    PLUGIN_CHECKSUMS,
    POD_CIDRS_PATH,
)
from fairlead_wire.protocol.task import TaskSpec, Variable

PREPARE_HOST = ("/bin/sh", "/usr/local/bin/prepare-host")
"""The command prefix that installs the standard plugins on the host and applies the IPv6 settings."""
LEASES = "/run/cni-ipam"
"""On a tmpfs, so IP address leases do not survive a reboot."""

# Placeholders for a node's pod CIDR and last pod address in the template that all nodes share.
POD_CIDR_PLACEHOLDER = "POD_RANGE"
LAST_POD_PLACEHOLDER = "LAST_POD"

IPV6_CIDR_PLACEHOLDER = "IPV6_RANGE"
DEFAULT_MTU = 1500
"""Used if the agent does not report the MTU of its network interface."""


def build_network_file(node: NodeContext) -> FileSpec:
    """Build a node's CNI configuration, which both runtimes reread. With a custom CNI, list the pod CIDRs instead."""
    if node.network.has_custom_cni:
        return FileSpec.from_content(POD_CIDRS_PATH, "".join(f"{cidr}\n" for cidr in node.network.pod_cidrs))
    return FileSpec.from_content(CONFLIST, _render_cni_config(node))


def list_plugin_directories(node: NodeContext, own_directory: str) -> list[str]:
    """Return the search path for plugins. An old installation's plugins on the host must not break flannel."""
    return [CNI_PLUGINS, own_directory] if node.network.has_custom_cni else [own_directory, CNI_PLUGINS]


def add_cni_support(node: NodeContext, task: TaskSpec) -> TaskSpec:
    """Make a runtime's task prepare the host for CNI plugins, and add their state and rules to its footprint."""
    footprint = replace(task.footprint, chains=("CNI-",), nft_tables=("ip cni_hostport", "ip6 cni_hostport"))
    if node.edition < Edition.POD_RUNTIMES:
        return replace(
            task, footprint=replace(footprint, directories=(*footprint.directories, paths.CNI_STATE, LEASES))
        )
    # Other programs also store their state in /var/lib/cni.
    directories = (*footprint.directories, f"{paths.CNI_STATE}/cache", f"{paths.CNI_STATE}/results", LEASES)
    return replace(
        task,
        entrypoint=(*PREPARE_HOST, *task.entrypoint),
        env=(*task.env, Variable("DUAL_STACK", "true")) if node.network.is_dual_stack else task.env,
        mounts=(*(mount for mount in task.mounts if mount.source != CNI_PLUGINS), mount_writable(CNI_PLUGINS)),
        footprint=replace(footprint, directories=directories, files=(*footprint.files, PLUGIN_CHECKSUMS)),
    )


def _render_cni_config(node: NodeContext) -> str:
    pods = node.pod_cidr
    is_dual_stack = node.network.is_dual_stack
    overlay = node.network.overlay
    mtu = (node.facts.mtu or DEFAULT_MTU) - (overlay.ipv6_header_bytes if is_dual_stack else overlay.ipv4_header_bytes)
    # The last usable address is reserved for the agent's connectivity checks. IPv6 leases never get that far.
    end = {"rangeEnd": LAST_POD_PLACEHOLDER} if node.facts.asks_questions else {}
    config = _render_cni_template(mtu, is_dual_stack, node.cluster.limits_bandwidth, subnet=POD_CIDR_PLACEHOLDER, **end)
    if is_dual_stack:
        config = config.replace(IPV6_CIDR_PLACEHOLDER, str(node.pod_cidrs[1]))
    return config.replace(POD_CIDR_PLACEHOLDER, str(pods)).replace(
        LAST_POD_PLACEHOLDER, str(addresses.get_last_pod_address(pods))
    )


@cache
def _render_cni_template(mtu: int, is_dual_stack: bool, limits_bandwidth: bool, **bounds: str) -> str:
    """Render the CNI configuration with placeholders for the node's pod CIDR.

    `ptp` uses no bridge, so it needs neither bridge-netfilter nor hairpin mode. flannel does the masquerading. The MTU
    matches flannel's device, because larger packets would be dropped between nodes.

    This is cached because most nodes differ only in their CIDR. It would take a tenth of the planning time for a
    thousand nodes.
    """
    routes = [{"dst": "0.0.0.0/0"}]
    ranges = [[bounds]]
    if is_dual_stack:
        routes.append({"dst": "::/0"})
        ranges.append([{"subnet": IPV6_CIDR_PLACEHOLDER}])
    leases = {"type": "host-local", "dataDir": LEASES, "routes": routes, "ranges": ranges}
    plugins = [
        {"type": "ptp", "ipMasq": False, "mtu": mtu, "ipam": leases},
        {"type": "portmap", "capabilities": {"portMappings": True}},
    ]
    if limits_bandwidth:
        plugins.append({"type": "bandwidth", "capabilities": {"bandwidth": True}})
    return json.dumps({"cniVersion": CNI_VERSION, "name": NETWORK_NAME, "plugins": plugins}, indent=2) + "\n"
