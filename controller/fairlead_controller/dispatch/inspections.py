"""Runs host inspections on agents and measures each agent's clock offset."""

from __future__ import annotations

from dataclasses import replace

from fairlead.agent.v1 import inspection_pb2
from fairlead.agent.v1 import session_pb2 as pb
from fairlead_controller.dispatch.instructions import InstructionExecutor
from fairlead_controller.model.preflight import InspectionResult
from fairlead_controller.wiring.ports import Clock, SessionOver
from fairlead_wire.protocol.codec import from_message, to_message
from fairlead_wire.protocol.inspection import InspectHost, Inspection

RETRY_TIMEOUT_FACTOR = 4
"""How much longer the second inspection may take. An overloaded agent extends both inspections further."""


class HostInspector:
    """Inspects hosts by sending instructions to their agents. Implements `ports.Inspections`."""

    def __init__(self, instructions: InstructionExecutor, clock: Clock) -> None:
        self._instructions = instructions
        self._clock = clock

    async def inspect(self, node_id: str, timeout: float, request: InspectHost) -> InspectionResult:
        """Inspect the node's host and return the result, with `timeout` seconds for the first attempt.

        The inspection is retried once if the session ends or the result is incomplete, as on a server that is busy
        after booting. An incomplete inspection is retried with longer timeouts, because a slow server would miss the
        same ones again. Inspecting twice is harmless. The more complete result is returned.

        Raises `Unreachable`, or `Refused` with the agent's reason.
        """
        try:
            first = await self._inspect_once(node_id, timeout, request)
        except SessionOver:
            return await self._inspect_once(node_id, timeout, request)
        if first.has_facts and not first.inspection.gaps:
            return first
        extended = replace(request, timeout_factor=RETRY_TIMEOUT_FACTOR)
        second = await self._inspect_once(node_id, timeout * RETRY_TIMEOUT_FACTOR, extended)
        return min(second, first, key=lambda result: (not result.has_facts, len(result.inspection.gaps)))

    async def _inspect_once(self, node_id: str, timeout: float, request: InspectHost) -> InspectionResult:
        instruction = pb.Instruction(inspect_host=to_message(request, inspection_pb2.InspectHost))
        requested_at = self._clock.now()
        result = await self._instructions.execute(node_id, instruction, timeout)
        return parse_inspection_report(result.inspection, requested_at, self._clock.now())


def parse_inspection_report(
    report: inspection_pb2.InspectionReport, requested_at: float, responded_at: float
) -> InspectionResult:
    """Convert an agent's report to an inspection result, with the clock offset and the round-trip time.

    Like NTP (RFC 5905, section 8), this assumes equal delays in both directions. `requested_at` and `responded_at` are
    Unix times on the controller's clock.
    """
    received = report.received_ms / 1000
    sent = report.sent_ms / 1000
    offset = ((received - requested_at) + (sent - responded_at)) / 2
    round_trip = (responded_at - requested_at) - (sent - received)
    return InspectionResult(from_message(report.inspection, Inspection), offset, max(0.0, round_trip))
