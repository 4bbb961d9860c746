"""Follows a request from a port of a Service to its pods."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import inf
from typing import Generic, TypeVar

from fairlead_wire.applications.fields import MAX_TEXT_LENGTH, Key, Labels, format_labels, format_list
from fairlead_wire.applications.network_policies import find_blocking_policy
from fairlead_wire.applications.objects import ClusterObjects, Pod, Service, ServicePort, WorkloadKey
from fairlead_wire.applications.pod_diagnosis import FAILURE_SECONDS, diagnose_pod
from fairlead_wire.applications.workloads import SCALED_TO_ZERO
from fairlead_wire.protocol.applications import AppReport, Diagnosis, PodPort, SummaryRequest
from fairlead_wire.protocol.cni import INGRESS_NAMESPACE

T = TypeVar("T")
HTTPS_PORT = 443
LISTEN_SECONDS = 90
"""The time that a pod without a readiness probe gets to open its port."""
_UNKNOWN_PORT = 0
"""No pod listens on this port, so a target with it makes the controller send the pod's sockets."""
_AUTOMATIC_LABELS = (
    "pod-template-hash",
    "pod-template-generation",
    "controller-revision-hash",
    "topology.kubernetes.io/",
    "statefulset.kubernetes.io/",
    "apps.kubernetes.io/",
)
"""Kubernetes adds the labels with these prefixes. A selector with such a label matches only some of the pods."""


@dataclass(frozen=True)
class Backend:
    """The result for one port of a Service. `target` is the pod whose sockets show whether it listens."""

    diagnosis: Diagnosis | None = None
    ready_pods: frozenset[Key] = frozenset()
    workloads: frozenset[WorkloadKey] = frozenset()
    target: PodPort | None = None
    description: str = ""
    unprobed_workloads: frozenset[WorkloadKey] = frozenset()


@dataclass
class _LabelIndex(Generic[T]):
    """Finds the items that a selector matches, without comparing every Service with every pod."""

    entries: dict[tuple[str, str, str], list[tuple[Labels, T]]] = field(default_factory=lambda: defaultdict(list))

    def add(self, namespace: str, labels: Labels, item: T) -> None:
        entry = (labels, item)
        for key, value in labels.items():
            self.entries[namespace, key, value].append(entry)

    def select(self, namespace: str, selector: Labels) -> list[T]:
        fewest = min((self.entries.get((namespace, *label), ()) for label in selector.items()), key=len)
        return [item for labels, item in fewest if selector.items() <= labels.items()]


class BackendTracer:
    """Diagnoses each port of a Service once, however many routes use it."""

    def __init__(
        self, objects: ClusterObjects, workloads: Mapping[WorkloadKey, AppReport], request: SummaryRequest
    ) -> None:
        self._objects = objects
        self._workloads = workloads
        self._request = request
        self._sockets = {item.uid: item for item in request.sockets}
        self.results: dict[tuple[Key, int | str], Backend] = {}
        self._pods: _LabelIndex[Pod] = _LabelIndex()
        self._templates: _LabelIndex[WorkloadKey] = _LabelIndex()
        self._example_pods: dict[str, dict[str, Pod]] = defaultdict(dict)
        self._service_names: dict[str, list[str]] = defaultdict(list)
        self._service_namespaces = {name: namespace for namespace, name in objects.services}
        for pod in objects.pods:
            self._pods.add(pod.key[0], pod.labels, pod)
            self._example_pods[pod.key[0]].setdefault(pod.workload.name if pod.workload else pod.key[1], pod)
        for key, controller in objects.controllers.items():
            self._templates.add(key.namespace, controller.labels, key)
        for namespace, name in objects.services:
            self._service_names[namespace].append(name)

    def trace(self, key: Key, port: int | str) -> Backend:
        """Return the pods behind a Service's port, and the first broken link."""
        if (key, port) not in self.results:
            self.results[key, port] = self._trace_service(key, port)
        return self.results[key, port]

    def _trace_service(self, key: Key, port: int | str) -> Backend:
        if (service := self._objects.services.get(key)) is None:
            return Backend(self._explain_missing_service(key))
        if service.external_name:
            return Backend(self._check_external_name(key), description=service.external_name)
        if not service.selector:
            return Backend(description="endpoints that Fairlead does not check")
        return self._trace_selector(key, service, port)

    def _explain_missing_service(self, key: Key) -> Diagnosis:
        fix = f"Create it, or use a Service of that namespace: {format_list(self._service_names[key[0]][:9])}."
        if namespace := self._service_namespaces.get(key[1]):
            fix = f"Namespace {namespace} has a Service with that name. Create the route in that namespace."
        return Diagnosis("service-missing", (f"{_format_service(key)} does not exist",), fix)

    def _check_external_name(self, key: Key) -> Diagnosis | None:
        if not self._request.has_ingress or self._request.allows_external_names:
            return None
        fact = f"{_format_service(key)} has the type ExternalName, which is disabled"
        fix = "Set spec.addons.ingress.allowExternalNames to true, and run `fairlead apply`."
        return Diagnosis("external-name-denied", (fact,), fix)

    def _trace_selector(self, key: Key, service: Service, port: int | str) -> Backend:
        """Follow a Service's port to the pods that its selector matches."""
        pods = self._pods.select(key[0], service.selector)
        ready = sorted((pod for pod in pods if pod.trouble is None), key=lambda pod: (pod.ready_at, pod.key))
        workloads = {pod.workload for pod in pods if pod.workload} | {*self._templates.select(key[0], service.selector)}
        unprobed = frozenset(pod.workload for pod in ready if pod.workload and not pod.has_probe)
        backend = Backend(None, frozenset(pod.key for pod in ready), frozenset(workloads), unprobed_workloads=unprobed)
        service_port = next((item for item in service.ports if port in (item.name, item.number)), None)
        if service_port is None:
            return replace(backend, diagnosis=_explain_missing_port(key, service, port))
        if not ready:
            return replace(backend, diagnosis=self._explain_no_pods(key, service, pods, workloads))
        backend = self._trace_port(backend, key, service_port, ready)
        if service_port.number == HTTPS_PORT or service_port.name.startswith("https"):
            reason = "Traefik connects to it with HTTPS, because of the name or number of the Service's port"
            return replace(backend, description=f"{backend.description}. {reason}")
        return backend

    def _explain_no_pods(
        self, key: Key, service: Service, pods: Sequence[Pod], workloads: Iterable[WorkloadKey]
    ) -> Diagnosis:
        name = _format_service(key)
        reports = [self._workloads[workload] for workload in sorted(workloads)]
        causes = [report.diagnosis for report in reports if report.diagnosis.code]
        causes = causes or [diagnose_pod(pod, pod.trouble, self._objects) for pod in pods[:1] if pod.trouble]
        if causes:
            cause = min(causes, key=lambda item: (item.due_at, item.code == SCALED_TO_ZERO))
            return cause.add_effect(f"{name} has no ready pod")
        fact = f"the selector {format_labels(service.selector)} of {name} matches no pod"
        # An operator moves a label between its pods, and creates them some time after their Service.
        due_at = service.created_at + FAILURE_SECONDS if not reports else inf
        return Diagnosis("selector-matches-nothing", (fact,), self._suggest_selector(key), due_at=due_at)

    def _suggest_selector(self, key: Key) -> str:
        """Return the fix for a selector. The example is the workload with the Service's name, or the only one."""
        namespace, name = key
        examples = self._example_pods[namespace]
        if not examples:
            return f"Deploy the application in namespace {namespace}, which has no pods."
        pod = next(iter(examples.values())) if len(examples) == 1 else examples.get(name)
        selector = format_labels(self._list_own_labels(pod)) if pod else ""
        if pod is None or not 0 < len(selector) <= MAX_TEXT_LENGTH:
            listing = f"`kubectl -n {namespace} get pods --show-labels`"
            return f"Make the selector match the pods' labels, which {listing} lists."
        command = f"`kubectl -n {namespace} set selector service {name} {selector}`"
        return f"Make the selector match the pods' labels. To select {pod.workload or pod.key[1]}, run {command}."

    def _list_own_labels(self, pod: Pod) -> Labels:
        """Return the labels that the user has set, which every pod of the workload has."""
        controller = self._objects.controllers.get(pod.workload) if pod.workload else None
        labels = dict(pod.labels.items() & controller.labels.items()) if controller else pod.labels
        return {key: value for key, value in labels.items() if not key.startswith(_AUTOMATIC_LABELS)}

    def _trace_port(self, backend: Backend, key: Key, service_port: ServicePort, ready: Sequence[Pod]) -> Backend:
        """Check the last link, with the pod that has been ready for the longest time."""
        name = _format_service(key)
        target = service_port.target
        pod = next((pod for pod in ready if isinstance(target, int) or target in pod.ports), None)
        if pod is None:
            return self._explain_port_name(backend, key, service_port, ready[0])
        port = target if isinstance(target, int) else pod.ports[target]
        backend = replace(backend, description=f"port {port} of {len(ready)} ready pod{'s' * (len(ready) > 1)}")
        if self._request.enforces_policies and (policy := find_blocking_policy(pod, port, self._objects)):
            fact = f"NetworkPolicy {pod.key[0]}/{policy} blocks the ingress from port {port} of the pods of {name}"
            fix = f"Add a rule that admits the namespaceSelector kubernetes.io/metadata.name: {INGRESS_NAMESPACE}."
            return replace(backend, diagnosis=Diagnosis("network-policy-blocks", (fact,), fix))
        if not pod.has_plain_network:
            return backend
        diagnosis = self._check_sockets(key, service_port, pod, port)
        return replace(backend, diagnosis=diagnosis, target=PodPort(pod.uid, pod.node, port))

    def _explain_port_name(self, backend: Backend, key: Key, service_port: ServicePort, pod: Pod) -> Backend:
        """Diagnose a targetPort that names no port. If the pod declares no ports, its sockets show the right one."""
        ports = list(pod.ports.values())
        if not ports and pod.has_plain_network:
            backend = replace(backend, target=PodPort(pod.uid, pod.node, _UNKNOWN_PORT))
            ports = list(self._sockets[pod.uid].ports) if pod.uid in self._sockets else []
        name = _format_service(key)
        fact = f"the targetPort of {name} is {service_port.target}, but its pods have no port with that name"
        fix = _suggest_target_port(key, service_port, ports)
        return replace(backend, diagnosis=Diagnosis("target-port-missing", (fact,), fix))

    def _check_sockets(self, key: Key, service_port: ServicePort, pod: Pod, port: int) -> Diagnosis | None:
        name = _format_service(key)
        sockets = self._sockets.get(pod.uid)
        if sockets is None or port in sockets.ports:
            return None
        effect = f"{name} sends requests to port {port}, where pod {'/'.join(pod.key)} accepts no connections"
        problem = Diagnosis("port-closed", (effect,), due_at=pod.ready_at + LISTEN_SECONDS, node=pod.node)
        if port in sockets.loopback_ports or (not sockets.ports and sockets.loopback_ports):
            cause = f"the application listens only on localhost, on port {format_list(sockets.loopback_ports)}"
            fix = f"Make the application listen on 0.0.0.0, on port {port}."
            return replace(problem, code="listens-on-localhost", facts=(effect, cause), fix=fix)
        if sockets.ports:
            cause = f"the application listens on port {format_list(sockets.ports)}"
            return replace(problem, facts=(effect, cause), fix=_suggest_target_port(key, service_port, sockets.ports))
        fix = f"Check the container's command, and run `kubectl -n {pod.key[0]} logs {pod.key[1]}`."
        return replace(problem, facts=(effect, "the application listens on no port"), fix=fix)


def _suggest_target_port(key: Key, service_port: ServicePort, ports: Sequence[int]) -> str:
    """Return the fix for a wrong targetPort. `ports` are the application's, as far as they are known."""
    if not ports:
        return "Set the Service's targetPort to the number of the port on which the application listens."
    if len(ports) > 1:
        return f"Set the Service's targetPort to one of the application's ports: {format_list(ports)}."
    patch = {"spec": {"ports": [{"port": service_port.number, "targetPort": ports[0]}]}}
    command = f"`kubectl -n {key[0]} patch service {key[1]} -p '{json.dumps(patch, separators=(',', ':'))}'`"
    return f"Set the Service's targetPort to {ports[0]}, for example with {command}."


def _explain_missing_port(key: Key, service: Service, port: int | str) -> Diagnosis:
    ports = format_list(f"{item.number} ({item.name})" if item.name else item.number for item in service.ports)
    fix = f"Use one of the Service's ports in the route, instead of a container's port: {ports}."
    return Diagnosis("service-port-missing", (f"{_format_service(key)} has no port {port}",), fix)


def _format_service(key: Key) -> str:
    return f"Service {'/'.join(key)}"
