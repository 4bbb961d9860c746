"""cri-dockerd, which connects the kubelet to Docker and runs the CNI plugins.

It has its own container, so replacing the kubelet affects neither it nor the pods. Its mounts let it enter pod network
namespaces through the host's /proc and rewrite resolv.conf under Docker's data directory.
"""

from __future__ import annotations

import json
from functools import cache

from fairlead_controller.plan import addresses, catalog, paths
from fairlead_controller.plan.catalog import CRI_DOCKERD
from fairlead_controller.plan.desired.components.component_spec import (
    ComponentSpec,
    mount_read_only,
    mount_writable,
    reread_on_change,
    split_names,
)
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.rendering import render_flags
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.facts import parse_version
from fairlead_wire.protocol.task import Footprint, Mount, Probe, ProbeKind, Propagation, TaskSpec, Variable

OWNED_FLAGS = split_names(
    """container-runtime-endpoint network-plugin cni-conf-dir cni-bin-dir cni-cache-dir docker-endpoint
    cri-dockerd-root-directory streaming-bind-addr pod-infra-container-image"""
)
START_TIMEOUT_SECONDS = 60
CNI_CONFIG_DIRECTORY = "/etc/cni/net.d"
CNI_PLUGINS = "/opt/cni/bin"
"""The host's plugins, which are searched after those in the image."""
IMAGE_PLUGINS = "/usr/local/lib/cni"
CONFLIST = f"{CNI_CONFIG_DIRECTORY}/10-fairlead.conflist"
LEASES = "/run/cni-ipam"
"""On a tmpfs, so IP address leases do not survive a reboot."""
STATE, CNI_STATE = "/var/lib/cri-dockerd", "/var/lib/cni"
POD_CIDR_PLACEHOLDER, LAST_POD_PLACEHOLDER = "POD_RANGE", "LAST_POD"
"""Placeholders for a node's pod CIDR and last pod address in the template that all nodes share."""
VXLAN_HEADER = 50
DEFAULT_MTU = 1500
"""Used if the agent does not report the MTU of its network interface."""


def build(node: NodeContext) -> ComponentSpec:
    """Build the cri-dockerd component for a node."""
    conflist = FileSpec.from_content(CONFLIST, _render_cni_config(node))
    task = TaskSpec(
        CRI_DOCKERD,
        node.get_image(CRI_DOCKERD),
        entrypoint=("/usr/local/bin/cri-dockerd",),
        args=render_flags(_build_default_flags(node), node.cluster.get_options(CRI_DOCKERD).args),
        env=(Variable("DOCKER_API_VERSION", choose_docker_api_version(node.facts.docker_api)),),
        mounts=_build_mounts(node),
        # cri-dockerd rereads this file every 5 seconds.
        inputs=reread_on_change((conflist,)),
        privileged=True,
        host_pid=True,
        probe=Probe(ProbeKind.CRI, path=paths.CRI_SOCKET, start_timeout_ms=START_TIMEOUT_SECONDS * 1000),
        footprint=Footprint(
            directories=(STATE, CNI_STATE, LEASES),
            chains=("CNI-",),
            nft_tables=("ip cni_hostport", "ip6 cni_hostport"),
            files=(paths.CRI_SOCKET,),
        ),
        directories=(
            CNI_CONFIG_DIRECTORY,
            CNI_PLUGINS,
            STATE,
            CNI_STATE,
            LEASES,
            f"{paths.KUBELET}:rshared",
            *paths.POD_LOGS,
        ),
    )
    return ComponentSpec(task, (conflist,))


def choose_docker_api_version(engine_version: str) -> str:
    """Return the lower of cri-dockerd's and the Engine's Docker API version. cri-dockerd does not negotiate it."""
    cri_version = catalog.CRI_DOCKER_API
    return (
        engine_version if engine_version and parse_version(engine_version) < parse_version(cri_version) else cri_version
    )


def _build_default_flags(node: NodeContext) -> dict[str, str]:
    """Return the default command-line flags of cri-dockerd."""
    return {
        # An empty value reads the environment, which is the only mode that honors DOCKER_API_VERSION.
        "docker-endpoint": "",
        "container-runtime-endpoint": f"unix://{paths.CRI_SOCKET}",
        "cri-dockerd-root-directory": STATE,
        "network-plugin": "cni",
        "cni-conf-dir": CNI_CONFIG_DIRECTORY,
        "cni-bin-dir": f"{IMAGE_PLUGINS},{CNI_PLUGINS}",
        "cni-cache-dir": f"{CNI_STATE}/cache",
        "pod-infra-container-image": node.get_image(catalog.PAUSE),
        # The default listens on all addresses, without TLS.
        "streaming-bind-addr": "127.0.0.1:0",
    }


def _build_mounts(node: NodeContext) -> tuple[Mount, ...]:
    """Return the host mounts of the cri-dockerd container."""
    return (
        mount_writable("/run", Propagation.SLAVE),
        mount_writable(node.facts.docker_root, Propagation.SLAVE),
        mount_writable(paths.KUBELET, Propagation.SHARED),
        *mount_read_only(CNI_CONFIG_DIRECTORY, CNI_PLUGINS),
        mount_writable(CNI_STATE),
        mount_writable(STATE),
        *(mount_writable(path) for path in paths.POD_LOGS),
        mount_writable("/sys"),
        mount_writable("/dev"),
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
