"""Sends instructions to agents. An instruction is a one-time request that is not part of the assignment."""

from __future__ import annotations

import asyncio

from fairlead.agent.v1 import session_pb2 as pb
from fairlead_controller.dispatch.relay_pipe import AGENT_LOG_HINT
from fairlead_controller.dispatch.session import Session
from fairlead_controller.dispatch.sessions import SessionRegistry
from fairlead_controller.grpc_server.wait_notices import announce_wait
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import Overdue, Refused, Unreachable
from fairlead_wire.protocol.flexible_timeout import timeout_unless_slow
from fairlead_wire.reasons import Reason

ID_BYTES = 8
NOTICE_SECONDS = 10.0
RECONNECT_TIMEOUT_SECONDS = 6.0
"""A restarted agent reconnects within two or three seconds. Users often send requests just after an agent upgrade."""


class InstructionExecutor:
    """Executes instructions on agents over their sessions. Implements `ports.Instructions`."""

    def __init__(self, sessions: SessionRegistry, clock: Clock) -> None:
        self._sessions = sessions
        self._clock = clock

    async def execute(self, node_id: str, instruction: pb.Instruction, timeout: float) -> pb.InstructionResult:
        """Execute an instruction on the node's agent within `timeout` seconds and return the result.

        A slow node gets more time. Raises `Refused` with the agent's reason, or `Unreachable`. After `Unreachable`, the
        instruction may or may not have been executed.
        """
        session = await self._sessions.wait_for_session(node_id, min(timeout, RECONNECT_TIMEOUT_SECONDS))
        if session is None:
            raise Unreachable(
                "The node's agent is not connected to the controller.", AGENT_LOG_HINT, reason=Reason.NODE_AWAY
            )
        instruction.id = self._clock.random_bytes(ID_BYTES).hex()
        loop = asyncio.get_running_loop()
        started_at = loop.time()
        notice = loop.call_later(NOTICE_SECONDS, self._announce_if_slow, session)
        try:
            async with timeout_unless_slow(timeout, lambda: self._sessions.is_slow(node_id)):
                result = await session.send_instruction(instruction)
        except TimeoutError:
            seconds = loop.time() - started_at
            message = f"The node's agent did not respond within {seconds:.0f} s. The request may still be running."
            raise Overdue(message, AGENT_LOG_HINT, reason=Reason.NODE_OVERDUE) from None
        finally:
            notice.cancel()
        if result.error:
            raise Refused(result.error, AGENT_LOG_HINT)
        return result

    def _announce_if_slow(self, session: Session) -> None:
        if self._sessions.is_slow(session.node_id):
            announce_wait(f"Waiting for {session.node_name}, which is responding slowly.")
