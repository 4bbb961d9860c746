"""The admission policy that warns about pod features that cri-dockerd does not implement."""

from __future__ import annotations

import json
from collections.abc import Iterator

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.pools import build_node_labels, get_pool_runtime, list_runtimes
from fairlead_controller.plan.desired.addons.admission import build_match_constraints, build_warning_policy
from fairlead_controller.plan.k8s_objects import Document

POLICY_NAME = "fairlead-docker-runtime"
_FEATURES = {
    "User namespaces (hostUsers: false)": "variables.pod.?hostUsers.orValue(true) == false",
    "Image volumes": "variables.pod.?volumes.orValue([]).exists(v, has(v.image))",
    "Strict supplemental groups (supplementalGroupsPolicy: Strict)": (
        "variables.pod.?securityContext.?supplementalGroupsPolicy.orValue('') == 'Strict'"
    ),
}
_ADVICE = "Set `runtime: containerd` in the cluster spec, or select a node pool that has it."
# ReplicaSets are omitted, because their warnings would reach only the Deployment controller's log.
_MATCHES = (
    build_match_constraints("pods", operations="CREATE"),
    build_match_constraints("deployments statefulsets daemonsets", "apps"),
    build_match_constraints("jobs cronjobs", "batch"),
)
_POD_SPEC = (
    "request.kind.kind == 'Pod' ? object.spec : "
    "request.kind.kind == 'CronJob' ? object.spec.jobTemplate.spec.template.spec : object.spec.template.spec"
)
_AFFINITY_TERMS = (
    "variables.pod.?affinity.?nodeAffinity.?requiredDuringSchedulingIgnoredDuringExecution.?nodeSelectorTerms"
    ".orValue([])"
)
_SELECTS_CONTAINERD = (
    "variables.pod.?nodeSelector.orValue({}).exists(k, (k + '=' + variables.pod.nodeSelector[k]) in variables.labels)"
    " || size(variables.terms) > 0 && variables.terms.all(t, t.?matchExpressions.orValue([]).exists(e, "
    "e.operator == 'In' && e.values.all(v, (e.key + '=' + v) in variables.labels)))"
)


def build_docker_warnings(cluster: Cluster) -> Iterator[Document]:
    """Build the policy and its binding, if the spec runs pods on Docker in any pool."""
    config = cluster.spec.spec
    if cluster.edition < Edition.POD_RUNTIMES or "docker" not in list_runtimes(config):
        return
    variables = {
        "pod": _POD_SPEC,
        "terms": _AFFINITY_TERMS,
        "labels": json.dumps(_list_containerd_labels(config)),
        "selectsContainerd": _SELECTS_CONTAINERD,
    }
    rules = (
        (f"!({is_used}) || variables.selectsContainerd", f"{feature} do not work on Docker nodes. {_ADVICE}")
        for feature, is_used in _FEATURES.items()
    )
    constraints = {"resourceRules": [rule for match in _MATCHES for rule in match["resourceRules"]]}
    yield from build_warning_policy(POLICY_NAME, constraints, variables, *rules)


def _list_containerd_labels(config: ClusterConfig) -> list[str]:
    """Return the node labels, as KEY=VALUE, that only pools with containerd have."""
    labels: dict[str, set[str]] = {"docker": set(), "containerd": set()}
    for pool in config.pools:
        labels[get_pool_runtime(config, pool)].update(map("=".join, build_node_labels(config, pool, "").items()))
    return sorted(labels["containerd"] - labels["docker"])
