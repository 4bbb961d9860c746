"""The output of `fairlead why` during a fault, with the real controller and agents on virtual time."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from unittest.mock import AsyncMock

import pytest

from fairlead_cli.render.explanations import format_explanations
from fairlead_controller.api.views.explanations import explain_resources
from fairlead_controller.api.views.fleet_status import FleetStatusCollector
from fairlead_controller.api.views.messages import build_explanation_message
from fairlead_testing.planner.terms import assert_mentions
from fairlead_testing.simulation.database import TableStore
from fairlead_testing.simulation.fleet import SimulatedFleet
from fairlead_testing.simulation.process import create_process_task
from fairlead_testing.simulation.schedule import FAILING_VERBOSITY, Fault, Schedule, SpecOptions
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.display.fleet_summary import FleetSummary
from fairlead_wire.security.identity import Principal, Role

pytestmark = pytest.mark.slow

# The fleet converges after about ten seconds. Three heartbeats and a slow start fit between the fault and the query.
FAULT_AT, CHANGE_AT, QUERY_AT, FAULT_SECONDS = 40.0, 41.0, 75.0, 60.0
APPLIED = "because anna ... revision 2 ... spec.components.kube-"
NOT_YET = "kube-proxy on lab-2 ... not yet ... revision 2 ... anna"
UNREACHABLE = ("because lab-2 ... unreachable", "→ ... `docker logs fairlead-agent`")
FORGET = "`fairlead node forget lab-2`"
PROXY_LOGS = "→ ... `fairlead docker logs --tail 20 --node lab-2 fairlead-kube-proxy`"


@dataclass(frozen=True)
class Case:
    """A scenario and the terms expected in each line of the output of `fairlead why`.

    `fault` affects the worker lab-2. The user applies `change` during the fault. `names` are the command's arguments.
    """

    expected_lines: tuple[str, ...]
    fault: str = ""
    change: SpecOptions | None = None
    names: tuple[str, ...] = ()
    change_at: float = CHANGE_AT


PROXY, SCHEDULER = SpecOptions(proxy=2), SpecOptions(scheduler=FAILING_VERBOSITY)
CASES = {
    "a setting that prevents a component from starting": Case(
        (
            "kube-scheduler on lab-1 ... failed ... exited with code 1: this verbosity brings bad luck ... rolled back",
            "because Fairlead ... new kube-scheduler ... lab-1",
            f"{APPLIED}scheduler.args.v.",
            "→ ... `fairlead apply`",
        ),
        change=SCHEDULER,
    ),
    "a component that crashes": Case(
        (
            "kube-proxy on lab-2 is unhealthy: exited with code 1 ... restarted",
            "not caused ... revision 1",
            PROXY_LOGS,
        ),
        "crash",
    ),
    "a new component that crashes": Case(
        (
            "kube-proxy on lab-2 is starting: exited with code 1 ... restarted",
            "because Fairlead ... new kube-proxy ... lab-2",
            f"{APPLIED}proxy.config.oomScoreAdj.",
            PROXY_LOGS,
        ),
        "crash",
        PROXY,
    ),
    "a server that is cut off": Case((UNREACHABLE[0].removeprefix("because "), UNREACHABLE[1]), "cut"),
    "a change while a server is cut off": Case((NOT_YET, UNREACHABLE[0], FORGET, UNREACHABLE[1]), "cut", PROXY),
    "a change while a server boots": Case(
        (NOT_YET, UNREACHABLE[0], FORGET, UNREACHABLE[1]), "reboot", PROXY, ("kube-proxy",)
    ),
    "a change while Docker is down": Case(
        (
            NOT_YET,
            "because cri-dockerd on lab-2 is unhealthy: Docker",
            "because Docker on lab-2",
            "→ ... `systemctl status docker` ... lab-2",
        ),
        "docker_away",
        PROXY,
        change_at=FAULT_AT + 20,  # An earlier change would race with the probes that detect the fault.
    ),
    "a change while a disk is full": Case(
        (
            "kube-proxy on lab-2 ... not started",
            "because ... lab-2 ... save its state",
            "→ ... disk space ... lab-2",
        ),
        "fill_disk",
        PROXY,
    ),
    "no fault": Case(
        (
            "16 components ... healthy ... checks pass",
            "No problems",
        )
    ),
    "no fault, one component": Case(
        (
            "kube-proxy on lab-2 is healthy.",
            "because Fairlead ... new kube-proxy ... lab-2",
            f"{APPLIED}proxy.config.oomScoreAdj.",
            "No problems",
        ),
        change=PROXY,
        names=("lab-2", "kube-proxy"),
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_why_explains_each_ongoing_fault(name: str) -> None:
    case = CASES[name]
    lines = run_virtual(_run_why(case)).splitlines()
    assert len(lines) == len(case.expected_lines), lines
    for line, terms in zip(lines, case.expected_lines, strict=True):
        assert_mentions(line, terms)


async def _run_why(case: Case) -> str:
    faults = (Fault(FAULT_AT, case.fault, 1, FAULT_SECONDS, component="kube-proxy"),) if case.fault else ()
    intents = [SpecOptions().to_intent(0.2), *([case.change.to_intent(case.change_at)] if case.change else [])]
    fleet = SimulatedFleet(Schedule(0, (0.0, 0.0), tuple(intents), faults), TableStore())
    loop = asyncio.get_running_loop()
    loop.set_task_factory(create_process_task)
    fleet.controller.start()
    for server in fleet.servers:
        server.start()
    tasks = [
        asyncio.create_task(fleet.user.submit_all(intents)),
        asyncio.create_task(fleet.faults.inject_all(faults)),
    ]
    await asyncio.sleep(QUERY_AT)
    await asyncio.gather(*tasks)
    assert fleet.controller.subsystems is not None
    deps = fleet.controller.subsystems.deps
    collector = AsyncMock(FleetStatusCollector)  # the simulated database has no tables for the fleet's status
    collector.collect.return_value = FleetSummary({}, [], [], [], {})
    explanations = await explain_resources(deps, collector, Principal("anna", Role.ADMIN), case.names)
    for process in (fleet.controller.process, *(server.process for server in fleet.servers)):
        process.kill()
    return format_explanations([build_explanation_message(item) for item in explanations], deps.clock.now())
