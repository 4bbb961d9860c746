"""Decides which nodes suit the pods of local volumes. No I/O.

A local volume pins its pods. A pod therefore counts on the node that has or will get its volumes, even while the pod is
Pending or absent. Conditions that may end soon, such as a starting node or a dormant pod, only lower a node's rank.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from fairlead_controller.plan.impact.pod_fit import Pod, Rejections, SchedulerView
from fairlead_controller.plan.impact.scheduling import Object, accepts_pod, matches_pod, matches_terms
from fairlead_controller.volumes.planning.expected_pods import POD_RESOURCES, list_expected_pods
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map

RESOURCES = ("nodes", "namespaces", "persistentvolumes", *POD_RESOURCES)
_STARTUP_TAINTS = (
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
    "node.kubernetes.io/network-unavailable",
    "node.cloudprovider.kubernetes.io/uninitialized",
    "node.cilium.io/agent-not-ready",
)
_CORDON_TAINT = "node.kubernetes.io/unschedulable"
_UNKNOWN_POD = Pod("", "", {}, {})


@dataclass(frozen=True)
class ClusterLayout:
    """A cluster's Node objects and pods.

    `locations` has the current or planned node of each local volume that is not lost, by claim. `other_storage` has the
    node affinity of the claims that Fairlead does not manage.
    """

    nodes: Mapping[str, Object]
    pods: Sequence[Pod]
    namespace_labels: Mapping[str, Mapping[str, str]]
    other_storage: Mapping[str, Object]
    locations: Mapping[str, str]

    def list_pods(self, claims: Collection[str]) -> list[Pod]:
        """Return the pods that use any of these claims."""
        return [pod for pod in self.pods if not pod.claims.isdisjoint(claims)]

    def list_linked_claims(self, claims: Iterable[str], candidates: Collection[str]) -> set[str]:
        """Return these claims, and the candidates that a chain of pods requires on the same node."""
        linked = set(claims)
        while (
            added := {claim for pod in self.list_pods(linked) for claim in pod.claims if claim in candidates} - linked
        ):
            linked |= added
        return linked

    def find_rejections(self, claims: Collection[str]) -> dict[str, str]:
        """Return the first reason against each node on which the pods of these claims would stay Pending."""
        pods = [pod for pod in self.list_pods(claims) if not pod.is_dormant]
        view = self._build_view(claims, (pod for pod in self.pods if not pod.is_dormant))
        reasons: dict[str, str] = {}
        for node, reason in (*self._check_other_volumes(claims, pods), *view.list_rejections(pods)):
            reasons.setdefault(node, reason)
        return reasons

    def choose_best(self, claims: Collection[str], spare_bytes: Mapping[str, int], preferred: Collection[str]) -> str:
        """Return the best node in `spare_bytes`. Among equals, that is the one with the most space per volume."""
        pods = self.list_pods(claims) or [_UNKNOWN_POD]
        view = self._build_view(claims, self.pods)
        separated = dict(self._check_other_volumes(claims, pods))
        doubts = Counter(node for node, _ in view.list_rejections(pods))
        wanted = view.list_wanted_nodes(pods)
        volume_counts = Counter(self.locations.values())

        def rank(name: str) -> tuple[object, ...]:
            is_excluded = any(_is_permanently_excluded(view.nodes[name], pod) for pod in pods)
            suitability = (name in separated, is_excluded, doubts[name], name not in wanted, name not in preferred)
            is_starting = any(map(_is_startup_taint, get_list(self.nodes[name], "spec", "taints")))
            return *suitability, is_starting, -spare_bytes[name] / (volume_counts[name] + 1), volume_counts[name], name

        return min(spare_bytes, key=rank)

    def _build_view(self, claims: Collection[str], pods: Iterable[Pod]) -> SchedulerView:
        placed = {}
        for pod in pods:
            pinned = (self.locations[claim] for claim in pod.claims if claim in self.locations)
            node = min(pinned, default=pod.spec.get("nodeName", ""))
            if node in self.nodes and pod.claims.isdisjoint(claims):
                placed[pod] = node
        nodes = {name: _remove_startup_taints(node) for name, node in self.nodes.items()}
        return SchedulerView(nodes, placed, self.namespace_labels)

    def _check_other_volumes(self, claims: Collection[str], pods: Iterable[Pod]) -> Rejections:
        for pod in pods:
            for claim in sorted(pod.claims.difference(claims)):
                for name, node in self.nodes.items():
                    is_elsewhere = self.locations.get(claim, name) != name
                    if is_elsewhere or not matches_terms(node, self.other_storage.get(claim)):
                        yield name, f"does not have volume {claim}, which pod {pod.namespace}/{pod.name} also uses"


def parse_layout(
    objects: Mapping[str, Sequence[Object]], members: Iterable[str], claims: Collection[str]
) -> ClusterLayout:
    """Return a layout without locations. `objects` has `RESOURCES`, and `claims` are those that Fairlead manages."""
    registered = {item["metadata"]["name"]: item for item in objects["nodes"]}
    nodes = {name: registered.get(name) or _build_starting_node(name) for name in members}
    namespace_labels = {item["metadata"]["name"]: get_map(item, "metadata", "labels") for item in objects["namespaces"]}
    other_storage = {}
    for volume in objects["persistentvolumes"]:
        reference = get_map(volume, "spec", "claimRef")
        claim = f"{reference.get('namespace')}/{reference.get('name')}"
        if claim not in claims and get_field(volume, "status", "phase") == "Bound":
            other_storage[claim] = get_map(volume, "spec", "nodeAffinity", "required")
    return ClusterLayout(nodes, list_expected_pods(objects, claims), namespace_labels, other_storage, {})


def _build_starting_node(name: str) -> Object:
    """Return the Node object that a kubelet is about to register."""
    labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"}
    return {"metadata": {"name": name, "labels": labels}, "spec": {"taints": [{"key": _STARTUP_TAINTS[0]}]}}


def _is_permanently_excluded(node: Object, pod: Pod) -> bool:
    """Return whether a node would reject a pod even if it were empty and uncordoned."""
    taints = [taint for taint in get_list(node, "spec", "taints") if taint["key"] != _CORDON_TAINT]
    return not (matches_pod(node, pod.spec) and accepts_pod({"spec": {"taints": taints}}, pod.spec))


def _is_startup_taint(taint: Object) -> bool:
    return taint["key"] in _STARTUP_TAINTS


def _remove_startup_taints(node: Object) -> Object:
    taints = [taint for taint in get_list(node, "spec", "taints") if not _is_startup_taint(taint)]
    return {**node, "spec": {**get_map(node, "spec"), "taints": taints}}
