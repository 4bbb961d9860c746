"""Responds to the controller's inspection requests, with the node's time at the start and the end."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from fairlead.agent.v1 import inspection_pb2
from fairlead_agent.timeouts import extend_timeouts
from fairlead_wire.protocol.codec import from_message, to_message
from fairlead_wire.protocol.inspection import InspectHost, Inspection


@dataclass
class InspectionResponder:
    """Runs host inspections for the controller and timestamps the reports.

    `inspect` performs an inspection, and `clock` returns the node's Unix time. Inspections run one at a time, because
    concurrent ones would distort each other's measurements.
    """

    inspect: Callable[[InspectHost], Awaitable[Inspection]]
    clock: Callable[[], float]
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def build_report(self, request: inspection_pb2.InspectHost) -> inspection_pb2.InspectionReport:
        """Inspect the host and return the report with the times at which the request arrived and completed."""
        received_ms = self._read_clock_ms()
        async with self._lock:
            with extend_timeouts(request.timeout_factor):
                result = await self.inspect(from_message(request, InspectHost))
        inspection = to_message(result, inspection_pb2.Inspection)
        return inspection_pb2.InspectionReport(
            received_ms=received_ms, sent_ms=self._read_clock_ms(), inspection=inspection
        )

    def _read_clock_ms(self) -> int:
        return round(self.clock() * 1000)
