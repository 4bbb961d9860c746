"""containerd as the pod runtime, next to the instance that Docker uses.

The container installs the programs on the host and supervises the daemon, which runs in the host's namespaces. Pods
therefore survive its replacement and a restart of Docker.

A separate image service copies images from Docker when the kubelet requests them, so containerd can be upstream's
binary. An import by the agent would race with the pod, and would miss `docker load`. The service also pulls from the
fleet registry, because with a mirror in `hosts.toml`, every pull would wait for an unreachable controller.
"""

from __future__ import annotations

import json
from typing import Any

from fairlead_controller.model.edition import Edition
from fairlead_controller.plan import catalog, paths
from fairlead_controller.plan.desired.components import cni
from fairlead_controller.plan.desired.components.component_spec import (
    ComponentSpec,
    mount_writable,
    replace_on_change,
    reread_on_change,
    split_names,
)
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.rendering import deep_merge, render_config, render_flags
from fairlead_controller.plan.pod_runtimes import IMAGE_SOCKET
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.cni import CNI_CONFIG_DIRECTORY, CNI_PLUGINS
from fairlead_wire.protocol.pod_runtimes import (
    CONTAINERD,
    CONTAINERD_CONFIG_VERSION,
    CONTAINERD_HANDLERS,
    CONTAINERD_HOME,
    CONTAINERD_HOSTS,
    CONTAINERD_PREFERRED_HOSTS,
    CONTAINERD_ROOT,
    CONTAINERD_SOCKET,
    CONTAINERD_STATE,
    CONTAINERD_USER_HOSTS,
    CRI_RUNTIME_PLUGIN,
    build_runc_handler,
)
from fairlead_wire.protocol.task import Footprint, Probe, ProbeKind, TaskSpec
from fairlead_wire.util.toml import render_toml

OWNED_CONFIG = split_names("version root state imports grpc ttrpc cgroup")
CONFIG_PATH = f"{paths.get_config_dir(CONTAINERD)}/config.toml"
USER_DROP_INS = "/etc/containerd/fairlead.d/*.toml"
REGISTRY_DIRECTORIES = (CONTAINERD_USER_HOSTS, CONTAINERD_HOSTS, "/etc/docker/certs.d")
"""The first directory that has the registry or `_default` is used. containerd also reads Docker's certificate files."""
START_TIMEOUT_SECONDS = 180
"""containerd reconnects to every pod before it responds."""


def build(node: NodeContext) -> ComponentSpec:
    """Build the containerd component for a node."""
    content = deep_merge(_build_default_config(node), node.cluster.get_options(CONTAINERD).config)
    # The order of a map is not part of a revision, so it must not change the file.
    configuration = FileSpec.from_content(CONFIG_PATH, render_toml(json.loads(render_config(content))))
    network_file = cni.build_network_file(node)
    flags = {
        "config": CONFIG_PATH,
        "root": CONTAINERD_ROOT,
        "address": CONTAINERD_SOCKET,
        "image-address": IMAGE_SOCKET,
        "pod-infra-container-image": node.get_image(catalog.PAUSE),
    }
    directories = (CONTAINERD_STATE, CONTAINERD_ROOT, CONTAINERD_HOME)
    task = TaskSpec(
        CONTAINERD,
        node.get_image(CONTAINERD),
        entrypoint=("/bin/sh", "/usr/local/bin/run-containerd"),
        args=render_flags(flags, {}),
        mounts=(mount_writable(CONTAINERD_HOME),),
        inputs=(replace_on_change(configuration), *reread_on_change((network_file,))),
        privileged=True,
        host_pid=True,
        probe=Probe(ProbeKind.CRI, path=CONTAINERD_SOCKET, start_timeout_ms=START_TIMEOUT_SECONDS * 1000),
        footprint=Footprint(directories, container_labels=node.pod_runtime.container_labels),
        directories=(CNI_CONFIG_DIRECTORY, CNI_PLUGINS, paths.CNI_STATE, CONTAINERD_HOME),
    )
    return ComponentSpec(cni.add_cni_support(node, task), (configuration, network_file))


def _list_registry_directories(edition: Edition) -> tuple[str, ...]:
    if edition < Edition.PUBLIC_SERVERS:
        return REGISTRY_DIRECTORIES
    return (CONTAINERD_PREFERRED_HOSTS, *REGISTRY_DIRECTORIES)


def _build_default_config(node: NodeContext) -> dict[str, Any]:
    images = {
        "pinned_images": {"sandbox": node.get_image(catalog.PAUSE)},
        "registry": {"config_path": ":".join(_list_registry_directories(node.edition))},
        "use_local_image_pull": True,  # the transfer service reads only one registry directory
    }
    runtime = {
        "containerd": {"runtimes": {"runc": build_runc_handler("runc", node.facts.cgroup_driver)}},
        "cni": {"bin_dirs": cni.list_plugin_directories(node, f"{CONTAINERD_HOME}/cni"), "use_internal_loopback": True},
        # Nested servers cannot lower an OOM score. Elsewhere, containerd's own score is that of critical pods.
        "restrict_oom_score_adj": True,
        "stats_collect_period": "10s",  # as often as the kubelet reads them
    }
    return {
        "version": CONTAINERD_CONFIG_VERSION,
        "state": CONTAINERD_STATE,
        "imports": [CONTAINERD_HANDLERS.replace(".toml", "*.toml"), USER_DROP_INS],  # a pattern may match nothing
        "disabled_plugins": ["io.containerd.internal.v1.opt"],
        "required_plugins": ["io.containerd.grpc.v1.cri"],
        "grpc": {"address": CONTAINERD_SOCKET},
        "ttrpc": {"address": f"{CONTAINERD_SOCKET}.ttrpc"},
        "plugins": {
            "io.containerd.cri.v1.images": images,
            CRI_RUNTIME_PLUGIN: runtime,
            "io.containerd.nri.v1.nri": {"socket_path": f"{CONTAINERD_STATE}/nri.sock"},
            "io.containerd.shim.v1.manager": {"socket_dir": f"{CONTAINERD_STATE}/s"},
        },
    }
