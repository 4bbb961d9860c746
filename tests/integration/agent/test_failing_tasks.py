"""The controller knows which of its own background tasks, and which of its agents', keep failing."""

from pathlib import Path

import pytest

from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.usage import UsageMeter
from fairlead_controller.concurrency.background import BackgroundTasks, create_supervisor
from fairlead_controller.plan.validation.component_options import get_no_schemas
from fairlead_controller.process.build import build_subsystems
from fairlead_controller.store.errors import StorageFault
from fairlead_testing.agent.connected_agent import run_connected_agent
from fairlead_testing.controller.fleet_server import FleetServer, run_fleet_server
from fairlead_testing.controller.restartable_controller import wait_until
from fairlead_wire.util import supervisor as supervision


@pytest.fixture(autouse=True)
def report_first_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervision, "MIN_REPORTED_FAILURES", 1)
    monkeypatch.setattr(supervision, "MIN_REPORTED_SECONDS", 0)


async def test_failing_task_of_an_agent_reaches_the_controller(tmp_path: Path) -> None:
    async def fail() -> None:
        raise KeyError("hunter2")

    supervisor = create_supervisor()
    tasks = BackgroundTasks(supervisor)
    tasks.supervise("node firewall", fail)
    meter = UsageMeter(HostPaths(str(tmp_path)), dict, list_failing_tasks=supervisor.list_failing_tasks)
    async with (
        run_fleet_server() as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token(), usage=lambda: meter.read(0)),
    ):
        await server.event("node-connected")
        sessions = server.dispatch.sessions
        [node_id] = sessions.get_last_seen()
        await wait_until(lambda: sessions.get_usage(node_id))
        [task] = sessions.get_usage(node_id).failing_tasks
    await tasks.close()
    assert (task.name, task.error_type) == ("node firewall", "KeyError")
    assert "hunter2" not in repr(task)


async def test_api_lists_the_failing_tasks_of_all_subsystems(monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(_: object) -> None:
        raise StorageFault("The database is locked.")

    server = FleetServer()
    subsystems = build_subsystems(server.store, server.clock, server.images, get_no_schemas)
    await subsystems.start()
    monkeypatch.setattr(server.store, "read", fail)
    subsystems.reconciler.wake("prod")
    subsystems.deps.backups.wake("prod")
    subsystems.deps.agent_upgrader.wake()
    subsystems.deps.volumes.start()
    expected = {"reconcile cluster prod", "back up cluster prod", "upgrade the agents", "schedule volume backups"}
    try:
        await wait_until(lambda: expected <= {task.name for task in subsystems.deps.supervisor.list_failing_tasks()})
    finally:
        await subsystems.close()
