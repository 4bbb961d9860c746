"""cri-dockerd, which connects the kubelet to Docker and runs the CNI plugins.

It has its own container, so replacing the kubelet affects neither it nor the pods. Its mounts let it enter pod network
namespaces through the host's /proc and rewrite resolv.conf under Docker's data directory.
"""

from __future__ import annotations

from fairlead_controller.plan import catalog, paths
from fairlead_controller.plan.catalog import CRI_DOCKERD
from fairlead_controller.plan.desired.components.cni import (
    LEASES,
    add_cni_support,
    build_network_file,
    list_plugin_directories,
)
from fairlead_controller.plan.desired.components.component_spec import (
    ComponentSpec,
    mount_read_only,
    mount_writable,
    reread_on_change,
    split_names,
)
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.rendering import render_flags
from fairlead_controller.plan.paths import CNI_STATE
from fairlead_wire.protocol.cni import CNI_CONFIG_DIRECTORY, CNI_PLUGINS, IMAGE_PLUGINS
from fairlead_wire.protocol.facts import parse_version
from fairlead_wire.protocol.task import Footprint, Mount, Probe, ProbeKind, Propagation, TaskSpec, Variable

OWNED_FLAGS = split_names(
    """container-runtime-endpoint network-plugin cni-conf-dir cni-bin-dir cni-cache-dir docker-endpoint
    cri-dockerd-root-directory streaming-bind-addr pod-infra-container-image"""
)
START_TIMEOUT_SECONDS = 60
STATE = "/var/lib/cri-dockerd"


def build(node: NodeContext) -> ComponentSpec:
    """Build the cri-dockerd component for a node."""
    network_file = build_network_file(node)
    task = TaskSpec(
        CRI_DOCKERD,
        node.get_image(CRI_DOCKERD),
        entrypoint=("/usr/local/bin/cri-dockerd",),
        args=render_flags(_build_default_flags(node), node.cluster.get_options(CRI_DOCKERD).args),
        env=(Variable("DOCKER_API_VERSION", choose_docker_api_version(node.facts.docker_api)),),
        mounts=_build_mounts(node),
        inputs=reread_on_change((network_file,)),
        privileged=True,
        host_pid=True,
        probe=Probe(ProbeKind.CRI, path=paths.CRI_SOCKET, start_timeout_ms=START_TIMEOUT_SECONDS * 1000),
        footprint=Footprint(directories=(STATE,), files=(paths.CRI_SOCKET,)),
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
    return ComponentSpec(add_cni_support(node, task), (network_file,))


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
        "cni-bin-dir": ",".join(list_plugin_directories(node, IMAGE_PLUGINS)),
        "cni-cache-dir": f"{CNI_STATE}/cache",
        "pod-infra-container-image": node.get_image(catalog.PAUSE),
        # The default listens on all addresses, without TLS.
        "streaming-bind-addr": "127.0.0.1:0",
        **({"ipv6-dual-stack": "true"} if node.network.is_dual_stack else {}),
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
