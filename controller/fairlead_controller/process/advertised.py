"""Adds the `--advertise-address` of every controller to the endpoints that agents and clients learn."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

import structlog

from fairlead_controller.dispatch.endpoints import EndpointPublisher
from fairlead_controller.model.controllers import HighAvailabilityStatus
from fairlead_wire.errors import FairleadError

POLL_SECONDS = 1.0
RETRY_SECONDS = 30.0
_log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class AdvertisedAddresses:
    """Publishes the addresses of the controllers, which all listen on the enrollment and fleet `ports`.

    `own_host` is this controller's advertised host, or "".
    """

    endpoints: EndpointPublisher
    get_status: Callable[[], HighAvailabilityStatus]
    own_host: str
    ports: tuple[int, int]

    async def publish(self) -> bool:
        """Store and send the addresses if they have changed. Log a failure, and return False for it."""
        try:
            await self.endpoints.set_advertised(self.own_host, self.get_status().list_addresses(), self.ports)
        except FairleadError as error:
            _log.error("cannot store the advertised addresses", error=error.message)
            return False
        return True

    async def publish_forever(self) -> None:
        """Follow the standbys as they appear and disappear."""
        while True:
            is_published = await self.publish()
            await asyncio.sleep(POLL_SECONDS if is_published else RETRY_SECONDS)
