"""The current controller serves replayed agents of each release without replacing a container."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from fairlead.agent.v1 import session_pb2
from fairlead_controller.model.edition import LATEST_EDITION
from fairlead_controller.model.operation import OperationState
from fairlead_controller.store.port import Repositories
from fairlead_testing.agent.harness import EPOCH
from fairlead_testing.controller.fake_agent import AgentSession
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.released import NODES, FairleadRelease, each_release
from fairlead_testing.simulation.released_fleet import ReleasedAgent, run_upgraded_controller
from fairlead_testing.virtual_time import run_virtual

pytestmark = each_release

# Enough virtual time for the controller to send everything that it plans.
REPLAY_SECONDS = 300.0
# Rewinds the database to the moment when revision 1 was accepted and no node had an assignment.
REWIND_TO_FIRST_APPLY_SQL = """
DELETE FROM claim; DELETE FROM assignment; DELETE FROM observation; DELETE FROM move;
DELETE FROM revision WHERE number > 1; DELETE FROM operation WHERE revision > 1;
UPDATE cluster SET revision = 1; UPDATE operation SET state = 'running', ended_at = 0;
"""
Hashes = Mapping[str, str]


def collect_task_hashes(assignments: Sequence[session_pb2.Assignment]) -> Hashes:
    """Apply the assignments in order, and return the task hash of each component."""
    session = AgentSession(None)
    for message in assignments:
        session.apply_assignment(message)
    return {task.component: task.hash for task in session.assigned.tasks}


def read_released_assignments(release: FairleadRelease, node: str, revision: int) -> list[session_pb2.Assignment]:
    """Return the assignments that the released controller sent to a node, up to a revision."""
    messages = release.read_session(node, "controller", session_pb2.SessionResponse)
    assignments = [message.assignment for message in messages if message.HasField("assignment")]
    return [assignment for assignment in assignments if assignment.results_in <= revision]


async def replay_agents(
    release: FairleadRelease, store: MemoryStore, session_number: int
) -> dict[str, list[session_pb2.Assignment]]:
    """Run the current controller on `store`, and return the assignments that each replayed agent receives."""
    agents = [ReleasedAgent(release, node, session_number) for node in NODES]
    async with run_upgraded_controller(store) as controller:
        running = [asyncio.create_task(agent.run(controller)) for agent in agents]
        done, _ = await asyncio.wait(running, timeout=REPLAY_SECONDS, return_when=asyncio.FIRST_COMPLETED)
        assert not done, [task.result() for task in done]
    for task in running:
        task.cancel()
    return {agent.node: agent.received for agent in agents}


def test_upgraded_controller_sends_no_new_assignment(release: FairleadRelease) -> None:
    assignments = run_virtual(replay_agents(release, release.open_store(), session_number=1))
    assert assignments == {node: [] for node in NODES}


def test_upgraded_controller_plans_the_same_task_hashes(release: FairleadRelease) -> None:
    store = release.open_store(REWIND_TO_FIRST_APPLY_SQL)
    assignments = run_virtual(replay_agents(release, store, session_number=0))
    for node in NODES:
        assert not [assignment for assignment in assignments[node] if assignment.removals]
        assert (
            collect_task_hashes(assignments[node])
            == collect_task_hashes(read_released_assignments(release, node, revision=1))
            != {}
        )
    [operation] = store.now(lambda repositories: repositories.operations.all())
    assert operation.state is OperationState.SUCCEEDED


def test_newest_edition_uses_only_fields_that_released_agents_know(release: FairleadRelease) -> None:
    store = release.open_store(REWIND_TO_FIRST_APPLY_SQL)

    def add_revision(repositories: Repositories) -> None:
        [cluster] = repositories.clusters.all()
        accepted = repositories.clusters.add_revision(cluster.spec, "", cluster.files, EPOCH)
        assert accepted.edition is LATEST_EDITION

    store.now(add_revision)
    assignments = run_virtual(replay_agents(release, store, session_number=0))
    for node in NODES:
        assert (
            collect_task_hashes(assignments[node]).keys()
            == collect_task_hashes(read_released_assignments(release, node, revision=1)).keys()
        )
