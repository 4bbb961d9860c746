"""Fetches the assignments of agents that are ahead of the database, so that they can be shown and adopted.

An agent is listed from the start of its session, at first without its assignment, which a background task fetches. The
agent can reconnect in the meantime. Each entry therefore has its session, and the result or the end of an older session
does not change the entry.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace

from fairlead.agent.v1 import session_pb2 as pb
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.dispatch.session import Session
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import AheadAgent
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.assignment import Assignment, Increment, apply_increment
from fairlead_wire.protocol.codec import from_message


class AheadAgentRegistry:
    """Tracks the connected agents that have newer state than the database.

    `on_reported(node_id)` is called when an agent has reported its assignment. `try_adopt(node_id, ahead)` adopts an
    agent with an empty assignment and returns whether it did.
    """

    def __init__(
        self, on_reported: Callable[[str], None], try_adopt: Callable[[str, AheadAgent], Awaitable[bool]]
    ) -> None:
        self._on_reported = on_reported
        self._try_adopt = try_adopt
        self._agents: dict[str, tuple[Session, AheadAgent]] = {}
        self._background = BackgroundTasks()

    def all(self) -> Mapping[str, AheadAgent]:
        """Return the connected agents that have newer state than the controller's database, by node ID."""
        return {node_id: ahead for node_id, (_, ahead) in self._agents.items()}

    def on_session_started(self, session: Session) -> None:
        """Track a newly connected agent and fetch its assignment, if its state is newer than the database."""
        self._agents.pop(session.node_id, None)
        if session.ahead is not None:
            self._agents[session.node_id] = (session, session.ahead)
            self._background.start(
                self._fetch_assignment(session), f"fetch the configuration of node {session.node_id}"
            )

    def on_session_ended(self, session: Session) -> None:
        """Stop tracking a disconnected agent as newer than the database, unless it has already reconnected."""
        if self._agents.get(session.node_id, (None,))[0] is session:
            del self._agents[session.node_id]

    async def close(self) -> None:
        """Cancel the pending requests for assignments."""
        await self._background.close()

    async def _fetch_assignment(self, session: Session) -> None:
        """Fetch and record the agent's assignment. If the agent does not respond, its assignment remains unknown."""
        instruction = pb.Instruction(id="held", show_assignment=pb.ShowAssignment())
        try:
            result = await session.send_instruction(instruction)
        except FairleadError:
            return
        current_session, ahead = self._agents.get(session.node_id, (None, None))
        if current_session is session and ahead is not None and result.HasField("assignment"):
            reported = replace(ahead, assignment=decode_complete_assignment(result.assignment))
            self._agents[session.node_id] = (session, reported)
            if await self._try_adopt(session.node_id, reported):
                session.end(
                    "The controller closed the agent's connection to check again whether the node's configuration "
                    "matches the database.",
                    "The agent reconnects automatically.",
                )
            self._on_reported(session.node_id)


def adopt_emptied_node(repositories: Repositories, node_id: str, ahead: AheadAgent) -> bool:
    """Continue a new node's revision numbers from the empty assignment that its agent kept from an earlier enrollment.

    Returns whether the node was adopted. Such a node has nothing to lose, so no admin has to confirm the adoption.
    """
    node = repositories.nodes.get(node_id)
    fleet = repositories.fleets.get()
    reported = ahead.assignment
    if node is None or fleet is None or reported is None or repositories.assignments.get(node_id).revision:
        return False
    if fleet.restored_at or node.recovery or ahead.generation > fleet.generation:
        return False
    if reported.tasks or reported.files or reported.certificates or reported.objects:
        return False
    repositories.assignments.put(node_id, Assignment(node=node.name, revision=reported.revision + 1))
    return True


def decode_complete_assignment(message: pb.Assignment) -> Assignment:
    """Convert an assignment message of type COMPLETE to an `Assignment`."""
    return apply_increment(Assignment(), replace(from_message(message, Increment), applies_to=0))
