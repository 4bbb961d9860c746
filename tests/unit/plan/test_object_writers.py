"""When the control plane nodes that write objects change, the plan reports it and no pending pruning is lost."""

from dataclasses import replace

import pytest

from fairlead_controller.api.views.move_details import describe_move
from fairlead_controller.model.move import MoveAction
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.protocol.task import TaskState

REAPPLY_NOTE = "reapplied"
SHOP = {"shop": {"admins": ["alice"]}}
ROLE_BINDING = "rolebinding/shop/tenant-admins"


class BlockedRemovalWorld(World):
    """A world in which the API server on lab-1 refuses to delete the tenant's RoleBinding."""

    def _simulate_agent(self, node_id):
        for observation in super()._simulate_agent(node_id):
            is_refused = (node_id, observation.identity) == ("id-lab-1", (Subject.REMOVAL, ROLE_BINDING))
            yield replace(observation, state=TaskState.PENDING) if is_refused else observation


def build_placement(*numbers):
    return {"controlPlane": {"nodes": [f"lab-{number}" for number in numbers]}, "workers": {}}


def create_world(world_class=World, **spec_fields):
    world = world_class(tuple(map(build_node, range(1, 5))), build_cluster(**spec_fields))
    world.run()
    return world


def collect_plan_details(world):
    """Run the change to completion, and return every plan line about configuring lab-1."""
    details = set()
    for _ in range(200):
        if not world.ready() and not world.list_pending_work():
            return details
        desired = {node_diff.node.id: node_diff.desired for node_diff in compute_cluster_diff(world.snapshot()).staying}
        moves = (move for move in world.plan() if (move.action, move.node) == (MoveAction.CONFIGURE, "lab-1"))
        details.update(line for move in moves for line in describe_move(move, world.snapshot(), desired))
        world.perform(world.ready())
        world.settle_all()
    raise AssertionError(f"the plan does not converge: {world.plan()}")


def list_pruned(world, number):
    observed = world.observed[f"id-lab-{number}"].values()
    return {
        observation.name
        for observation in observed
        if observation.state is TaskState.REMOVED and "/" in observation.name
    }


def test_plan_notes_reapply_once_and_lists_only_changed_objects():
    world = create_world(**build_placement(1))
    world.apply(**build_placement(1, 2, 3))
    details = collect_plan_details(world)
    assert sum(REAPPLY_NOTE in line for line in details) == 1
    changed = {line.removeprefix("~ object ") for line in details if line.startswith("~ object ")}
    assert changed == {"etcd/members", "patch/node/lab-2", "patch/node/lab-3"}


def test_plan_notes_no_reapply_when_control_plane_is_unchanged():
    world = create_world(**build_placement(1, 2, 3))
    world.apply(**build_placement(1, 2, 3), tenants=SHOP)
    details = collect_plan_details(world)
    assert f"+ object {ROLE_BINDING}" in details
    assert not any(REAPPLY_NOTE in line for line in details)


@pytest.mark.parametrize("rounds", range(4))
def test_pending_pruning_moves_to_next_control_plane_node(rounds):
    world = create_world(BlockedRemovalWorld, **build_placement(1), tenants=SHOP)
    world.apply(**build_placement(1))
    for _ in range(rounds):
        world.perform(world.ready())
        world.settle_all()
    world.apply(**build_placement(2))
    world.run()
    assert world.progress().done
    assert ROLE_BINDING in list_pruned(world, 2)


def test_older_agent_does_not_prune_objects_it_cannot_manage():
    world = World(
        (build_node(1), build_node(2), build_node(3, keeps_addons=False)), build_cluster(**build_placement(1))
    )
    world.cluster = replace(world.cluster, born_with_addons=True)
    world.run()
    world.cluster = replace(build_cluster(2, **build_placement(1, 2, 3)), born_with_addons=True)
    world.run()
    assert world.assignments["id-lab-3"].objects
    assert list_pruned(world, 3) == set()


def start_ready_moves(world):
    """Store new assignments without letting any agent report on them."""
    while moves := world.ready():
        world.perform(moves)


def assert_change_awaits_new_report(world, name):
    """A slow agent can still receive the object's deletion, so its earlier report must not complete the change."""
    assert ("id-lab-1", (Subject.OBJECT, name)) in world.list_pending_work()
    assert not world.progress().done
    world.run()
    assert world.progress().done


@pytest.mark.parametrize("control_planes", [(1,), (1, 2, 3)])
def test_object_that_returns_during_its_deletion_needs_a_new_report(control_planes):
    placement = build_placement(*control_planes)
    world = create_world(**placement, tenants=SHOP)
    for _ in range(2):
        world.apply(**placement)
        start_ready_moves(world)
        assert ROLE_BINDING in {removal.name for removal in world.assignments["id-lab-1"].removals}
        world.apply(**placement, tenants=SHOP)
        start_ready_moves(world)
        assert_change_awaits_new_report(world, ROLE_BINDING)

    world.apply(**placement, tenants=SHOP)
    assert world.plan() == ()
    world.apply(**placement, tenants={"shop": {"admins": ["bob"]}})
    world.run()
    [binding] = (spec for spec in world.assignments["id-lab-1"].objects if spec.name == ROLE_BINDING)
    assert "bob" in binding.manifest


def test_node_that_returns_during_its_deletion_needs_a_new_report():
    def is_deletion_requested():
        return "node/lab-2" in {removal.name for removal in world.assignments["id-lab-1"].removals}

    with_worker = build_placement(1) | {"workers": {"match": {}}}
    world = World((build_node(1), build_node(2)), build_cluster(**with_worker))
    world.run()
    world.apply(**with_worker | {"workers": {"match": {"role": "none"}}})
    for _ in range(50):
        world.settle_all()
        start_ready_moves(world)
        if is_deletion_requested():
            break
    assert is_deletion_requested()
    world.apply(**with_worker)
    start_ready_moves(world)
    assert_change_awaits_new_report(world, "patch/node/lab-2")
