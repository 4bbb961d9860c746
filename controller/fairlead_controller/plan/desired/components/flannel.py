"""flannel, which routes between the nodes' pod CIDRs over VXLAN or WireGuard and masquerades outbound traffic."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.spec_sections.network import Network
from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.catalog import FLANNEL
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
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.rendering import render_config, render_flags
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.cni import FLANNEL_CONFIG, TUNNEL_GUARD_TABLE, WIREGUARD_DIRECTORY, WIREGUARD_KEY
from fairlead_wire.protocol.overlays import WIREGUARD
from fairlead_wire.protocol.task import Footprint, TaskSpec, Variable

OWNED_FLAGS = split_names(
    """kube-subnet-mgr kubeconfig-file kube-api-url net-config-path healthz-ip healthz-port subnet-file
    etcd-endpoints"""
)
STATE = "/run/flannel"
START_TIMEOUT_SECONDS = 300
"""flannel exits and is restarted until its Node exists and has a pod CIDR."""
KEEPALIVE_SECONDS = 25
"""With keepalives, a restarted flannel starts its handshakes at once. Otherwise, its peers would wait 15 seconds."""
WIREGUARD_SCRIPT = """\
chmod 700 "${WIREGUARD_KEY_FILE%/*}"
grep -qs = "$WIREGUARD_KEY_FILE" || rm -f "$WIREGUARD_KEY_FILE"
trap 'kill -KILL $!; exit 0' TERM
"$0" "$@" &
wait $!
"""
"""Runs flannel, and works around three properties of its WireGuard backend.

- It creates the key readable by all users, and restricts it afterward.
- It cannot start with a key that a power failure or a full disk has truncated. A complete key ends with "=".
- It deletes its interface on SIGTERM. Pods would be cut off until the next start, which needs an API server.
"""


def build(node: NodeContext) -> ComponentSpec:
    """Build the flannel component for a node."""
    kubeconfig_file = kubeconfig.build_kubeconfig(FLANNEL, node)
    configuration = FileSpec.from_content(FLANNEL_CONFIG, _render_net_config(node))
    ca = build_ca_files(node, certificates.CLUSTER)
    certs = (certificates.build_client_cert(FLANNEL, certificates.FLANNEL_USER),)
    directories = (paths.get_config_dir(FLANNEL), paths.get_cert_dir(FLANNEL), paths.CA_DIRECTORY)
    interfaces = dict.fromkeys(node.network.overlay.get_interface(cidr.version) for cidr in node.network.pod_cidrs)
    task = TaskSpec(
        FLANNEL,
        node.get_image(FLANNEL),
        entrypoint=("/opt/bin/flanneld",),
        args=render_flags(_build_default_flags(node), node.cluster.get_options(FLANNEL).args),
        env=(Variable("NODE_NAME", node.name),),
        mounts=(*mount_read_only(*directories, "/lib/modules"), mount_writable("/run")),
        inputs=(replace_on_change(configuration), replace_on_change(kubeconfig_file), *reread_on_change((*ca, *certs))),
        privileged=True,
        probe=build_http_probe(ports.FLANNEL_HEALTH, "/readyz", START_TIMEOUT_SECONDS),
        footprint=Footprint(
            directories=(STATE,),
            interfaces=tuple(interfaces),
            chains=("FLANNEL-",),
            nft_tables=("ip flannel-ipv4", "ip6 flannel-ipv6"),
        ),
        directories=(STATE, "/lib/modules"),
    )
    if node.network.overlay is WIREGUARD:
        task = _adapt_to_wireguard(task)
    return ComponentSpec(task, (configuration, kubeconfig_file, *ca), certs)


def _adapt_to_wireguard(task: TaskSpec) -> TaskSpec:
    """Make flannel store its WireGuard key across reboots, and add the key and the agent's table to its footprint."""
    footprint = replace(
        task.footprint,
        directories=(*task.footprint.directories, WIREGUARD_DIRECTORY),
        nft_tables=(*task.footprint.nft_tables, TUNNEL_GUARD_TABLE),
    )
    return replace(
        task,
        entrypoint=("/bin/sh", "-ec", WIREGUARD_SCRIPT, *task.entrypoint),
        env=(*task.env, Variable("WIREGUARD_KEY_FILE", WIREGUARD_KEY)),
        mounts=(*task.mounts, mount_writable(WIREGUARD_DIRECTORY)),
        footprint=footprint,
        directories=(*task.directories, WIREGUARD_DIRECTORY),
    )


def _build_default_flags(node: NodeContext) -> dict[str, str]:
    """Return the default command-line flags of flannel."""
    return {
        "kube-subnet-mgr": "true",
        "kubeconfig-file": kubeconfig.get_path(FLANNEL),
        "net-config-path": FLANNEL_CONFIG,
        "ip-masq": "true",
        # `iface` also accepts one of the interface's IP addresses.
        "iface": node.address,
        **({"public-ipv6": node.facts.ipv6_address} if node.network.is_dual_stack else {}),
        "healthz-ip": ports.LOCALHOST,
        "healthz-port": str(ports.FLANNEL_HEALTH),
    }


def _build_backend(network: Network) -> dict[str, object]:
    """Return the `Backend` section of flannel's configuration.

    The mode "ipv4" sends both IP families through one interface, but flannel crashes in it if there is no IPv6 CIDR.
    "separate" has one interface per family.
    """
    if network.overlay is not WIREGUARD:
        return {"Type": "vxlan"}
    return {
        "Type": "wireguard",
        "Mode": "ipv4" if network.is_dual_stack else "separate",
        "ListenPort": WIREGUARD.port,
        "PersistentKeepaliveInterval": KEEPALIVE_SECONDS,
    }


def _render_net_config(node: NodeContext) -> str:
    """Render flannel's net-conf.json.

    In iptables mode, flannel exits unless br_netfilter is loaded, which Docker does not require. nftables mode also
    works on older kernels, for which the first edition used iptables.
    """
    return render_config(
        {
            "Network": str(node.cluster.spec.spec.network.ipv4_pods),
            "EnableNFTables": node.facts.nftables or node.edition >= Edition.ORDINARY_SERVERS,
            "Backend": _build_backend(node.network),
            **({"EnableIPv6": True, "IPv6Network": str(node.network.ipv6_pods)} if node.network.is_dual_stack else {}),
        }
    )
