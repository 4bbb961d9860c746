"""The planner's part of the node firewall: its files, plan notes, warnings and validation."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.api.actions.agent_support import check_firewall_support
from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.model.move import MoveAction
from fairlead_controller.model.node import Fleet, NodeRecovery
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, RotationSettings
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.offline.traffic import list_public_ports
from fairlead_controller.plan.desired.components.coredns import COREFILE
from fairlead_controller.plan.impact.network import list_firewall_notes
from fairlead_controller.spec.rules import find_problems
from fairlead_testing.planner.concerns import (
    list_cluster_warnings,
)
from fairlead_testing.planner.spec_text import parse_config
from fairlead_testing.planner.world import FILES, ONE_SERVER, World, build_cluster, build_node, build_spec
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.conditions import BOOT_FIREWALL, NODE_FIREWALL, observe_condition
from fairlead_wire.protocol.facts import Capability, Facts
from fairlead_wire.protocol.node_firewall import decode_node_addresses, find_firewall_files
from fairlead_wire.reasons import Reason

STRICT = {"trustedNetworks": []}
DUAL_STACK = {"pods": ["10.244.0.0/16", "fd00:10:244::/56"], "services": ["10.96.0.0/12", "fd00:10:96::/112"]}


def build_public_node(number, **facts):
    return build_node(number, **{"address": f"203.0.113.{number}", "capabilities": tuple(Capability), **facts})


def run_world(nodes, edition=Edition.NODE_FIREWALL, **spec):
    world = World(tuple(nodes), replace(build_cluster(workers={}, **spec), edition=edition))
    world.run()
    return world


def read_addresses(world, field="nodes", node="lab-1"):
    addresses = decode_node_addresses(find_firewall_files(world.assignments[f"id-{node}"])[1])
    return set(map(str, getattr(addresses, field)))


def list_warned_nodes(world):
    warnings = list(
        list_cluster_warnings(world.snapshot(), "node-firewall-missing", "node-firewall-failed", "boot-firewall-failed")
    )
    assert all(warning.warning and warning.subject == NODE_FIREWALL for warning in warnings)
    return [name for warning in warnings for name in warning.nodes]


def test_existing_cluster_gets_the_firewall_with_an_apply_that_replaces_no_container():
    world = run_world(map(build_public_node, (1, 2)), Edition.PUBLIC_SERVERS)
    assert not any(map(find_firewall_files, world.assignments.values()))
    assert list_warned_nodes(world) == ["lab-1", "lab-2"]
    previous = world.cluster
    world.apply(workers={})
    world.cluster = replace(world.cluster, edition=Edition.LEAK_GUARD)
    assert {move.action for move in world.plan()} == {MoveAction.CONFIGURE}
    assert any("10250" in note for note in list_firewall_notes(previous, world.cluster, world.snapshot().fleet))
    world.run()
    assert read_addresses(world) == {"203.0.113.1", "203.0.113.2"}
    assert list_warned_nodes(world) == []


def test_joining_node_is_allowed_at_once_and_replaces_no_container():
    world = run_world(map(build_public_node, range(1, 7)))
    world.nodes += (build_public_node(7),)
    assert {move.action for move in world.plan() if move.node != "lab-7"} == {MoveAction.CONFIGURE}
    world.perform(world.ready())
    assert all("203.0.113.7" in read_addresses(world, node=node.name) for node in world.nodes)


def test_node_that_joins_from_a_trusted_network_changes_no_worker():
    world = run_world(map(build_node, range(1, 7)))
    world.nodes += (build_node(7),)
    assert {move.node for move in world.plan()} == {"lab-1", "lab-7"}


def test_leaving_node_is_allowed_until_it_is_released():
    world = run_world(map(build_public_node, (1, 2)))
    world.nodes = (world.nodes[0], replace(world.nodes[1], leaves=True))
    while len(world.claims) == 2:
        assert "203.0.113.2" in read_addresses(world)
        if world.assignments["id-lab-2"].tasks:
            assert find_firewall_files(world.assignments["id-lab-2"])
        world.perform(world.ready())
        world.settle_all()
    world.run()
    assert read_addresses(world) == {"203.0.113.1"}
    assert not find_firewall_files(world.assignments["id-lab-2"])


def test_node_that_is_still_being_drained_allows_a_joining_node():
    world = run_world(map(build_public_node, (1, 2)))
    world.nodes = (world.nodes[0], replace(world.nodes[1], leaves=True), build_public_node(3))
    before = world.assignments["id-lab-2"]
    world.perform(world.ready())
    after = world.assignments["id-lab-2"]
    assert (after.tasks, after.questions) == (before.tasks, before.questions)
    assert "203.0.113.3" in read_addresses(world, node="lab-2")
    world.run()
    assert len(world.claims) == 2


def test_replaced_control_plane_loses_access_to_etcd():
    world = run_world(map(build_public_node, range(1, 7)), controlPlane={"nodes": ["lab-1", "lab-2", "lab-3"]})
    world.apply(controlPlane={"nodes": ["lab-4", "lab-5", "lab-6"]})
    world.run()
    assert read_addresses(world, "etcd_hosts", "lab-4") == {"203.0.113.4", "203.0.113.5", "203.0.113.6"}


def test_private_address_is_listed_if_another_node_or_flannel_uses_its_network():
    first = build_public_node(1, addresses=("203.0.113.1", "10.0.0.2", "192.168.7.2"))
    world = run_world([first, build_public_node(2, address="10.0.0.3")], network=STRICT)
    assert read_addresses(world) == {"203.0.113.1", "10.0.0.2", "10.0.0.3"}
    world = run_world([first], network=STRICT, components={"flannel": {"args": {"iface": "eth2"}}})
    assert "192.168.7.2" in read_addresses(world)


def test_older_agent_is_named_in_the_plan_and_cannot_restrict_the_api_server():
    world = run_world([build_public_node(1), build_node(2)])
    fleet = world.snapshot().fleet
    strict = build_cluster(workers={}, network=STRICT)
    check_firewall_support(strict, fleet)
    assert "lab-2" in list_firewall_notes(world.cluster, strict, fleet)[-1]
    with pytest.raises(Refused) as refusal:
        check_firewall_support(build_cluster(workers={}, network={"firewall": {"apiServer": []}}), fleet)
    assert refusal.value.reason == Reason.AGENT_TOO_OLD


def test_cleanly_removed_control_plane_node_loses_access_to_etcd():
    world = run_world(map(build_public_node, range(1, 5)), controlPlane={"count": 3})
    assert read_addresses(world, "etcd_hosts") == {"203.0.113.1", "203.0.113.2", "203.0.113.3"}
    world.nodes = tuple(replace(node, leaves=node.name == "lab-3") for node in world.nodes)
    world.run()
    assert read_addresses(world, "etcd_hosts") == {"203.0.113.1", "203.0.113.2", "203.0.113.4"}


@pytest.mark.parametrize(
    ("key", "phase", "is_allowed"),
    [(KeyName.ETCD, "drop", False), (KeyName.ETCD, "await-drop", True), (KeyName.CLUSTER, "drop", True)],
)
def test_forgotten_control_plane_node_loses_access_to_etcd_when_its_ca_is_dropped(key, phase, is_allowed):
    world = run_world(map(build_public_node, range(1, 5)), controlPlane={"count": 3})
    world.nodes = tuple(node for node in world.nodes if node.name != "lab-3")
    world.claims = tuple(claim for claim in world.claims if claim.node_id != "id-lab-3")
    del world.assignments["id-lab-3"]
    world.run()
    rolling = RollingOperation("id", RollingKind.ROTATION, phase, rotation=RotationSettings(keys=(key,)))

    for operation in (rolling, None):
        world.cluster = replace(world.cluster, rolling=operation)
        world.run()
        etcd_hosts = read_addresses(world, "etcd_hosts")
        assert ("203.0.113.3" in etcd_hosts) is is_allowed
        assert etcd_hosts >= {"203.0.113.1", "203.0.113.2", "203.0.113.4"}


def test_only_addresses_that_a_node_can_send_from_are_listed():
    addresses = ("10.0.0.2", "10.0.1.2", "10.0.0.100", "198.51.100.2", "172.17.0.1", "10.244.0.1", "not an address")
    node = build_public_node(1, address="10.0.0.2", addresses=addresses, ipv6_address="2001:db8::1")
    world = run_world([node], network=STRICT, controlPlane={"address": "10.0.0.100"})
    assert read_addresses(world) == {"10.0.0.2", "10.0.1.2", "198.51.100.2"}


def test_restored_database_keeps_the_ipv6_address_of_a_node_that_it_does_not_know():
    nodes = [build_public_node(number, ipv6_address=f"2001:db8::{number}") for number in (1, 2)]
    world = run_world(nodes, network=DUAL_STACK)
    facts = Facts("lab-2", address="203.0.113.2", capabilities=tuple(Capability))
    world.nodes, world.away = (nodes[0], replace(nodes[1], facts=facts, recovery=NodeRecovery.UNKNOWN)), {"lab-2"}
    world.run()
    assert "2001:db8::2" in read_addresses(world)


def test_coredns_responds_to_trusted_public_networks_without_a_restart():
    world = run_world([build_public_node(1)], LATEST_EDITION)
    world.apply(workers={}, network={"trustedNetworks": ["198.51.100.0/24", "2001:db8::/32"]})
    assert {move.action for move in world.plan()} == {MoveAction.CONFIGURE}
    world.run()
    [corefile] = [file for file in world.assignments["id-lab-1"].files if file.path == COREFILE]
    assert b"198.51.100.0/24" in corefile.content


@pytest.mark.parametrize(
    ("facts", "edition", "network", "is_warned"),
    [
        ({}, Edition.PUBLIC_SERVERS, {}, False),
        ({"ipv6_addresses": ("2001:db8::1",)}, Edition.PUBLIC_SERVERS, {}, True),
        ({"addresses": ("172.30.0.11", "203.0.113.1")}, Edition.PUBLIC_SERVERS, {}, True),
        ({"address": "203.0.113.1"}, Edition.NODE_FIREWALL, {"firewall": False}, False),
        ({"address": "203.0.113.1"}, Edition.NODE_FIREWALL, {}, True),
        ({}, Edition.NODE_FIREWALL, {}, False),
        ({}, Edition.NODE_FIREWALL, STRICT, True),
    ],
)
def test_unprotected_node_with_an_older_agent_is_a_warning_if_it_is_exposed(facts, edition, network, is_warned):
    assert bool(list_warned_nodes(run_world([build_node(**facts)], edition, network=network))) is is_warned


def test_failure_to_write_the_rules_is_a_warning():
    world = run_world([build_public_node(1)])
    world.record_observation("id-lab-1", observe_condition(NODE_FIREWALL, "not supported"))
    assert list_warned_nodes(world) == ["lab-1"]


def test_failure_to_save_the_rules_for_the_boot_is_a_warning_only_with_a_public_address():
    world = run_world([build_public_node(1), build_node(2)])
    for node in world.nodes:
        world.record_observation(node.id, observe_condition(BOOT_FIREWALL, "no nft"))
    assert list_warned_nodes(world) == ["lab-1"]


@pytest.mark.parametrize(
    ("before", "after", "count"),
    [
        ({}, {}, 0),
        ({}, STRICT, 1),
        ({}, {"firewall": False}, 1),
        ({"firewall": False}, {}, 2),  # the spec has a DNS zone
        ({}, {"firewall": {"apiServer": ["198.51.100.0/24"], "nodePorts": []}}, 2),
        ({"firewall": {"apiServer": []}}, {}, 1),
    ],
)
def test_plan_has_a_note_for_each_change_of_access(before, after, count):
    assert len(list_firewall_notes(build_cluster(network=before), build_cluster(network=after), Fleet())) == count


@pytest.mark.parametrize(
    ("network", "node_port_range", "field"),
    [
        ({"trustedNetworks": ["10.0.0.0/8", "::/0"]}, "", "trustedNetworks.1"),
        ({"firewall": {"enabled": False, "apiServer": []}}, "", "firewall"),
        ({"firewall": {"nodePorts": []}, "plugin": "none", "kubeProxy": False}, "", "firewall.nodePorts"),
        ({"firewall": {"nodePorts": []}}, "1-65535", "firewall.nodePorts"),
        ({"firewall": {"nodePorts": []}}, "30000+100", "firewall.nodePorts"),
        ({"encryption": "wireguard", "plugin": "none"}, "", "encryption"),
    ],
)
def test_ineffective_settings_are_refused(network, node_port_range, field):
    components = {"kube-apiserver": {"args": {"service-node-port-range": node_port_range}}} if node_port_range else {}
    problems = find_problems(build_spec(network=network, components=components), FILES)
    assert [problem.where for problem in problems] == [f"spec.network.{field}"]


def test_wireguard_requires_masquerading():
    spec = build_spec(network={"encryption": "wireguard"}, components={"flannel": {"args": {"ip-masq": "false"}}})
    assert [problem.where for problem in find_problems(spec, FILES)] == ["spec.components.flannel.args.ip-masq"]


@pytest.mark.parametrize(
    ("settings", "ports"),
    [
        ("addons: {ingress: {hostPorts: true}}", ["80, 443", "6443", "30000-32767"]),
        ("network: {firewall: {apiServer: [], nodePorts: [], dns: [0.0.0.0/0]}}", ["53"]),
        ("network: {firewall: false}", ["53", "8472", "10250", "10256", "6443", "2379", "2380", "30000-32767"]),
    ],
)
def test_public_ports_follow_the_spec(settings, ports):
    assert [
        entry[1] for entry in list_public_ports(parse_config(f"{ONE_SERVER}  {settings}\n"), is_control_plane=True)
    ] == ports
