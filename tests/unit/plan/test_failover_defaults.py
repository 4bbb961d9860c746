"""The settings that move pods away from a failed node, and that spread replicas."""

import json
from dataclasses import replace

import pytest

from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.plan import catalog, ports
from fairlead_controller.plan.desired import kubeconfig
from fairlead_controller.plan.desired.components.kube_scheduler import CONFIG_PATH
from fairlead_testing.planner.rehearsals import build_request
from fairlead_testing.planner.world import World, build_cluster, build_node


def build_assignment(edition=LATEST_EDITION, **components):
    world = World((build_node(1),), replace(build_cluster(components=components), edition=edition))
    world.run()
    return world.assignments["id-lab-1"]


def read_file(assignment, path):
    return next((json.loads(file.content) for file in assignment.files if file.path == path), None)


def test_a_node_can_miss_two_reports_before_it_is_not_ready():
    assignment = build_assignment()
    assert "--node-monitor-grace-period=20s" in assignment.find_task(catalog.CONTROLLER_MANAGER).args
    [path] = (flag.partition("=")[2] for flag in assignment.find_task(catalog.KUBELET).args if "--config=" in flag)
    renewal_seconds = read_file(assignment, path).get("nodeLeaseDurationSeconds", 40) / 4
    assert 3 * renewal_seconds < 20


@pytest.mark.parametrize("component", [catalog.CONTROLLER_MANAGER, catalog.SCHEDULER])
@pytest.mark.parametrize(
    ("edition", "port"), [(LATEST_EDITION, ports.API_PROXY), (Edition.LEAK_GUARD, ports.APISERVER)]
)
def test_the_controllers_can_use_another_api_server_unless_the_revision_is_older(component, edition, port):
    [cluster] = read_file(build_assignment(edition), kubeconfig.get_path(component))["clusters"]
    assert cluster["cluster"]["server"] == ports.format_url(ports.LOCALHOST, port)


@pytest.mark.parametrize(("count", "is_short"), [(1, False), (3, True)])
def test_kubernetes_1_36_has_the_short_grace_period_only_with_several_api_servers(count, is_short):
    nodes = tuple(build_node(number) for number in range(1, count + 1))
    world = World(nodes, build_cluster(kubernetes="v1.36.8", controlPlane={"count": count}))
    world.run()
    flags = world.assignments["id-lab-1"].find_task(catalog.CONTROLLER_MANAGER).args
    assert ("--node-monitor-grace-period=20s" in flags) == is_short


def test_one_api_server_keeps_the_long_grace_period_if_the_spec_emulates_a_version():
    assignment = build_assignment(**{catalog.CONTROLLER_MANAGER: {"args": {"emulated-version": "1.36"}}})
    assert "node-monitor" not in " ".join(assignment.find_task(catalog.CONTROLLER_MANAGER).args)


def test_an_older_revision_keeps_the_defaults_of_kubernetes():
    assignment = build_assignment(Edition.LEAK_GUARD)
    assert "node-monitor" not in " ".join(assignment.find_task(catalog.CONTROLLER_MANAGER).args)
    assert read_file(assignment, CONFIG_PATH) is None


def test_the_schedulers_file_repeats_the_flags_that_it_overrides():
    args = {"kube-api-qps": "75.5", "kube-api-burst": "150", "profiling": "true"}
    config = read_file(build_assignment(**{catalog.SCHEDULER: {"args": args}}), CONFIG_PATH)
    assert (config["clientConnection"]["qps"], config["clientConnection"]["burst"]) == (75.5, 150)
    assert config["enableProfiling"]
    assert not read_file(build_assignment(), CONFIG_PATH)["enableProfiling"]


def test_a_rehearsed_scheduler_does_not_use_the_live_kubeconfig():
    [scheduler] = (task for task in build_request({}).tasks if task.component == catalog.SCHEDULER)
    assert not any(flag.startswith("--config=") for flag in scheduler.args)
