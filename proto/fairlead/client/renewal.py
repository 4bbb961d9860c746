"""Renews the client certificate in the background after a third of its lifetime, and during a fleet CA rotation.

The same task saves the controller addresses that the connection learns. A failed renewal never fails the caller's work.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace

from fairlead.client.ca_refresh import needs_ca_refresh, refresh_ca
from fairlead.client.connection import Connection
from fairlead.client.contexts import Context
from fairlead.client.endpoints import Announcement
from fairlead.client.failures import NoController
from fairlead.client.lifetime import lifetime
from fairlead.client.renewed_file import RETRY_SECONDS, RenewedFile
from fairlead_wire.errors import FairleadError
from fairlead_wire.util.cancellation import is_cancelled

# Poll the clock instead of sleeping until the due time, because timers stop while a laptop is suspended.
LOOK_SECONDS = 60.0
# How long a finished command waits for a running renewal.
GRACE_SECONDS = 0.5
# The same during a fleet CA rotation. A context that misses the rotation loses access.
CA_GRACE_SECONDS = 5.0
CA_RETRY_SECONDS = 1.0
# Only unary responses list the controller's addresses. A client that has only watched for this long requests one.
FIRST_LOOK_SECONDS = 2.0
# A renewal that cannot be saved ends the controller's warning about the file, so it waits for the last 30 days.
_UNSAVED_RENEWAL_SECONDS = 30 * 86_400

log = logging.getLogger("fairlead")


@asynccontextmanager
async def renewing(connection: Connection, number: Callable[[], str]) -> AsyncIterator[None]:
    """Renew the connection's certificate whenever it is due while the block runs. `number` generates request IDs."""
    renewal = _CertificateRenewer(connection, number)
    initial_check = asyncio.create_task(renewal.renew_if_due(long_running=False))
    periodic_checks = asyncio.create_task(renewal.check_periodically())
    connection.on_reissue_due, connection.on_endpoints = renewal.start_ca_refresh, renewal.save_endpoints
    first_look = asyncio.get_running_loop().call_later(FIRST_LOOK_SECONDS, renewal.request_endpoints)
    if needs_ca_refresh(connection):
        renewal.start_ca_refresh()
    try:
        yield
    finally:
        periodic_checks.cancel()
        first_look.cancel()
        connection.on_reissue_due = lambda: None
        tasks = [initial_check, *filter(None, [renewal.ca_refresh])]
        try:
            grace = CA_GRACE_SECONDS if needs_ca_refresh(connection) else GRACE_SECONDS
            await asyncio.wait(tasks, timeout=0 if is_cancelled() else grace)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait([*tasks, periodic_checks])


class _CertificateRenewer:
    """Renews the certificate of one connection and saves it to the context's file."""

    def __init__(self, connection: Connection, number: Callable[[], str]) -> None:
        self._connection, self._new_request_id = connection, number
        self._file = RenewedFile(connection.context)
        self._last_attempt = 0.0
        self._lock = asyncio.Lock()
        self._ca_refreshed_at: float | None = None
        self.ca_refresh: asyncio.Task[None] | None = None

    def start_ca_refresh(self) -> None:
        """Update the context's CAs in the background, unless an update is running or has just been tried."""
        now = asyncio.get_running_loop().time()
        is_recent = self._ca_refreshed_at is not None and now - self._ca_refreshed_at < CA_RETRY_SECONDS
        if not is_recent and (self.ca_refresh is None or self.ca_refresh.done()):
            self._ca_refreshed_at, self.ca_refresh = now, asyncio.create_task(self._refresh_ca())

    def request_endpoints(self) -> None:
        """Send any unary request if the connection has only received streams so far."""
        if self._connection.has_only_streamed:
            self.start_ca_refresh()

    def save_endpoints(self, announcement: Announcement, connected: str) -> None:
        """Save the controller's addresses to the context's file, if possible."""
        try:
            self._file.store_endpoints(announcement, connected)
        except (OSError, ValueError, FairleadError) as error:  # not fatal, because the connection remembers them
            log.info(
                "Failed to save the controller's addresses in context %s: %s", self._connection.context.name, error
            )

    async def _refresh_ca(self) -> None:
        try:
            async with self._lock:
                await refresh_ca(self._connection, self._file, self._new_request_id())
        except Exception as error:  # not fatal, because the current certificate is still valid
            log.info("Failed to update the fleet CA of context %s: %s", self._connection.context.name, error)

    async def check_periodically(self) -> None:
        """Renew the certificate whenever it is due, until canceled."""
        while True:
            await asyncio.sleep(LOOK_SECONDS)
            await self.renew_if_due(long_running=True)
            self.start_ca_refresh()  # a client that only watches receives no request to refresh

    async def renew_if_due(self, long_running: bool) -> None:
        """Renew the certificate if it is due, or adopt one that another process has renewed.

        `long_running` means that the caller runs long enough to benefit from a certificate that cannot be saved.
        """
        context, now = self._connection.context, time.time()
        if not lifetime(context.certificate).is_due(now):
            return
        in_memory = long_running and lifetime(context.certificate).ends - now < _UNSAVED_RENEWAL_SECONDS
        try:
            if newer := self._file.renewed_by_others():
                await self._connection.go_on_as(newer)
            elif abs(now - self._last_attempt) > RETRY_SECONDS and (self._file.take_turn(now) or in_memory):
                async with self._lock:
                    await self._renew(now)
        except Exception as error:  # not fatal, because the current certificate is still valid
            log.info("Failed to renew the certificate of context %s: %s", context.name, error)

    async def _renew(self, now: float) -> None:
        """Request a new certificate, save it if possible, and switch the connection to it."""
        self._last_attempt = now
        try:
            renewed = await _request_certificate(self._connection, self._new_request_id())
        except NoController:  # retry without delay when the controller is back
            self._last_attempt = 0.0
            self._file.end_turn()
            raise
        try:
            # If the clock is weeks ahead, the new certificate is due too. Keeping the marker then limits retries.
            if self._file.store(renewed) and not lifetime(renewed.certificate).is_due(now):
                self._file.end_turn()
        finally:
            await self._connection.go_on_as(renewed)


async def _request_certificate(connection: Connection, request_id: str) -> Context:
    """Request a client certificate for a new key from the controller, and return the context with both.

    Raises `FairleadError` or `ValueError`.
    """
    # Imported late to keep the startup of every command fast.
    from cryptography import x509

    from fairlead.api.v1 import people_pb2
    from fairlead_wire.security.identity import build_csr, encode_key_pem, generate_key

    key = generate_key()
    method = connection.numbered(request_id).unary_unary(
        "/fairlead.api.v1.PeopleService/RenewCertificate",
        request_serializer=people_pb2.RenewCertificateRequest.SerializeToString,
        response_deserializer=people_pb2.RenewCertificateResponse.FromString,
    )
    response = await connection.call(method, people_pb2.RenewCertificateRequest(csr=build_csr(key)))
    if x509.load_pem_x509_certificate(response.certificate.encode()).public_key() != key.public_key():
        raise ValueError("the controller returned a certificate that does not match this context's private key")
    if lifetime(response.certificate).begins > time.time():  # it would stop working when that clock is corrected
        raise ValueError("the controller's clock is more than an hour ahead")
    return replace(connection.context, certificate=response.certificate, key=encode_key_pem(key).decode())
