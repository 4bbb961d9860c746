"""Enrolls a server as a node of a fleet.

The agent reads the join token and verifies the controller's CA against it before sending anything. It then has its key
certified and stores the identity.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import grpc

from fairlead.agent.v1 import enrollment_pb2
from fairlead.agent.v1.enrollment_pb2_grpc import EnrollmentServiceStub
from fairlead_agent.host import disk_errors
from fairlead_agent.identity.endpoint_book import EndpointBook
from fairlead_agent.identity.store import IdentityStore
from fairlead_wire.errors import FairleadError, Unreachable
from fairlead_wire.protocol.agent_files import Identity
from fairlead_wire.protocol.codec import from_message, to_message
from fairlead_wire.protocol.endpoints import Endpoint
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.security.channels import Credentials, open_channel
from fairlead_wire.security.identity import build_csr, encode_key_pem
from fairlead_wire.security.join_token import JoinToken
from fairlead_wire.security.tls_bootstrap import find_controller, parse_fleet_id
from fairlead_wire.util.backoff import generate_delays

ENROLL_TIMEOUT_SECONDS = 15.0
# How soon a new token file or a changed hostname is noticed.
POLL_INTERVAL_SECONDS = 2.0

_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Enroller:
    """Exchanges a join token for a node identity at the controller.

    `endpoint` is HOST:PORT of the enrollment listener, or several separated by commas. `facts` returns the host's
    facts. `random` returns numbers in [0, 1). `book` receives the controller's addresses.
    """

    endpoint: str
    store: IdentityStore
    facts: Callable[[], Awaitable[Facts]]
    random: Callable[[], float]
    book: EndpointBook = field(default_factory=EndpointBook)

    @property
    def arguments(self) -> tuple[str, ...]:
        """The enrollment listeners from the agent's command line."""
        return tuple(self.endpoint.split(","))

    def list_addresses(self) -> tuple[str, ...]:
        """Return all known enrollment listeners, in the order in which to try them."""
        return tuple(dict.fromkeys((*(item.enrollment for item in self.book.known.candidates), *self.arguments)))

    async def enroll_with_retries(self) -> Identity:
        """Retry enrollment until it succeeds, and return the identity. A repeated error is logged only once."""
        backoff = generate_delays(self.random)
        last_warning = ""
        while True:
            attempted_with = self._read_token_and_hostname()
            try:
                identity = await self.try_enroll()
            except Unreachable as error:
                last_warning = _warn_once(str(error), last_warning)
                await asyncio.sleep(0.1 + next(backoff))
                continue
            except OSError as error:
                last_warning = _warn_once(
                    f"Cannot join the fleet yet: {disk_errors.format_disk_error(error, self.store.token_path)}.",
                    last_warning,
                )
                await asyncio.sleep(POLL_INTERVAL_SECONDS + next(backoff))
                continue
            except FairleadError as error:
                last_warning = _warn_once(
                    f"{error} Waiting for a new join token in {self.store.token_path}.", last_warning
                )
            else:
                if identity is not None:
                    return identity
                last_warning = _warn_once(
                    f"Waiting for a join token in {self.store.token_path}. Create one with `fairlead node token "
                    "create`.",
                    last_warning,
                )
            await self._wait_for_input_change(attempted_with)
            backoff = generate_delays(self.random)

    async def try_enroll(self) -> Identity | None:
        """Attempt enrollment once and return the saved identity, or None if there is no join token.

        Raises `Unreachable` or `OSError` for temporary errors, and `FairleadError` if a new token is needed.
        """
        token = self.store.read_token()
        if token is None:
            return None
        address, ca_pem = await find_controller(self.list_addresses(), token.ca_digest)
        identity, endpoints = await self._request_identity(address, token, ca_pem)
        self.store.complete_enrollment(identity)
        self.book.record_enrollment(identity, self.arguments, endpoints, address)
        _log.info("enrolled as node %s of fleet %s", identity.node_id, identity.fleet_id)
        return identity

    async def _request_identity(self, address: str, token: JoinToken, ca_pem: bytes) -> tuple[Identity, list[Endpoint]]:
        """Send the token's secret and a CSR to the controller, and return the new identity and its addresses."""
        key = self.store.ensure_enrollment_key()
        fleet_id = parse_fleet_id(ca_pem)
        request = enrollment_pb2.EnrollRequest(
            token_secret=token.secret,
            csr=build_csr(key),
            facts=to_message(await self.facts(), enrollment_pb2.Facts),
        )
        async with open_channel(address, Credentials(fleet_id, ca_pem)) as channel:
            try:
                response = await EnrollmentServiceStub(channel).Enroll(request, timeout=ENROLL_TIMEOUT_SECONDS)
            except grpc.RpcError as error:
                raise from_rpc_error(error) from None
        identity = Identity(
            response.node_id,
            response.fleet_id,
            response.fleet_endpoint,
            ca_pem.decode(),
            response.certificate_chain,
            encode_key_pem(key).decode(),
        )
        return identity, [from_message(item, Endpoint) for item in response.endpoints]

    def _read_token_and_hostname(self) -> tuple[bytes, str]:
        """Return the two inputs that a user can change after a refused enrollment."""
        return self.store.read_raw_token(), os.uname().nodename

    async def _wait_for_input_change(self, attempted_with: tuple[bytes, str]) -> None:
        """Wait until the join token or the hostname differs from the last attempt."""
        while self._read_token_and_hostname() == attempted_with:  # noqa: ASYNC110  # neither sends a notification
            await asyncio.sleep(POLL_INTERVAL_SECONDS)


def _warn_once(message: str, last_warning: str) -> str:
    """Log a warning unless it repeats the previous one, and return it."""
    if message != last_warning:
        _log.warning(message)
    return message
