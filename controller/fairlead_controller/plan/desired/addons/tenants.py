"""Builds each tenant's namespace, quota, network isolation and admin permissions.

If a tenant is removed from the spec, only its admins' permissions are deleted. Its pods and volumes remain, so all of
their restrictions remain too.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from ipaddress import IPv4Network, IPv6Interface, IPv6Network, collapse_addresses, ip_network

from fairlead_controller.model import addons
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.node import Node
from fairlead_controller.model.spec_sections.network import Cidr
from fairlead_controller.model.tenant_spec import Tenant
from fairlead_controller.plan import ports
from fairlead_controller.plan.addresses import (
    GLOBAL_UNICAST,
    NOT_DUAL_STACK,
    PRIVATE_NETWORKS,
)
from fairlead_controller.plan.desired import certificates
from fairlead_controller.plan.desired.addons import (
    tenant_access,
    tenant_ingress_keys,
    tenant_limits,
    tenant_rules,
    traefik_config,
)
from fairlead_controller.plan.desired.addons.definition import AddonDefinition
from fairlead_controller.plan.desired.addons.workload import build_namespace
from fairlead_controller.plan.desired.context import ClusterContext, NodeContext
from fairlead_controller.plan.desired.objects import DNS_PORTS, DNS_SERVICE
from fairlead_controller.plan.k8s_objects import (
    RBAC,
    Document,
    add_annotations,
    build_document,
)
from fairlead_controller.plan.tenant_quotas import check_quota_parts, divide_quota, list_namespace_settings
from fairlead_wire.errors import Problem
from fairlead_wire.kubernetes.network_isolation import INTERNAL_LABEL, SEPARATED_LABEL, TENANT_POLICY
from fairlead_wire.kubernetes.prune_rules import PRUNE

EGRESS_POLICY = "fairlead-tenant-egress"
"""Allows a tenant's connections beyond its namespace. The name sorts before that of the policy that denies them."""
ALL_ADDRESSES: dict[int, Cidr] = {4: IPv4Network("0.0.0.0/0"), 6: IPv6Network("::/0")}
NON_PUBLIC_NETWORKS = (*PRIVATE_NETWORKS, IPv4Network("100.64.0.0/10"), IPv4Network("169.254.0.0/16"))
"""Includes the range that VPNs use, and link-local addresses, where cloud metadata services expose credentials."""
TUNNEL_NETWORKS = (IPv6Network("2001::/32"), IPv6Network("2002::/16"))
"""Teredo and 6to4 addresses contain an IPv4 address, which may be private."""
LINK_NETWORKS = (IPv6Network("fe80::/10"), IPv6Network("ff00::/8"))
"""Link-local and multicast addresses connect a pod to its node, and with some CNIs to the node's other pods."""
IPV6_SUBNET_PREFIX = 64
PORTS_PER_LOAD_BALANCER = 10
OBJECTS_PER_POD = 10
"""The quota for each counted kind of object, per allowed pod. Objects are limited because all tenants share etcd."""
_COUNTED = ("services", "secrets", "configmaps", "persistentvolumeclaims", "count/jobs.batch", "count/pods")
_ALSO_COUNTED = (
    "deployments.apps statefulsets.apps daemonsets.apps replicationcontrollers cronjobs.batch serviceaccounts "
    "horizontalpodautoscalers.autoscaling poddisruptionbudgets.policy leases.coordination.k8s.io "
    f"ingresses.networking.k8s.io roles.{RBAC} rolebindings.{RBAC}"
)
"""More kinds that the quota counts.

Gateway API routes are left out, because a quota on a kind that is defined later rejects that kind until the next full
recount.
"""
_REVISIONS = "replicasets.apps controllerrevisions.apps"
REVISIONS_PER_WORKLOAD = 12
"""Kubernetes keeps ten old revisions by default, in addition to the two of a rollout."""
DEFAULT_REQUESTS = {"cpu": "50m", "memory": "64Mi"}
MAX_USER_LENGTH = 64
"""The limit of a certificate's common name."""
MAX_TENANTS = 500
MAX_NAMESPACE_LENGTH = 63
_RESERVED_PREFIXES = ("kube-", "fairlead-")
MAX_DOMAIN_LENGTH = 253


def build(cluster: ClusterContext, nodes: Sequence[NodeContext]) -> Iterator[Document]:
    """Yield the Kubernetes objects of all tenants."""
    edition = cluster.cluster.edition
    spec = cluster.spec.spec
    owners = spec.tenant_namespaces
    retained = [
        *tenant_access.build_roles(spec, edition),
        *tenant_rules.build(edition, restricts_tls_secrets=tenant_rules.has_tls_secret_rule(cluster.cluster)),
        *tenant_limits.build_policies(edition),
        *tenant_rules.build_private_image_policy(cluster.cluster),
    ]
    if edition >= Edition.TENANT_INGRESS_KEYS:
        retained += tenant_ingress_keys.build(owners)
    cluster_networks = _list_cluster_networks(cluster, nodes)
    internet = [*_build_internet_blocks(cluster, nodes, cluster_networks)]
    site_rules = [*_build_site_rules(cluster, nodes)]
    yield from tenant_access.build_class_binding(spec, edition)
    for namespace, tenant in list_namespace_settings(spec).items():
        yield from tenant_access.build_bindings(namespace, owners[namespace], tenant, edition)
        quota = _build_resource_quota(tenant) | _build_object_count_quota(tenant, edition)
        if scratch := tenant_limits.get_scratch_quota(tenant, edition):
            quota[f"limits.{tenant_limits.SCRATCH}"] = scratch
        retained += (
            _build_namespace(namespace, owners[namespace], tenant, edition),
            build_document("v1", "ResourceQuota", f"{namespace}/tenant", spec={"hard": quota}),
            build_document("v1", "LimitRange", f"{namespace}/tenant", spec=_build_limit_range(tenant, bool(scratch))),
        )
        for name, policy in _build_network_policies(cluster, tenant, cluster_networks, internet, site_rules).items():
            retained.append(build_document("networking.k8s.io/v1", "NetworkPolicy", f"{namespace}/{name}", spec=policy))
    yield from (add_annotations(document, {PRUNE: "false"}) for document in retained)


def _build_namespace(namespace: str, name: str, tenant: Tenant, edition: Edition) -> Document:
    labels = {
        tenant_rules.TENANT_LABEL: name,
        **({tenant_rules.RUNTIME_LABEL: tenant.runtime} if tenant.runtime else {}),
        **({tenant_rules.TLS_SECRETS_LABEL: "true"} if tenant.tls_secrets else {}),
        **tenant_limits.build_labels(tenant, edition),
    }
    annotations = {tenant_rules.DOMAINS_ANNOTATION: ",".join(tenant.domains), **tenant_limits.build_annotations(tenant)}
    return add_annotations(build_namespace(namespace, labels=labels), annotations)


def _build_limit_range(tenant: Tenant, limits_scratch: bool) -> Document:
    """Return the spec of a LimitRange. Without a default request, the scheduler would reserve the whole limit."""
    requests = dict(DEFAULT_REQUESTS)
    limits = {"memory": tenant.default_memory_limit}
    if limits_scratch:
        requests[tenant_limits.SCRATCH] = "0"
        limits[tenant_limits.SCRATCH] = tenant_limits.DEFAULT_SCRATCH_LIMIT
    return {"limits": [{"type": "Container", "defaultRequest": requests, "default": limits}]}


def _build_resource_quota(tenant: Tenant) -> dict[str, str]:
    """Return the hard limits of a tenant's ResourceQuota.

    CPU is limited by requests, because borrowed idle CPU can be reclaimed at once. Memory cannot, so it is limited by
    limits.
    """
    return {
        "requests.cpu": tenant.cpu,
        "limits.memory": tenant.memory,
        "requests.storage": tenant.storage,
        "pods": str(tenant.pods),
        "services.loadbalancers": str(tenant.load_balancers),
        "services.nodeports": str(tenant.load_balancers * PORTS_PER_LOAD_BALANCER),
        **dict.fromkeys(_COUNTED, str(max(1, tenant.pods) * OBJECTS_PER_POD)),
    }


def _build_object_count_quota(tenant: Tenant, edition: Edition) -> dict[str, str]:
    """Return the object count limits that later editions add to a tenant's ResourceQuota."""
    if edition < Edition.STRICTER_ADDONS:
        return {}
    limit = max(1, tenant.pods) * OBJECTS_PER_POD
    limits = dict.fromkeys(_ALSO_COUNTED.split(), limit)
    limits |= dict.fromkeys(_REVISIONS.split(), limit * REVISIONS_PER_WORKLOAD)
    if edition >= Edition.TENANT_MEMBERS:
        limits["networkpolicies.networking.k8s.io"] = limit
    return {f"count/{resource}": str(count) for resource, count in limits.items()}


def _list_cluster_networks(cluster: ClusterContext, nodes: Sequence[NodeContext]) -> Sequence[Cidr]:
    """Return the networks that cover the cluster's pods, Services, VIP and servers."""
    spec = cluster.spec.spec
    host_addresses = {
        spec.control_plane.address,
        *(address for node in nodes for address in (node.address, *node.facts.addresses)),
    }
    networks: list[Cidr] = [
        *spec.network.pod_cidrs,
        *spec.network.service_cidrs,
        *(ip_network(address) for address in host_addresses if address),
    ]
    if spec.network.is_dual_stack:
        networks += (*LINK_NETWORKS, *(IPv6Network(address.ip) for address in _list_ipv6_addresses(nodes)))
    return _collapse_networks(networks)


def _list_ipv6_addresses(nodes: Sequence[NodeContext | Node]) -> Iterator[IPv6Interface]:
    for node in nodes:
        yield from map(IPv6Interface, filter(None, (node.facts.ipv6_address, *node.facts.ipv6_addresses)))


def _build_internet_blocks(
    cluster: ClusterContext, nodes: Sequence[NodeContext], cluster_networks: Sequence[Cidr]
) -> Iterator[Document]:
    """Yield the `ipBlock` peers for public addresses.

    An IPv6 LAN often has global addresses, so the nodes' subnets count as private. DHCPv6 assigns a /128 in a /64.
    """
    yield from _build_ip_block(ALL_ADDRESSES[4], (*NON_PUBLIC_NETWORKS, *cluster_networks))
    if cluster.spec.spec.network.is_dual_stack:
        subnets = {
            address.network.supernet(new_prefix=min(address.network.prefixlen, IPV6_SUBNET_PREFIX))
            for address in _list_ipv6_addresses(nodes)
        }
        yield from _build_ip_block(GLOBAL_UNICAST, (*TUNNEL_NETWORKS, *subnets, *cluster_networks))


def list_site_addresses(cluster: Cluster, nodes: Sequence[NodeContext | Node]) -> Sequence[Cidr]:
    """Return the addresses whose ports 80 and 443 lead to Traefik, or none if the edition keeps tenants from them."""
    spec = cluster.spec.spec
    if cluster.edition < Edition.TENANT_MEMBERS or not addons.has_ingress_host_ports(spec):
        return []
    hosts = [spec.control_plane.address, *(item for node in nodes for item in (node.address, *node.facts.addresses))]
    networks: list[Cidr] = [ip_network(address) for address in hosts if address]
    if spec.network.is_dual_stack:
        networks += (IPv6Network(address.ip) for address in _list_ipv6_addresses(nodes))
    return networks


def list_trusting_settings(spec: ClusterConfig, addresses: Sequence[Cidr]) -> list[str]:
    """Return the ingress settings that trust one of the nodes' addresses.

    A pod's connection to another node is masqueraded, so Traefik would trust the tenant's pods too.
    """
    ingress = spec.addons.ingress
    if ingress is None:
        return []
    settings = {f"allowLists.{name}": cidrs for name, cidrs in ingress.allow_lists.items()}
    settings |= {"trustedProxies": ingress.trusted_proxies, "proxyProtocol": ingress.proxy_protocol}
    return [
        name
        for name, cidrs in settings.items()
        if any(address.network_address in cidr for cidr in cidrs for address in addresses)
    ]


def _build_site_rules(cluster: ClusterContext, nodes: Sequence[NodeContext]) -> Iterator[Document]:
    """Yield the egress rule for the ingress ports of the nodes, to which the cluster's public hostnames resolve."""
    networks = list_site_addresses(cluster.cluster, nodes)
    if networks and not list_trusting_settings(cluster.spec.spec, networks):  # No peers would allow every address.
        yield {
            "to": [{"ipBlock": {"cidr": str(network)}} for network in _collapse_networks(networks)],
            "ports": [{"port": port, "protocol": "TCP"} for port in (80, 443)],
        }


def _build_network_policies(
    cluster: ClusterContext,
    tenant: Tenant,
    cluster_networks: Sequence[Cidr],
    internet: Sequence[Document],
    site_rules: Sequence[Document],
) -> dict[str, Document]:
    """Build the NetworkPolicy specs that isolate a tenant. Only a tenant with LoadBalancers accepts non-pod clients.

    A member's policy can only add permissions, so a pod gives some up with a label. The main policy selects
    every pod, so the tenant stays isolated if the other policy cannot be created.
    """
    own_pods: Document = {"podSelector": {}}
    ingress_pods = _select_namespace(traefik_config.NAMESPACE)
    trusted_peers = [own_pods, ingress_pods]
    pod_cidrs = cluster.spec.spec.network.pod_cidrs if tenant.load_balancers else ()
    clients = (
        block for pods in pod_cidrs for block in _build_ip_block(ALL_ADDRESSES[pods.version], (pods, *LINK_NETWORKS))
    )
    dns = {**_select_namespace("kube-system"), "podSelector": {"matchLabels": {"k8s-app": DNS_SERVICE}}}
    apiservers = [{"ipBlock": {"cidr": f"{member.address}/32"}} for member in cluster.control_planes]
    granted = (block for network in tenant.reach for block in _build_ip_block(network, cluster_networks))
    destinations = trusted_peers
    if traefik_config.has_metrics(cluster.cluster):  # The metrics name the routes of all tenants.
        destinations = [own_pods]
        web_ports = [{"port": port, "protocol": "TCP"} for port in traefik_config.PORTS.values()]
        site_rules = [{"to": [ingress_pods], "ports": web_ports}, *site_rules]
    outsiders = [ingress_pods, *map(_select_namespace, cluster.spec.spec.tenant_operators), *clients]
    dns_rule = {"to": [dns], "ports": [{"port": port["port"], "protocol": port["protocol"]} for port in DNS_PORTS]}
    policy = {
        "podSelector": {},
        "policyTypes": ["Ingress", "Egress"],
        "ingress": [{"from": [own_pods, *outsiders]}],
        "egress": [
            {"to": [*destinations, *internet, *granted]},
            dns_rule,
            {"to": apiservers, "ports": [{"port": ports.APISERVER, "protocol": "TCP"}]},
            *site_rules,
        ],
    }
    if cluster.cluster.edition < Edition.VERSION_0_7:
        return {TENANT_POLICY: policy}
    policy["ingress"] = [{"from": [_select_pods_without(SEPARATED_LABEL), *outsiders]}]
    return {
        EGRESS_POLICY: {**_select_pods_without(INTERNAL_LABEL), "policyTypes": ["Egress"], "egress": policy["egress"]},
        TENANT_POLICY: policy | {"egress": [{"to": [own_pods]}, dns_rule]},
    }


def _select_pods_without(label: str) -> Document:
    return {"podSelector": {"matchExpressions": [{"key": label, "operator": "DoesNotExist"}]}}


def _select_namespace(name: str) -> Document:
    """Return a NetworkPolicy peer that selects the namespace with this name."""
    return {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}}


def _collapse_networks(networks: Sequence[Cidr]) -> Sequence[Cidr]:
    """Return the fewest CIDRs that cover the same addresses, sorted with IPv4 first."""
    ipv4 = collapse_addresses(network for network in networks if isinstance(network, IPv4Network))
    ipv6 = collapse_addresses(network for network in networks if isinstance(network, IPv6Network))
    return [*ipv4, *ipv6]


def _build_ip_block(network: Cidr, excluded: Sequence[Cidr]) -> Iterator[Document]:
    """Yield the `ipBlock` peer for `network` without `excluded`, or nothing if no address remains."""
    holes = [block for block in _collapse_networks(excluded) if block.overlaps(network)]
    if all(hole.prefixlen > network.prefixlen for hole in holes):
        yield {"ipBlock": {"cidr": str(network), **({"except": [*map(str, holes)]} if holes else {})}}


def _check_domain_lengths(spec: ClusterConfig) -> Iterator[Problem]:
    for name, tenant in spec.tenants.items():
        if any(len(domain) > MAX_DOMAIN_LENGTH for domain in tenant.domains):
            problem = f"has a domain that is longer than {MAX_DOMAIN_LENGTH} characters. Use a valid DNS name."
            yield Problem(f"spec.tenants.{name}.domains", problem)


def _check_required_addons(spec: ClusterConfig) -> Iterator[Problem]:
    """Yield a problem for each disabled add-on that the tenants need."""
    is_on = addons.read_addon_switches(spec).get
    if spec.tenants and not is_on(addons.NETWORK_POLICIES) and not spec.network.has_custom_cni:
        yield Problem(
            "spec.addons.networkPolicies",
            "cannot be disabled, because tenants require NetworkPolicies for isolation. Remove this field.",
        )
    if any(tenant.runtime for tenant in spec.tenants.values()) and not is_on(addons.RUNTIME_CLASSES):
        yield Problem(
            "spec.addons.runtimeClasses",
            "cannot be disabled while a tenant in spec.tenants sets `runtime`, because this add-on creates the "
            "RuntimeClass that the tenant needs. Remove this field.",
        )


def _check_tenants(spec: ClusterConfig) -> Iterator[Problem]:
    """Yield a problem for too many tenants, a reserved tenant name, an unusable `reach`, or a long admin name."""
    if (count := len(spec.tenant_namespaces)) > MAX_TENANTS:
        yield Problem("spec.tenants", f"has {count} namespaces. A cluster's tenants can have at most {MAX_TENANTS}.")
    for name, tenant in spec.tenants.items():
        if name == "default" or name.startswith(_RESERVED_PREFIXES):
            yield Problem(
                f"spec.tenants.{name}",
                "is a reserved namespace name (default, kube-* or fairlead-*). Choose a different tenant name.",
            )
        for index, cidr in enumerate(tenant.reach):
            if cidr.version == 6 and not spec.network.is_dual_stack:
                yield Problem(f"spec.tenants.{name}.reach.{index}", f"{cidr} {NOT_DUAL_STACK}")
        for index, admin in enumerate(tenant.admins):
            if (excess := len(certificates.get_tenant_user_name(name, admin)) - MAX_USER_LENGTH) > 0:
                message = (
                    "the admin and tenant names together are too long for a certificate. Shorten the admin's user "
                    f"name or the tenant name by {excess} characters."
                )
                yield Problem(f"spec.tenants.{name}.admins.{index}", message)


def _check_namespaces(spec: ClusterConfig) -> Iterator[Problem]:
    """Yield a problem for each additional namespace whose name is too long, reserved or used twice."""
    owners = {name: name for name in spec.tenants}
    for name, tenant in spec.tenants.items():
        for suffix in tenant.namespaces:
            namespace = f"{name}-{suffix}"
            where = f"spec.tenants.{name}.namespaces.{suffix}"
            if len(namespace) > MAX_NAMESPACE_LENGTH or namespace.startswith(_RESERVED_PREFIXES):
                yield Problem(where, f"{namespace} is reserved, or has over 63 characters. Choose a different name.")
            elif (owner := owners.setdefault(namespace, name)) != name:
                yield Problem(where, f"namespace {namespace} belongs to tenant {owner}. Choose a different name.")


def _check_scratch_quotas(spec: ClusterConfig) -> Iterator[Problem]:
    for name, tenant in spec.tenants.items():
        for namespace, settings in divide_quota(name, tenant).items():
            yield from tenant_limits.check_scratch(f"spec.tenants.{name}.scratch", namespace, settings)


def _check_tenant_domains(spec: ClusterConfig) -> Iterator[Problem]:
    """Yield a problem for each domain that equals or is below a domain of another tenant."""
    owners = {domain: name for name, tenant in reversed(spec.tenants.items()) for domain in tenant.domains}
    for name, tenant in spec.tenants.items():
        for index, domain in enumerate(tenant.domains):
            suffixes = (domain.split(".", cuts)[-1] for cuts in range(domain.count(".") + 1))
            if conflict := next((suffix for suffix in suffixes if owners.get(suffix, name) != name), ""):
                message = (
                    f"{conflict} and its subdomains belong to tenant {owners[conflict]}. Use domains that do not "
                    "overlap."
                )
                yield Problem(f"spec.tenants.{name}.domains.{index}", message)


DEFINITION = AddonDefinition(
    name=addons.TENANTS,
    build=build,
    size_rules=(_check_domain_lengths,),
    rules=(
        _check_required_addons,
        _check_tenants,
        _check_namespaces,
        check_quota_parts,
        _check_scratch_quotas,
        tenant_limits.check_user_namespaces,
        _check_tenant_domains,
        tenant_access.check_operators,
    ),
)
