"""Reports this controller to the database, and keeps the list of all controllers in memory.

The list is for display and for announcing addresses. Only the leader lock decides which controller leads. A report runs
on a daemon thread, and can still complete after its timeout. The next report waits for it, so an old role never
overwrites a newer one. After a failed report, the previous list stays in use.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection
from dataclasses import replace
from functools import partial
from typing import Protocol

import structlog

from fairlead_controller.model.controllers import (
    ControllerRecord,
    ControllerRole,
    ControllerSurvey,
    HighAvailabilityStatus,
)
from fairlead_controller.plan.status.controllers import describe_leader_change, resolve_controllers
from fairlead_controller.process.leadership.threads import run_in_daemon_thread
from fairlead_wire.errors import FairleadError

_log = structlog.get_logger(__name__)

REPORT_INTERVAL_SECONDS = 2.0
REPORT_TIMEOUT_SECONDS = 5.0
STOP_REPORT_TIMEOUT_SECONDS = 0.5
"""Short, because the leader reports its shutdown before it releases the lock."""


class ControllerReports(Protocol):
    """The table to which all controllers report."""

    def report(self, record: ControllerRecord, uptime: float, forget: Collection[str] = ()) -> ControllerSurvey:
        """Store that a controller is alive, delete the instances in `forget`, and return all controllers."""
        ...


class ControllerDirectory:
    """This controller's view of all controllers.

    Without `reports`, as on SQLite, the directory lists only this controller. The leader sets `is_synchronous`,
    `is_server_unverified` and `network_filesystem`.
    """

    def __init__(
        self, own: ControllerRecord, now: Callable[[], float], reports: ControllerReports | None = None
    ) -> None:
        self._own = replace(own, since=now())
        self._now = now
        self._reports = reports
        self._started_at = time.monotonic()
        self._survey: ControllerSurvey | None = None
        self._pending: asyncio.Future[ControllerSurvey] | None = None
        self._lock = asyncio.Lock()
        self._failure = ""
        self.is_synchronous: bool | None = None
        self.is_server_unverified = False
        self.network_filesystem = ""

    @property
    def can_reach_database(self) -> bool:
        """Whether the latest report succeeded. Always true on SQLite."""
        return self._reports is None or (self._survey is not None and not self._failure)

    def get_status(self) -> HighAvailabilityStatus:
        """Return the controllers as of the latest report, with this controller as the leader."""
        status = HighAvailabilityStatus(
            uses_postgres=self._reports is not None,
            is_synchronous=self.is_synchronous,
            is_server_unverified=self.is_server_unverified,
            network_filesystem=self.network_filesystem,
        )
        if self._survey is None:
            own = replace(self._own, role=ControllerRole.LEADER, last_seen=self._now())
            return replace(status, controllers=(own,))
        controllers = resolve_controllers(self._survey.records, self._own.instance, self._survey.now)
        return replace(status, controllers=controllers, lost_writes=self._survey.lost_writes)

    async def announce_leadership(self) -> str:
        """Report this controller as the leader, and return the message for the `leader-changed` event."""
        self._own = replace(self._own, role=ControllerRole.LEADER, since=self._now())
        # The first attempt fails if PostgreSQL was restarted since the last report.
        if not await self.report():
            await self.report()
        return describe_leader_change(self._survey.records if self._survey else (), self._own)

    async def announce_shutdown(self) -> None:
        """Report that this controller is stopping, so that it is not shown as missing."""
        if self._own.role is not ControllerRole.STOPPED:
            self._own = replace(self._own, role=ControllerRole.STOPPED)
            await self.report(STOP_REPORT_TIMEOUT_SECONDS)

    async def report_forever(self) -> None:
        """Report periodically. The leader also deletes the records that are no longer shown."""
        while True:
            await self.report(forget=self._list_obsolete() if self._own.role is ControllerRole.LEADER else ())
            await asyncio.sleep(REPORT_INTERVAL_SECONDS)

    async def report(self, seconds: float = REPORT_TIMEOUT_SECONDS, forget: Collection[str] = ()) -> bool:
        """Report this controller and read the others within `seconds`. Log a failure, and return False for it."""
        if self._reports is None:
            return True
        try:
            async with asyncio.timeout(seconds), self._lock:
                survey = await self._send_report(self._reports, forget)
        except (FairleadError, TimeoutError) as error:
            failure = error.message if isinstance(error, FairleadError) else "The database did not respond in time."
            if failure != self._failure:
                _log.warning("cannot report this controller to the database", reason=failure)
            self._failure = failure
            return False
        self._survey = survey
        self._failure = ""
        return True

    async def _send_report(self, reports: ControllerReports, forget: Collection[str]) -> ControllerSurvey:
        if self._pending is not None:
            # A report that timed out may still run. It must not overwrite a later role.
            await asyncio.wait([self._pending])
        report = partial(reports.report, self._own, time.monotonic() - self._started_at, forget)
        self._pending = run_in_daemon_thread("controller-report", report)
        self._pending.add_done_callback(lambda future: future.exception())  # an abandoned failure is not logged
        return await asyncio.shield(self._pending)

    def _list_obsolete(self) -> list[str]:
        """Return the instances of the stored controllers that the status omits."""
        shown = {controller.instance for controller in self.get_status().controllers}
        records = self._survey.records if self._survey else ()
        return [record.instance for record in records if record.instance not in shown]
