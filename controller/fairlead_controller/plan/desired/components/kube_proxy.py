"""kube-proxy, in nftables mode if the kernel supports it and otherwise in iptables mode.

The source-built image preloads `nft_compat.c` into Debian 13's `nft`. Debian 12's `nft` would crash on the sets of a
newer host, and compiling upstream's patched `nft` would slow down the first build.
"""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_interface
from typing import Any

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.addresses import join_families
from fairlead_controller.plan.catalog import KUBE_PROXY, get_minor_number
from fairlead_controller.plan.desired import certificates, kubeconfig
from fairlead_controller.plan.desired.components.component_spec import (
    ComponentSpec,
    build_ca_files,
    build_http_probe,
    mount_read_only,
    mount_writable,
    replace_on_change,
    reread_on_change,
    split_names,
)
from fairlead_controller.plan.desired.components.metrics_listeners import KUBE_PROXY_METRICS_ADDRESS
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.rendering import deep_merge, render_config
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.task import Footprint, TaskSpec

OWNED_CONFIG = split_names("apiVersion kind clientConnection mode clusterCIDR healthzBindAddress hostnameOverride")
CONFIG_PATH = f"{paths.get_config_dir(KUBE_PROXY)}/config.yaml"
START_TIMEOUT_SECONDS = 180
OWN_CHAINS = tuple(
    f"KUBE-{name}"
    for name in ("EXT", "FORWARD", "FW-", "MARK-MASQ", "NODEPORTS", "POSTROUTING", "PROXY-", "SEP-", "SERVICES", "SV")
)
"""Prefixes that exclude the chains of kube-router, which also start with KUBE-."""
ADDRESS_KEYWORDS = ("primary", "localhost", "all")
"""Keywords that kube-proxy accepts in place of a CIDR."""
MIN_MINOR_FOR_KEYWORD_LISTS = 37
"""Older versions accept only the keyword `primary`, and only as the single entry."""


def validate_options(options: ComponentOptions) -> Iterator[tuple[str, str]]:
    """Yield the spec path and message of each invalid address setting."""
    yield from KUBE_PROXY_METRICS_ADDRESS.validate_options(options)
    node_port_addresses = options.config.get("nodePortAddresses", [])
    if not isinstance(node_port_addresses, list):
        yield "config.nodePortAddresses", f"{node_port_addresses!r} is not a list (use [{node_port_addresses}])"
        return
    for index, entry in enumerate(node_port_addresses):
        if entry not in ADDRESS_KEYWORDS and not _is_cidr(entry):
            example = f"{entry}/32" if _is_cidr(f"{entry}/32") else "192.0.2.0/24"
            yield (
                f"config.nodePortAddresses.{index}",
                f"{entry!r} is not a CIDR (use a CIDR such as {example}, or primary for the node's IP address)",
            )


def validate_for_version(options: ComponentOptions, version: str) -> Iterator[tuple[str, str]]:
    """Yield the spec path and message of each `nodePortAddresses` entry that needs a newer Kubernetes version."""
    entries = options.config.get("nodePortAddresses")
    if get_minor_number(version) >= MIN_MINOR_FOR_KEYWORD_LISTS or not isinstance(entries, list):
        return
    for index, entry in enumerate(entries):
        if entry in ADDRESS_KEYWORDS and entries != ["primary"]:
            subject = "'primary' together with other entries" if entry == "primary" else repr(entry)
            yield (
                f"config.nodePortAddresses.{index}",
                f"{subject} requires Kubernetes 1.{MIN_MINOR_FOR_KEYWORD_LISTS} or later (with {version}, use either "
                "[primary] or a list of CIDRs)",
            )


def _is_cidr(entry: object) -> bool:
    try:
        ip_interface(str(entry))
    except ValueError:
        return False
    return "/" in str(entry)


def build(node: NodeContext) -> ComponentSpec:
    """Build the kube-proxy component for a node."""
    kubeconfig_file = kubeconfig.build_kubeconfig(KUBE_PROXY, node)
    content = deep_merge(_build_default_config(node), node.cluster.get_options(KUBE_PROXY).config)
    configuration = FileSpec.from_content(CONFIG_PATH, render_config(content))
    ca = build_ca_files(node, certificates.CLUSTER)
    certs = (certificates.build_client_cert(KUBE_PROXY, "system:kube-proxy"),)
    directories = (paths.get_config_dir(KUBE_PROXY), paths.get_cert_dir(KUBE_PROXY), paths.CA_DIRECTORY)
    task = TaskSpec(
        KUBE_PROXY,
        node.get_image(KUBE_PROXY),
        entrypoint=("/usr/local/bin/kube-proxy",),
        args=(f"--config={CONFIG_PATH}", f"--hostname-override={node.name}"),
        # Mount all of /run, because the iptables lock file in it may not exist yet.
        mounts=(*mount_read_only(*directories, "/lib/modules"), mount_writable("/run")),
        inputs=(replace_on_change(configuration), replace_on_change(kubeconfig_file), *reread_on_change((*ca, *certs))),
        privileged=True,
        probe=build_http_probe(ports.KUBE_PROXY_HEALTH, "/livez", START_TIMEOUT_SECONDS),
        footprint=Footprint(
            chains=OWN_CHAINS if node.network.has_custom_cni else ("KUBE-",),
            nft_tables=("ip kube-proxy", "ip6 kube-proxy"),
        ),
        directories=("/lib/modules",),
    )
    return ComponentSpec(task, (configuration, kubeconfig_file, *ca), certs)


def _build_default_config(node: NodeContext) -> dict[str, Any]:
    """Return the default content of kube-proxy's configuration file."""
    return {
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "clientConnection": {"kubeconfig": kubeconfig.get_path(KUBE_PROXY)},
        "mode": "nftables" if node.facts.nftables else "iptables",
        "clusterCIDR": join_families(node.network.pod_cidrs),
        "detectLocalMode": "ClusterCIDR",
        **_build_node_port_config(node),
        "healthzBindAddress": f"0.0.0.0:{ports.KUBE_PROXY_HEALTH}",
        **KUBE_PROXY_METRICS_ADDRESS.build_default(node),
        "conntrack": _build_conntrack_config(node),
        # Avoids setting route_localnet, which would let other hosts reach services on 127.0.0.1.
        "iptables": {"localhostNodePorts": False},
    }


def _build_node_port_config(node: NodeContext) -> dict[str, Any]:
    """Open NodePorts on all interfaces, as iptables mode does. The nftables default is only the node's address."""
    is_needed = node.facts.nftables and node.edition >= Edition.ORDINARY_SERVERS
    cidrs = ["0.0.0.0/0", "::/0"] if node.network.is_dual_stack else ["0.0.0.0/0"]
    return {"nodePortAddresses": cidrs} if is_needed else {}


def _build_conntrack_config(node: NodeContext) -> dict[str, Any]:
    """Return the conntrack settings. Disable tuning if the host's are read-only, because kube-proxy would exit."""
    if node.facts.conntrack_writable:
        return {"maxPerCore": 32768, "min": 131072}
    return {"maxPerCore": 0, "min": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"}
