"""CoreDNS, which runs on every node. It binds to the node's address, so 127.0.0.53 and 127.0.0.11 stay free.

A static pod would depend on the kubelet and the pod network, and would not listen on the node's address.
"""

from __future__ import annotations

from ipaddress import IPv4Network

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.plan import addresses, paths, ports
from fairlead_controller.plan.catalog import COREDNS
from fairlead_controller.plan.desired import certificates, kubeconfig
from fairlead_controller.plan.desired.components.component_spec import (
    ComponentSpec,
    build_ca_files,
    build_http_probe,
    mount_read_only,
    replace_on_change,
    reread_on_change,
)
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.memo import Memo
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.component_files import ZONES_DIRECTORY
from fairlead_wire.protocol.task import Mount, TaskSpec, compute_digest

COREFILE = f"{paths.get_config_dir(COREDNS)}/Corefile"
ACL_PATH = f"{paths.get_config_dir(COREDNS)}/acl"
PRIVATE_CIDRS = (
    IPv4Network("10.0.0.0/8"),
    IPv4Network("100.64.0.0/10"),
    IPv4Network("127.0.0.0/8"),
    IPv4Network("169.254.0.0/16"),
    IPv4Network("172.16.0.0/12"),
    IPv4Network("192.168.0.0/16"),
)
"""Addresses that are not routed on the internet. CoreDNS listens only on IPv4."""
MAX_UNDERSCORES = 4
HOST_RESOLV_CONF = "/etc/resolv.conf"
START_TIMEOUT_SECONDS = 300
"""CoreDNS is ready only after an API server has authorized it and sent the Services and Endpoints."""


def build(node: NodeContext) -> ComponentSpec:
    """Build the CoreDNS component for a node."""
    kubeconfig_file = kubeconfig.build_kubeconfig(COREDNS, node)
    zones = build_zone_files(node.cluster.cluster)
    corefile, _ = build_configuration(node, zones)
    startup_files = (kubeconfig_file, *_build_acl_files(node))
    ca = build_ca_files(node, certificates.CLUSTER)
    certs = (certificates.build_client_cert(COREDNS, certificates.COREDNS_USER),)
    directories = (paths.get_config_dir(COREDNS), paths.get_cert_dir(COREDNS), paths.CA_DIRECTORY)
    task = TaskSpec(
        COREDNS,
        node.get_image(COREDNS),
        entrypoint=("/coredns",),
        args=("-conf", COREFILE),
        mounts=(*mount_read_only(*directories), *_build_resolver_mounts(node)),
        inputs=(*map(replace_on_change, startup_files), *reread_on_change((corefile, *zones, *ca, *certs))),
        probe=build_http_probe(ports.COREDNS_READY, "/ready", START_TIMEOUT_SECONDS),
    )
    return ComponentSpec(task, (corefile, *zones, *startup_files, *ca), certs)


def build_zone_files(cluster: Cluster) -> tuple[FileSpec, ...]:
    """Build the files of a cluster's DNS zones. Each is encoded and hashed once for all nodes."""
    sources = sorted(cluster.spec.spec.dns.zones.items())
    inputs = ((zone, (f"{ZONES_DIRECTORY}/{zone}.zone", cluster.files.get(path, ""))) for zone, path in sources)
    return tuple(_ZONE_FILES_MEMO.get_many(cluster.name, inputs).values())


_ZONE_FILES_MEMO = Memo(FileSpec.from_content)


def build_configuration(node: NodeContext, zones: tuple[FileSpec, ...]) -> tuple[FileSpec, str]:
    """Return a node's Corefile, and the name server ID (node name and digest) that CoreDNS reports after loading it.

    If CoreDNS rejects a new configuration, it keeps serving the previous one and only logs the error.
    """
    blocks = [_render_zone_block(node, zone) for zone in zones]
    forward = _render_forward_block(node)
    digest = compute_digest("".join((_render_main_block(node, forward), *blocks)).encode())
    nsid = f"{node.name}/{digest[:8]}"
    main = _render_main_block(node, forward, f"    nsid {nsid}\n" if node.facts.asks_questions else "")
    return FileSpec.from_content(COREFILE, "\n".join((*blocks, main))), nsid


def compute_nsid(node: NodeContext) -> str:
    """Return the name server ID that CoreDNS reports on a node after loading the cluster's current configuration."""
    return build_configuration(node, build_zone_files(node.cluster.cluster))[1]


def _render_zone_block(node: NodeContext, file: FileSpec) -> str:
    """Render the Corefile block of one custom zone.

    `nsid` shows which node and zone version responded (`dig +nsid`). It also makes an edited zone load at once: CoreDNS
    reloads a zone file only if its serial increases, but reloads the Corefile on any change.
    """
    zone = file.path.removeprefix(f"{ZONES_DIRECTORY}/").removesuffix(".zone")
    return f"""\
{zone}:53 {{
    bind {node.address}
    errors
    nsid {node.name}/{file.digest[:8]}
{_render_metrics_line(node)}\
    file {file.path}
}}
"""


def _render_main_block(node: NodeContext, forward: str, nsid: str = "") -> str:
    """Render the Corefile block that serves the cluster domain and forwards all other names."""
    domain = node.cluster.spec.spec.network.domain
    return f"""\
.:53 {{
    bind {node.address}
    errors
{nsid}{_render_metrics_line(node)}{_render_acl_block(node)}\
    health {ports.LOCALHOST}:{ports.COREDNS_HEALTH}
    ready {ports.LOCALHOST}:{ports.COREDNS_READY}
{_render_underscore_rules(node)}\
    kubernetes {domain} in-addr.arpa ip6.arpa {{
        kubeconfig {kubeconfig.get_path(COREDNS)}
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
        ttl 30
    }}
{forward}    cache 30
    loop
    reload 5s 2s
    loadbalance
}}
"""


def _render_underscore_rules(node: NodeContext) -> str:
    """Render the rules that resolve a Compose service such as `my_db` to the Service `my-db`.

    A rule cannot replace every match, so each number of underscores has a rule. `answer auto` restores the queried
    name, which resolvers require, but only in lowercase records. The rule without an underscore keeps other records
    out of the cache. Every source build has had the `rewrite` plugin, so a reload is safe.
    """
    if node.edition < Edition.VERSION_0_6:
        return ""
    zone = f"svc.{node.cluster.spec.spec.network.domain}".replace(".", "[.]")
    rules = []
    for count in range(MAX_UNDERSCORES + 1):
        pattern = "^([^._]+)" + "_([^._]*)" * count + f"([.][^._]+[.]{zone})[.]$"
        *words, suffix = (f"{{{group}}}" for group in range(1, count + 3))
        replacement = "-".join(words) + suffix
        rules.append(f"    rewrite stop name regex {pattern} {replacement} answer auto\n")
    return "".join(rules)


def _build_acl_files(node: NodeContext) -> tuple[FileSpec, ...]:
    """Build the rules that drop queries from the internet. A refusal could still be reflected to a forged sender.

    The rules have their own file, so that adding them replaces the container. If an older source build has no `acl`
    plugin, the agent then rolls back. After a failed reload, CoreDNS would instead crash at its next start.
    """
    if node.edition < Edition.PUBLIC_SERVERS:
        return ()
    allowed = " ".join(map(str, _list_allowed_cidrs(node)))
    return (FileSpec.from_content(ACL_PATH, f"allow net {allowed}\ndrop\n"),)


def _list_allowed_cidrs(node: NodeContext) -> tuple[IPv4Network, ...]:
    return (*PRIVATE_CIDRS, node.network.ipv4_pods)


def _render_acl_block(node: NodeContext) -> str:
    """Render the `acl` block. Pods on the host's network can send queries from any address of their node."""
    if node.edition < Edition.PUBLIC_SERVERS:
        return ""
    virtual_ip = node.cluster.spec.spec.control_plane.address  # a failover must not change the file
    allowed_cidrs = _list_allowed_cidrs(node)
    public_addresses = (
        str(address)
        for address in addresses.parse_reported_addresses(node.facts.addresses)
        if address.version == 4 and address != virtual_ip and not any(address in cidr for cidr in allowed_cidrs)
    )
    trusted = (str(cidr) for cidr in node.network.trusted_networks or () if cidr.version == 4)
    allowed = " ".join(sorted({node.address, *public_addresses, *trusted}))
    return f"    acl {{\n        allow net {allowed}\n        import {ACL_PATH}\n    }}\n"


def _render_metrics_line(node: NodeContext) -> str:
    """Render the `prometheus` directive. CoreDNS counts only the queries of the blocks that have it."""
    is_exposed = node.cluster.spec.spec.monitoring.expose_components
    return f"    prometheus {node.address}:{ports.COREDNS_METRICS}\n" if is_exposed else ""


def _render_forward_block(node: NodeContext) -> str:
    """Render the `forward` block. Omit it if there are no upstream resolvers, because CoreDNS would not start.

    Only cluster names resolve in that case.
    """
    resolvers = " ".join(_list_upstream_resolvers(node))
    # By default CoreDNS picks a server at random, so a public fallback server would get queries for internal names.
    policy = "        policy sequential\n" if node.edition >= Edition.REAL_HOSTS else ""
    return f"    forward . {resolvers} {{\n{policy}        max_concurrent 1000\n    }}\n" if resolvers else ""


def _list_upstream_resolvers(node: NodeContext) -> tuple[str, ...]:
    """Return the resolvers that CoreDNS forwards to, with /etc/resolv.conf expanded to the host's resolvers.

    They are listed individually, because CoreDNS reloads only the Corefile. This node's address is omitted, because
    CoreDNS exits when it detects a loop.
    """
    forward = node.cluster.spec.spec.dns.forward
    if node.edition < Edition.ORDINARY_SERVERS:
        return tuple(node.facts.resolv_conf if target == HOST_RESOLV_CONF else target for target in forward)
    resolvers = (
        address
        for target in forward
        for address in (_get_host_resolvers(node) if target == HOST_RESOLV_CONF else (target,))
    )
    return tuple(address for address in dict.fromkeys(resolvers) if address != node.address)


def _get_host_resolvers(node: NodeContext) -> tuple[str, ...]:
    """Return the resolvers of a node's host.

    The stub of systemd-resolved is preferred to the servers behind it, because it also applies per-link domains and DNS
    over TLS. It is bypassed if it forwards to this CoreDNS.

    An older agent reports neither resolvers nor addresses. Docker's copy of resolv.conf from container start is used
    then.
    """
    facts = node.facts
    if not facts.resolvers:
        return () if facts.addresses else (HOST_RESOLV_CONF,)
    if node.edition < Edition.REAL_HOSTS:
        return facts.resolvers
    own_addresses = {node.address, str(addresses.get_dns_service_ip(node.cluster.spec.spec.network))}
    if facts.stub_resolvers and own_addresses.isdisjoint(facts.resolvers):
        return facts.stub_resolvers
    return tuple(address for address in facts.resolvers if address not in own_addresses and not has_ipv6_zone(address))


def has_ipv6_zone(resolver: str) -> bool:
    """Return whether a resolver is a link-local address with a zone, such as `fe80::1%eth0`.

    CoreDNS takes the zone for a TLS server name and removes it, so it cannot reach such a resolver.
    """
    return "%" in resolver


def _build_resolver_mounts(node: NodeContext) -> tuple[Mount, ...]:
    """Mount the directory of each resolver file. Docker itself provides /etc/resolv.conf on the host network."""
    files = (
        target for target in _list_upstream_resolvers(node) if target.startswith("/") and target != HOST_RESOLV_CONF
    )
    return mount_read_only(*dict.fromkeys(path.rpartition("/")[0] for path in files))
