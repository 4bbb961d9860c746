"""The pods that an upgrade evicts, and the PodDisruptionBudgets that would block its drains."""

import pytest

from fairlead_controller.plan.impact.nodes import ClusterObjects
from fairlead_controller.plan.validation.upgrade.disruption_budgets import check_budgets
from fairlead_controller.plan.validation.upgrade.evictions import list_eviction_impacts, list_evictions
from fairlead_testing.planner.cluster_objects import HOSTNAME, build_node, build_pod, build_selector, build_volume

NODES = [build_node("a"), build_node("b")]
ONE_BY_ONE, TOGETHER = [["a"], ["b"]], [["a", "b"]]


def build_web_pod(name, node, phase="Running", **spec):
    pod = build_pod(name, node, **spec)
    pod["metadata"]["labels"] = {"app": "web"}
    return pod | {"status": {"phase": phase}}


def build_budget(expected=2, required=1, healthy=None, name="web", namespace="shop", **spec):
    healthy = expected if healthy is None else healthy
    counts = {"expectedPods": expected, "desiredHealthy": required, "currentHealthy": healthy}
    return {
        "metadata": {"namespace": namespace, "name": name},
        "spec": {"selector": {"matchLabels": {"app": "web"}}, **spec},
        "status": counts | {"disruptionsAllowed": max(0, healthy - required)},
    }


SPREAD = [build_web_pod("web-1", "a"), build_web_pod("web-2", "b")]
STACKED = [build_web_pod("web-1", "a"), build_web_pod("web-2", "a")]
UNMANAGED = [build_web_pod("web-1", "a", owner=""), build_web_pod("web-2", "b", owner="")]
OTHER_APP = {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["web"]}]}
DATABASE = {"apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "name": "db", "uid": "db", "controller": True}


def set_owner(item, owner=DATABASE):
    return item | {"metadata": item["metadata"] | {"ownerReferences": [owner]}}


CASES = {
    "operator owns the budget": (STACKED, ONE_BY_ONE, [set_owner(build_budget(required=2))], ["warning"]),
    "operator has no node outside the wave": (STACKED, TOGETHER, [set_owner(build_budget())], ["error"]),
    "operator owns the pod": ([set_owner(SPREAD[0])], ONE_BY_ONE, [build_budget(1, 1)], ["warning"]),
    "operator's budget allows the drain": (SPREAD, ONE_BY_ONE, [set_owner(build_budget())], []),
    "built-in owner": (
        SPREAD,
        ONE_BY_ONE,
        [set_owner(build_budget(required=2), DATABASE | {"apiVersion": "apps/v1", "kind": "Deployment"})],
        ["error"],
    ),
    "user's budget overlaps an operator's": (
        SPREAD,
        ONE_BY_ONE,
        [set_owner(build_budget()), build_budget(name="all", selector={})],
        ["error"],
    ),
    "one spare replica": (SPREAD, ONE_BY_ONE, [build_budget()], []),
    "no spare replica": (SPREAD, ONE_BY_ONE, [build_budget(required=2)], ["error"]),
    "replicas cannot be counted": (UNMANAGED, ONE_BY_ONE, [build_budget(0, 0)], ["error"]),
    "unhealthy replica": (SPREAD, ONE_BY_ONE, [build_budget(healthy=1)], ["warning"]),
    "two budgets": (SPREAD, ONE_BY_ONE, [build_budget(), build_budget(name="all", selector={})], ["error"]),
    "missing selector": (SPREAD, ONE_BY_ONE, [build_budget(required=2, selector=None)], []),
    "other labels": (SPREAD, ONE_BY_ONE, [build_budget(required=2, selector=OTHER_APP)], []),
    "other namespace": (SPREAD, ONE_BY_ONE, [build_budget(required=2, namespace="blog")], []),
    "node is not drained": (STACKED, [["b"]], [build_budget(required=2)], []),
    "replicas can move": (STACKED, ONE_BY_ONE, [build_budget()], []),
    "nowhere to go": (STACKED, TOGETHER, [build_budget()], ["error"]),
    "one immovable replica per node": (SPREAD, TOGETHER, [build_budget()], []),
    "unmanaged pods never return": (UNMANAGED, ONE_BY_ONE, [build_budget()], ["error"]),
    "pending pod": ([build_web_pod("web-1", "a", "Pending")], ONE_BY_ONE, [build_budget(1, 1)], []),
    "unready pods are always evicted": (
        SPREAD,
        ONE_BY_ONE,
        [build_budget(required=2, healthy=0, unhealthyPodEvictionPolicy="AlwaysAllow")],
        [],
    ),
}


@pytest.mark.parametrize(("pods", "waves", "budgets", "expected"), CASES.values(), ids=CASES)
def test_budgets(pods, waves, budgets, expected):
    findings = check_budgets(list_evictions(waves, ClusterObjects(NODES, pods=pods)), budgets)
    assert [finding.severity for finding in findings] == expected


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        ([], "error"),
        ([build_node("b", unschedulable=True)], "error"),
        ([build_node("b", taints=[{"key": "dedicated", "effect": "NoSchedule"}])], "error"),
        ([build_node("b")], "warning"),
    ],
)
def test_budget_of_an_operator_is_an_error_if_no_other_node_accepts_pods(others, expected):
    pod = set_owner(build_web_pod("db-1", "a", claim="data"))
    volume = build_volume("pv", build_selector(HOSTNAME, "a"), "data")
    evictions = list_evictions([["a"]], ClusterObjects([build_node("a"), *others], [volume], [pod]))
    findings = check_budgets(evictions, [set_owner(build_budget(1, 1))])
    assert [finding.severity for finding in findings] == [expected]


def test_impacts_name_lost_data_and_pods_that_stay_down():
    pods = [
        build_pod("plain", "a"),
        build_pod("daemon", "a", owner="DaemonSet"),
        build_web_pod("finished", "a", "Succeeded", owner=""),
        build_pod("debug", "a", owner=""),
        build_pod("pinned", "a", nodeSelector={"kubernetes.io/hostname": "a"}),
        build_pod("cache", "b", volumes=[{"name": "tmp", "emptyDir": {}}]),
    ]
    evictions = list_evictions(ONE_BY_ONE, ClusterObjects(NODES, pods=pods))
    assert [eviction.name for eviction in evictions] == ["shop/debug", "shop/pinned", "shop/plain", "shop/cache"]
    assert [
        (impact.kind, impact.subject, impact.message.split()[-1]) for impact in list_eviction_impacts(evictions)
    ] == [
        ("pod-stranded", "node/a", "shop/debug."),
        ("pod-stranded", "node/a", "shop/pinned."),
        ("data-deleted", "node/b", "shop/cache."),
    ]
