"""Everything in which the two pod runtimes differ for the other components."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from fairlead_controller.model.spec_sections.nodes import RuntimeName
from fairlead_controller.plan import catalog, paths
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.cni import PLUGIN_CHECKSUMS
from fairlead_wire.protocol.pod_runtimes import (
    CNI_RESULTS,
    CONTAINERD_SOCKET,
    CONTAINERD_STATE,
    POD_CONTAINER_LABELS,
    RUNTIME_COMPONENTS,
)
from fairlead_wire.protocol.task import Footprint, Mount, Propagation, TaskSpec

IMAGE_SOCKET = f"{CONTAINERD_STATE}/images.sock"
"""The CRI image service that copies images from Docker to containerd when a pod needs them."""
CONVERTED_COMPONENTS = (*RUNTIME_COMPONENTS, catalog.KUBELET, catalog.NETWORK_POLICIES)
"""The components that change when a node is converted to the other runtime."""

_REDIRECT_SOCKET = (
    "mkdir -p /run/containerd && mount --make-slave /run && mount -t tmpfs -o mode=0711 tmpfs /run/containerd && "
    f'ln -s {CONTAINERD_SOCKET} /run/containerd/containerd.sock; exec "$@"'
)
"""The kubelet's cAdvisor reads container names from a fixed socket, which belongs to Docker's containerd.

The kubelet therefore gets a copy of the host's mount namespace. Its mounts outside /run still propagate to the host.
Metrics from the CRI are not an alternative, because they count CPU time in whole seconds.
"""


@dataclass(frozen=True)
class PodRuntime:
    """A runtime's component, and the kubelet's settings for it. `kubelet_wrapper` is a command prefix on the host."""

    component: str
    kubelet_config: Mapping[str, str]
    kubelet_wrapper: tuple[str, ...] = ()
    kubelet_mounts: tuple[Mount, ...] = ()

    @property
    def node_components(self) -> tuple[str, ...]:
        """The components that every node with this runtime has."""
        return tuple(
            name for name in catalog.NODE_COMPONENTS if name == self.component or name not in RUNTIME_COMPONENTS
        )

    @property
    def container_labels(self) -> tuple[str, ...]:
        return POD_CONTAINER_LABELS[self.component]

    @property
    def cni_results(self) -> str:
        return CNI_RESULTS[self.component]


RUNTIMES: Mapping[RuntimeName, PodRuntime] = {
    "docker": PodRuntime(
        catalog.CRI_DOCKERD,
        # cri-dockerd cannot reopen a log file. With the limit that preflight recommends, Docker rotates logs first.
        {"containerRuntimeEndpoint": f"unix://{paths.CRI_SOCKET}", "containerLogMaxSize": "50Mi"},
    ),
    "containerd": PodRuntime(
        catalog.CONTAINERD,
        {"containerRuntimeEndpoint": f"unix://{CONTAINERD_SOCKET}", "imageServiceEndpoint": f"unix://{IMAGE_SOCKET}"},
        ("unshare", "--mount", "--propagation", "unchanged", "sh", "-c", _REDIRECT_SOCKET, "kubelet"),
        # Docker refuses this mount while volumes would not propagate to the host, as can happen early in a boot.
        (Mount(paths.KUBELET, paths.KUBELET, propagation=Propagation.SHARED),),
    ),
}


def find_assigned_runtime(assignment: Assignment) -> RuntimeName | None:
    """Return a node's current runtime, or None if the node is new or between two runtimes."""
    return next((name for name, runtime in RUNTIMES.items() if assignment.find_task(runtime.component)), None)


def build_conversion_footprint(task: TaskSpec) -> Footprint:
    """Return what is removed with the old runtime of a node that stays. That includes the containers of all pods.

    The CNI state directory stays, because network-policies has mounted it. So do the host's plugins.
    """
    others = (path for path in task.footprint.directories if not path.startswith(paths.CNI_STATE))
    directories = (*others, CNI_RESULTS[task.component])
    files = tuple(path for path in task.footprint.files if path != PLUGIN_CHECKSUMS)
    return replace(
        task.footprint, directories=directories, files=files, container_labels=POD_CONTAINER_LABELS[task.component]
    )


def is_built_for(task: TaskSpec, runtime: PodRuntime) -> bool:
    """Return whether a task is a kubelet or a network-policies that works only with this runtime."""
    return (
        task.footprint.container_labels == runtime.container_labels or f"--results={runtime.cni_results}" in task.args
    )
