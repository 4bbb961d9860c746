"""Control plane nodes that changed after the backup keep their role, pod CIDR and etcd member."""

from __future__ import annotations

from collections.abc import Iterable
from copy import deepcopy
from dataclasses import replace

import pytest

from fairlead_controller.model.node import NodeRecovery, NodeRole
from fairlead_controller.plan.desired.image_pins import choose_release, record_versions
from fairlead_controller.plan.recovery.inventory import read_inventory
from fairlead_controller.plan.recovery.nodes import JournalReport, RecoveredFleet, RecoveryEvidence, recover_fleet
from fairlead_controller.plan.recovery.removals import list_removals, list_running_versions
from fairlead_testing.planner.world import CLUSTER_PKI, World, build_cluster, build_fleet, build_node
from fairlead_wire.images.versions import get_pinned_versions, get_series
from fairlead_wire.protocol.assignment import Assignment, ObjectSpec


def create_world(count: int, control_plane: int) -> World:
    world = World(
        tuple(map(build_node, range(1, count + 1))), build_cluster(controlPlane={"count": control_plane}, workers={})
    )
    world.run()
    return world


def forget_node(world: World, name: str) -> None:
    world.nodes = tuple(item for item in world.nodes if item.name != name)
    world.claims = tuple(item for item in world.claims if item.node_id != f"id-{name}")
    world.data.discard(f"id-{name}")
    del world.assignments[f"id-{name}"], world.observed[f"id-{name}"]


def collect_evidence(backup: World, running: World, returning: Iterable[str]) -> RecoveryEvidence:
    ids = {f"id-{name}" for name in returning}
    nodes = (node if node.id in ids else replace(node, recovery=NodeRecovery.UNSEEN) for node in backup.nodes)
    reports = {id: JournalReport(running.assignments[id], backup.assignments[id].revision) for id in ids}
    stored = replace(build_fleet(nodes, backup.claims), unconfirmed=True)
    return RecoveryEvidence(stored, ((backup.cluster, CLUSTER_PKI),), ids, reports, was_restored=True)


def adopt(backup: World, running: World, evidence: RecoveryEvidence, recovered: RecoveredFleet) -> World:
    """Return the running servers under the restored database."""
    nodes, ids = recovered.fleet.nodes, evidence.reports.keys()
    return replace(
        running,
        cluster=backup.cluster,
        nodes=nodes,
        claims=recovered.fleet.claims,
        assignments={id: running.assignments[id] for id in ids},
        away={node.name for node in nodes if node.id not in ids},
        done=[],
    )


@pytest.mark.parametrize(
    "successor", [build_node(4), build_node(3), build_node(7, "lab-3")], ids=["new", "same name", "other address"]
)
def test_a_replaced_control_plane_node_stays_a_member(successor) -> None:
    running = create_world(3, 3)
    backup = deepcopy(running)
    forget_node(running, "lab-3")
    running.run()
    running.nodes += (successor,)
    running.run()
    members, inventory = dict(running.etcd.members), read_inventory(running.assignments["id-lab-1"])

    evidence = collect_evidence(backup, running, ["lab-1", "lab-2"])
    recovered = recover_fleet(evidence)
    world = adopt(backup, running, evidence, recovered)
    assert list_removals(world.snapshot(), evidence.ahead, recovered.witnesses) == ()
    world.run()

    assert [node.name for node in world.nodes] == ["lab-1", "lab-2", successor.name]
    assert world.etcd.members == members
    assert read_inventory(world.assignments["id-lab-1"]) == inventory
    assert not [action for action in world.actions() if not action.startswith("configure")]
    assert recover_fleet(replace(evidence, fleet=recovered.fleet)) == recovered


def test_promoted_workers_keep_their_role_and_the_outdated_count_is_reported() -> None:
    running = create_world(3, 1)
    backup = deepcopy(running)
    running.apply(controlPlane={"count": 3}, workers={})
    running.run()

    evidence = collect_evidence(backup, running, ["lab-1", "lab-2", "lab-3"])
    recovered = recover_fleet(evidence)

    assert set(recovered.fleet.claims) == set(running.claims)
    world = adopt(backup, running, evidence, recovered)
    assert "remove the control plane role from lab-3" in list_removals(
        world.snapshot(), evidence.ahead, recovered.witnesses
    )
    world.cluster = running.cluster
    assert list_removals(world.snapshot(), evidence.ahead, recovered.witnesses) == ()


def test_a_patch_from_after_the_backup_is_not_downgraded() -> None:
    running = create_world(1, 1)
    backup = deepcopy(running)
    patch = f"{get_series(get_pinned_versions()['coredns'])}.90"
    patched = choose_release("v1.37.2", running.cluster, (), {"coredns": patch})
    running.cluster = replace(running.cluster, revision=2, image_pins=record_versions(patched, {}))
    running.run()

    evidence = collect_evidence(backup, running, ["lab-1"])
    recovered = recover_fleet(evidence)
    world = adopt(backup, running, evidence, recovered)
    [line] = list_removals(world.snapshot(), evidence.ahead, recovered.witnesses)
    assert patch in line
    reported = [list_running_versions(running.assignments["id-lab-1"])]
    assert choose_release("v1.37.2", backup.cluster, (), running=reported) == patched


def test_a_kubernetes_patch_from_after_the_backup_is_not_downgraded() -> None:
    running = create_world(2, 1)
    backup = deepcopy(running)
    running.apply(kubernetes="v1.37.90", controlPlane={"count": 1}, workers={})
    running.run()

    evidence = collect_evidence(backup, running, ["lab-1", "lab-2"])
    recovered = recover_fleet(evidence)
    world = adopt(backup, running, evidence, recovered)
    [line] = list_removals(world.snapshot(), evidence.ahead, recovered.witnesses)
    assert "1.37.90" in line
    world.cluster = running.cluster
    assert list_removals(world.snapshot(), evidence.ahead, recovered.witnesses) == ()


def test_a_pod_cidr_outside_the_outdated_network_is_reported() -> None:
    running = World((build_node(1), build_node(2)), build_cluster(workers={}, network={"pods": "10.244.0.0/23"}))
    running.run()
    backup = deepcopy(running)
    running.nodes += (build_node(3),)
    running.apply(workers={}, network={"pods": "10.244.0.0/22"})
    running.run()

    evidence = collect_evidence(backup, running, ["lab-1", "lab-2"])
    recovered = recover_fleet(evidence)
    state = adopt(backup, running, evidence, recovered).snapshot()
    assert "remove node/lab-3" in list_removals(state, evidence.ahead, recovered.witnesses)


def test_a_worker_cannot_promote_itself() -> None:
    backup, running = create_world(3, 1), create_world(3, 3)
    forged = running.assignments["id-lab-2"]
    running.assignments["id-lab-2"] = replace(
        forged, revision=99, files=tuple(file for file in forged.files if not file.secret)
    )
    claims = recover_fleet(collect_evidence(backup, running, ["lab-2"])).fleet.claims
    assert [claim.node_id for claim in claims if claim.role is NodeRole.CONTROL_PLANE] == ["id-lab-1"]


def test_a_late_control_plane_node_does_not_undo_newer_changes() -> None:
    current = create_world(3, 3)
    late = replace(current.assignments["id-lab-3"], revision=99)
    current.nodes += (build_node(4),)
    current.run()
    nodes = (*current.nodes[:3], replace(current.nodes[3], recovery=NodeRecovery.UNSEEN))
    reports = {"id-lab-3": JournalReport(late, 1)}
    evidence = RecoveryEvidence(
        build_fleet(nodes, current.claims), ((current.cluster, CLUSTER_PKI),), reports.keys(), reports, True
    )
    assert set(recover_fleet(evidence).fleet.claims) == set(current.claims)


def test_a_cluster_recreated_under_the_same_name_is_not_claimed() -> None:
    running = create_world(2, 1)
    evidence = collect_evidence(running, running, ["lab-1", "lab-2"])
    older = replace(CLUSTER_PKI, authorities={"cluster": b"the earlier CA"})
    recovered = recover_fleet(replace(evidence, clusters=((running.cluster, older),))).fleet
    assert ({node.recovery for node in recovered.nodes}, recovered.claims) == ({NodeRecovery.FOREIGN}, ())


@pytest.mark.parametrize("manifest", ["", "[]", "{}", '{"metadata": {"labels": 1}}'])
def test_malformed_objects_are_skipped(manifest: str) -> None:
    names = ("patch/node/a", "endpointslice/kube-system/kube-dns-a")
    assert (
        read_inventory(Assignment(objects=tuple(ObjectSpec.from_manifest(name, "", manifest) for name in names))) == {}
    )


def test_programming_error_does_not_empty_the_inventory(monkeypatch: pytest.MonkeyPatch) -> None:
    manifests = {
        "patch/node/a": '{"metadata": {"labels": {"a": ""}}, "spec": {"podCIDR": "10.244.0.0/24"}}',
        "endpointslice/kube-system/kube-dns-a": '{"endpoints": [{"addresses": ["192.0.2.1"]}]}',
    }
    assignment = Assignment(objects=tuple(ObjectSpec(name, "", manifest) for name, manifest in manifests.items()))
    assert read_inventory(assignment)["a"].address == "192.0.2.1"
    monkeypatch.setattr("fairlead_controller.plan.recovery.inventory.ListedNode", lambda: None)
    with pytest.raises(TypeError):
        read_inventory(assignment)
