"""A plan names the pods that larger reserves stop, and the smallest server still fits the add-ons."""

import json
from dataclasses import replace

import pytest

from fairlead_controller.model.edition import Edition
from fairlead_controller.plan.desired.components.kubelet import CONFIG_PATH
from fairlead_controller.plan.impact import reserves
from fairlead_controller.plan.impact.pod_fit import Pod
from fairlead_controller.plan.validation.preflight.system import CONTROL_PLANE_MEMORY
from fairlead_testing.planner import cluster_objects
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.kubernetes.quantities import parse_quantity

OLD, NEW = Edition.LEAK_GUARD, Edition.APPLICATION_UPTIME
ALLOCATABLE = {"status": {"allocatable": {"cpu": "1600m", "memory": "2048Mi"}}}
NODES = [cluster_objects.build_node(name) | ALLOCATABLE for name in ("lab-1", "lab-2")]


def build_revision(edition=NEW, has_reserves=True, **kubelet):
    cluster = build_cluster(workers={}, addons={"reserves": has_reserves}, components={"kubelet": kubelet})
    return replace(cluster, edition=edition)


def list_checks(old, new):
    world = World([build_node(n, memory_bytes=4 * 2**30, cpus=2) for n in (1, 2)], old)
    world.run()
    world.cluster = replace(world.cluster, spec=new.spec, edition=new.edition)
    return list(reserves.plan_checks(world.snapshot()))


def build_pod(name, day, node="lab-1", phase="Running", priority=0, **requests):
    pod = cluster_objects.build_pod(name, node, containers=[{"resources": {"requests": requests}}], priority=priority)
    pod["metadata"]["creationTimestamp"] = f"2026-01-0{day}T00:00:00Z"
    return pod | {"status": {"phase": phase}}


def find_stopped_pods(old, new, *pods):
    [check] = list_checks(old, new)
    outages = [impact for impact in check.find({"nodes": NODES, "pods": pods}) if impact.outage]
    names = [pod["metadata"]["name"] for pod in pods]
    return {impact.subject: {name for name in names if f"shop/{name}" in impact.message} for impact in outages}


def test_new_edition_stops_the_newest_pods_that_do_not_fit():
    stopped = find_stopped_pods(
        build_revision(OLD),
        build_revision(NEW),
        build_pod("finished", 1, phase="Succeeded", memory="1Gi"),
        build_pod("newer", 3, memory="512Mi"),
        build_pod("older", 2, memory="1Gi"),
        build_pod("small", 4, memory="448Mi"),
        build_pod("unlimited", 5),
        build_pod("critical", 6, priority=2_000_000_000, memory="64Mi"),
        build_pod("exact", 1, node="lab-2", memory="1728Mi"),
    )
    assert stopped == {"node/lab-1": {"newer"}}


def test_pods_without_requests_cause_only_a_warning():
    [check] = list_checks(build_revision(OLD), build_revision(NEW))
    impacts = check.find({"nodes": NODES, "pods": [build_pod("web", 1)]})
    assert [(impact.kind, impact.outage) for impact in impacts] == [("pods-evicted", False)]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ({"has_reserves": False}, {}),
        ({}, {"config": {"systemReserved": {"cpu": "200m"}}}),
        ({}, {"args": {"kube-reserved": "cpu=600m"}}),
        ({"config": {"kubeReserved": {"cpu": "100m"}}}, {}),
    ],
)
def test_every_source_of_reserves_counts(old, new):
    stopped = find_stopped_pods(build_revision(**old), build_revision(**new), build_pod("web", 1, cpu="1500m"))
    assert stopped == {"node/lab-1": {"web"}}


OWN_MEMORY = {"config": {"kubeReserved": {"memory": "1Gi"}}}
OWN_FLAG = {"args": {"kube-reserved": "cpu=100m"}}


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ({}, {}),
        ({}, {"edition": OLD}),
        ({}, {"has_reserves": False}),
        ({"edition": OLD, "has_reserves": False}, {"has_reserves": False}),
        ({"edition": OLD, **OWN_MEMORY}, OWN_MEMORY),
        ({"edition": OLD, **OWN_FLAG}, OWN_FLAG),
    ],
)
def test_cluster_is_not_queried_unless_reserves_grow(old, new):
    assert list_checks(build_revision(**old), build_revision(**new)) == []


def test_smallest_server_fits_the_addons_and_a_rolling_update():
    ingress = {"hostPorts": True, "acme": {"email": "admin@example.com"}}
    cluster = replace(build_cluster(addons={"ingress": ingress}), born_with_addons=True)
    world = World([build_node(1, memory_bytes=CONTROL_PLANE_MEMORY, cpus=2)], cluster)
    world.run()
    assignment = world.assignments["id-lab-1"]
    [config] = [json.loads(file.content) for file in assignment.files if file.path == CONFIG_PATH]
    allocatable = CONTROL_PLANE_MEMORY - parse_quantity(config["kubeReserved"]["memory"]) - parse_quantity("100Mi")
    objects = (spec for spec in assignment.objects if spec.name.startswith(("deployment/", "daemonset/")))
    workloads = [json.loads(spec.manifest)["spec"] for spec in objects]
    requests = [
        Pod("", "", {}, workload["template"]["spec"]).requests["memory"] // 1000
        for workload in workloads
        for _ in range(workload.get("replicas", 1))
    ]
    assert sum(requests) + max(requests) <= allocatable
