"""Metrics listeners and their Services, and the warnings for Docker nodes."""

import json
from dataclasses import replace

import pytest

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.node import NodeRole
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan.desired.components.registry import COMPONENTS
from fairlead_controller.plan.desired.docker_warnings import POLICY_NAME, build_docker_warnings
from fairlead_controller.plan.validation.preflight.network import check_ports
from fairlead_testing.planner.preflight import build_case
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.inspection import Listener

EXPOSED = {"exposeComponents": True}


def build_assignment(cluster):
    world = World((build_node(1), build_node(2)), cluster)
    world.run()
    return world.assignments["id-lab-1"]


@pytest.mark.parametrize(
    ("component", "section", "name", "valid", "invalid"),
    [
        ("etcd", "args", "listen-metrics-urls", "http://0.0.0.0:2381", "http://0.0.0.0:2382"),
        ("kube-scheduler", "args", "bind-address", "0.0.0.0", "192.0.2.1"),
        ("kube-controller-manager", "args", "bind_address", "127.0.0.1", "::1"),
        ("kube-proxy", "config", "metricsBindAddress", "0.0.0.0:10249", "0.0.0.0:80"),
        ("kube-proxy", "config", "metricsBindAddress", "0.0.0.0", ["0.0.0.0"]),
    ],
)
def test_bind_address_must_include_loopback(component, section, name, valid, invalid):
    definition = COMPONENTS[component]
    assert name.replace("_", "-") not in (definition.owned_flags or definition.owned_config)
    assert not dict(definition.validate(ComponentOptions(**{section: {name: valid}})))
    assert list(dict(definition.validate(ComponentOptions(**{section: {name: invalid}})))) == [f"{section}.{name}"]


def test_opt_in_opens_five_ports_and_keeps_the_probes():
    old, new = build_assignment(build_cluster()), build_assignment(build_cluster(monitoring=EXPOSED))
    assert [task.probe for task in old.tasks] == [task.probe for task in new.tasks]
    assert "--listen-metrics-urls=http://0.0.0.0:2381" in new.find_task("etcd").args
    for component in ("kube-scheduler", "kube-controller-manager"):
        assert "--bind-address=0.0.0.0" in new.find_task(component).args
    corefile, proxy, firewall = (file.content.decode() for file in new.files if file not in old.files)
    assert 9153 in [port["number"] for port in json.loads(firewall)["ports"]]
    assert corefile.count("prometheus 172.30.0.11:9153\n") == corefile.count(":53 {")
    assert json.loads(proxy)["metricsBindAddress"] == "0.0.0.0:10249"


@pytest.mark.parametrize(("component", "nodes"), [("etcd", ["lab-1"]), ("coredns", ["lab-1", "lab-2"])])
def test_services_list_the_nodes_that_run_the_component(component, nodes):
    assignment = build_assignment(build_cluster(workers={}, monitoring=EXPOSED))
    specs = (spec for spec in assignment.objects if f"fairlead-{component}-metrics" in spec.name)
    endpoints, endpoint_slice, service = (json.loads(spec.manifest) for spec in specs)
    assert [item["nodeName"] for item in endpoints["subsets"][0]["addresses"]] == nodes
    assert [item["nodeName"] for item in endpoint_slice["endpoints"]] == nodes
    assert service["spec"]["ports"] == endpoint_slice["ports"]


@pytest.mark.parametrize(("port", "is_required"), [(9153, True), (10249, True), (2381, False)])
def test_preflight_checks_the_opened_ports_of_a_worker(port, is_required):
    listener = Listener(protocol="tcp", address=build_case().node.address, port=port)
    case = build_case(NodeRole.WORKER, listeners=(listener,))
    assert not list(check_ports(case))
    assert any(check_ports(replace(case, addons=frozenset({"monitoring"})))) == is_required


def test_pod_runtimes_edition_changes_only_cri_dockerd_and_the_warnings():
    old = build_assignment(replace(build_cluster(), edition=Edition.ACCESS_AND_ROTATION))
    new = build_assignment(replace(build_cluster(), edition=Edition.POD_RUNTIMES))
    assert [task.image for task in new.tasks if task not in old.tasks] == ["fairlead/cri-dockerd:0.4.0-2"]
    assert {spec.name.partition("/")[2] for spec in new.objects if spec not in old.objects} == {POLICY_NAME}
    assert new.files == old.files


def test_warnings_need_docker_and_never_block():
    assert not list(build_docker_warnings(build_cluster(runtime="containerd")))
    pools = {
        "old": {"match": {"a": "1"}, "runtime": "docker", "labels": {"disk": "ssd"}},
        "new": {"match": {"a": "2"}, "labels": {"disk": "ssd", "gpu": "a100"}},
    }
    policy, binding = (item["spec"] for item in build_docker_warnings(build_cluster(runtime="containerd", pools=pools)))
    assert (policy["failurePolicy"], binding["validationActions"]) == ("Ignore", ["Warn"])
    assert {"name": "labels", "expression": '["fairlead.dev/pool=new", "gpu=a100"]'} in policy["variables"]
