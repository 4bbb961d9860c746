"""Builds the NetworkPolicies that isolate projects and their `networks`, as Docker does.

NetworkPolicies only add permissions. The project's policy lets the ingress, clients that are not pods, and the
namespace's pods connect to the services. It omits each service that shares no network with some other service. Such a
service gets its own policy instead. Both exclude only known names, so the pods of a renamed service stay connected.

Another project joins a network through a label on its pods. Every network accepts that label, so the order in which
two projects are deployed does not matter.

A tenant has the controller's policy instead of the project's. It keeps only the policies that stay within its
namespace, and the pods that they restrict get a label that exempts them from the controller's permissions.
"""

from __future__ import annotations

import copy
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from ipaddress import ip_network

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.inputs import Document, Project, Target
from fairlead_cli.deploy.translation.network import find_addresses, find_hosts, list_texts
from fairlead_cli.deploy.translation.objects import (
    SERVICE_LABEL,
    build_object,
    compute_hash,
    get_name,
    get_pod_template,
)
from fairlead_cli.deploy.translation.services import Service
from fairlead_wire.kubernetes.network_isolation import (
    INTERNAL_LABEL,
    POLICY_PREFIX,
    SEPARATED_LABEL,
    is_confined,
)
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map
from fairlead_wire.protocol.cni import INGRESS_NAMESPACE

POLICY = "NetworkPolicy"
TENANT_LABEL = "fairlead.dev/tenant"
NAMESPACE_LABEL = "kubernetes.io/metadata.name"
INTERNAL_POLICY = f"{POLICY_PREFIX}internal"
DEFAULT_POD_CIDR = "10.244.0.0/16"
_NETWORK_LABEL_PREFIX = "fairlead.dev/network-"
_SOURCE_PREFIX = f"{POLICY_PREFIX}from-"
_SHARED_PREFIX = f"{POLICY_PREFIX}shared-"
_ANY_SERVICE = {"key": SERVICE_LABEL, "operator": "Exists"}
_DNS_RULE = {
    "to": [
        {
            "namespaceSelector": {"matchLabels": {NAMESPACE_LABEL: "kube-system"}},
            "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
        }
    ],
    "ports": [{"port": 53, "protocol": protocol} for protocol in ("UDP", "TCP")],
}


def build_isolation(
    namespace: str, project: Project, services: Sequence[Service], target: Target, findings: Findings
) -> list[Document]:
    """Return the NetworkPolicies of a project in the order to apply them, and the aliases of shared services.

    Pass the whole release to `fit_isolation`. `read_network_facts` describes `target.networks`.
    """
    isolation = _Isolation(namespace, project, services)
    objects = [
        *isolation.build_source_policies(),
        *isolation.build_network_policies(target.networks.get("pod_cidrs") or [DEFAULT_POD_CIDR]),
        *isolation.build_internal_policies(),
        *isolation.build_aliases(target.networks),
    ]
    is_needed = not target.is_tenant or any(map(_is_allowed_in_tenant, objects))
    if is_needed and (message := target.networks.get("not_enforced")):
        findings.add_note("not-isolated", "", message)
    for key in isolation.shared:
        message = "Connect to another project's service as SERVICE.PROJECT."
        if target.is_tenant:
            message = f"Network {key} connects no other project, because this project belongs to a tenant."
        findings.add_note("network-not-shared" if target.is_tenant else "shared-network", "", message)
    return objects


def fit_isolation(stages: Sequence[Sequence[Document]], target: Target) -> list[list[Document]]:
    """Return a release with the policies that its namespace permits, and with the pod labels that they require."""
    fitted = [_fit_to_tenant(stage, target) for stage in stages]
    labels = list_pod_labels((item for stage in fitted for item in stage), target.is_tenant)
    return [[_label_pods(item, labels) for item in stage] for stage in fitted if stage]


def _label_pods(document: Document, labels: Mapping[str, Mapping[str, str]]) -> Document:
    if not get_pod_template(document):
        return document
    result = copy.deepcopy(document)
    metadata = get_pod_template(result)["metadata"]
    prefixes = (_NETWORK_LABEL_PREFIX, INTERNAL_LABEL, SEPARATED_LABEL)
    others = {key: value for key, value in metadata["labels"].items() if not key.startswith(prefixes)}
    metadata["labels"] = {**others, **labels.get(others[SERVICE_LABEL], {})}
    return result


def _fit_to_tenant(objects: Iterable[Document], target: Target) -> list[Document]:
    """Return the objects without those that would open a tenant's namespace, or that would have no effect in it."""
    if not target.is_tenant:
        return list(objects)
    is_enforced = not target.networks.get("not_enforced")
    kept = (item for item in objects if not _is_isolation(item) or (is_enforced and _is_allowed_in_tenant(item)))
    return list(map(_include_other_pods, kept))


def _include_other_pods(document: Document) -> Document:
    """Extend a service's policy to the pods that are not services, because a tenant's policy isolates those too."""
    if document["kind"] != POLICY:
        return document
    terms = [term for term in document["spec"]["podSelector"]["matchExpressions"] if term != _ANY_SERVICE]
    return {**document, "spec": {**document["spec"], "podSelector": {"matchExpressions": terms}}}


def _is_isolation(document: Document) -> bool:
    return bool(document["kind"] == POLICY or get_field(document, "spec", "type") == "ExternalName")


def _is_allowed_in_tenant(document: Document) -> bool:
    return document["kind"] == POLICY and is_confined(document)


def list_pod_labels(objects: Iterable[Document], is_tenant: bool) -> dict[str, dict[str, str]]:
    """Return the labels that a release's policies require on pods, by the Kubernetes name of each service."""
    labels: dict[str, dict[str, str]] = defaultdict(dict)
    for policy in (item for item in objects if item["kind"] == POLICY):
        name = get_name(policy)
        terms = get_list(policy, "spec", "podSelector", "matchExpressions")
        selected = [service for term in terms for service in get_list(term, "values")]
        if name.startswith(_SHARED_PREFIX):
            for service in selected:
                labels[service][_NETWORK_LABEL_PREFIX + name.removeprefix(_SHARED_PREFIX)] = "true"
        elif is_tenant and name == INTERNAL_POLICY:
            for service in selected:
                labels[service][INTERNAL_LABEL] = "true"
        elif is_tenant and name.startswith(_SOURCE_PREFIX):
            labels[name.removeprefix(_SOURCE_PREFIX)][SEPARATED_LABEL] = "true"
    return dict(labels)


def list_network_labels(policy: Document) -> list[str]:
    """Return the labels by which other projects' pods connect to the pods that a policy selects."""
    peers = (peer for rule in get_list(policy, "spec", "ingress") for peer in get_list(rule, "from"))
    keys = (key for peer in peers for key in get_map(peer, "podSelector", "matchLabels"))
    return [key for key in keys if key.startswith(_NETWORK_LABEL_PREFIX)]


class _Isolation:
    def __init__(self, namespace: str, project: Project, services: Sequence[Service]) -> None:
        self._namespace = namespace
        self._project = project
        self._services = services
        self._networks = {item.object_name: set(get_map(item.spec, "networks")) or {"default"} for item in services}
        keys = sorted(set().union(*self._networks.values()))
        self._specs = {key: get_map(project.document, "networks", key) for key in keys}
        names = {key: spec.get("name") or f"{project.name}_{key}" for key, spec in self._specs.items()}
        self._hashes = {key: compute_hash(name) for key, name in names.items()}
        self.shared = [key for key in keys if self._specs[key].get("external") or names[key] != f"{project.name}_{key}"]
        self._separate = {
            name: others
            for name, own in sorted(self._networks.items())
            if (others := {other for other, networks in self._networks.items() if own.isdisjoint(networks)})
        }

    def build_source_policies(self) -> Iterator[Document]:
        """Yield a policy for each service that can connect to only some of the others."""
        for name, others in self._separate.items():
            source = {"podSelector": {"matchLabels": {SERVICE_LABEL: name}}}
            selector = {"matchExpressions": [_ANY_SERVICE, *_match("NotIn", others)]}
            yield self._build_policy(_SOURCE_PREFIX + name, selector, ingress=[{"from": [source]}])

    def build_network_policies(self, pod_cidrs: Sequence[str]) -> Iterator[Document]:
        """Yield the project's policy, and a policy for each network that it does not cover."""
        peers: list[Document] = [
            {"podSelector": {"matchExpressions": _match("NotIn", self._separate.keys())} if self._separate else {}},
            {"namespaceSelector": {"matchLabels": {NAMESPACE_LABEL: INGRESS_NAMESPACE}}},
            *(
                {"ipBlock": {"cidr": str(ip_network(cidr).supernet(new_prefix=0)), "except": [cidr]}}
                for cidr in pod_cidrs
            ),
        ]
        # Two keys can name the same network.
        for digest, key in {digest: key for key, digest in self._hashes.items()}.items():
            members = {name for name, keys in self._networks.items() if digest in map(self._hashes.get, keys)}
            if key not in self.shared and members == self._networks.keys():
                peers.append(self._select_members(key))
                continue
            name = (_SHARED_PREFIX if key in self.shared else POLICY_PREFIX) + digest
            selector = {"matchExpressions": _match("In", members)}
            yield self._build_policy(name, selector, ingress=[{"from": [self._select_members(key)]}])
        yield self._build_policy(
            f"{POLICY_PREFIX}project", {"matchExpressions": [_ANY_SERVICE]}, ingress=[{"from": peers}]
        )

    def build_internal_policies(self) -> Iterator[Document]:
        """Yield the policies for the services that have only internal networks. A tenant keeps only the second."""
        internal = {key for key, spec in self._specs.items() if spec.get("internal")}
        if names := {name for name, keys in self._networks.items() if keys <= internal}:
            selector = {"matchExpressions": _match("In", names)}
            own: Document = {"to": [{"podSelector": {}}]}
            shared = ({"to": [self._select_members(key)]} for key in self.shared if key in internal)
            yield self._build_policy(f"{INTERNAL_POLICY}-dns", selector, egress=[own, _DNS_RULE, *shared])
            yield self._build_policy(INTERNAL_POLICY, selector, egress=[own])

    def build_aliases(self, facts: Document) -> Iterator[Document]:
        """Yield a Service for each host that the project names, and that exactly one other project shares with it."""
        labels = {_NETWORK_LABEL_PREFIX + self._hashes[key] for key in self.shared}
        if not labels:
            return
        addresses = find_addresses(self._project, self._services).values()
        own = {name.replace("_", "-") for item in addresses for name in item.names}
        own |= {service.object_name for service in self._services}
        for name in sorted(find_hosts(list_texts(self._project, self._services)) - own):
            owners = {owner for label, other, owner in facts.get("peers", ()) if other == name and label in labels}
            if len(owners) == 1:
                spec = {"type": "ExternalName", "externalName": f"{name}.{owners.pop()}.svc.{facts['domain']}"}
                yield build_object("Service", self._namespace, name, spec=spec)

    def _select_members(self, key: str) -> Document:
        """Return the peer for other projects' pods on a network. A tenant could set the label on any of its pods."""
        terms = [
            {"key": TENANT_LABEL, "operator": "DoesNotExist"},
            {"key": NAMESPACE_LABEL, "operator": "NotIn", "values": [self._namespace]},
        ]
        return {
            "namespaceSelector": {"matchExpressions": terms},
            "podSelector": {"matchLabels": {_NETWORK_LABEL_PREFIX + self._hashes[key]: "true"}},
        }

    def _build_policy(self, name: str, selector: Document, **rules: object) -> Document:
        spec = {"podSelector": selector, "policyTypes": [direction.title() for direction in rules], **rules}
        return build_object(POLICY, self._namespace, name, spec=spec)


def _match(operator: str, services: Set[str]) -> list[Document]:
    return [{"key": SERVICE_LABEL, "operator": operator, "values": sorted(services)}]
