"""Nodes change their pod runtime, with the real controller and agents."""

import pytest

from fairlead_testing.simulation.mixed.scenario import MixedScenario
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_wire.protocol.pod_runtimes import CONTAINERD, CRI_DOCKERD, RUNTIME_COMPONENTS

pytestmark = pytest.mark.slow


def list_runtimes(scenario):
    return {node.name: [*filter(node.server.engine.runs, RUNTIME_COMPONENTS)] for node in scenario.fleet.nodes}


def test_nodes_convert_in_both_directions_one_at_a_time_and_only_while_cordoned(tmp_path):
    async def run(scenario):
        before = list_runtimes(scenario)

        def has_ended():
            runtimes, cordoned = list_runtimes(scenario), scenario.fleet.objects.cordoned
            assert len(cordoned) <= 1
            for name, running in runtimes.items():
                assert len(running) <= 1
                assert running == before[name] or name in cordoned
            before.update(runtimes)
            return not scenario.list_running()

        for expected in (CONTAINERD, CRI_DOCKERD):
            await scenario.start_conversion()
            await scenario.wait_until(has_ended, "the end of the apply", 0.05)
            assert list(before.values()) == [[expected]] * 3
            assert (scenario.phase, scenario.fleet.objects.cordoned) == ("", {})

    run_scenario(lambda: MixedScenario(tmp_path, 3, 1, 1), run, tmp_path)


def test_pause_lets_the_current_node_finish(tmp_path):
    async def run(scenario):
        await scenario.start_conversion()
        await scenario.wait_until(lambda: [] in list_runtimes(scenario).values(), "the removal", 0.02)
        await scenario.pause()
        await scenario.wait_until(lambda: not scenario.fleet.objects.cordoned, "the uncordon")
        await scenario.fleet.advance_time(30)
        assert sorted(list_runtimes(scenario).values()) == [[CONTAINERD], [CRI_DOCKERD]]

    run_scenario(lambda: MixedScenario(tmp_path, 2, 1, 1), run, tmp_path)


@pytest.mark.parametrize("running", [[CRI_DOCKERD], [], [CONTAINERD]], ids=["draining", "between", "converted"])
@pytest.mark.parametrize("interruption", ["start_conversion", "restore_oldest", "restore_controller"])
def test_half_converted_node_gets_a_runtime(tmp_path, running, interruption):
    async def run(scenario):
        await scenario.save_snapshot()
        await scenario.save_backup()
        await scenario.start_conversion()
        await scenario.wait_until(lambda: running in list_runtimes(scenario).values(), "the stage", 0.02)
        await getattr(scenario, interruption)()
        await scenario.settle()
        assert all(list_runtimes(scenario).values())

    run_scenario(lambda: MixedScenario(tmp_path, 1, 1, 1), run, tmp_path)
