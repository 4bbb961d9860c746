"""The planner during a minor upgrade, its rollback, and a reboot."""

from dataclasses import replace

import pytest

from fairlead_controller.model.move import MoveAction
from fairlead_controller.model.rolling_operation import WaveStage
from fairlead_controller.plan import rolling_tables as tables
from fairlead_controller.plan.catalog import APISERVER, CONTROLLER_MANAGER, ETCD, KUBE_PROXY, KUBELET, SCHEDULER
from fairlead_controller.plan.operations.node_waves import find_wave_failure
from fairlead_controller.plan.operations.wave_order import list_remaining_waves
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_testing.planner.rolling_world import NEW_VERSION, OLD_VERSION, RollingWorld, build_rolling_world
from fairlead_testing.planner.world import build_cluster, build_node
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.facts import parse_version
from fairlead_wire.reasons import Reason


def list_effective_minors(world, component):
    def get_minor(task):
        emulated = [arg.partition("=")[2] for arg in task.args if arg.startswith("--emulated-version=")]
        return parse_version(emulated[0] if emulated else task.image.rpartition(":")[2])[1]

    return {get_minor(task) for task in world.list_tasks(component).values()}


def assert_supported_skew(world):
    oldest_apiserver = min(list_effective_minors(world, APISERVER))
    for component in (CONTROLLER_MANAGER, SCHEDULER, KUBELET, KUBE_PROXY):
        assert max(list_effective_minors(world, component)) <= oldest_apiserver, component


def start_upgrade(phase="", workers=2, **overrides):
    world = build_rolling_world(workers, **overrides)
    world.check = assert_supported_skew
    world.submit(NEW_VERSION)
    if phase:
        world.run_until(lambda: world.rolling.phase == phase)
    return world


def list_replaced(world):
    return {move.component for move in world.done if move.action is MoveAction.REPLACE}


def break_desired_task(world, node, component):
    [diff] = (diff for diff in compute_cluster_diff(world.snapshot()).staying if diff.node.name == node)
    world.broken.add(diff.desired.find_task(component).hash)


def test_with_one_api_server_the_short_grace_period_starts_when_emulation_ends():
    def assert_period_suits_version(world):
        [task] = world.list_tasks(CONTROLLER_MANAGER).values()
        is_short = "--node-monitor-grace-period=20s" in task.args
        assert is_short == (list_effective_minors(world, CONTROLLER_MANAGER) == {37})

    world = RollingWorld((build_node(1),), build_cluster(kubernetes=OLD_VERSION))
    world.run_until()
    world.check = assert_period_suits_version
    world.submit(NEW_VERSION)
    world.run_until()
    assert list_effective_minors(world, CONTROLLER_MANAGER) == {37}


def test_upgrade_passes_all_phases_and_ends_like_a_new_cluster():
    world = start_upgrade()
    expected = [phase.name for phase in tables.list_phases(world.cluster)]
    world.run_until()
    assert world.phases == expected
    assert world.cluster.rolling is None
    assert world.progress().done
    assert list_effective_minors(world, KUBELET) == list_effective_minors(world, APISERVER) == {37}
    assert not world.list_cordoned()


def test_only_emulating_components_change_before_the_point_of_no_return():
    world = start_upgrade(tables.POINT_OF_NO_RETURN.name)
    assert {move.action for move in world.done} == {MoveAction.REPLACE}
    assert list_replaced(world) == {APISERVER, CONTROLLER_MANAGER, SCHEDULER}
    assert list_effective_minors(world, APISERVER) == {36}
    with pytest.raises(Refused) as refusal:
        world.submit(OLD_VERSION, is_undo=True)
    assert refusal.value.reason == Reason.UPGRADE_IRREVERSIBLE
    assert "snapshot restore second" in refusal.value.next_step


def test_workers_are_upgraded_only_while_drained_and_within_max_unavailable():
    world = build_rolling_world(5)
    world.layout["workers"] = {"maxUnavailable": "2"}
    old_kubelets, cordoned = world.list_tasks(KUBELET), []

    def check(world):
        changed = {node for node, task in world.list_tasks(KUBELET).items() if old_kubelets[node] != task}
        assert changed - {"lab-1", "lab-2", "lab-3"} <= world.list_cordoned()
        old_kubelets.update(world.list_tasks(KUBELET))
        cordoned.append(frozenset(world.list_cordoned()))

    world.check = check
    world.submit(NEW_VERSION)
    planned = [wave.drained_ids for wave in list_remaining_waves(world.snapshot()) if wave.drained_ids]
    world.run_until()
    observed = [{f"id-{name}" for name in names} for names in dict.fromkeys(cordoned) if names]
    assert observed == planned
    assert [len(wave) for wave in planned] == [2, 2, 1]


def list_drains(world):
    """Run an upgrade, and return the sets of nodes that were cordoned together, in order."""
    cordoned = []
    world.check = lambda world: cordoned.append(frozenset(world.list_cordoned()))
    world.run_until()
    assert world.cluster.rolling is None
    assert list_effective_minors(world, KUBELET) == {37}
    return [set(names) for names in dict.fromkeys(cordoned) if names]


@pytest.mark.parametrize(
    ("workers", "schedulable", "drained"),
    [(0, "auto", ["lab-1", "lab-2", "lab-3"]), (1, True, ["lab-1", "lab-2", "lab-3", "lab-4"]), (1, "auto", ["lab-4"])],
)
def test_control_plane_nodes_are_drained_one_at_a_time_if_they_run_workloads(workers, schedulable, drained):
    world = start_upgrade(workers=workers, controlPlane={"count": 3, "schedulable": schedulable})
    assert list_drains(world) == [{name} for name in drained]


def test_only_node_of_a_cluster_is_not_drained():
    world = RollingWorld((build_node(1),), build_cluster(kubernetes=OLD_VERSION))
    world.run()
    world.submit(NEW_VERSION)
    assert list_drains(world) == []


@pytest.mark.parametrize(
    ("schedulable", "effect", "drained"),
    [
        ("auto", "NoSchedule", ["lab-2"]),
        (True, "NoSchedule", ["lab-2"]),
        (True, "PreferNoSchedule", ["lab-1", "lab-2"]),
    ],
)
def test_only_control_plane_node_is_drained_only_if_a_worker_accepts_its_pods(schedulable, effect, drained):
    layout = {
        "controlPlane": {"nodes": ["lab-1"], "schedulable": schedulable},
        "pools": {"gpu": {"match": {"gpu": "yes"}, "taints": [{"key": "gpu", "effect": effect}]}},
    }
    nodes = (build_node(1), replace(build_node(2), labels=(("gpu", "yes"),)))
    world = RollingWorld(nodes, build_cluster(kubernetes=OLD_VERSION, **layout), layout=layout)
    world.run()
    world.submit(NEW_VERSION)
    assert list_drains(world) == [{name} for name in drained]


def test_upgrade_that_an_older_controller_planned_drains_no_control_plane_node():
    world = start_upgrade(workers=0)
    world.store_rolling(replace(world.rolling, upgrade=replace(world.rolling.upgrade, drains_control_plane=False)))
    assert list_drains(world) == []


def test_no_node_is_cordoned_if_the_spec_disables_the_drain():
    world = start_upgrade(upgrades={"drain": False})
    world.run_until(lambda: bool(world.list_cordoned()))
    assert world.cluster.rolling is None


def test_blocked_drain_keeps_the_old_kubelet_and_times_out():
    world = start_upgrade()
    world.undrainable.add("lab-4")
    world.run_until()
    [entry] = world.rolling.wave
    assert (entry.node_id, entry.stage) == ("id-lab-4", WaveStage.DRAIN)
    assert OLD_VERSION in world.list_tasks(KUBELET)["lab-4"].image
    assert not find_wave_failure(world.snapshot(), world.rolling, entry.since + 599)
    assert "shop/web" in find_wave_failure(world.snapshot(), world.rolling, entry.since + 600)


@pytest.mark.parametrize("phase", ["rehearsal", "controllers", "final-snapshot"])
def test_undo_returns_to_the_previous_containers(phase):
    original = build_rolling_world().assignments
    world = start_upgrade(phase)
    world.submit(OLD_VERSION, is_undo=True)
    world.run_until()
    assert world.cluster.rolling is None
    assert {id: item.tasks for id, item in world.assignments.items()} == {
        id: item.tasks for id, item in original.items()
    }


def test_undo_replaces_a_failed_api_server_before_the_controllers():
    world = start_upgrade("final-snapshot")
    world.broken.add(world.list_tasks(APISERVER)["lab-2"].hash)
    world.settle_all()
    world.submit(OLD_VERSION, is_undo=True)
    world.run_until()
    assert world.cluster.rolling is None
    assert world.progress().done


def test_failed_api_server_stops_the_upgrade_on_its_first_node():
    world = start_upgrade()
    break_desired_task(world, "lab-1", APISERVER)
    world.run_until()
    assert world.actions() == ["replace kube-apiserver on lab-1"]
    assert world.progress().failure


@pytest.mark.parametrize("change", [{"paused": True}, {"away": {"lab-3"}}])
def test_point_of_no_return_is_not_passed_while_paused_or_without_a_control_plane_node(change):
    world = start_upgrade("final-snapshot")
    world.cluster, world.away = replace(world.cluster, paused="paused" in change), change.get("away", set())
    world.run_until()
    assert world.rolling.phase == "final-snapshot"


def test_new_node_joins_only_after_the_api_servers_have_the_new_version():
    world = start_upgrade("apiservers")
    world.nodes += (build_node(6),)
    world.run_until(lambda: "lab-6" in world.list_tasks(KUBELET))
    assert world.rolling.phase == "etcd"


def test_another_spec_is_accepted_only_after_a_failure_and_is_rehearsed_again():
    world = start_upgrade("controllers")
    corrected = {"components": {"kube-apiserver": {"args": {"v": "2"}}}}
    for version, overrides in ((NEW_VERSION, corrected), (OLD_VERSION, {})):
        with pytest.raises(Refused) as refusal:
            world.submit(version, **overrides)
        assert refusal.value.reason == Reason.OPERATION_IN_PROGRESS
    world.store_rolling(replace(world.rolling, error="failed"))
    assert not world.ready()
    world.phases.clear()
    world.submit(NEW_VERSION, **corrected)
    world.run_until()
    assert "rehearsal" in world.phases
    assert world.cluster.rolling is None


def test_reboot_drains_each_node_and_never_risks_quorum():
    world = build_rolling_world()
    rebooted = []

    def check(world):
        rebooting = [assignment.node for assignment in world.assignments.values() if assignment.actions]
        assert set(rebooting) <= world.list_cordoned() or not world.list_cordoned()
        rebooted.extend(node for node in rebooting if node not in rebooted)

    world.check, world.away = check, {"lab-3"}
    world.reboot("lab-1", "lab-2", "lab-4")
    world.run_until()
    assert (rebooted, world.list_cordoned()) == ([], set())
    world.away = set()
    world.run_until()
    assert rebooted == ["lab-1", "lab-2", "lab-4"]
    assert (world.cluster.rolling, world.list_cordoned()) == (None, set())
    assert ETCD not in list_replaced(world)


def test_each_pool_has_its_own_max_unavailable():
    pools = {"batch": {"match": {"kind": "batch"}, "maxUnavailable": "3"}}
    world = build_rolling_world(pools=pools)
    world.nodes += tuple(build_node(number, labels={"kind": "batch"}) for number in (6, 7, 8))
    world.run()
    world.submit(OLD_VERSION, components={"kubelet": {"args": {"v": "3"}}})
    world.run_until(lambda: any(move.node == "lab-4" for move in world.ready()))
    assert {move.node for move in world.ready()} == {"lab-4", "lab-6", "lab-7", "lab-8"}
    world.run_until()
    world.submit(NEW_VERSION)
    waves = [[node.node.name for node in wave.nodes] for wave in list_remaining_waves(world.snapshot())]
    assert waves[3:] == [["lab-4"], ["lab-5"], ["lab-6", "lab-7", "lab-8"]]


def test_upgrade_that_waits_for_a_lost_worker_suggests_node_forget():
    world = start_upgrade(tables.NODES.name, workers=1)
    world.away.add("lab-4")
    world.run_until()
    with pytest.raises(Refused) as refusal:
        world.submit(NEW_VERSION)
    assert "`fairlead node forget lab-4`" in refusal.value.next_step
