"""The spec fields that cannot change once a cluster has nodes, and the advice in their errors."""

from __future__ import annotations

from typing import Any

import pytest

from fairlead_controller.plan.validation.immutable_fields import find_problems
from fairlead_testing.planner.world import build_spec

ETCD_PREFIX_PATH = "spec.components.kube-apiserver.args.etcd-prefix"


def list_problems(before: dict[str, Any], after: dict[str, Any], nodes: int = 2) -> list[str]:
    return [str(problem) for problem in find_problems(build_spec(**before), build_spec(**after), range(nodes))]


@pytest.mark.parametrize(
    ("before", "after", "where", "advice"),
    [
        ({}, {"nodePrefix": 25}, "nodePrefix", "back to 24"),
        ({"nodePrefix": 26}, {}, "nodePrefix", "back to 26"),
        ({}, {"pods": "10.200.0.0/16"}, "pods", "10.244.0.0/16, or expand it to 10.244.0.0/15"),
        ({"pods": "10.245.0.0/16"}, {"pods": "10.244.0.0/15"}, "pods", "back to 10.245.0.0/16"),
        ({}, {"pods": "10.244.0.0/24"}, "pods", "back to 10.244.0.0/16"),
        ({}, {"services": "10.97.0.0/16"}, "services", "10.96.0.0/12, and create a ServiceCIDR"),
        ({"services": "10.96.0.0/16"}, {}, "services", "back to 10.96.0.0/16"),
        ({}, {"domain": "shop.internal"}, "domain", "back to cluster.local"),
    ],
)
def test_incompatible_network_change_is_rejected(
    before: dict[str, Any], after: dict[str, Any], where: str, advice: str
) -> None:
    (problem,) = list_problems({"network": before}, {"network": after})
    assert problem.startswith(f"spec.network.{where}: ")
    assert advice in problem


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({}, {}),
        ({}, {"pods": "10.244.0.0/15"}),
        ({}, {"pods": "10.244.0.0/23"}),
        ({"domain": "cluster.local", "services": "10.96.0.0/12"}, {}),
    ],
)
def test_pod_cidr_can_be_resized_around_existing_nodes(before: dict[str, Any], after: dict[str, Any]) -> None:
    assert list_problems({"network": before}, {"network": after}) == []


def test_etcd_prefix_is_immutable() -> None:
    other = {"components": {"kube-apiserver": {"args": {"etcd-prefix": "/lab"}}}}
    same = {"components": {"kube-apiserver": {"args": {"etcd-prefix": "registry"}}}}
    (problem,) = list_problems({}, other)
    assert problem.startswith(f"{ETCD_PREFIX_PATH}: ")
    assert "/registry" in problem
    (problem,) = list_problems(other, {})
    assert "/lab" in problem
    assert list_problems(other, other) == list_problems({}, same) == []


@pytest.mark.parametrize("version", ["v1.36.8", "v1.37.3"])
def test_kubernetes_version_is_not_immutable(version) -> None:
    assert list_problems({"kubernetes": version}, {"kubernetes": "v1.37.2"}) == []
