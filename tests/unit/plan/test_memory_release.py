"""Planning keeps no manifests in memory after their revision is replaced."""

from __future__ import annotations

import gc
import json
import sys
import weakref

from fairlead_controller.plan.rollout.moves import plan_moves
from fairlead_controller.plan.rollout.schedule import add_wait_reasons
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.kubernetes.annotations import OWNER, get_object_policy
from fairlead_wire.protocol.assignment import ObjectSpec


def test_planned_state_is_freed_without_a_garbage_collection() -> None:
    state = World((build_node(1),), build_cluster()).snapshot()
    reference = weakref.ref(state)
    gc.disable()
    try:
        assert add_wait_reasons(state, plan_moves(state))
        del state
        assert reference() is None
    finally:
        gc.enable()


def test_cached_policy_is_freed_with_its_object() -> None:
    manifest = json.dumps({"metadata": {"annotations": {OWNER: "owner"}}})
    before = sys.getrefcount(manifest)
    owner = get_object_policy(ObjectSpec.from_manifest("name", "/path", manifest)).owner
    after = sys.getrefcount(manifest)
    assert (owner, after) == ("owner", before)
