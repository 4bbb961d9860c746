"""After any sequence of faults ends, the fleet converges to the state that it reports to the user."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_controller.spec.parse import parse_spec
from fairlead_testing.agent.fake_runtime import FakeContainer
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.seeds import list_seeds
from fairlead_testing.simulation.engine import SimulatedEngine
from fairlead_testing.simulation.fleet import SimulatedFleet, simulate
from fairlead_testing.simulation.outcomes import simulate_seed
from fairlead_testing.simulation.schedule import FAULT_KINDS, Schedule, SpecOptions, generate_schedule
from fairlead_testing.simulation.tables import Tables

TESTS_DIRECTORY = Path(__file__).parent.parent
FAST_SEEDS, MERGE_SEEDS = range(4), list_seeds(16)

# Each of these seeds found a bug. They are listed in the order of discovery. A change to a fake or to the generator
# changes the schedule of a seed, so the bugs also have their own tests.
KNOWN_SEEDS = {
    8: "an agent crashed on a write to a closed session",
    31: "after delete and apply, previously healthy components were not reported again",
    499: "components that depend on the Docker API version were replaced while Docker was down",
    7374: "a healthy observation was discarded with the failure before it",
    1087: "an agent inspected certificates in a busy loop while those of a deleted cluster were being signed",
    7598: "a leaving control plane node overwrote a tenant's NetworkPolicy with the old version",
    1219: "a returning control plane node wrote node roles from its old journal",
    1796: "the fake etcd rejected an initial member that started after others had left",
    5275: "the fake etcd was reset when a removed initial member started",
    6206: "a returning control plane node wrote old roles between its welcome and its next assignment",
    4258: "a control plane node with a full disk wrote old roles and then left the control plane",
    2333: "the removal of an object overtook its creation",
}


@pytest.mark.parametrize("seed", [*FAST_SEEDS, *(pytest.param(seed, marks=pytest.mark.slow) for seed in MERGE_SEEDS)])
def test_sample_schedule(seed: int) -> None:
    result = simulate_seed(seed)
    assert not result.broken, str(result)


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_fleet_converges_under_random_fault_schedules(seeds: range) -> None:
    trace_lines = 0 if len(seeds) == 1 else 60
    broken = [str(result) for seed in seeds if (result := simulate_seed(seed, trace_lines)).broken]
    assert not broken, "\n\n".join((f"{len(broken)} of {len(seeds)} schedules broke", *broken[:3]))


@pytest.mark.slow
@pytest.mark.parametrize("seed", KNOWN_SEEDS, ids=KNOWN_SEEDS.get)
def test_fleet_converges_for_known_seeds(seed: int) -> None:
    result = simulate_seed(seed)
    assert not result.broken, str(result)


@pytest.mark.slow
def test_seed_replays_identically_with_another_hash_seed() -> None:
    script = (
        "import sys; from fairlead_testing.simulation.outcomes import simulate_seed; "
        "print(simulate_seed(int(sys.argv[1])).digest)"
    )
    digests = {_run_script(script, "17", hash_seed) for hash_seed in ("1", "2")}
    assert digests == {simulate_seed(17).digest}


@pytest.mark.slow
def test_both_stores_produce_the_same_trace() -> None:
    schedule = generate_schedule(5)
    table_result, sqlite_result = simulate(schedule), simulate(schedule, MemoryStore)
    assert sqlite_result.trace.lines == table_result.trace.lines
    assert not sqlite_result.broken


def test_schedules_have_all_kinds_of_faults_and_sizes() -> None:
    schedules = [generate_schedule(seed) for seed in range(500)]
    assert {schedule.servers for schedule in schedules} == {1, 2, 3, 4, 5}
    assert {fault.kind for schedule in schedules for fault in schedule.faults} == set(FAULT_KINDS)
    assert any(not intent.spec_yaml for schedule in schedules for intent in schedule.intents)


@pytest.mark.slow
@pytest.mark.parametrize("violation", ["lost update", "second container", "unrequested removal"])
def test_convergence_check_detects_each_violation(violation: str) -> None:
    """A simulation that cannot fail proves nothing, so each invariant is violated once on purpose."""
    inject, expected_failure = _VIOLATIONS[violation]
    schedule = Schedule(0, (0.0, 0.0), (SpecOptions().to_intent(0.2), SpecOptions(scheduler=2).to_intent(8.0)), ())
    assert expected_failure in simulate(schedule, spoil=inject).broken


def _lose_update(fleet: SimulatedFleet) -> None:
    """Revert the database to the first spec just after the second is acknowledged."""

    def revert_spec() -> None:
        tables: Tables = fleet.disk._tables  # type: ignore[attr-defined]
        first_intent = fleet.schedule.intents[0]
        spec = parse_spec(first_intent.spec_yaml, dict(first_intent.files), "cluster.yaml")
        tables.clusters["lab"] = replace(tables.clusters["lab"], spec=spec)

    asyncio.get_running_loop().call_later(8.5, revert_spec)


def _duplicate_container(fleet: SimulatedFleet) -> None:
    engine = fleet.servers[0].engine

    def start_copy(container: FakeContainer) -> None:
        engine._run_container(
            engine._containers[engine._add_container(replace(container, id="", name="fairlead-kubelet-2"))]
        )

    _when_container_exists(engine, "fairlead-kubelet", start_copy)


def _remove_container(fleet: SimulatedFleet) -> None:
    engine, loop = fleet.servers[0].engine, asyncio.get_running_loop()
    _when_container_exists(engine, "fairlead-kubelet", lambda container: loop.create_task(engine.remove(container.id)))


def _when_container_exists(engine: SimulatedEngine, name: str, action: Callable[[FakeContainer], object]) -> None:
    """Call `action` with the named container as soon as that container exists."""

    def poll() -> None:
        container = next((item for item in engine._containers.values() if item.name == name), None)
        if container is not None:
            action(container)
        else:
            asyncio.get_running_loop().call_later(0.5, poll)

    poll()


# The function that causes each violation, and a part of the expected failure message.
_VIOLATIONS: dict[str, tuple[Callable[[SimulatedFleet], None], str]] = {
    "lost update": (_lose_update, "is not what was acknowledged last"),
    "second container": (_duplicate_container, "kubelet runs in 2 containers"),
    "unrequested removal": (_remove_container, "nothing said that it should go"),
}


def _run_script(script: str, seed: str, hash_seed: str) -> str:
    roots = [str(TESTS_DIRECTORY.parent / name) for name in ("proto", "controller", "agent", "cli", "tests")]
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": os.pathsep.join(roots)}
    process = subprocess.run(
        [sys.executable, "-c", script, seed], env=environment, capture_output=True, text=True, timeout=100, check=True
    )
    return process.stdout.strip()
