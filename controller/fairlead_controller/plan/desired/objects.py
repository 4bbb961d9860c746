"""The Kubernetes objects that Fairlead manages. Each control plane agent applies all of them to its API server.

Objects use forced server-side apply with field manager `fairlead`. A `PatchedObject` is never created, so a 404 means
"not yet".
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Any

from fairlead_controller.model.addons import RUNTIME_CLASSES
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.node import Node
from fairlead_controller.model.pools import build_node_labels
from fairlead_controller.model.spec_fields import NAME_PATTERN
from fairlead_controller.plan import addresses
from fairlead_controller.plan.desired import certificates
from fairlead_controller.plan.desired.certificates import READERS
from fairlead_controller.plan.desired.context import ClusterContext, NodeContext
from fairlead_controller.plan.desired.docker_warnings import build_docker_warnings
from fairlead_controller.plan.desired.pool_settings import build_pool_taints
from fairlead_controller.plan.k8s_objects import (
    READ_VERBS,
    Document,
    build_binding,
    build_document,
    build_role_and_binding,
    build_rule,
    build_subject,
    to_object_spec,
)
from fairlead_wire.kubernetes.annotations import get_object_policy
from fairlead_wire.kubernetes.managed_keys import MANAGED_KEYS, ManagedKeys
from fairlead_wire.protocol import draining
from fairlead_wire.protocol.assignment import Assignment, ObjectSpec, Removal, RemovalKind
from fairlead_wire.protocol.object_targets import NodeDrain, PatchedObject
from fairlead_wire.protocol.task import to_canonical_json

_CLUSTER_RESOURCES = {
    "": "nodes persistentvolumes",
    "apiextensions.k8s.io": "customresourcedefinitions",
    "apiregistration.k8s.io": "apiservices",
    "metrics.k8s.io": "nodes pods",
    "networking.k8s.io": "ingressclasses",
    "node.k8s.io": "runtimeclasses",
    "scheduling.k8s.io": "priorityclasses",
    "storage.k8s.io": "csidrivers csinodes storageclasses volumeattachments",
}
"""The resources that readers can read in addition to the `view` role, by API group.

`nodes/proxy` must never be listed, because its `get` verb allows running commands in containers.
"""

CONTROL_PLANE_LABEL = "node-role.kubernetes.io/control-plane"
CONTROL_PLANE_TAINT = {"key": CONTROL_PLANE_LABEL, "effect": "NoSchedule"}
RUNTIME_LABEL = "runtime.fairlead.dev/"
DNS_SERVICE = "kube-dns"
DNS_LABELS = {"k8s-app": DNS_SERVICE}
DNS_PORTS = ({"name": "dns", "port": 53, "protocol": "UDP"}, {"name": "dns-tcp", "port": 53, "protocol": "TCP"})


def build_cluster_objects(cluster: ClusterContext) -> tuple[ObjectSpec, ...]:
    """Build the objects that every cluster has once: RBAC, the warnings for Docker nodes and the DNS Service."""
    rbac = (*_build_rbac_objects(), *build_reader_objects(cluster.cluster.edition))
    return (*map(to_object_spec, (*rbac, *build_docker_warnings(cluster.cluster))), _build_dns_service(cluster))


def build_node_objects(node: NodeContext, runtimes: tuple[str, ...]) -> tuple[ObjectSpec, ...]:
    """Build a node's patch and DNS endpoint. `runtimes` are the runtime classes of the whole cluster."""
    if node.network.has_custom_cni:
        return (_build_node_patch(node, runtimes),)
    dns_slice = build_endpoint_slice(DNS_SERVICE, node.name, DNS_PORTS, (node,))
    return (_build_node_patch(node, runtimes), to_object_spec(dns_slice))


def list_runtime_classes(cluster: ClusterContext, nodes: Iterable[NodeContext]) -> tuple[str, ...]:
    """Return the Docker runtimes on these nodes that pods can select. Each must be a valid RuntimeClass name."""
    runtimes = {name for node in nodes for name in node.facts.runtimes} if RUNTIME_CLASSES in cluster.addons else ()
    return tuple(sorted(name for name in runtimes if re.match(NAME_PATTERN, name)))


def build_drain_requests(cluster: Cluster, leaving: Iterable[Node]) -> tuple[ObjectSpec, ...]:
    """Build the pseudo-objects that make agents drain the leaving nodes.

    Each includes the node ID and revision, so that a node that rejoins can be drained again.
    """
    drained = (node for node in leaving if node.drain_seconds)
    return tuple(draining.build_drain_spec(node.name, f"{node.id}/{cluster.revision}") for node in drained)


def iter_core_objects(assignment: Assignment) -> Iterator[ObjectSpec]:
    """Yield the Kubernetes objects that an agent is assigned to apply and that belong to no add-on.

    Add-on objects are reported under their owner.
    """
    return (spec for spec in assignment.objects if not get_object_policy(spec).owner)


def is_exempt_from_removal(spec: ObjectSpec, desired_names: Collection[str]) -> bool:
    """Return whether a Kubernetes object that is no longer desired is left in place instead of being pruned.

    Objects with user data are retained, and a Node that has left is not uncordoned. `desired_names` has the
    `object_name` of each desired object.
    """
    if isinstance(spec.target, NodeDrain):
        return f"node/{spec.target.node}" not in desired_names
    return get_object_policy(spec).keep_on_removal


def build_object_removal(spec: ObjectSpec, revision: int) -> Removal:
    """Build the removal of an object that is no longer desired. For a Node patch, that means the node has left.

    The hash is the requesting revision, so an object that is recreated and removed again gets a distinct removal.
    """
    name = spec.object_name
    return Removal(RemovalKind.OBJECT, name, f"r{revision}", f"{name} is no longer wanted", path=spec.path)


def _build_rbac_objects() -> tuple[Document, ...]:
    admins = certificates.CLUSTER_ADMINS
    flannel = certificates.FLANNEL_USER
    coredns = certificates.COREDNS_USER
    return (
        # Lets the API server call kubelets for logs and exec. Kubernetes ships the role without a binding.
        build_binding(
            "fairlead:kubelet-client", "system:kubelet-api-admin", build_subject(certificates.KUBELET_CLIENT)
        ),
        build_binding(admins, "cluster-admin", build_subject(admins, "Group")),
        *build_role_and_binding(
            flannel,
            build_subject(flannel),
            build_rule("get", "pods"),
            build_rule(READ_VERBS, "nodes"),
            build_rule("patch", "nodes/status"),
        ),
        *build_role_and_binding(
            coredns,
            build_subject(coredns),
            build_rule("list watch", "namespaces pods services"),
            build_rule("list watch", "endpointslices", "discovery.k8s.io"),
        ),
    )


def _build_dns_service(cluster: ClusterContext) -> ObjectSpec:
    """Build the kube-dns Service.

    With flannel it has no selector, because its endpoints are containers and not pods. Queries stay on their node, so
    none is sent to a failed node.
    """
    labels = {"k8s-app": DNS_SERVICE, "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "CoreDNS"}
    spec = {
        "clusterIP": str(addresses.get_dns_service_ip(cluster.spec.spec.network)),
        "internalTrafficPolicy": "Local",
        "ports": list(DNS_PORTS),
        **({"selector": DNS_LABELS} if cluster.spec.spec.network.has_custom_cni else {}),
    }
    return to_object_spec(build_document("v1", "Service", f"kube-system/{DNS_SERVICE}", labels, spec=spec))


def build_endpoint_slice(
    service: str, suffix: str, ports: Iterable[Document], nodes: Iterable[NodeContext]
) -> Document:
    """Build an EndpointSlice that adds the addresses of nodes to a Service in kube-system."""
    labels = {"kubernetes.io/service-name": service, "endpointslice.kubernetes.io/managed-by": "fairlead"}
    endpoints = [{"addresses": [node.address], "conditions": {"ready": True}, "nodeName": node.name} for node in nodes]
    content = {"addressType": "IPv4", "ports": list(ports), "endpoints": endpoints}
    return build_document("discovery.k8s.io/v1", "EndpointSlice", f"kube-system/{service}-{suffix}", labels, **content)


def _build_node_patch(node: NodeContext, runtimes: tuple[str, ...]) -> ObjectSpec:
    """Build the merge patch that sets a Node's pod CIDR, labels and taints.

    Server-side apply would create a missing Node. The kubelet sets taints only when it registers, but they must follow
    the spec. The agent removes the keys that `MANAGED_KEYS` no longer lists, and leaves all other keys unchanged.
    """
    pods = [*map(str, node.pod_cidrs)]
    labels = {CONTROL_PLANE_LABEL: "" if node.is_control_plane else None}
    labels |= {f"{RUNTIME_LABEL}{name}": "true" if name in node.facts.runtimes else None for name in runtimes}
    spec: dict[str, Any] = {"podCIDR": pods[0], "podCIDRs": pods}
    if node.is_control_plane:
        spec["taints"] = [CONTROL_PLANE_TAINT if node.is_tainted else {**CONTROL_PLANE_TAINT, "$patch": "delete"}]
    config = node.cluster.spec.spec
    pool_labels = build_node_labels(config, node.pool, node.zone)
    taints = build_pool_taints(config, node.pool)
    metadata: dict[str, Any] = {"labels": labels | pool_labels}
    if taints:
        spec["taints"] = taints
    if pool_labels:
        keys = ManagedKeys(frozenset(pool_labels), frozenset((taint["key"], taint["effect"]) for taint in taints))
        metadata["annotations"] = {MANAGED_KEYS: keys.to_annotation()}
    manifest = {"metadata": metadata, "spec": spec}
    return ObjectSpec.from_manifest(
        PatchedObject(f"node/{node.name}").name, f"/api/v1/nodes/{node.name}", to_canonical_json(manifest)
    )


def build_reader_objects(edition: Edition) -> tuple[Document, ...]:
    """Build the role and bindings of the readers group. The built-in `view` role excludes Secrets."""
    if edition < Edition.ACCESS_AND_ROTATION:
        return ()
    readers = build_subject(READERS, "Group")
    rules = (build_rule(READ_VERBS, resources, group) for group, resources in _CLUSTER_RESOURCES.items())
    return build_binding(f"{READERS}:view", "view", readers), *build_role_and_binding(READERS, readers, *rules)
