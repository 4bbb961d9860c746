"""`network.encryption: wireguard` in flannel's task, the pods' MTU, the preflight checks, status and restores."""

import json
import os
import subprocess
from dataclasses import replace

import pytest

from fairlead_controller.model.operation import Operation, OperationKind, OperationState
from fairlead_controller.model.spec_sections.network import Network
from fairlead_controller.plan.operations.restore.restore_members import claim_new_members
from fairlead_controller.plan.operations.restore.stale_nodes import find_stale_nodes
from fairlead_controller.plan.placement.nodes import place_nodes
from fairlead_controller.plan.validation import immutable_fields
from fairlead_controller.plan.validation.preflight.checks import run_checks
from fairlead_testing.planner.concerns import list_concerns
from fairlead_testing.planner.preflight import build_case
from fairlead_testing.planner.restore_world import build_restore_world
from fairlead_testing.planner.world import World, build_cluster, build_fleet, build_node, build_spec
from fairlead_wire.protocol.cni import CONFLIST, FLANNEL_CONFIG, TUNNEL_GUARD_TABLE, WIREGUARD_DIRECTORY, WIREGUARD_KEY
from fairlead_wire.protocol.conditions import NODE_EXCLUDED, observe_condition
from fairlead_wire.protocol.facts import Capability

ENCRYPTED = {"encryption": "wireguard"}
DUAL_STACK = {**ENCRYPTED, "pods": ["10.244.0.0/16", "fd01::/56"], "services": ["10.96.0.0/12", "fd02::/112"]}
CURRENT = tuple(Capability)
OLD = tuple(capability for capability in Capability if capability is not Capability.WIREGUARD)
COMPLETE_KEY = f"{'A' * 43}="


def build_world(network, count=1):
    facts = {"capabilities": CURRENT, "asks_questions": True, "mtu": 1450}
    nodes = tuple(build_node(number, ipv6_address=f"fd00::{number}", **facts) for number in range(1, count + 1))
    world = World(nodes, build_cluster(network=network, workers={}))
    world.run()
    return world


@pytest.mark.parametrize(("network", "mode"), [(ENCRYPTED, "separate"), (DUAL_STACK, "ipv4")])
def test_flannel_has_one_interface_whose_mtu_the_pods_share(network, mode):
    assignment = build_world(network).assignments["id-lab-1"]
    files = {file.path: file.content for file in assignment.files}
    backend = json.loads(files[FLANNEL_CONFIG])["Backend"]
    assert (backend["Type"], backend["Mode"], backend["ListenPort"]) == ("wireguard", mode, 51820)
    assert assignment.find_task("flannel").footprint.interfaces == ("flannel-wg",)
    assert json.loads(files[CONFLIST])["plugins"][0]["mtu"] == 1370


def test_only_flannel_mounts_the_key_and_its_removal_deletes_the_key_and_the_guard():
    tasks = build_world(ENCRYPTED).assignments["id-lab-1"].tasks
    [flannel] = [task for task in tasks for mount in task.mounts if mount.source == WIREGUARD_DIRECTORY]
    assert flannel.component == "flannel"
    assert {variable.name: variable.value for variable in flannel.env}["WIREGUARD_KEY_FILE"] == WIREGUARD_KEY
    assert WIREGUARD_DIRECTORY in flannel.footprint.directories
    assert TUNNEL_GUARD_TABLE in flannel.footprint.nft_tables


@pytest.mark.parametrize("content", [None, "", "AAAA", "\0" * 44, COMPLETE_KEY])
def test_entry_point_closes_the_directory_and_keeps_only_a_complete_key(tmp_path, content):
    key = tmp_path / "private.key"
    tmp_path.chmod(0o755)
    if content is not None:
        key.write_text(content)
    *wrapper, _ = build_world(ENCRYPTED).assignments["id-lab-1"].find_task("flannel").entrypoint
    environment = {**os.environ, "WIREGUARD_KEY_FILE": str(key)}
    result = subprocess.run([*wrapper, "echo", "--flag=a  b"], env=environment, capture_output=True, check=True)
    assert (result.stdout, result.stderr) == (b"--flag=a  b\n", b"")
    assert (tmp_path.stat().st_mode & 0o777, key.exists()) == (0o700, content == COMPLETE_KEY)


@pytest.mark.parametrize(
    ("script", "code"), [("trap 'echo cleanup' TERM; kill $PPID; while :; do :; done", 0), ("exit 3", 3)]
)
def test_entry_point_reports_a_crash_and_stops_flannel_without_its_cleanup(tmp_path, script, code):
    *wrapper, _ = build_world(ENCRYPTED).assignments["id-lab-1"].find_task("flannel").entrypoint
    environment = {**os.environ, "WIREGUARD_KEY_FILE": str(tmp_path / "private.key")}
    result = subprocess.run(
        [*wrapper, "sh", "-c", script], env=environment, capture_output=True, timeout=20, check=False
    )
    assert (result.returncode, result.stdout) == (code, b"")


@pytest.mark.parametrize(("before", "after"), [({}, ENCRYPTED), (ENCRYPTED, {})])
def test_encryption_of_a_running_cluster_cannot_change(before, after):
    problems = immutable_fields.find_problems(build_spec(network=before), build_spec(network=after), [0])
    assert [problem.where for problem in problems] == ["spec.network.encryption"]


@pytest.mark.parametrize(
    ("network", "capabilities", "missing", "command"),
    [
        (ENCRYPTED, CURRENT, ("wireguard",), "modprobe wireguard"),
        (ENCRYPTED, OLD, (), "fairlead fleet agents upgrade"),
        (ENCRYPTED, CURRENT, ("vxlan",), ""),
        ({}, OLD, ("wireguard",), ""),
    ],
)
def test_kernel_check_requires_the_module_of_the_backend(network, capabilities, missing, command):
    findings = run_checks(build_case(network=Network(**network), capabilities=capabilities, missing_features=missing))
    errors = [finding.cure.split("`")[1] for finding in findings if finding.check == "kernel" and finding.is_error]
    assert errors == ([command] if command else [])


@pytest.mark.parametrize("capabilities", [CURRENT, OLD])
def test_neither_apply_nor_restore_claims_a_node_with_an_old_agent(capabilities):
    cluster, fleet = build_cluster(network=ENCRYPTED), build_fleet([build_node(capabilities=capabilities)])
    assert bool(place_nodes(cluster, fleet).problems) is (capabilities == OLD)
    state = build_restore_world().snapshot()
    state = replace(state, cluster=replace(state.cluster, spec=cluster.spec), fleet=fleet)
    assert bool(claim_new_members(state)) is (capabilities == CURRENT)


def test_an_exclusion_is_urgent_although_ipv6_works():
    world = build_world(DUAL_STACK, 2)
    world.silent = {"lab-2": {"node/lab-1"}}
    world.settle_all()
    world.record_observation("id-lab-2", observe_condition(NODE_EXCLUDED, "it applies"))
    concerns = list_concerns(world.snapshot(), Operation("op", "lab", OperationKind.APPLY, 1, OperationState.SUCCEEDED))
    assert [concern.min_delay for concern in concerns if concern.code == "node-excluded"] == [0]


@pytest.mark.parametrize("check", ["node/lab-2", "node-ipv6/lab-2"])
def test_failed_connectivity_check_names_the_port_of_wireguard(check):
    world = build_world(DUAL_STACK, 2)
    world.silent = {"lab-1": {check}}
    world.settle_all()
    [concern] = list_concerns(
        world.snapshot(), Operation("op", "lab", OperationKind.APPLY, 1, OperationState.SUCCEEDED)
    )
    assert "51820" in concern.cause
    assert "IPv6 addresses" not in concern.cause


@pytest.mark.parametrize(
    ("network", "deleted"),
    [(ENCRYPTED, ("lab-2", "removed")), ({}, ("lab-2", "removed")), ({"plugin": "none"}, ("removed",))],
)
def test_restore_registers_a_node_again_that_reuses_the_pod_cidr_of_a_deleted_node(network, deleted):
    restored = {"lab-1": "10.244.0.0/24", "removed": "10.244.1.0/24", "lab-3": "10.244.2.0/24"}
    assert find_stale_nodes(build_world(network, 3).snapshot(), restored) == deleted
