"""Approvals, and the safeguards that all operations share."""

from dataclasses import replace

import pytest

from fairlead_controller.fleet_state.operation_state import store_operations
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, RotationSettings
from fairlead_controller.model.security.keys import KeyName, KeyRing, KeyVersion
from fairlead_controller.pki.key_rings import read_rings, store_ring
from fairlead_controller.plan import rolling_tables as tables
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.activities import describe_rolling
from fairlead_controller.plan.operations.rotation import find_lost_rotation
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_controller.plan.rollout.versions import describe_downgrade
from fairlead_controller.plan.status.change_concerns import CHANGE
from fairlead_controller.plan.validation.upgrade.options import return_to_version
from fairlead_controller.spec.option_schemas import load_option_schemas
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.planner.concerns import list_concerns
from fairlead_testing.planner.rolling_world import NEW_VERSION, OLD_VERSION
from fairlead_testing.planner.world import ONE_SERVER, build_cluster, build_converged_world, build_spec
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

OLD_KEY, NEW_KEY = KeyVersion("old", b"old", b"1"), KeyVersion("new", b"new", b"2")


def build_upgrade(phase):
    return RollingOperation("r2", RollingKind.UPGRADE, phase)


def build_rotation(phase, operation_id="op-1"):
    settings = RotationSettings((KeyName.ENCRYPTION,), pauses=True)
    return RollingOperation(operation_id, RollingKind.ROTATION, phase, rotation=settings)


def enter(rolling):
    return lifecycle.continue_with(build_cluster(), rolling)


@pytest.mark.parametrize("rolling", [build_upgrade("await-finalize"), build_rotation("await-drop")])
def test_pause_and_approval_are_independent(rolling):
    waiting = enter(rolling)
    paused = lifecycle.pause(waiting)
    clusters = (waiting, paused, lifecycle.approve(paused, 0))
    assert [*map(tables.awaits_approval, clusters)] == [True, True, False]
    assert [*map(tables.is_paused_by_user, clusters)] == [False, True, False]
    assert lifecycle.resume(paused, 0) == lifecycle.resume(enter(replace(rolling, error="failed")), 0) == waiting
    assert lifecycle.continue_with(lifecycle.pause(build_cluster()), rolling) == paused


def test_point_of_no_return_and_end_of_an_upgrade_each_need_a_backup():
    phases = ("images", "final-snapshot", "finalize-apiservers", "nodes")
    start, before, after, last = (
        describe_rolling(build_cluster(), build_upgrade(phase)).checkpoint for phase in phases
    )
    assert (start, after) == (before, last)
    assert len({start, after, ""}) == 3


@pytest.mark.parametrize(
    ("ring", "phase"), [(KeyRing(OLD_KEY, next=NEW_KEY), "trust"), (KeyRing(NEW_KEY, previous=OLD_KEY), "reissue")]
)
def test_half_rotated_keys_get_a_stopped_rotation_that_changes_no_key(ring, phase):
    rings = {KeyName.CLUSTER: KeyRing(OLD_KEY, restored=(NEW_KEY,))}
    assert find_lost_rotation(rings, 0) is None
    rings[KeyName.ETCD] = ring
    lost = find_lost_rotation(rings, 0)
    assert (lost.phase, lost.rotation, bool(lost.error)) == (phase, RotationSettings((KeyName.ETCD,), True), True)
    assert tables.align_rings(lost, rings) == rings


@pytest.mark.parametrize("phase", ["trust", "reissue"])
def test_rotation_cannot_end_or_be_replaced_while_its_keys_are_half_rotated(phase):
    store, next_keys = MemoryStore(), {KeyName.ENCRYPTION: NEW_KEY}
    store.now(lambda repositories: repositories.clusters.add_revision(build_spec(), ONE_SERVER, {}, 1.0))
    store.now(lambda repositories: store_ring(repositories, "lab", KeyName.ENCRYPTION, KeyRing(OLD_KEY)))

    def write(rolling, keys=None):
        store.now(lambda repositories: store_operations(repositories, enter(rolling), keys))
        return {*store.now(lambda repositories: read_rings(repositories, "lab"))[KeyName.ENCRYPTION].trusted}

    assert write(build_rotation(phase), next_keys) == {OLD_KEY, NEW_KEY}
    for change in ((None,), (build_upgrade("images"),), (build_rotation("trust", "op-2"), next_keys)):
        with pytest.raises(Refused) as refusal:
            write(*change)
        assert refusal.value.reason == Reason.OPERATION_IN_PROGRESS
    assert write(build_rotation("drop")) == write(None) == {NEW_KEY}


@pytest.mark.parametrize(("running", "wanted"), [(NEW_VERSION, OLD_VERSION), (OLD_VERSION, NEW_VERSION)])
def test_control_plane_is_never_replaced_with_an_older_minor_version(running, wanted):
    world = build_converged_world(kubernetes=running)
    tasks, is_downgrade = world.assignments["id-lab-1"].tasks, wanted == OLD_VERSION
    world.cluster = build_cluster(2, kubernetes=wanted)
    assert bool(describe_downgrade(compute_cluster_diff(world.snapshot()))) is is_downgrade
    remedies = [concern.cure for concern in list_concerns(world.snapshot(), None) if concern.subject == CHANGE]
    assert ["`fairlead apply`" in remedy for remedy in remedies] == ([True] if is_downgrade else [])
    world.run()
    assert (world.assignments["id-lab-1"].tasks == tasks) is is_downgrade


@pytest.mark.parametrize("earlier_args", [{}, {"feature-gates": "WatchList=true"}])
def test_return_to_a_version_reverts_only_the_options_that_it_rejects(earlier_args):
    def build(version, args, config, **fields):
        pools = {"web": {"match": {"role": "web"}, "components": {"kubelet": {"config": config}}}}
        return build_spec(kubernetes=version, components={"kube-apiserver": {"args": args}}, pools=pools, **fields)

    new_args, new_config = {"feature-gates": "CompositePodGroup=true"}, {"featureGates": {"CompositePodGroup": True}}
    current = build(NEW_VERSION, {"v": "4", **new_args}, {"maxPods": 50, **new_config}, workers={})
    returned = return_to_version(current, build(OLD_VERSION, {"v": "1", **earlier_args}, {}), load_option_schemas)
    assert returned == build(OLD_VERSION, {"v": "4", **earlier_args}, {"maxPods": 50}, workers={})
