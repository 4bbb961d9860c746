"""The order in which volume operations get their turn, on virtual time."""

import asyncio
from dataclasses import replace

import pytest

from fairlead_controller.model.backups.volumes import Volume, VolumeAction, VolumeOperation, VolumePhase
from fairlead_controller.volumes.execution.queue import OVERTAKE_SECONDS, VolumeQueue
from fairlead_testing.virtual_time import run_virtual

DAY = 86_400


def build(phase, namespace="shop", node="a"):
    return VolumeOperation("id", "prod", VolumeAction.RESTORE, phase, Volume(f"{namespace}/data", "pv", node, ""), node)


async def work(queue, operation, seconds):
    async with queue.wait_for_turn(operation, lambda _: None) as waited_seconds:
        await asyncio.sleep(seconds)
    return round(waited_seconds)


def measure_waits(*jobs):
    """Start pairs of an operation and its duration together, and return the wait of each."""

    async def run():
        queue = VolumeQueue()
        return await asyncio.gather(*(work(queue, *job) for job in jobs))

    return run_virtual(run())


def test_each_node_runs_two_restores_in_order_of_arrival():
    jobs = [(build(VolumePhase.STAGE, node=node), DAY) for node in "aaaaab"]
    assert measure_waits(*jobs) == [0, 0, DAY, DAY, 2 * DAY, 0]


def test_moves_count_on_both_nodes_and_do_not_deadlock():
    def move(source, target):
        return replace(build(VolumePhase.STAGE, node=target), source=Volume("shop/data", "pv", source, "")), 10

    assert measure_waits(move("a", "b"), move("b", "a"), move("a", "c"), move("b", "a")) == [0, 0, 10, 10]


@pytest.mark.parametrize("phase", sorted({*VolumePhase} - {VolumePhase.STAGE, VolumePhase.BACK_UP}))
def test_later_phases_do_not_wait_for_backups_or_restores(phase):
    busy = [(build(other, name), DAY) for other in (VolumePhase.STAGE, VolumePhase.BACK_UP) for name in ("shop", "b")]
    assert measure_waits(*busy, (build(phase), 1))[-1] == 0


@pytest.mark.parametrize("namespace", ["a", "other"])
def test_small_backups_pass_two_huge_ones(namespace):
    huge = [(build(VolumePhase.BACK_UP, name), 2 * DAY) for name in "ab"]
    small = [(build(VolumePhase.BACK_UP, namespace), 10)] * 3
    assert measure_waits(*huge, *small)[2:] == [OVERTAKE_SECONDS + delay for delay in (0, 10, 20)]


def test_slow_bucket_does_not_start_all_backups():
    waits = measure_waits(*((build(VolumePhase.BACK_UP, str(number)), DAY) for number in range(30)))
    assert sum(wait < 3600 for wait in waits) == 4


def test_canceled_operations_release_their_slot_and_their_place():
    async def run():
        queue = VolumeQueue()
        tasks = [asyncio.create_task(work(queue, build(VolumePhase.STAGE), DAY)) for _ in range(4)]
        await asyncio.sleep(5)
        tasks[0].cancel()
        tasks[2].cancel()
        return await tasks[3]

    assert run_virtual(run()) == 5


@pytest.mark.parametrize("phase", [VolumePhase.BACK_UP, VolumePhase.VERIFY])
def test_a_tenants_members_leave_a_slot_for_other_backups(phase):
    flood = [(replace(build(phase, name), action=VolumeAction.BACKUP, tenant="shop"), DAY) for name in "abc"]
    assert measure_waits(*flood, (build(phase, "other"), 1)) == [0, DAY, 2 * DAY, 0]
