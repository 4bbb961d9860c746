"""Predicts why the Kubernetes scheduler would reject a pod on a node, given the other pods.

This covers the required rules of the default scheduler, except host ports. It assumes that no pod is preempted.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

from fairlead_controller.plan.impact.scheduling import Object, accepts_pod, matches_label_selector, matches_pod
from fairlead_wire.kubernetes.object_fields import get_list, get_map
from fairlead_wire.kubernetes.quantities import parse_quantity

_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
Rejections = Iterator[tuple[str, str]]
"""The names of nodes, each with a reason."""


@dataclass(frozen=True, eq=False)
class Pod:
    """A pod that exists, or that a workload would create. `claims` have the form NAMESPACE/NAME.

    `is_dormant` is set if the workload does not want the pod now, such as a Deployment without replicas.
    """

    namespace: str
    name: str
    labels: Mapping[str, str]
    spec: Object
    claims: frozenset[str] = frozenset()
    is_dormant: bool = False

    @cached_property
    def affinity_terms(self) -> list[Object]:
        return get_list(self.spec, "affinity", "podAffinity", _REQUIRED)

    @cached_property
    def anti_affinity_terms(self) -> list[Object]:
        return get_list(self.spec, "affinity", "podAntiAffinity", _REQUIRED)

    @cached_property
    def requests(self) -> Counter[str]:
        """The effective resource requests, in thousandths."""
        running: Counter[str] = Counter()
        startup_peak: Counter[str] = Counter()
        for container in get_list(self.spec, "initContainers"):
            startup_peak |= running + _parse_requests(container)
            if container.get("restartPolicy") == "Always":
                running += _parse_requests(container)
        for container in get_list(self.spec, "containers"):
            running += _parse_requests(container)
        pod_level = _parse_resources(get_map(self.spec, "resources", "requests"))
        return (running | startup_peak | pod_level) + _parse_resources({**get_map(self.spec, "overhead"), "pods": 1})


def _parse_requests(container: Object) -> Counter[str]:
    """Return a container's requests. In a template, they have not been defaulted to the limits yet."""
    limits = get_map(container, "resources", "limits")
    return _parse_resources({**limits, **get_map(container, "resources", "requests")})


def _parse_resources(quantities: Object) -> Counter[str]:
    return Counter({name: int(parse_quantity(str(value)) * 1000) for name, value in quantities.items()})


@dataclass(frozen=True)
class SchedulerView:
    """The Node objects by name, the node of each other pod, and the labels of each namespace."""

    nodes: Mapping[str, Object]
    placed: Mapping[Pod, str]
    namespace_labels: Mapping[str, Mapping[str, str]]

    def list_rejections(self, pods: Sequence[Pod]) -> Rejections:
        """Yield the nodes that cannot run all these pods."""
        checks = (self._check_node_rules, self._check_anti_affinity, self._check_affinity, self._check_spread)
        for pod in pods:
            for check in checks:
                for node, problem in check(pod):
                    yield node, f"{problem} pod {pod.namespace}/{pod.name}"
        yield from self._check_resources(pods)

    def list_wanted_nodes(self, pods: Sequence[Pod]) -> set[str]:
        """Return the nodes on which these pods would satisfy the affinity of a placed pod."""
        wanted: set[str] = set()
        for other, node in self.placed.items():
            for term in other.affinity_terms:
                if any(self._selects(other, term, pod) for pod in pods):
                    wanted |= self._list_neighbors([node], term)
        return wanted

    def _check_node_rules(self, pod: Pod) -> Rejections:
        for name, node in self.nodes.items():
            if not matches_pod(node, pod.spec):
                yield name, "does not match the nodeSelector or node affinity of"
            elif get_map(node, "spec").get("unschedulable"):
                yield name, "is cordoned, and cannot run"
            elif not accepts_pod(node, pod.spec):
                yield name, "has a taint that is not tolerated by"

    def _check_anti_affinity(self, pod: Pod) -> Rejections:
        excluded: set[str] = set()
        for term in pod.anti_affinity_terms:
            excluded |= self._list_neighbors(self._locate_selected(pod, term), term)
        for other, node in self.placed.items():
            for term in other.anti_affinity_terms:
                if self._selects(other, term, pod):
                    excluded |= self._list_neighbors([node], term)
        for name in excluded:
            yield name, "is excluded by pod anti-affinity for"

    def _check_affinity(self, pod: Pod) -> Rejections:
        for term in pod.affinity_terms:
            # If no selected pod has a node, those pods may have been lost together with this one.
            partners = self._locate_selected(pod, term) or self.nodes
            for name in self.nodes.keys() - self._list_neighbors(partners, term):
                yield name, "does not satisfy the pod affinity of"

    def _check_spread(self, pod: Pod) -> Rejections:
        for constraint in get_list(pod.spec, "topologySpreadConstraints"):
            if constraint.get("whenUnsatisfiable") == "ScheduleAnyway":
                continue
            counts = self._count_by_domain(pod, constraint)
            lowest = min(counts.values()) if len(counts) >= (constraint.get("minDomains") or 1) else 0
            added = int(self._selects(pod, constraint, pod))
            for name in self.nodes:
                domain = self._get_domain(name, constraint)
                if domain is None or counts.get(domain, 0) + added - lowest > constraint["maxSkew"]:
                    yield name, "violates a topology spread constraint of"

    def _count_by_domain(self, pod: Pod, constraint: Object) -> dict[str, int]:
        """Return the number of selected pods in each eligible topology domain."""
        selected = Counter(self._locate_selected(pod, constraint))
        counts: dict[str, int] = {}
        for name, node in self.nodes.items():
            domain = self._get_domain(name, constraint)
            is_matched = constraint.get("nodeAffinityPolicy") == "Ignore" or matches_pod(node, pod.spec)
            is_tolerated = constraint.get("nodeTaintsPolicy") != "Honor" or accepts_pod(node, pod.spec)
            if domain is not None and is_matched and is_tolerated:
                counts[domain] = counts.get(domain, 0) + selected[name]
        return counts

    def _check_resources(self, pods: Sequence[Pod]) -> Rejections:
        needed = sum((pod.requests for pod in pods), Counter[str]())
        for resource, amount in needed.items():
            used: Counter[str] = Counter()
            for other, name in self.placed.items():
                used[name] += other.requests[resource]
            for name, node in self.nodes.items():
                allocatable = _parse_resources(get_map(node, "status", "allocatable"))
                if allocatable and used[name] + amount > allocatable[resource]:
                    yield name, f"has insufficient allocatable {resource} for pod {pods[0].namespace}/{pods[0].name}"

    def _locate_selected(self, owner: Pod, term: Object) -> list[str]:
        """Return the node of each placed pod that a term selects."""
        return [node for other, node in self.placed.items() if self._selects(owner, term, other)]

    def _selects(self, owner: Pod, term: Object, other: Pod) -> bool:
        """Return whether an affinity term or a spread constraint of one pod selects another."""
        selector = term.get("namespaceSelector")
        namespaces = term.get("namespaces") or ([owner.namespace] if selector is None else [])
        namespace_labels = self.namespace_labels.get(other.namespace, {})
        if other.namespace not in namespaces and not matches_label_selector(namespace_labels, selector):
            return False
        if not matches_label_selector(other.labels, term.get("labelSelector")):
            return False
        equal_keys = {key for key, value in owner.labels.items() if other.labels.get(key) == value}
        required_keys = owner.labels.keys() & get_list(term, "matchLabelKeys")
        return required_keys <= equal_keys and equal_keys.isdisjoint(get_list(term, "mismatchLabelKeys"))

    def _list_neighbors(self, nodes: Iterable[str], term: Object) -> set[str]:
        """Return the nodes that share a topology domain with any of these nodes."""
        domains = {self._get_domain(name, term) for name in nodes} - {None}
        return {name for name in self.nodes if self._get_domain(name, term) in domains}

    def _get_domain(self, node: str, term: Object) -> str | None:
        return get_map(self.nodes[node], "metadata", "labels").get(term["topologyKey"])
