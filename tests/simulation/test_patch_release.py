"""A patch upgrade on three nodes pulls images first, and replaces nothing where the images are unavailable."""

from __future__ import annotations

import pytest

from fairlead_testing.simulation.fleet import SimulationResult, simulate
from fairlead_testing.simulation.schedule import Fault, Schedule, SpecOptions

pytestmark = pytest.mark.slow

SERVERS = ("lab-1", "lab-2", "lab-3")
# Virtual times in seconds.
UPGRADE_AT, REGISTRY_BACK_AT = 20.0, 80.0


def simulate_upgrade(*faults: Fault) -> SimulationResult:
    """Simulate the creation of a cluster, followed by an upgrade to the next patch release."""
    intents = (SpecOptions().to_intent(0.2), SpecOptions(patch=3).to_intent(UPGRADE_AT))
    return simulate(Schedule(0, (0.0,) * len(SERVERS), intents, faults))


def find_trace_times(result: SimulationResult, source: str, text: str) -> list[float]:
    """Return the times of the trace lines from `source` that contain `text`, after the upgrade was requested."""
    lines = (line.split(maxsplit=2) for line in result.trace.lines)
    times = (float(moment) for moment, name, message in lines if name.endswith(source) and text in message)
    return [moment for moment in times if moment > UPGRADE_AT]


def test_node_pulls_all_images_before_any_container_is_replaced() -> None:
    result = simulate_upgrade()
    assert not result.broken
    for server in SERVERS:
        pulled, replaced = find_trace_times(result, server, "pull "), find_trace_times(result, server, "runs fairlead-")
        assert len(pulled) == len(replaced) == (5 if server == "lab-1" else 2)
        assert max(pulled) < min(replaced)


def test_registry_outage_replaces_nothing_and_next_apply_resumes() -> None:
    start, seconds = UPGRADE_AT - 1, REGISTRY_BACK_AT - UPGRADE_AT + 1
    result = simulate_upgrade(*(Fault(start, "unplug_registry", number, seconds) for number in range(len(SERVERS))))
    assert not result.broken
    replaced = [moment for server in SERVERS for moment in find_trace_times(result, server, "runs fairlead-")]
    assert len(replaced) == 9
    assert min(replaced) > REGISTRY_BACK_AT
