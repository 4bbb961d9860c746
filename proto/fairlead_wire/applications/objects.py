"""The few fields of each Kubernetes object that a diagnosis needs. Whole objects would take ten times the memory."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple

from fairlead_wire.applications.certificates import TlsSecret
from fairlead_wire.applications.cron_jobs import CronJob
from fairlead_wire.applications.fields import (
    Document,
    Key,
    Labels,
    clean_text,
    find_condition,
    get_creation_time,
    get_key,
    get_time,
)
from fairlead_wire.applications.node_state import NodeState
from fairlead_wire.applications.placement import Placement, read_placement
from fairlead_wire.applications.pod_status import PodTrouble, read_trouble
from fairlead_wire.kubernetes.ingress_keys import CLASS_ANNOTATION
from fairlead_wire.kubernetes.object_fields import get_annotations, get_controller, get_field, get_list, get_map
from fairlead_wire.kubernetes.pod_owners import find_workload
from fairlead_wire.protocol.applications import ANY_HOST

_ROUTER = "traefik.ingress.kubernetes.io/router."
_TRAEFIK_GATEWAY_CONTROLLER = "traefik.io/gateway-controller"
_CERT_MANAGER = ("cert-manager.io/issuer", "cert-manager.io/cluster-issuer", "kubernetes.io/tls-acme")
MAX_ROUTE_RULES = 256
"""An HTTPRoute has a rule for each combination of a hostname and a backend."""
_PROXIES = ("istio-proxy", "linkerd-proxy")
"""These sidecars redirect connections, so the listening ports prove nothing."""
_VOLUME_NODE_LABELS = ("kubernetes.io/hostname", "metadata.name")


class WorkloadKey(NamedTuple):
    """Identifies a workload."""

    namespace: str
    name: str
    kind: str

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"


@dataclass(frozen=True, slots=True)
class Pod:
    """A pod that has not finished. `trouble` is None if it is ready. `ports` has the declared TCP ports by name.

    `placement` is None if a volume or an affinity can tie the pod to its node. `job` is the name of its Job, if any.
    `has_probe` is whether a probe of the application must succeed before the pod is ready.
    """

    key: Key
    uid: str
    workload: WorkloadKey | None
    labels: Labels
    node: str
    address: str
    ports: Mapping[str, int]
    ready_at: float
    has_plain_network: bool
    trouble: PodTrouble | None
    placement: Placement | None = None
    job: str = ""
    has_probe: bool = True


@dataclass(frozen=True, slots=True)
class Controller:
    """A Deployment, StatefulSet or DaemonSet. `failure` is the reason why its pods are rejected.

    `obstacle` is any other reason why a Deployment makes no progress. `incomplete_since` is the Unix time since which
    a StatefulSet or a DaemonSet has had too few pods, or 0.
    """

    replicas: int
    labels: Labels
    failure: str = ""
    failing_since: float = 0.0
    is_past_deadline: bool = False
    created_at: float = 0.0
    unavailable_since: float = 0.0
    obstacle: str = ""
    incomplete_since: float = 0.0


class ServicePort(NamedTuple):
    """A TCP port of a Service."""

    name: str
    number: int
    target: int | str


@dataclass(frozen=True, slots=True)
class Service:
    """A Service. `is_pending` is set for a LoadBalancer without an address."""

    selector: Labels
    ports: tuple[ServicePort, ...]
    external_name: str
    is_pending: bool
    created_at: float


class Rule(NamedTuple):
    """One hostname and path of a route, with its Service. `port` is a number or a name."""

    host: str
    path: str
    service: Key
    port: int | str


@dataclass(frozen=True, slots=True)
class Route:
    """An Ingress or an HTTPRoute. `tls` has the Secret for each hostname. `rejection` is its Gateway's reason."""

    kind: str
    key: Key
    created_at: float
    rules: tuple[Rule, ...]
    class_name: str = ""
    middlewares: tuple[str, ...] = ()
    entry_points: tuple[str, ...] = ()
    secrets: tuple[str, ...] = ()
    tls: Mapping[str, str] = field(default_factory=dict)
    has_own_matcher: bool = False
    uses_cert_manager: bool = False
    rejection: str = ""
    has_other_gateway: bool = False

    def __str__(self) -> str:
        return f"{self.kind} {'/'.join(self.key)}"


class Claim(NamedTuple):
    """A PersistentVolumeClaim. `storage_class` is None if it names none."""

    phase: str
    storage_class: str | None
    volume: str
    is_shared: bool


@dataclass
class ClusterObjects:
    """The users' objects. The fields after `policies` are read only if a pod or a load balancer is not ready.

    `classes` has the controller of each IngressClass. A missing Secret is None, and one that was not read has no entry.
    `events` has the latest warning by the kind, namespace and name of its object. `nodes` is also read if the replicas
    of a workload share a node.
    """

    total: int = 0
    pods: list[Pod] = field(default_factory=list)
    controllers: dict[WorkloadKey, Controller] = field(default_factory=dict)
    services: dict[Key, Service] = field(default_factory=dict)
    routes: list[Route] = field(default_factory=list)
    cron_jobs: dict[Key, CronJob] = field(default_factory=dict)
    classes: dict[str, str] = field(default_factory=dict)
    secrets: dict[Key, TlsSecret | None] = field(default_factory=dict)
    ingress_pods: list[Pod] = field(default_factory=list)
    ingress_namespace_labels: Labels = field(default_factory=dict)
    policies: dict[str, dict[str, Document]] = field(default_factory=dict)
    claims: dict[Key, Claim] = field(default_factory=dict)
    volume_nodes: dict[str, tuple[str, ...]] = field(default_factory=dict)
    storage_classes: set[str] = field(default_factory=set)
    are_nodes_ready: dict[str, bool] = field(default_factory=dict)
    nodes: dict[str, NodeState] = field(default_factory=dict)
    events: dict[tuple[str, str, str], str] = field(default_factory=dict)


def read_pod(pod: Document, now: float) -> Pod | None:
    """Return a pod, or None if it has finished and was meant to, or its controller replaces it."""
    spec, status = pod["spec"], get_map(pod, "status")
    key = get_key(pod)
    workload = None
    if owner := find_workload(pod):
        workload = WorkloadKey(sys.intern(key[0]), clean_text(owner.name), clean_text(owner.kind))
    elif not get_controller(pod) and spec.get("restartPolicy", "Always") == "Always":
        workload = WorkloadKey(*key, "Pod")
    if status.get("phase") in ("Succeeded", "Failed") and (workload is None or workload.kind != "Pod"):
        return None
    containers = [*get_list(spec, "containers"), *get_list(spec, "initContainers")]
    ports = {
        port.get("name") or str(port["containerPort"]): port["containerPort"]
        for container in containers
        for port in get_list(container, "ports")
        if port.get("protocol", "TCP") == "TCP"
    }
    has_proxy = any(container["name"] in _PROXIES for container in containers)
    controller = get_controller(pod)
    return Pod(
        key,
        pod["metadata"].get("uid", ""),
        workload,
        _read_labels(pod),
        sys.intern(spec.get("nodeName", "")),
        status.get("podIP", ""),
        ports,
        get_time(find_condition(status, "Ready"), "lastTransitionTime"),
        not (has_proxy or spec.get("hostNetwork") or spec.get("runtimeClassName")),
        read_trouble(pod, now),
        read_placement(spec),
        controller["name"] if controller.get("kind") == "Job" else "",
        any(map(_has_probe, containers)),
    )


def _has_probe(container: Document) -> bool:
    """Ignore the probes of a service mesh, which do not check the application."""
    return container["name"] not in _PROXIES and bool(container.get("readinessProbe") or container.get("startupProbe"))


def _read_labels(document: Document) -> Labels:
    return {sys.intern(key): sys.intern(value) for key, value in get_map(document, "metadata", "labels").items()}


def read_controller(document: Document, kind: str) -> Controller:
    """Return a Deployment, a StatefulSet or a DaemonSet."""
    status = get_map(document, "status")
    replicas = status.get("desiredNumberScheduled", 0) if kind == "DaemonSet" else document["spec"].get("replicas", 1)
    failure = find_condition(status, "ReplicaFailure")
    available, progress = find_condition(status, "Available"), find_condition(status, "Progressing")
    is_available = kind != "Deployment" or available.get("status") == "True"
    return Controller(
        replicas,
        _read_labels(get_map(document, "spec", "template")),
        clean_text(failure.get("message")) if failure.get("status") == "True" else "",
        get_time(failure, "lastTransitionTime"),
        progress.get("reason") == "ProgressDeadlineExceeded",
        get_creation_time(document),
        0.0 if is_available else get_time(available, "lastTransitionTime") or get_creation_time(document),
        clean_text(progress.get("message")) if progress.get("status", "True") != "True" else "",
        _read_incomplete_since(document, kind, replicas),
    )


def _read_incomplete_since(document: Document, kind: str, replicas: int) -> float:
    """Use the last change of the object, including its status, because only a Deployment has conditions."""
    pods = get_field(document, "status", "currentNumberScheduled" if kind == "DaemonSet" else "replicas") or 0
    changes = get_list(document, "metadata", "managedFields")
    if kind == "Deployment" or pods >= replicas or not changes:
        return 0.0
    changed_at = max(get_creation_time(document), *(get_time(change, "time") for change in changes))
    # A StatefulSet waits this long before it creates the next pod.
    return changed_at + float(document["spec"].get("minReadySeconds", 0))


def read_service(document: Document) -> Service:
    """Return a Service."""
    spec = document["spec"]
    ports = (port for port in get_list(spec, "ports") if port.get("protocol", "TCP") == "TCP")
    return Service(
        get_map(spec, "selector"),
        tuple(ServicePort(port.get("name", ""), port["port"], port.get("targetPort", port["port"])) for port in ports),
        spec.get("externalName", "") if spec.get("type") == "ExternalName" else "",
        spec.get("type") == "LoadBalancer" and not get_field(document, "status", "loadBalancer", "ingress"),
        get_creation_time(document),
    )


def read_ingress(document: Document) -> Route:
    """Return an Ingress."""
    spec, annotations = get_map(document, "spec"), get_annotations(document)

    tls = [item for item in get_list(spec, "tls") if item.get("secretName")]

    def read_list(name: str) -> tuple[str, ...]:
        return tuple(filter(None, (clean_text(item) for item in annotations.get(_ROUTER + name, "").split(",")[:100])))

    return Route(
        "Ingress",
        get_key(document),
        get_creation_time(document),
        tuple(_list_ingress_rules(document)),
        clean_text(spec.get("ingressClassName", annotations.get(CLASS_ANNOTATION))),
        read_list("middlewares"),
        read_list("entrypoints"),
        tuple(item["secretName"] for item in tls),
        {host: item["secretName"] for item in reversed(tls) for host in get_list(item, "hosts") or [ANY_HOST]},
        f"{_ROUTER}pathmatcher" in annotations,
        any(map(annotations.get, _CERT_MANAGER)),
    )


def _list_ingress_rules(ingress: Document) -> Iterator[Rule]:
    paths = [
        (rule.get("host") or ANY_HOST, path)
        for rule in get_list(ingress, "spec", "rules")
        for path in get_list(rule, "http", "paths")
    ]
    if backend := get_field(ingress, "spec", "defaultBackend"):
        paths.append((ANY_HOST, {"backend": backend}))
    for host, path in paths:
        if service := get_field(path, "backend", "service"):
            port = get_field(service, "port", "name") or get_field(service, "port", "number") or 0
            yield Rule(host, clean_text(path.get("path")) or "/", (get_key(ingress)[0], service["name"]), port)


def read_http_route(document: Document) -> Route:
    """Return an HTTPRoute. Its Gateway's controller reports most mistakes in the status."""
    key = get_key(document)
    rules = (
        Rule(
            host,
            clean_text(next((get_field(match, "path", "value") for match in get_list(rule, "matches")), "")) or "/",
            (backend.get("namespace", key[0]), clean_text(backend["name"])),
            backend.get("port", 0),
        )
        for host in get_list(document, "spec", "hostnames") or [ANY_HOST]
        for rule in get_list(document, "spec", "rules")
        for backend in get_list(rule, "backendRefs")
        if backend.get("kind", "Service") == "Service" and not backend.get("group") and backend.get("weight") != 0
    )
    return Route(
        "HTTPRoute",
        key,
        get_creation_time(document),
        tuple(islice(rules, MAX_ROUTE_RULES)),
        rejection=_read_rejection(document),
        has_other_gateway=_has_other_gateway(document),
    )


def _has_other_gateway(route: Document) -> bool:
    """Return whether only controllers other than Traefik have accepted an HTTPRoute."""
    parents = get_list(route, "status", "parents")
    accepting = (parent for parent in parents if find_condition(parent, "Accepted").get("status") != "False")
    controllers = {parent.get("controllerName") for parent in accepting}
    return any(controllers) and _TRAEFIK_GATEWAY_CONTROLLER not in controllers


def _read_rejection(route: Document) -> str:
    reasons = []
    for parent in get_list(route, "status", "parents"):
        accepted, resolved = find_condition(parent, "Accepted"), find_condition(parent, "ResolvedRefs")
        failed = accepted if accepted.get("status") == "False" else {}
        if not failed and resolved.get("reason") != "RefNotPermitted":
            return ""
        reasons.append(clean_text((failed or resolved).get("message") or (failed or resolved).get("reason")))
    return reasons[0] if reasons else "no Gateway has reported its status"


def read_gateway(document: Document) -> Route:
    """Return a Gateway as a route without rules, because only the Secrets of its listeners matter."""
    key = get_key(document)
    secrets = (
        reference["name"]
        for listener in get_list(document, "spec", "listeners")
        for reference in get_list(listener, "tls", "certificateRefs")
        if reference.get("namespace", key[0]) == key[0]
    )
    return Route("Gateway", key, get_creation_time(document), (), secrets=tuple(secrets))


def read_claim(document: Document) -> Claim:
    """Return a PersistentVolumeClaim."""
    spec = document["spec"]
    is_shared = any(re.search("Many$", mode) for mode in get_list(spec, "accessModes"))
    phase = get_field(document, "status", "phase") or "Pending"
    return Claim(phase, spec.get("storageClassName"), spec.get("volumeName", ""), is_shared)


def list_volume_nodes(volume: Document) -> tuple[str, ...]:
    """Return the names of the nodes that a PersistentVolume is limited to. Other limits are ignored."""
    return tuple(
        clean_text(value)
        for term in get_list(volume, "spec", "nodeAffinity", "required", "nodeSelectorTerms")
        for item in (*get_list(term, "matchExpressions"), *get_list(term, "matchFields"))
        if item["key"] in _VOLUME_NODE_LABELS and item["operator"] == "In"
        for value in get_list(item, "values")
    )
