"""The kubelet. Its container provides the binary, lifecycle and log, but it uses the host's file system.

It joins the mount namespace of the host's PID 1. In its own namespace it would resolve pod directories inside its
image, so `hostPath`, `local` and `subPath` volumes would fail or be deleted with the container.
"""

from __future__ import annotations

from typing import Any

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan import addresses, paths, ports
from fairlead_controller.plan.catalog import KUBELET
from fairlead_controller.plan.desired import certificates, kubeconfig
from fairlead_controller.plan.desired.addons.reserves import build_reserve_config
from fairlead_controller.plan.desired.components.component_spec import (
    ComponentSpec,
    build_ca_files,
    replace_on_change,
    reread_on_change,
    split_names,
)
from fairlead_controller.plan.desired.components.kubelet_eviction import build_eviction_config
from fairlead_controller.plan.desired.components.kubelet_legacy import to_legacy_task
from fairlead_controller.plan.desired.components.kubelet_shutdown import (
    LOGIND_CONFIG_PATH,
    build_shutdown_config,
    build_shutdown_wrapper,
    has_grace_period,
)
from fairlead_controller.plan.desired.components.secure_defaults.ciphers import build_cipher_config
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.objects import CONTROL_PLANE_TAINT
from fairlead_controller.plan.desired.pool_settings import build_pool_taints, merge_kubelet_options
from fairlead_controller.plan.desired.rendering import deep_merge, render_config, render_flags
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.task import Footprint, Probe, ProbeKind, TaskSpec

OWNED_FLAGS = split_names(
    """config kubeconfig bootstrap-kubeconfig hostname-override node-ip root-dir cert-dir
    container-runtime-endpoint rotate-certificates tls-cert-file tls-private-key-file client-ca-file cluster-dns
    cluster-domain"""
)
OWNED_CONFIG = split_names(
    """apiVersion kind containerRuntimeEndpoint clusterDNS clusterDomain tlsCertFile tlsPrivateKeyFile
    rotateCertificates serverTLSBootstrap healthzBindAddress healthzPort port registerWithTaints"""
)
CONFIG_PATH = f"{paths.get_config_dir(KUBELET)}/config.yaml"
DROP_IN_DIR = f"{paths.get_config_dir(KUBELET)}/conf.d"
TAINTS_PATH = f"{DROP_IN_DIR}/taints.conf"
_CONFIG_TYPE = {"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration"}
RESOLV_CONF = f"{paths.get_config_dir(KUBELET)}/resolv.conf"
PROGRAM = "./usr/local/bin/kubelet"
ENTER_HOST = ("/usr/bin/nsenter", "--target=1", "--mount", "--wd=.", "--")
"""The working directory stays the image's root, where the binary is opened.

A dynamically linked binary, such as upstream's, loads the host's glibc.
"""
START_TIMEOUT_SECONDS = 300
"""The kubelet is healthy once its Node is Ready. That needs all other components, which may still be pulling images."""
DEFAULT_MAX_PODS = 110
MAX_PARALLEL_PULLS = 3
"""By default, one slow image delays all other pods of the node. Unlimited pulls would keep etcd's disk busy."""
CHAINS = ("KUBE-FIREWALL", "KUBE-IPTABLES-HINT", "KUBE-KUBELET-CANARY")
"""With flannel, the footprint of kube-proxy covers these."""


def build(node: NodeContext) -> ComponentSpec:
    """Build the kubelet component for a node."""
    kubeconfig_file = kubeconfig.build_kubeconfig(KUBELET, node)
    options = merge_kubelet_options(node.cluster.spec.spec, node.pool)
    drop_ins = _build_drop_ins(node, options)
    defaults = {
        **_build_default_config(node),
        **build_shutdown_config(node.edition, options),
        **_build_pull_config(node, options),
        **build_eviction_config(node),
    }
    content = deep_merge(defaults, options.config) | ({} if drop_ins else _build_taint_config(node))
    flags = _build_default_flags(node) | ({"config-dir": DROP_IN_DIR} if drop_ins else {})
    configuration = FileSpec.from_content(CONFIG_PATH, render_config(content))
    ca = build_ca_files(node, certificates.CLUSTER)
    resolv_conf_files = _build_resolv_conf(node)
    certs = certificates.build_kubelet_certs(node)
    task = TaskSpec(
        KUBELET,
        node.get_image(KUBELET),
        entrypoint=(*ENTER_HOST, *build_shutdown_wrapper(node.edition), *node.pod_runtime.kubelet_wrapper, PROGRAM),
        mounts=node.pod_runtime.kubelet_mounts,
        args=render_flags(flags, options.args),
        inputs=(
            replace_on_change(configuration),
            replace_on_change(kubeconfig_file),
            *reread_on_change((*drop_ins, *resolv_conf_files, *ca, *certs)),
        ),
        privileged=True,
        host_pid=True,
        probe=_build_node_ready_probe(node),
        footprint=Footprint(
            directories=(paths.KUBELET, *paths.POD_LOGS),
            container_labels=node.pod_runtime.container_labels,
            files=(LOGIND_CONFIG_PATH,) if has_grace_period(content) else (),
            chains=CHAINS if node.network.has_custom_cni else (),
        ),
        directories=(f"{paths.KUBELET}:rshared", *paths.POD_LOGS),
    )
    if node.edition < Edition.ORDINARY_SERVERS:
        task = to_legacy_task(task, node)
    return ComponentSpec(task, (configuration, kubeconfig_file, *drop_ins, *resolv_conf_files, *ca), certs)


def _build_drop_ins(node: NodeContext, options: ComponentOptions) -> tuple[FileSpec, ...]:
    """Build the drop-in file with the taints that the Node is registered with, unless the user has set `--config-dir`.

    The file is not part of the task hash, because the kubelet only needs it to create its Node at startup. The Node
    patch updates an existing Node. A node without taints also has the file, so that its first taint changes no flag.
    """
    if node.edition < Edition.NODE_POOLS or {"config-dir", "config_dir"} & options.args.keys():
        return ()
    return (FileSpec.from_content(TAINTS_PATH, render_config(_CONFIG_TYPE | _build_taint_config(node))),)


def _build_taint_config(node: NodeContext) -> dict[str, Any]:
    taints = [CONTROL_PLANE_TAINT] if node.is_tainted else build_pool_taints(node.cluster.spec.spec, node.pool)
    return {"registerWithTaints": taints} if taints else {}


def _build_resolv_conf(node: NodeContext) -> tuple[FileSpec, ...]:
    """Build the resolv.conf that gives all pods their search domains, and pods without cluster DNS their name server.

    The name server is this node's CoreDNS, which forwards to the host's resolvers. That also works for a host-only
    resolver such as 127.0.0.53, and when the resolvers change while a pod is running.
    """
    if node.edition < Edition.ORDINARY_SERVERS:
        return ()
    search = " ".join(node.facts.search_domains)
    lines = (f"nameserver {node.address}", *([f"search {search}"] if search else []))
    return (FileSpec.from_content(RESOLV_CONF, "".join(f"{line}\n" for line in lines)),)


def _build_node_ready_probe(node: NodeContext) -> Probe:
    """Build the probe that checks through api-proxy whether the kubelet's Node is Ready."""
    return Probe(
        ProbeKind.NODE_READY,
        ports.LOCALHOST,
        ports.API_PROXY,
        f"/api/v1/nodes/{node.name}",
        paths.CLUSTER_CA,
        certificates.get_client_cert_path(KUBELET),
        START_TIMEOUT_SECONDS * 1000,
        tolerates_missing_cni=node.network.has_custom_cni,
    )


def _build_default_flags(node: NodeContext) -> dict[str, str]:
    """Return the default command-line flags of the kubelet."""
    return {
        "config": CONFIG_PATH,
        "kubeconfig": kubeconfig.get_path(KUBELET),
        "hostname-override": node.name,
        "node-ip": f"{node.address},{node.facts.ipv6_address}" if node.network.is_dual_stack else node.address,
        "root-dir": paths.KUBELET,
        "cert-dir": f"{paths.KUBELET}/pki",
    }


def _build_default_config(node: NodeContext) -> dict[str, Any]:
    """Return the default content of the kubelet's configuration file."""
    network = node.cluster.spec.spec.network
    serving = certificates.get_serving_cert_path(KUBELET)
    return {
        **_CONFIG_TYPE,
        **node.pod_runtime.kubelet_config,
        "authentication": {
            "anonymous": {"enabled": False},
            "webhook": {"enabled": True},
            "x509": {"clientCAFile": paths.CLUSTER_CA},
        },
        "authorization": {"mode": "Webhook"},
        "clusterDomain": network.domain,
        "clusterDNS": [str(addresses.get_dns_service_ip(network))],
        "resolvConf": RESOLV_CONF if node.edition >= Edition.ORDINARY_SERVERS else node.facts.resolv_conf,
        "tlsCertFile": serving,
        "tlsPrivateKeyFile": paths.get_key_path(serving),
        # Only Fairlead renews certificates.
        "rotateCertificates": False,
        "readOnlyPort": 0,
        "healthzBindAddress": ports.LOCALHOST,
        "healthzPort": ports.KUBELET_HEALTH,
        "failSwapOn": False,
        "seccompDefault": True,
        # The kubelet renews its Lease after a quarter of this time. A restart must not exhaust the node's grace period.
        **({"nodeLeaseDurationSeconds": 20} if node.edition >= Edition.APPLICATION_UPTIME else {}),
        **_build_streaming_config(node),
        **_build_volume_plugin_config(node),
        **_build_limits_config(node),
        **build_reserve_config(node),
        **_build_cgroup_config(node),
        **build_cipher_config(node),
    }


def _build_pull_config(node: NodeContext, options: ComponentOptions) -> dict[str, Any]:
    """Enable parallel image pulls, unless the user decides on serial pulls, with which the kubelet rejects a limit."""
    has_flag = bool({"serialize-image-pulls", "serialize_image_pulls"} & options.args.keys())
    if node.edition < Edition.APPLICATION_UPTIME or has_flag or "serializeImagePulls" in options.config:
        return {}
    return {"maxParallelImagePulls": MAX_PARALLEL_PULLS}


def _build_streaming_config(node: NodeContext) -> dict[str, Any]:
    """Disable WebSockets for the cri-dockerd of older editions, with which they break exec, attach and port-forward."""
    return {} if node.edition >= Edition.NODE_POOLS else {"featureGates": {"ExtendWebSocketsToKubelet": False}}


def _build_volume_plugin_config(node: NodeContext) -> dict[str, Any]:
    """Move the volume plugin directory out of the host's /usr, which is read-only on some systems."""
    config = {"volumePluginDir": f"{paths.KUBELET}/volumeplugins"}
    return config if node.edition >= Edition.ORDINARY_SERVERS else {}


def _build_limits_config(node: NodeContext) -> dict[str, Any]:
    """Return the settings for the pod limit and eviction thresholds.

    Pods beyond the size of the node's CIDR would wait for an address forever. Setting one `evictionHard` threshold
    should not clear the default values of the others.
    """
    if node.edition < Edition.ORDINARY_SERVERS:
        return {}
    max_pods = addresses.compute_max_pods(node.cluster.spec.spec.network)
    return {"mergeDefaultEvictionSettings": True, **({"maxPods": max_pods} if max_pods < DEFAULT_MAX_PODS else {})}


def _build_cgroup_config(node: NodeContext) -> dict[str, Any]:
    """Return the cgroup settings. Since 1.35, the kubelet rejects cgroup v1 unless `failCgroupV1` is false."""
    driver = {"cgroupDriver": node.facts.cgroup_driver}
    return driver if node.facts.cgroup_version >= 2 else {**driver, "failCgroupV1": False}
