"""The load balancer add-on: MetalLB in layer 2 mode, where one node announces each Service's IP address."""

from __future__ import annotations

import hmac
import json
from base64 import b64encode
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from ipaddress import ip_address

from fairlead_controller.model import addons
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.model.spec_sections.network import Address
from fairlead_controller.model.spec_sections.nodes import Workers
from fairlead_controller.plan import ports
from fairlead_controller.plan.addresses import (
    ADDRESS_POOL_ADVICE,
    NOT_DUAL_STACK,
    NOT_ROUTABLE,
    AddressRange,
    get_load_balancer_ranges,
    is_routable_ipv6,
)
from fairlead_controller.plan.component_ports import TCP, UDP, Bind, Clients, Port
from fairlead_controller.plan.desired.addons import traefik_config
from fairlead_controller.plan.desired.addons.definition import NODE_REQUIREMENT_CHECKS, AddonDefinition
from fairlead_controller.plan.desired.addons.workload import (
    NAME_LABEL,
    Workload,
    build_field_ref_env,
    build_http_probes,
    build_namespace,
)
from fairlead_controller.plan.desired.context import ClusterContext, NodeContext
from fairlead_controller.plan.impact_check import ImpactCheck, Objects, format_name
from fairlead_controller.plan.k8s_objects import (
    CRD_KIND,
    READ_VERBS,
    WRITE_VERBS,
    Document,
    build_document,
    build_rule,
    pluralize_kind,
)
from fairlead_wire.errors import Problem

NAMESPACE = "fairlead-load-balancer"
GROUP = "metallb.io"
CONTROLLER = "metallb-controller"
SPEAKER = "metallb-speaker"
MEMBERLIST_PORT = 7946
"""MetalLB speakers use this port to detect which of them are running."""
HEALTH_PORT = 17472
_CRD_VERSIONS = {
    "BFDProfile": "v1beta1",
    "BGPAdvertisement": "v1beta1",
    "BGPPeer": "v1beta1 v1beta2",
    "Community": "v1beta1",
    "ConfigurationState": "v1beta1",
    "IPAddressPool": "v1beta1",
    "L2Advertisement": "v1beta1",
    "ServiceBGPStatus": "v1beta1",
    "ServiceL2Status": "v1beta1",
}
"""MetalLB starts only if all of these CRDs exist."""
_EXCLUDED_INTERFACES = ["^lo$", "^docker.*", "^br-[0-9a-f]{12}$", "^veth.*", "^flannel.*"]
_CUSTOM_CNI_INTERFACES = [
    *("^cilium_.*", "^lxc.*"),
    *("^cali.*", "^tunl.*", ".*[.]cali(co)?$"),
    *("^kube-.*", "^tun-.*", "^cni[0-9]+$"),
]
"""The interfaces of Cilium, Calico, kube-router and the bridge plugin."""
_CLUSTER_RULES = (
    build_rule(READ_VERBS, "services namespaces nodes"),
    build_rule("create patch", "events"),
    build_rule(
        WRITE_VERBS, "configurationstates configurationstates/status servicel2statuses servicel2statuses/status", GROUP
    ),
)
_NAMESPACE_RULES = (build_rule(WRITE_VERBS, "*", GROUP), build_rule(READ_VERBS, "pods configmaps secrets"))
MAX_ADDRESS_ENTRIES = 1000
_RESERVED_CIDRS = ("0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/3")
_INGRESS = f"{traefik_config.NAMESPACE}/{traefik_config.TRAEFIK}"


def build(cluster: ClusterContext, nodes: Sequence[NodeContext]) -> Iterator[Document]:
    """Yield the Kubernetes objects of the load balancer add-on."""
    yield build_namespace(NAMESPACE, "privileged")
    yield from (_build_crd(kind, versions.split()) for kind, versions in _CRD_VERSIONS.items())
    pool = {
        "addresses": [
            f"{address_range.first}-{address_range.last}"
            for address_range in get_load_balancer_ranges(cluster.spec.spec)
        ],
        "autoAssign": True,
    }
    yield build_document(f"{GROUP}/v1beta1", "IPAddressPool", f"{NAMESPACE}/fairlead", spec=pool)
    yield build_document(
        f"{GROUP}/v1beta1", "L2Advertisement", f"{NAMESPACE}/fairlead", spec={"ipAddressPools": ["fairlead"]}
    )
    yield from _build_controller_objects(cluster)
    yield from _build_speaker_objects(cluster)


def _build_crd(kind: str, versions: Sequence[str]) -> Document:
    """Build a MetalLB CRD without a schema. Fairlead generates the two relevant objects from a validated spec."""
    open_schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version_fields = {"served": True, "schema": open_schema, "subresources": {"status": {}}}
    spec = {
        "group": GROUP,
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": pluralize_kind(kind)},
        "versions": [{"name": version, "storage": version == versions[-1], **version_fields} for version in versions],
    }
    return build_document("apiextensions.k8s.io/v1", CRD_KIND, f"{pluralize_kind(kind)}.{GROUP}", spec=spec)


def _build_controller_objects(cluster: ClusterContext) -> Iterator[Document]:
    """Yield the RBAC objects and the Deployment of the MetalLB controller."""
    container = {
        "args": ["--port=0", "--webhook-mode=disabled"],
        "env": build_field_ref_env(METALLB_POD_NAME="metadata.name"),
        **build_http_probes(HEALTH_PORT, "/readyz", "/healthz"),
    }
    controller = Workload(NAMESPACE, CONTROLLER, cluster.get_addon_image(CONTROLLER), container)
    yield from controller.build_rbac(
        cluster_rules=(*_CLUSTER_RULES, build_rule("update", "services/status")),
        namespace_rules=_NAMESPACE_RULES,
    )
    yield controller.build_deployment()


def _build_speaker_objects(cluster: ClusterContext) -> Iterator[Document]:
    """Yield the Secret, ConfigMap, RBAC objects and DaemonSet of the MetalLB speakers."""
    container = {
        "args": [
            "--port=0",
            f"--ml-labels={NAME_LABEL}={SPEAKER}",
            "--ml-secret-key-path=/etc/memberlist",
            f"--ml-bindport={MEMBERLIST_PORT}",
        ],
        "env": build_field_ref_env(
            METALLB_NODE_NAME="spec.nodeName", METALLB_POD_NAME="metadata.name", METALLB_ML_BIND_ADDR="status.podIP"
        ),
        "securityContext": {"runAsUser": 0, "capabilities": {"add": ["NET_RAW"]}},
        "volumeMounts": [
            {"name": "memberlist", "mountPath": "/etc/memberlist"},
            {"name": "cards", "mountPath": "/etc/metallb"},
        ],
        **build_http_probes(HEALTH_PORT, "/readyz", "/healthz", host=ports.LOCALHOST),
    }
    volumes = [
        {"name": "memberlist", "secret": {"secretName": "memberlist"}},
        {"name": "cards", "configMap": {"name": "cards"}},
    ]
    speaker = Workload(
        NAMESPACE, SPEAKER, cluster.get_addon_image(SPEAKER), container, {"hostNetwork": True, "volumes": volumes}
    )
    # MetalLB could generate this key, but speakers that wait for it retry with a growing backoff.
    key = hmac.digest(cluster.pki.get_original(KeyName.SERVICE_ACCOUNT).secret, b"memberlist", "sha256").hex()
    yield build_document(
        "v1", "Secret", f"{NAMESPACE}/memberlist", data={"secretkey": b64encode(key.encode()).decode()}
    )
    custom = _CUSTOM_CNI_INTERFACES if cluster.spec.spec.network.has_custom_cni else []
    exclusions = json.dumps({"announcedInterfacesToExclude": _EXCLUDED_INTERFACES + custom})
    yield build_document("v1", "ConfigMap", f"{NAMESPACE}/cards", data={"excludel2.yaml": exclusions})
    yield from speaker.build_rbac(
        (*_CLUSTER_RULES, build_rule(READ_VERBS, "endpointslices", "discovery.k8s.io")), _NAMESPACE_RULES
    )
    yield speaker.build_daemon_set((cluster.spec.spec.workers or Workers()).max_unavailable)


def _check_size(spec: ClusterConfig) -> Iterator[Problem]:
    if spec.addons.load_balancer and len(spec.addons.load_balancer.addresses) > MAX_ADDRESS_ENTRIES:
        problem = f"has more than {MAX_ADDRESS_ENTRIES} entries. Combine the IP addresses into ranges or CIDRs."
        yield Problem("spec.addons.loadBalancer.addresses", problem)


def _check_addresses(spec: ClusterConfig) -> Iterator[Problem]:
    load_balancer = spec.addons.load_balancer
    field_path = "spec.addons.loadBalancer.addresses"
    if load_balancer is None or not load_balancer.enabled:
        return
    if not load_balancer.addresses:
        yield Problem(field_path, f"is required. List {ADDRESS_POOL_ADVICE}")
    taken = _list_reserved_ranges(spec)
    for index, entry in enumerate(load_balancer.addresses):
        try:
            span = AddressRange.parse(entry)
        except ValueError:
            yield Problem(
                f"{field_path}.{index}",
                f"{entry!r} is not an IP address, a range (FIRST-LAST) or a CIDR. List {ADDRESS_POOL_ADVICE}",
            )
            continue
        if span.version == 6 and not spec.network.is_dual_stack:
            yield Problem(f"{field_path}.{index}", f"{entry} {NOT_DUAL_STACK}")
        elif span.version == 6 and not is_routable_ipv6(span):
            yield Problem(f"{field_path}.{index}", f"{entry} {NOT_ROUTABLE}. Use addresses on the nodes' network.")
        elif other := next((name for name, addresses_in_use in taken if span.overlaps(addresses_in_use)), ""):
            yield Problem(f"{field_path}.{index}", f"{entry} overlaps {other}. List {ADDRESS_POOL_ADVICE}")
        taken.append((entry, span))


def _list_reserved_ranges(spec: ClusterConfig) -> list[tuple[str, AddressRange]]:
    """Return the ranges that the address pool must not overlap, each with its name for messages."""
    reserved: list[tuple[str, object]] = [
        *(("spec.network.pods", cidr) for cidr in spec.network.pod_cidrs),
        *(("spec.network.services", cidr) for cidr in spec.network.service_cidrs),
        ("spec.controlPlane.address", spec.control_plane.address),
        *((cidr, cidr) for cidr in _RESERVED_CIDRS),
    ]
    return [(name, AddressRange.parse(addresses_in_use)) for name, addresses_in_use in reserved if addresses_in_use]


def _plan_address_check(old: Cluster, new: Cluster) -> Iterator[ImpactCheck]:
    """Yield an impact check of Services if the load balancer or ingress addresses change."""
    before = old.spec.spec
    after = new.spec.spec
    if get_load_balancer_ranges(before) and _get_address_settings(before) != _get_address_settings(after):
        find = partial(_find_address_impacts, before, after)
        yield ImpactCheck("which Services lose their IP address", ("services",), find)


def _get_address_settings(spec: ClusterConfig) -> object:
    """Return the spec settings that determine the IP addresses of LoadBalancer Services, for comparison."""
    return get_load_balancer_ranges(spec), _has_ingress(spec), _get_ingress_addresses(spec)


def _find_address_impacts(old: ClusterConfig, new: ClusterConfig, objects: Objects) -> Iterator[Impact]:
    """Yield an impact for each Service that loses its IP address or occupies the new ingress address."""
    old_pool = get_load_balancer_ranges(old)
    new_pool = get_load_balancer_ranges(new)
    fixed = _get_ingress_addresses(new)
    for service in objects["services"]:
        name = format_name(service)
        owner = "The ingress controller" if name == _INGRESS else f"Service {name}"
        # Addresses outside the pool were assigned by another load balancer.
        assigned = _select_in_pool(_list_addresses(service), old_pool)
        in_pool = _select_in_pool(assigned, new_pool)
        for address in assigned:
            if cause := _explain_address_loss(new, name, address, in_pool):
                message = f"{owner} loses its IP address {address} {cause}."
                yield Impact(ImpactKind.ADDRESS_LOST, f"service/{name}", message, outage=True)
            elif name != _INGRESS and address in fixed:
                message = (
                    f"{owner} already uses {address}, so the ingress controller would get no IP address. Choose "
                    "another address for spec.addons.ingress.address."
                )
                yield Impact(ImpactKind.ADDRESS_IN_USE, f"service/{name}", message, outage=True)


def _explain_address_loss(new: ClusterConfig, service: str, address: Address, in_pool: Sequence[Address]) -> str:
    """Return why a Service loses an IP address, or an empty string. `in_pool` has its addresses in the new pool."""
    if service == _INGRESS:
        if not _has_ingress(new):
            return "because the add-on is disabled. All Ingresses and Gateway API routes that it serves stop responding"
        fixed = _get_ingress_addresses(new)
        if fixed and address not in fixed:
            target = " and ".join(map(str, fixed))
            return f"and moves to {target}. Update the DNS records that point to the old address"
    if address in in_pool:
        return ""
    cause = (
        "because that address is no longer in loadBalancer.addresses. Add the address back, or update DNS records and "
        "clients"
    )
    if in_pool:
        cause += f". MetalLB reassigns both addresses of the Service, so {in_pool[0]} can also change"
    return cause


def _select_in_pool(addresses: Iterable[Address], pool: Sequence[AddressRange]) -> list[Address]:
    return [address for address in addresses if any(address in span for span in pool)]


def _list_addresses(service: Document) -> Iterator[Address]:
    """Yield the IP addresses that a load balancer has assigned to a Service."""
    for entry in service.get("status", {}).get("loadBalancer", {}).get("ingress") or ():
        with suppress(ValueError):  # a hostname
            yield ip_address(entry.get("ip", ""))


def _has_ingress(spec: ClusterConfig) -> bool:
    return spec.addons.ingress is not None and spec.addons.ingress.enabled


def _get_ingress_addresses(spec: ClusterConfig) -> tuple[Address, ...]:
    return spec.addons.ingress.fixed_addresses if spec.addons.ingress and spec.addons.ingress.enabled else ()


DEFINITION = AddonDefinition(
    name=addons.LOAD_BALANCER,
    build=build,
    namespace=NAMESPACE,
    images=(CONTROLLER, SPEAKER),
    idle_memory_mib={CONTROLLER: 19},
    ports=(
        Port(MEMBERLIST_PORT, "Failure detection of MetalLB", Bind.NODE_ADDRESS, Clients.NODES, (TCP, UDP)),
        Port(HEALTH_PORT, "Health checks of MetalLB"),
    ),
    port_process="speaker",
    preflight_checks=NODE_REQUIREMENT_CHECKS,
    description=(
        "Assigns external IP addresses to Services of type LoadBalancer, with MetalLB in layer 2 (ARP) mode. "
        "Disabled by default."
    ),
    setting_descriptions={
        "LoadBalancer": {
            "addresses": (
                "IP address pool for LoadBalancer Services: unused IP addresses on the nodes' network. Each entry is "
                "an IP address, a range (FIRST-LAST) or a CIDR. IPv6 entries require dual stack. Required if the "
                "add-on is enabled. At most 1,000 entries."
            ),
        },
    },
    setting_advice={
        "spec.addons.loadBalancer.addresses*": (
            "Use a list of IP addresses, ranges or CIDRs, such as [192.0.2.100-192.0.2.120]."
        ),
    },
    size_rules=(_check_size,),
    rules=(_check_addresses,),
    impact_checks=(_plan_address_check,),
)
