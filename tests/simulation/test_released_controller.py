"""The current agent accepts the assignments, journal and containers of each release."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import reduce
from pathlib import Path

import pytest

from fairlead.agent.v1 import session_pb2
from fairlead_agent.journal import FILE_NAME, Journal
from fairlead_agent.runtime.container_spec import parse_container
from fairlead_testing.agent.harness import AgentHarness, run_agent
from fairlead_testing.released import NODES, FairleadRelease, each_release
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.assignment_messages import apply_assignment
from fairlead_wire.protocol.task import TaskSpec, TaskState

pytestmark = each_release
MUTATING_CALLS = ("create", "start", "stop", "remove", "rename")


def read_released_assignments(release: FairleadRelease, node: str) -> list[session_pb2.Assignment]:
    messages = release.read_session(node, "controller", session_pb2.SessionResponse)
    return [message.assignment for message in messages if message.HasField("assignment")]


def read_released_hashes(release: FairleadRelease) -> Mapping[str, str]:
    """Return the task hash of each container that the released agent created on the control plane node."""
    inspected = json.loads(release.read_text("control-plane/containers.json"))
    return {
        container.component: container.hash
        for container in map(parse_container, inspected)
        if container.cluster == "released"
    }


async def replay_controller(release: FairleadRelease, harness: AgentHarness, node: str) -> None:
    """Send each recorded assignment, and wait until all components are healthy before the next one."""
    for message in read_released_assignments(release, node):
        await harness.assign(apply_assignment(harness.view.assignment, message))
        await harness.until(lambda: all(is_healthy(harness, task) for task in harness.view.assignment.tasks))


def is_healthy(harness: AgentHarness, task: TaskSpec) -> bool:
    observed = harness.get_observation(task.component)
    return observed is not None and (observed.state, observed.hash) == (TaskState.HEALTHY, task.hash)


def list_required_images(release: FairleadRelease, node: str) -> set[str]:
    return {task.image for message in read_released_assignments(release, node) for task in message.tasks}


@pytest.mark.parametrize("node", NODES)
def test_upgraded_agent_creates_each_container_once(release: FairleadRelease, node: str) -> None:
    async def main() -> None:
        async with run_agent(*list_required_images(release, node)) as harness:
            await replay_controller(release, harness, node)
            expected = sorted(
                task.component for message in read_released_assignments(release, node) for task in message.tasks
            )
            assert sorted(call.split()[1].removeprefix("fairlead-") for call in harness.calls("create")) == expected

    run_virtual(main())


@pytest.mark.slow
@pytest.mark.parametrize("journal", ["state/journal.json", "undone.json"])
def test_upgraded_agent_adopts_the_journal_and_containers(
    release: FairleadRelease, journal: str, tmp_path: Path
) -> None:
    node = release.copy_files("control-plane", tmp_path / "node")
    (node / journal).replace(node / "state" / FILE_NAME)
    reader = Journal(node / "state")

    async def main() -> None:
        async with run_agent(*list_required_images(release, "control-plane")) as harness:
            await replay_controller(release, harness, "control-plane")
            assert {
                container.component: container.hash for container in await harness.runtime.containers()
            } == read_released_hashes(release)
            await harness.stop()
            harness.clear_history()
            harness.saved = reader.load()
            assert not reader.warning
            harness.start()
            await harness.online()
            await harness.advance_time(600.0)
            assert harness.calls(*MUTATING_CALLS) == []

    run_virtual(main())


def test_journal_has_the_whole_assignment_with_its_secrets(release: FairleadRelease, tmp_path: Path) -> None:
    assignment = Journal(release.copy_files("control-plane/state", tmp_path / "state")).load().assignment
    assert assignment == reduce(apply_assignment, read_released_assignments(release, "control-plane"), Assignment())
    assert any(file.secret and b"PRIVATE KEY" in file.content for file in assignment.files)
