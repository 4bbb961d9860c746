"""A wave of a reboot, an upgrade or a conversion waits until its workloads are as ready as before."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from fairlead.api.v1 import operations_pb2
from fairlead_cli.render.phases import format_wave_deadline
from fairlead_controller.api.views.phases import add_rolling_phases
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.rolling_operation import RebootSettings, WaveStage
from fairlead_controller.plan.catalog import CONTAINERD, KUBELET
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.node_waves import (
    RETURN_TIMEOUT_SECONDS,
    UNDRAINED_RECORD_SECONDS,
    WORKLOAD_TIMEOUT_SECONDS,
    find_wave_failure,
    get_wave_deadline,
)
from fairlead_controller.plan.operations.progress import describe_failure, describe_wait
from fairlead_controller.plan.operations.reboot import cancel_reboot, start_reboot
from fairlead_controller.reconcile import transitions
from fairlead_testing.agent.fake_host import READY_PODS
from fairlead_testing.planner.rolling_world import NEW_VERSION, OLD_VERSION, build_rolling_world
from fairlead_wire.display.formatting import format_local_time, to_epoch_seconds
from fairlead_wire.kubernetes.annotations import get_object_policy
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.object_targets import WorkloadReadiness
from fairlead_wire.protocol.workloads import decode_request

SHORTFALL = "StatefulSet shop/db has 1 of 2 pods ready"


def build_world(workers=0, capabilities=(Capability.WORKLOAD_READINESS, Capability.CONTAINERD), **overrides):
    world = build_rolling_world(workers, **overrides)
    world.nodes = tuple(replace(node, facts=replace(node.facts, capabilities=capabilities)) for node in world.nodes)
    world.run()
    return world


def reboot(world):
    world.reboot("lab-1", "lab-2", "lab-3")


def upgrade(world):
    world.submit(NEW_VERSION)


def convert(world):
    world.submit(OLD_VERSION, runtime="containerd")
    world.store_rolling(lifecycle.advance(world.snapshot(), "", world.ticks).rolling)


def start_and_block(start=reboot, **options):
    """Run an operation until it waits for a workload that does not return."""
    world = build_world(**options)
    world.unready_workload = SHORTFALL
    start(world)
    world.run_until()
    return world


def list_stages(world):
    return {entry.node_id.removeprefix("id-"): entry.stage for entry in world.rolling.wave}


def list_requests(world):
    specs = (spec for assignment in world.assignments.values() for spec in assignment.objects)
    return {decode_request(spec) for spec in specs if isinstance(spec.target, WorkloadReadiness)}


def disconnect(state, node_id):
    return replace(state, fleet=replace(state.fleet, reachable=state.fleet.reachable - {node_id}))


def start_undrained_reboot(is_api_down=True):
    world = build_world()
    world.is_api_down = is_api_down
    world.store_rolling(start_reboot("op-1", RebootSettings(("id-lab-1",), drain_seconds=0), world.ticks))
    world.run_until(lambda: bool(list_requests(world)))
    return world


def finish(world):
    world.settle_all()
    world.run_until()
    assert (world.cluster.rolling, world.list_cordoned(), list_requests(world)) == (None, set(), set())


@pytest.mark.parametrize("start", [reboot, upgrade, convert])
def test_next_wave_waits_until_the_workloads_are_ready_again(start):
    world = start_and_block(start)
    assert (list_stages(world), world.list_cordoned()) == ({"lab-1": WaveStage.RECOVER}, set())
    assert [request.expected for request in list_requests(world)] == [READY_PODS]
    assert SHORTFALL in describe_wait(world.snapshot(), world.rolling)
    world.unready_workload = ""
    finish(world)


def test_last_wave_waits_too():
    world = start_and_block(lambda world: world.reboot("lab-3"))
    assert list_stages(world) == {"lab-3": WaveStage.RECOVER}


@pytest.mark.parametrize(("slow", "extension"), [((), 0), (("id-lab-2",), 0), (("id-lab-1",), 3600)])
def test_reported_deadline_is_when_the_operation_stops(slow, extension):
    world = start_and_block()
    state = world.snapshot()
    state = replace(state, fleet=replace(state.fleet, slow=frozenset(slow)))
    operation = add_rolling_phases(operations_pb2.Operation(), state)
    deadline = operation.rolling.wave_deadline
    expires_at = to_epoch_seconds(deadline.expire_time)
    assert (deadline.node, deadline.stage, deadline.extension_seconds) == ("lab-1", "recover", extension)
    assert not find_wave_failure(state, world.rolling, expires_at - 1)
    text = format_wave_deadline(operation)
    assert format_local_time(deadline.expire_time) in text
    assert ("lab-1" in text) == bool(extension)

    stopped = replace(state, cluster=lifecycle.advance(state, "", expires_at))
    assert stopped.cluster.rolling.error
    assert not format_wave_deadline(add_rolling_phases(operations_pb2.Operation(), stopped))


def test_overdue_workload_stops_the_operation_until_it_is_skipped():
    world = start_and_block()
    deadline = world.rolling.wave[0].since + WORKLOAD_TIMEOUT_SECONDS
    assert get_wave_deadline(world.snapshot(), world.ticks) == deadline
    assert not find_wave_failure(world.snapshot(), world.rolling, deadline - 1)
    world.cluster = lifecycle.advance(world.snapshot(), "", deadline)
    failure = describe_failure(world.cluster, world.rolling)
    assert SHORTFALL in failure
    assert "--skip-workloads" in failure

    world.cluster = lifecycle.resume(world.cluster, world.ticks)
    world.run_until()
    assert list_stages(world) == {"lab-1": WaveStage.RECOVER}
    world.cluster = lifecycle.skip_workloads(world.cluster)
    world.run_until()
    assert list_stages(world) == {"lab-2": WaveStage.RECOVER}


def test_canceled_reboot_waits_for_no_workload():
    world = start_and_block()
    world.store_rolling(cancel_reboot(world.rolling, world.ticks))
    finish(world)


def test_no_node_is_drained_before_the_pods_are_counted():
    world = build_world()
    world.is_api_down = True
    reboot(world)
    world.run_until()
    world.ticks += UNDRAINED_RECORD_SECONDS
    world.run_until()
    assert (list_stages(world), world.list_cordoned()) == ({"lab-1": WaveStage.RECORD}, set())
    assert find_wave_failure(world.snapshot(), world.rolling, world.ticks + world.rolling.reboot.drain_seconds)


def test_reboot_without_a_drain_does_not_need_the_api():
    world = build_world()
    world.is_api_down = True
    world.store_rolling(start_reboot("op-1", RebootSettings(("id-lab-1",), drain_seconds=0), world.ticks))
    world.run_until()
    assert list_stages(world) == {"lab-1": WaveStage.RECORD}
    world.ticks += UNDRAINED_RECORD_SECONDS
    finish(world)


@pytest.mark.parametrize("is_api_down", [True, False])
def test_wave_that_continues_without_a_count_records_an_event(is_api_down, monkeypatch):
    monkeypatch.setattr(transitions, "store_operations", Mock())
    world = start_undrained_reboot(is_api_down)
    repositories = Mock()
    now = world.ticks + UNDRAINED_RECORD_SECONDS
    assert transitions.write_rolling_operation(repositories, world.snapshot(), "", False, 1, now).baseline
    kinds = [call.args[0].kind for call in repositories.events.append.call_args_list]
    assert ("wave-workloads-skipped" in kinds) is is_api_down


def test_unreachable_node_gets_more_time_for_the_count():
    world = start_undrained_reboot()
    now = world.ticks + UNDRAINED_RECORD_SECONDS
    world.cluster = lifecycle.advance(disconnect(world.snapshot(), "id-lab-1"), "", now)
    assert lifecycle.advance(world.snapshot(), "", now + 1).rolling.baseline is None
    assert lifecycle.advance(world.snapshot(), "", now + UNDRAINED_RECORD_SECONDS).rolling.baseline.is_empty


def test_wave_without_a_drain_stops_if_its_node_stays_unreachable():
    world = start_undrained_reboot()
    started = world.rolling.wave[0].since

    def advance(seconds):
        world.cluster = lifecycle.advance(disconnect(world.snapshot(), "id-lab-1"), "", started + seconds)
        return world.rolling.error

    assert not advance(RETURN_TIMEOUT_SECONDS - 1)
    assert "lab-1" in advance(RETURN_TIMEOUT_SECONDS)
    world.cluster = lifecycle.resume(world.cluster, started + RETURN_TIMEOUT_SECONDS)
    assert not advance(2 * RETURN_TIMEOUT_SECONDS - 1)


@pytest.mark.parametrize("is_counted", [True, False])
def test_wave_that_cannot_start_suggests_skipping_only_a_missing_count(is_counted):
    world = build_world()
    world.is_api_down = not is_counted
    reboot(world)
    world.run_until(lambda: world.rolling.baseline is not None)
    world.cluster = lifecycle.advance(disconnect(world.snapshot(), "id-lab-1"), "", world.ticks + 3600)
    failure = describe_failure(world.cluster, world.rolling)
    assert "could not start" in failure
    assert ("--skip-workloads" in failure) is not is_counted


def test_resumed_wave_counts_again_unless_it_has_started():
    world = build_world()
    reboot(world)
    world.run_until(lambda: world.rolling.baseline is not None)
    assert lifecycle.resume(world.cluster, world.ticks).rolling.baseline is None
    assert lifecycle.resume(world.cluster, world.ticks, skips_workloads=True).rolling.baseline.is_empty
    world.run_until(lambda: bool(world.list_cordoned()))
    assert lifecycle.resume(world.cluster, world.ticks).rolling.baseline.workloads == READY_PODS


def test_resumed_correction_keeps_the_count_from_before_the_wave():
    world = start_and_block(convert)
    world.submit(OLD_VERSION)
    world.run_until(lambda: list_stages(world) == {"lab-1": WaveStage.RECORD})
    assert lifecycle.resume(world.cluster, world.ticks).rolling.baseline.workloads == READY_PODS


@pytest.mark.parametrize("start", [upgrade, convert])
@pytest.mark.parametrize("stage", [WaveStage.WORK, WaveStage.RECOVER])
def test_restored_controller_starts_no_wave_until_a_user_resumes(start, stage):
    world = build_world()
    start(world)
    backup = world.cluster
    world.run_until(lambda: list_stages(world) == {"lab-1": stage})
    world.cluster = backup
    world.cluster = lifecycle.catch_up(world.snapshot(), list(world.assignments.values())).cluster
    world.run_until()
    assert world.cluster.rolling is not None
    assert world.rolling.error
    assert (list_stages(world), world.list_cordoned()) == ({}, set())
    world.cluster = lifecycle.resume(world.cluster, world.ticks)
    finish(world)


def test_paused_wave_does_not_time_out_and_counts_again_when_it_is_resumed():
    world = build_world()
    reboot(world)
    world.run_until(lambda: bool(list_requests(world)))
    world.cluster = lifecycle.pause(world.cluster)
    world.ticks += 3600
    world.run_until()
    assert (list_stages(world), world.rolling.error) == ({"lab-1": WaveStage.RECORD}, "")
    world.cluster = lifecycle.resume(world.cluster, world.ticks)
    world.is_api_down = True
    world.run_until()
    assert world.rolling.baseline is None


def test_time_limit_of_the_workloads_starts_when_the_last_node_is_back():
    world = build_world(2)
    world.submit(OLD_VERSION, workers={"maxUnavailable": "2"})
    world.run()
    world.unready_workload = SHORTFALL
    world.undrainable.add("lab-5")
    world.store_rolling(start_reboot("op-1", RebootSettings(("id-lab-4", "id-lab-5"), drain_seconds=9000), world.ticks))
    world.run_until()
    world.ticks += WORKLOAD_TIMEOUT_SECONDS
    world.run_until()
    assert list_stages(world) == {"lab-4": WaveStage.RECOVER, "lab-5": WaveStage.DRAIN}
    world.undrainable.clear()
    world.settle_all()
    world.run_until()
    assert (set(list_stages(world).values()), world.rolling.error) == ({WaveStage.RECOVER}, "")


def test_conversion_can_be_undone_while_its_workloads_are_down():
    world = start_and_block(convert)
    assert list(world.list_tasks(CONTAINERD)) == ["lab-1"]
    world.submit(OLD_VERSION)
    world.run_until()
    assert not world.list_tasks(CONTAINERD)
    assert (list_stages(world), world.rolling.baseline.workloads) == ({"lab-1": WaveStage.RECOVER}, READY_PODS)


def test_corrected_spec_reaches_the_node_whose_workloads_are_down():
    world = start_and_block(upgrade)
    world.store_rolling(replace(world.rolling, error="failed"))
    before = world.list_tasks(KUBELET)
    world.submit(NEW_VERSION, components={"kubelet": {"args": {"v": "3"}}})
    world.run_until()
    assert [node for node, task in world.list_tasks(KUBELET).items() if task != before[node]] == ["lab-1"]


@pytest.mark.parametrize("was_healthy", [True, False])
def test_wave_waits_only_for_the_addons_that_were_healthy(was_healthy):
    world = build_world(addons={"metricsServer": True})
    spec = next(spec for spec in world.assignments["id-lab-2"].objects if get_object_policy(spec).is_awaited)
    world.reboot("lab-1")
    if was_healthy:
        world.run_until(lambda: bool(world.list_cordoned()))
    world.unhealthy_objects.add(spec.name)
    world.settle_all()
    world.run_until()
    assert (world.cluster.rolling is not None) is was_healthy


def test_older_agents_get_no_request():
    world = start_and_block(capabilities=())
    assert world.cluster.rolling is None


def test_older_edition_does_not_wait():
    def reboot_older_cluster(world):
        world.cluster = replace(world.cluster, edition=Edition(Edition.APPLICATION_UPTIME - 1))
        world.run()
        reboot(world)

    assert start_and_block(reboot_older_cluster).cluster.rolling is None
