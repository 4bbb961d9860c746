"""Rollouts: the order of moves, what they wait for, and what stops them."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from fairlead_controller.model.cluster_state import ClusterPhase
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.move import Move, MoveAction
from fairlead_controller.model.node import NodeRecovery
from fairlead_controller.plan.catalog import REMOVAL_ORDER, REPLACEMENT_ORDER
from fairlead_controller.plan.rollout.moves import plan_moves
from fairlead_controller.plan.rollout.pin import compute_pin
from fairlead_controller.plan.rollout.schedule import add_wait_reasons
from fairlead_testing.planner.terms import assert_mentions
from fairlead_testing.planner.world import (
    World,
    build_cluster,
    build_converged_world,
    build_node,
    build_spec,
    describe_move,
)
from fairlead_wire.protocol.assignment import Observation, RemovalKind, Subject
from fairlead_wire.protocol.task import TaskState

CHANGED_COMPONENTS = {
    name: {"args": {"v": "2"}}
    for name in REPLACEMENT_ORDER
    if name not in ("api-proxy", "keepalived", "kube-proxy", "network-policies")
} | {
    "kube-proxy": {"config": {"oomScoreAdj": -998}},
}
CHANGED_COMPONENTS.pop("coredns")


def get_wait_reasons(world: World) -> dict[str, str]:
    return {describe_move(move): move.waits_for for move in world.plan()}


def create_world_with_workers(count: int) -> World:
    world = World(tuple(build_node(number + 1) for number in range(count + 1)), build_cluster(workers={}))
    world.run()
    return world


def test_a_first_cluster_is_one_revision() -> None:
    world = World((build_node(),), build_cluster())
    assert all(not move.waits_for for move in world.plan())
    assert [move.action for move in world.plan()][:2] == [MoveAction.CLAIM, MoveAction.PLACE]
    world.perform(world.ready())
    assert world.plan() == ()
    assignment = world.assignments["id-lab-1"]
    assert assignment.revision == 1
    assert len(assignment.tasks) == 10
    assert assignment.objects
    assert not world.progress().done
    world.settle_all()
    assert world.progress().done


def test_converged_cluster_has_empty_plan() -> None:
    world = build_converged_world()
    assert world.plan() == ()
    assert {step.state for step in world.progress().steps} == {"healthy"}


def test_replacements_happen_one_at_a_time_in_the_order_of_dependence() -> None:
    world = build_converged_world()
    before = len(world.done)
    world.apply(components=CHANGED_COMPONENTS)
    while ready := world.ready():
        assert len(ready) == 1
        world.perform(ready)
        assert world.ready() == (), "the next one waits until this one is healthy"
        world.settle_all()
    replaced = [move.component for move in world.done[before:]]
    assert replaced == [name for name in REPLACEMENT_ORDER if name in CHANGED_COMPONENTS and name != "containerd"]
    assert world.progress().done


def test_pending_moves_report_what_they_wait_for() -> None:
    world = build_converged_world()
    world.apply(components=CHANGED_COMPONENTS)
    assert_mentions(get_wait_reasons(world)["replace kubelet on lab-1"], "etcd on lab-1 ... replaced")
    world.perform(world.ready())
    etcd = world.assignments["id-lab-1"].find_task("etcd")
    assert etcd is not None
    observation = Observation(Subject.TASK, "etcd", etcd.hash, TaskState.STARTING, "no answer yet")
    world.record_observation("id-lab-1", observation)
    assert_mentions(get_wait_reasons(world)["replace kubelet on lab-1"], "etcd on lab-1 ... starting: no answer yet")
    step = next(step for step in world.progress().steps if step.component == "kubelet")
    assert (step.state, step.message) == ("waiting", get_wait_reasons(world)["replace kubelet on lab-1"])


def test_a_restart_of_the_only_etcd_and_apiserver_is_shown_as_an_outage() -> None:
    world = build_converged_world()
    world.apply(components=CHANGED_COMPONENTS)
    assert [move.component for move in world.plan() if move.outage] == ["etcd", "kube-apiserver"]


def test_a_restart_of_api_proxy_is_an_outage_only_on_the_only_control_plane_node() -> None:
    cluster = replace(build_cluster(workers={"match": {}}), edition=Edition.ETCD_MEMBERSHIP)
    world = World((build_node(1), build_node(2)), cluster)
    world.run()
    world.apply(workers={"match": {}})
    outages = {move.node_id: move.outage for move in world.plan() if move.component == "api-proxy"}
    assert outages == {"id-lab-1": True, "id-lab-2": False}


def test_failed_replacement_stops_rollout_until_corrected() -> None:
    world = build_converged_world()
    world.apply(components=CHANGED_COMPONENTS)
    scheduler = next(move for move in world.plan() if move.component == "kube-scheduler")
    world.broken.add(scheduler.to_hash)
    world.run()
    assert world.progress().failure == "kube-scheduler on lab-1 failed: exited with code 1"
    assert not world.progress().done
    remaining = get_wait_reasons(world)
    assert "replace kubelet on lab-1" in remaining
    assert all(reason.startswith("blocked: kube-scheduler on lab-1 failed: exited") for reason in remaining.values())

    world.apply(components=CHANGED_COMPONENTS | {"kube-scheduler": {"args": {"v": "3"}}})
    world.run()
    assert world.progress().done
    assert world.progress().failure == ""


def test_fix_for_unhealthy_component_goes_first() -> None:
    """The fix for an unhealthy kubelet is applied together with an etcd change, which needs all to be healthy."""
    world = build_converged_world()
    kubelet = world.assignments["id-lab-1"].find_task("kubelet")
    assert kubelet is not None
    world.record_observation(
        "id-lab-1", Observation(Subject.TASK, "kubelet", kubelet.hash, TaskState.UNHEALTHY, "not Ready")
    )
    changed = {"etcd": {"args": {"snapshot-count": "5000"}}, "kubelet": {"args": {"v": "2"}}}
    world.apply(components=changed)
    assert [describe_move(move) for move in world.ready()] == ["replace kubelet on lab-1"]
    world.run()
    assert world.actions()[-2:] == ["replace kubelet on lab-1", "replace etcd on lab-1"]


def test_fix_waits_for_its_unhealthy_dependency() -> None:
    world = build_converged_world()
    for component in ("etcd", "kubelet"):
        task = world.assignments["id-lab-1"].find_task(component)
        assert task is not None
        world.record_observation(
            "id-lab-1", Observation(Subject.TASK, component, task.hash, TaskState.UNHEALTHY, "down")
        )
    world.apply(components={"kubelet": {"args": {"v": "2"}}})
    [move] = world.plan()
    assert (describe_move(move), move.waits_on) == ("replace kubelet on lab-1", ("lab-1", "etcd"))
    assert "unhealthy: down" in move.waits_for


def test_a_new_node_is_placed_while_others_are_replaced() -> None:
    world = create_world_with_workers(1)
    world.nodes = (*world.nodes, build_node(3))
    world.apply(workers={}, components={"kubelet": {"args": {"v": "2"}}})
    ready = [describe_move(move) for move in world.ready()]
    assert "claim on lab-3" in ready
    assert "replace kubelet on lab-1" in ready
    assert "replace kubelet on lab-2" not in ready
    world.run()
    assert world.progress().done


def test_unreachable_node_blocks_no_other_node() -> None:
    world = create_world_with_workers(2)
    world.away = {"lab-2"}
    world.apply(workers={}, components={"kubelet": {"args": {"v": "2"}}})
    world.run()
    assert list(get_wait_reasons(world)) == ["replace kubelet on lab-2"]
    assert "lab-2 to reconnect" in get_wait_reasons(world)["replace kubelet on lab-2"]
    assert not world.progress().done
    world.away = set()
    world.run()
    assert world.progress().done


@pytest.mark.parametrize(
    ("recovery", "is_unconfirmed", "command"),
    [
        (NodeRecovery.UNSEEN, True, "fairlead fleet show"),
        (NodeRecovery.UNSEEN, False, "fairlead node forget lab-2"),
        (NodeRecovery.UNKNOWN, False, "fairlead fleet show"),
    ],
)
def test_remedy_for_an_offline_node_after_a_restore(recovery: NodeRecovery, is_unconfirmed: bool, command: str) -> None:
    world = create_world_with_workers(1)
    world.away = {"lab-2"}
    world.nodes = (world.nodes[0], replace(world.nodes[1], recovery=recovery))
    world.apply(workers={}, components={"kubelet": {"args": {"v": "2"}}})
    state = world.snapshot()
    state = replace(state, fleet=replace(state.fleet, unconfirmed=is_unconfirmed))
    [move] = (move for move in add_wait_reasons(state, plan_moves(state)) if move.node == "lab-2")
    assert f"`{command}`" in move.waits_for


def test_file_change_reports_waiting_for_offline_worker() -> None:
    """A zone file is reloaded automatically, so no component on the worker has to wait."""
    world = create_world_with_workers(2)
    world.away = {"lab-3"}
    files = {path: f"{text}new 3600 IN A 10.9.8.6\n" for path, text in world.cluster.files.items()}
    world.cluster = replace(world.cluster, revision=2, files=files)
    world.run()
    [step] = [step for step in world.progress().steps if step.state == "waiting"]
    assert (step.node, step.component) == ("lab-3", "configuration")
    assert "lab-3 to reconnect" in step.message
    assert not world.progress().done
    world.away = set()
    world.run()
    assert world.progress().done


def test_offline_node_has_no_pods_step() -> None:
    world = World(tuple(build_node(number, asks_questions=True) for number in (1, 2)), build_cluster(workers={}))
    world.run()
    world.away = {"lab-2"}
    assert {step.node: step.state for step in world.progress().steps if step.component == "pods"} == {
        "lab-1": "healthy"
    }
    assert world.progress().done


def test_waiting_message_suggests_forget_only_where_allowed() -> None:
    """A control plane node that stays in the cluster cannot be forgotten."""
    world = create_world_with_workers(2)
    world.away = {"lab-1", "lab-2"}
    world.apply(workers={}, components={"kubelet": {"args": {"v": "2"}}})
    reasons = {node: get_wait_reasons(world)[f"replace kubelet on {node}"] for node in world.away}
    assert "`fairlead node forget lab-2`" in reasons["lab-2"]
    assert "forget" not in reasons["lab-1"]
    world.cluster = replace(world.cluster, phase=ClusterPhase.DELETING)
    assert all(
        "`fairlead node forget lab-1`" in wait for move, wait in get_wait_reasons(world).items() if "lab-1" in move
    )


def test_release_reports_waiting_for_offline_node() -> None:
    world = create_world_with_workers(1)
    world.apply(controlPlane={"nodes": ["lab-1"]}, workers=None)
    while [move.action for move in world.plan()] != [MoveAction.RELEASE]:
        world.perform(world.ready())
        world.settle_all()
    world.away = {"lab-2"}
    [step] = [step for step in world.progress().steps if step.state == "waiting"]
    assert (step.node, step.component) == ("lab-2", "host")
    assert "lab-2 to reconnect" in step.message


def test_failure_on_offline_node_does_not_fail_later_change() -> None:
    """The component may be healthy by now, or its server may be under repair."""
    world = create_world_with_workers(2)
    kubelet = world.assignments["id-lab-3"].find_task("kubelet")
    assert kubelet is not None
    failed = Observation(Subject.TASK, "kubelet", kubelet.hash, TaskState.FAILED, "exited with code 1")
    world.record_observation("id-lab-3", failed)
    assert world.progress().failure == "kubelet on lab-3 failed: exited with code 1"
    world.away = {"lab-3"}
    assert world.progress().failure == ""
    assert not world.progress().done
    world.apply(workers={}, components={"kubelet": {"args": {"v": "2"}}})
    world.run()
    assert world.progress().failure == ""
    assert list(get_wait_reasons(world)) == ["replace kubelet on lab-3"]


@pytest.mark.parametrize(
    "change",
    [
        {"components": {"kubelet": {"config": {"maxPods": 50}}}},
        {"dns": {"zones": dict.fromkeys(("example.internal", "shop.internal"), "zones/example.internal.zone")}},
    ],
    ids=["a file that is read once", "a new zone"],
)
def test_files_of_a_component_that_is_replaced_change_together_with_it(change: dict[str, Any]) -> None:
    world = create_world_with_workers(1)
    before = {node_id: assignment.files for node_id, assignment in world.assignments.items()}
    world.apply(workers={}, **change)
    world.perform(world.ready())
    assert world.assignments["id-lab-1"].files != before["id-lab-1"]
    assert world.assignments["id-lab-2"].files == before["id-lab-2"], "under a running one nothing changes"


def test_new_cluster_waits_for_all_control_plane_nodes() -> None:
    names = [f"lab-{number}" for number in (1, 2, 3)]
    world = World(
        (build_node(1), build_node(2), build_node(3)), build_cluster(controlPlane={"nodes": names}), away={"lab-3"}
    )
    assert_mentions(get_wait_reasons(world)["claim on lab-1"], "all control plane nodes ... lab-3")
    assert world.ready() == ()
    world.away = set()
    world.run()
    assert world.progress().done


def test_etcd_replacement_preserves_quorum() -> None:
    world = World((build_node(1), build_node(2), build_node(3)), build_cluster(controlPlane={"count": 3}))
    world.run()
    world.apply(controlPlane={"count": 3}, components={"etcd": {"args": {"snapshot-count": "5000"}}})
    assert not any(move.outage for move in world.plan()), "two of three members keep quorum"
    world.away = {"lab-3"}
    assert_mentions(get_wait_reasons(world)["replace etcd on lab-1"], "etcd members ... 1 of 3 ... 2")
    world.away = set()
    order: list[Move] = []
    while ready := world.ready():
        order += ready
        world.perform(ready)
        world.settle_all()
    assert [describe_move(move) for move in order] == [f"replace etcd on lab-{number}" for number in (1, 2, 3)]


def test_deletion_removes_components_in_order_then_releases_node() -> None:
    world = build_converged_world(controlPlane={"address": "172.30.0.100"}, addons={"networkPolicies": True})
    before = len(world.done)
    world.delete()
    while ready := world.ready():
        assert len(ready) == 1
        world.perform(ready)
        assert world.assignments["id-lab-1"].objects == (), "nothing is applied behind a removal"
        world.settle_all()
    removed = [move.component for move in world.done[before:]]
    assert removed == [*(name for name in REMOVAL_ORDER if name != "containerd"), "host", ""]
    assert world.claims == ()
    assert world.assignments["id-lab-1"].has_same_content(
        replace(world.assignments["id-lab-1"], cluster="", tasks=(), removals=())
    )
    assert world.progress().done


@pytest.mark.parametrize("destroy", [False, True])
def test_removal_includes_hash_footprint_and_reason(destroy: bool) -> None:
    world = build_converged_world()
    task = world.assignments["id-lab-1"].find_task("kubelet")
    assert task is not None
    world.delete(destroy)
    world.perform(world.ready())
    (removal,) = world.assignments["id-lab-1"].removals
    assert (removal.kind, removal.name, removal.hash) == (RemovalKind.TASK, "kubelet", task.hash)
    assert removal.footprint == task.footprint
    assert removal.destroy_data is destroy
    assert removal.reason == "cluster lab is deleted"


def test_workers_are_removed_before_control_plane_nodes() -> None:
    world = create_world_with_workers(2)
    world.delete()
    assert [describe_move(move) for move in world.ready()] == ["remove kubelet on lab-2", "remove kubelet on lab-3"]
    assert_mentions(get_wait_reasons(world)["remove kubelet on lab-1"], "worker ... lab-2, lab-3")
    world.run()
    assert world.claims == ()


def test_a_removal_that_fails_stops_and_says_why() -> None:
    world = build_converged_world()
    world.delete()
    world.perform(world.ready())
    (removal,) = world.assignments["id-lab-1"].removals
    message = "target is busy: /var/lib/kubelet/pods/x"
    world.record_observation(
        "id-lab-1", Observation(Subject.REMOVAL, "kubelet", removal.hash, TaskState.FAILED, message)
    )
    assert world.ready() == ()
    assert_mentions(
        get_wait_reasons(world)["remove kube-proxy on lab-1"], f"blocked ... kubelet ... lab-1 ... {message}"
    )
    assert_mentions(world.progress().failure, f"kubelet ... lab-1 ... {message}")


def test_leaving_worker_is_cleaned_up_before_its_objects_are_removed() -> None:
    world = create_world_with_workers(1)
    world.apply()
    removals_by_round: list[tuple[str, ...]] = []
    while (ready := world.ready()) or world.list_pending_work():
        world.perform(ready)
        removals_by_round.append(tuple(removal.name for removal in world.assignments["id-lab-1"].removals))
        world.settle_all()
    assert [claim.node_id for claim in world.claims] == ["id-lab-1"]
    expected = {"node/lab-2", "endpointslice/kube-system/kube-dns-lab-2"}
    assert {name for names in removals_by_round for name in names} == expected
    assert world.assignments["id-lab-1"].removals == (), "what is done is forgotten"
    assert world.progress().done
    at_release = world.actions().index("release on lab-2")
    assert "configure on lab-1" in world.actions()[at_release:], "a kubelet that still ran would bring its Node back"


def test_rejoining_worker_finishes_cleanup_first() -> None:
    world = create_world_with_workers(1)
    world.apply()
    while "remove host on lab-2" not in world.actions():
        world.perform(world.ready())
        if "remove host on lab-2" not in world.actions():
            world.settle_all()
    world.apply(workers={})
    assert_mentions(get_wait_reasons(world)["place kubelet on lab-2"], "host changes ... lab-2")
    world.run()
    assert world.progress().done
    assert world.assignments["id-lab-2"].removals == ()
    assert len(world.assignments["id-lab-2"].tasks) == 6


def test_node_revisions_continue_across_clusters() -> None:
    world = build_converged_world()
    world.delete()
    world.run()
    last = world.assignments["id-lab-1"].revision
    world.cluster = build_cluster()
    world.run()
    assert world.assignments["id-lab-1"].revision > last
    assert world.progress().done


def test_stale_removal_report_does_not_release_node() -> None:
    """The report is from an earlier deletion with the same cluster, node and tasks."""
    world = build_converged_world()
    old = {}
    world.delete()
    while ready := world.ready():
        if any(move.action is MoveAction.RELEASE for move in ready):
            old = dict(world.observed["id-lab-1"])
        world.perform(ready)
        world.settle_all()
    world.cluster = build_cluster()
    world.observed["id-lab-1"] = old
    world.run()
    world.delete()
    while ready := world.ready():
        world.perform(ready)
    [move] = world.plan()
    assert describe_move(move) == "release on lab-1"
    assert_mentions(move.waits_for, "host changes ... lab-1")


def test_unwritable_file_fails_rollout() -> None:
    world = build_converged_world()
    file = world.assignments["id-lab-1"].files[0]
    message = "no space left on device"
    world.record_observation("id-lab-1", Observation(Subject.FILE, file.path, file.digest, TaskState.FAILED, message))
    assert_mentions(world.progress().failure, f"lab-1 ... {file.path} ... {message}")


def test_unapplied_objects_block_completion() -> None:
    world = build_converged_world()
    spec = world.assignments["id-lab-1"].objects[0]
    world.record_observation(
        "id-lab-1", Observation(Subject.OBJECT, spec.name, spec.digest, TaskState.PENDING, "403 Forbidden")
    )
    step = next(step for step in world.progress().steps if step.component == "objects")
    count = len(world.assignments["id-lab-1"].objects)
    assert step.state == "pending"
    assert_mentions(step.message, f"{count - 1} of {count} ... 403 Forbidden")
    assert not world.progress().done


def test_observation_of_other_hash_is_ignored() -> None:
    world = build_converged_world()
    world.record_observation("id-lab-1", Observation(Subject.TASK, "etcd", "another", TaskState.FAILED, "old"))
    assert not world.progress().done
    assert world.progress().failure == ""


def test_pin_depends_on_moves_not_on_wait_reasons() -> None:
    world = create_world_with_workers(1)
    world.apply(workers={}, components=CHANGED_COMPONENTS)
    moves = world.plan()
    pinned = compute_pin(3, build_spec(), {}, moves)
    world.away = {"lab-2"}
    assert compute_pin(3, build_spec(), {}, world.plan()) == pinned
    assert pinned.startswith("3-")
    other: dict[str, Any] = {"endpoint": "api.example.com"}
    assert (
        len(
            {
                pinned,
                compute_pin(4, build_spec(), {}, moves),
                compute_pin(3, build_spec(**other), {}, moves),
                compute_pin(3, build_spec(), {}, moves[1:]),
            }
        )
        == 4
    )
