"""The prediction of which pods a tenant's namespace rejects, and of their quota usage."""

from decimal import Decimal

import pytest

from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.model.tenant_spec import Tenant
from fairlead_controller.plan.impact.tenant_pods import compute_usage, find_violations
from fairlead_wire.kubernetes.quantities import parse_quantity


def make_container(**fields):
    return {"name": "main", **fields}


def make_container_with_memory(**amounts):
    return make_container(resources={kind: {"memory": amount} for kind, amount in amounts.items()})


@pytest.mark.parametrize(
    ("quantity", "number"),
    [("2", 2), ("500m", Decimal("0.5")), ("1Ki", 1024), ("1.5G", 15 * 10**8), ("1e3", 1000), ("1E", 10**18)],
)
def test_quantities_are_parsed(quantity, number):
    assert parse_quantity(quantity) == number


def test_container_without_a_limit_counts_with_the_default_of_its_tenant():
    tenant = Tenant.model_validate({"defaultMemoryLimit": "2Gi"})
    assert compute_usage({"containers": [make_container()]}, tenant, "limits", "memory") == parse_quantity("2Gi")


@pytest.mark.parametrize(
    ("fields", "is_rejected"),
    [
        ({"containers": [make_container_with_memory(requests="256Mi")]}, False),
        ({"containers": [make_container_with_memory(requests="257Mi")]}, False),
        ({"containers": [make_container_with_memory(requests="1Gi", limits="1Gi")]}, False),
        ({"initContainers": [make_container_with_memory(limits="0")]}, True),
        ({"containers": [make_container(securityContext={"privileged": True})]}, True),
        ({"containers": [make_container(securityContext={"capabilities": {"add": ["NET_ADMIN"]}})]}, True),
        ({"containers": [make_container(securityContext={"capabilities": {"add": ["CHOWN"]}})]}, False),
        ({"containers": [make_container(ports=[{"hostPort": 80}])]}, True),
        ({"securityContext": {"seccompProfile": {"type": "Unconfined"}}}, True),
        ({"volumes": [{"name": "logs", "hostPath": {"path": "/var/log"}}]}, True),
        ({"volumes": [{"name": "cache", "emptyDir": {}}]}, False),
        ({"tolerations": [{"operator": "Exists"}]}, True),
        ({"tolerations": [{"key": "node.kubernetes.io/not-ready"}]}, False),
        ({"nodeName": "lab-1"}, True),
        ({"priorityClassName": "system-node-critical"}, True),
        ({"runtimeClassName": "runsc"}, True),
    ],
)
def test_pod_violations_are_predicted(fields, is_rejected):
    assert any(find_violations({"containers": [make_container()], **fields}, Tenant(), LATEST_EDITION)) == is_rejected


def test_large_memory_request_counts_as_the_limit_and_is_rejected_only_by_earlier_editions():
    pod = {"containers": [make_container_with_memory(requests="1Gi")]}
    assert compute_usage(pod, Tenant(), "limits", "memory") == parse_quantity("1Gi")
    assert any(find_violations(pod, Tenant(), Edition.ETCD_MEMBERSHIP))


def test_usage_counts_defaults_sidecars_and_the_largest_init_container():
    sidecar = {**make_container_with_memory(limits="100Mi"), "restartPolicy": "Always"}
    pod = {"containers": [make_container()], "initContainers": [sidecar, make_container_with_memory(limits="300Mi")]}
    assert compute_usage(pod, Tenant(), "limits", "memory") == parse_quantity("356Mi")
    pod["initContainers"].append(make_container_with_memory(limits="1Gi"))
    assert compute_usage(pod, Tenant(), "limits", "memory") == parse_quantity("1Gi")
