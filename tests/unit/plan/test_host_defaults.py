"""The defaults for servers with public addresses and systemd, and the concerns about a node's network."""

import json
import tomllib
from dataclasses import replace

import pytest

from fairlead_controller.model.edition import Edition, list_edition_changes
from fairlead_controller.plan.desired.components import containerd, coredns, kubelet
from fairlead_controller.plan.validation.preflight.engine import check_open_files, check_selinux
from fairlead_testing.planner.concerns import list_concerns
from fairlead_testing.planner.preflight import build_case
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol import conditions
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.pod_runtimes import CONTAINERD_PREFERRED_HOSTS


def create_world(cluster, **facts):
    world = World((build_node(asks_questions=True, **facts),), cluster)
    world.run()
    return world


def read_file(world, path):
    return next(file.content.decode() for file in world.assignments["id-lab-1"].files if file.path == path)


def read_shutdown_settings(cluster):
    config = json.loads(read_file(create_world(cluster), kubelet.CONFIG_PATH))
    return {name: value for name, value in config.items() if name.startswith("shutdown")}


def test_graceful_shutdown_is_on_by_default_from_its_edition():
    assert read_shutdown_settings(build_cluster())["shutdownGracePeriod"] == "90s"
    assert not read_shutdown_settings(replace(build_cluster(), edition=Edition.POD_RUNTIMES))


@pytest.mark.parametrize(
    "options",
    [
        {"config": {"shutdownGracePeriod": "10s"}},
        {"config": {"shutdownGracePeriodByPodPriority": [{"priority": 0, "shutdownGracePeriodSeconds": 5}]}},
        {"config": {"featureGates": {"GracefulNodeShutdown": False}}},
        {"args": {"feature-gates": "NodeSwap=true, GracefulNodeShutdown=false"}},
    ],
)
def test_default_periods_never_make_the_users_settings_invalid(options):
    settings = read_shutdown_settings(build_cluster(components={"kubelet": options}))
    assert settings.keys() <= options.get("config", {}).keys()


@pytest.mark.parametrize(
    ("edition", "options", "expected"),
    [
        (Edition.LEAK_GUARD, {}, None),
        (Edition.APPLICATION_UPTIME, {}, 3),
        (Edition.APPLICATION_UPTIME, {"config": {"maxParallelImagePulls": 1}}, 1),
        (Edition.APPLICATION_UPTIME, {"config": {"serializeImagePulls": True}}, None),
        (Edition.APPLICATION_UPTIME, {"args": {"serialize-image-pulls": "true"}}, None),
    ],
)
def test_parallel_pulls_never_make_the_users_settings_invalid(edition, options, expected):
    world = create_world(replace(build_cluster(components={"kubelet": options}), edition=edition))
    assert json.loads(read_file(world, kubelet.CONFIG_PATH)).get("maxParallelImagePulls") == expected


@pytest.mark.parametrize(
    ("edition", "gib", "expected"),
    [(Edition.LEAK_GUARD, 4, []), (Edition.APPLICATION_UPTIME, 4, ["GOGC"]), (Edition.APPLICATION_UPTIME, 16, [])],
)
def test_api_server_trades_cpu_time_for_memory_only_on_a_small_server(edition, gib, expected):
    world = create_world(replace(build_cluster(), edition=edition), memory_bytes=gib * 2**30)
    assert [variable.name for variable in world.assignments["id-lab-1"].find_task("kube-apiserver").env] == expected


def test_pods_leave_a_failed_node_sooner_from_their_edition_unless_the_user_sets_the_time():
    def list_tolerations(cluster):
        task = create_world(cluster).assignments["id-lab-1"].find_task("kube-apiserver")
        return {arg.removeprefix("--default-") for arg in task.args if "toleration" in arg}

    longer = {"kube-apiserver": {"args": {"default-not-ready-toleration-seconds": "90"}}}
    assert not list_tolerations(replace(build_cluster(), edition=Edition.LEAK_GUARD))
    assert list_tolerations(build_cluster()) == {"not-ready-toleration-seconds=30", "unreachable-toleration-seconds=30"}
    assert "not-ready-toleration-seconds=90" in list_tolerations(build_cluster(components=longer))


def test_registrys_own_settings_precede_the_users_default_from_their_edition():
    def list_directories(edition):
        cluster = replace(build_cluster(runtime="containerd"), edition=edition)
        world = create_world(cluster, capabilities=(Capability.CONTAINERD,))
        plugin = tomllib.loads(read_file(world, containerd.CONFIG_PATH))["plugins"]["io.containerd.cri.v1.images"]
        return plugin["registry"]["config_path"].split(":")

    released = ["/etc/containerd/certs.d", "/opt/fairlead-containerd/hosts", "/etc/docker/certs.d"]
    assert list_directories(Edition.POD_RUNTIMES) == released
    assert list_directories(Edition.PUBLIC_SERVERS) == [CONTAINERD_PREFERRED_HOSTS, *released]


def test_dns_acl_arrives_with_a_new_container_that_can_be_rolled_back():
    world = create_world(replace(build_cluster(), edition=Edition.POD_RUNTIMES))
    old_task = world.assignments["id-lab-1"].find_task("coredns")
    world.apply()
    while world.plan():
        world.perform(world.ready())
        world.settle_all()
        is_replaced = world.assignments["id-lab-1"].find_task("coredns") != old_task
        assert (coredns.ACL_PATH in read_file(world, coredns.COREFILE)) == is_replaced
    assert is_replaced


def test_rollback_names_the_protection_that_it_removes():
    [added] = list_edition_changes("coredns", Edition.POD_RUNTIMES, Edition.PUBLIC_SERVERS)
    [removed] = list_edition_changes("coredns", Edition.PUBLIC_SERVERS, Edition.POD_RUNTIMES)
    assert added in removed != added


def test_private_and_virtual_addresses_do_not_change_the_corefile():
    cluster = build_cluster(controlPlane={"address": "198.51.100.9"})
    before = create_world(cluster, addresses=("172.30.0.11",))
    after = create_world(cluster, addresses=("172.30.0.11", "172.18.0.1", "10.244.0.1", "198.51.100.9"))
    assert read_file(before, coredns.COREFILE) == read_file(after, coredns.COREFILE)


@pytest.mark.parametrize("is_docker", [True, False])
def test_preflight_warnings_depend_on_the_runtime(is_docker):
    case = build_case(runs_pods_in_docker=is_docker, inherited_open_files=1024, selinux_enforcing=True)
    assert any(check_open_files(case)) == is_docker
    assert any(check_selinux(case)) != is_docker


@pytest.mark.parametrize("name", [conditions.POD_NETWORK_REPAIR, conditions.INGRESS_HOST_PORTS])
def test_network_condition_is_a_concern_about_its_node(name):
    world = create_world(build_cluster())
    world.record_observation("id-lab-1", conditions.observe_condition(name, "80"))
    assert [item.nodes for item in list_concerns(world.snapshot(), None) if item.subject == name] == [("lab-1",)]
