"""Logs in with single sign-on. The CLI talks only to the controller, which talks to the OIDC provider."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass
from typing import Any

import grpc

from fairlead.api.v1 import sso_pb2 as pb
from fairlead.api.v1 import sso_pb2_grpc
from fairlead.client.endpoints import (
    Announcement,
    apply_announcement,
    list_takeover_candidates,
    pin_context,
    read_announcement,
)
from fairlead.client.failures import is_tls_rejection
from fairlead_cli.commands.access.loopback import listen_for_redirect
from fairlead_cli.commands.access.outside_address import choose_endpoint, explain_blocked_login
from fairlead_cli.connection.client import UNKNOWN_THERE
from fairlead_cli.local_state.contexts import Context
from fairlead_cli.render.console import print_err
from fairlead_cli.system import browser
from fairlead_wire.display.formatting import format_duration
from fairlead_wire.errors import Denied, FairleadError, Overdue, Refused, Unreachable
from fairlead_wire.protocol.endpoints import Endpoint
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.protocol.takeover import find_takeover
from fairlead_wire.reasons import Reason
from fairlead_wire.security.channels import Credentials, open_channel
from fairlead_wire.security.failover import find_address, try_addresses, wait_until_connected
from fairlead_wire.security.identity import build_csr, encode_key_pem, generate_key
from fairlead_wire.security.sso import LoginAddress
from fairlead_wire.security.tls_bootstrap import TIMEOUT_SECONDS, find_controller, parse_fleet_id

CALL_SECONDS = 45.0
"""One call may wait for five requests to the provider."""
SLOW_DOWN_SECONDS = 5  # RFC 8628, 3.5
MAX_FAILED_POLLS = 3
_NEW_ADDRESS_HINT = "Ask a fleet admin for the login command that `fairlead user sso show` prints."


@dataclass(frozen=True)
class LoginOptions:
    """How to log in. `port` receives the browser's redirect, and an empty `role` selects the user's highest role."""

    uses_device_flow: bool
    port: int
    role: str = ""
    tenant: str = ""


async def log_in_at_address(name: str, address: LoginAddress, options: LoginOptions) -> Context:
    """Verify the controller against the CA digest in a login address, log in, and return the new context."""
    try:
        endpoint, ca_pem = await find_controller(address.endpoint.split(","), address.ca_digest)
    except Unreachable as error:
        raise explain_blocked_login(error, address.endpoint) from None
    except Refused:
        raise Refused(
            f"The server at {address.endpoint} is not the controller of this login address, or the fleet's CA was "
            "rotated. Nothing was sent to that server.",
            _NEW_ADDRESS_HINT,
        ) from None
    return await _log_in(name, endpoint, Credentials(parse_fleet_id(ca_pem), ca_pem), options)


async def log_in_again(context: Context, options: LoginOptions) -> Context:
    """Log in to the controller of a context from an earlier login, and return the context with a new certificate."""
    trust = Credentials(context.fleet_id, context.authority.encode())
    return await _log_in(context.name, await _find_login_endpoint(context, trust), trust, options)


async def _find_login_endpoint(context: Context, trust: Credentials) -> str:
    """Return the enrollment listener of the context's controller, or of a controller that took over."""
    addresses = tuple(dict.fromkeys((*context.sso_endpoints, context.sso_endpoint)))
    holders = {pin_context(context, fleet).sso_endpoint: fleet for fleet in list_takeover_candidates(context)}
    if not holders:
        return await find_address(addresses, lambda address: open_channel(address, trust), TIMEOUT_SECONDS)

    async def probe(address: str) -> None:
        if address in addresses:
            channel = await wait_until_connected(open_channel(address, trust))
            await channel.close(None)
        elif not await find_takeover([Endpoint(holders[address], address)], trust, 0):
            raise Unreachable("No controller has taken over.")

    candidates = tuple(dict.fromkeys((*addresses, *holders)))
    return (await try_addresses(candidates, probe, timeout=TIMEOUT_SECONDS))[0]


async def _log_in(name: str, endpoint: str, trust: Credentials, options: LoginOptions) -> Context:
    key = generate_key()
    request = pb.FinishSsoLoginRequest(csr=build_csr(key), role=options.role, tenant=options.tenant)
    async with open_channel(endpoint, trust) as channel:
        flow = _LoginFlow(sso_pb2_grpc.SsoLoginServiceStub(channel), endpoint, request)
        response = await (flow.run_on_device() if options.uses_device_flow else flow.run_in_browser(options.port))
    context = Context(
        name,
        choose_endpoint(response.fleet_endpoint, endpoint, flow.announcement.enrollment if flow.announcement else ()),
        trust.fleet_id,
        trust.authority.decode(),
        response.certificate,
        encode_key_pem(key).decode(),
        sso_endpoint=endpoint,
    )
    return apply_announcement(context, flow.announcement) if flow.announcement else context


class _LoginFlow:
    """Runs one login against a verified controller. `request` has the CSR and the role."""

    def __init__(self, stub: Any, endpoint: str, request: pb.FinishSsoLoginRequest) -> None:
        self._stub = stub
        self._endpoint = endpoint
        self._request = request
        self.announcement: Announcement | None = None

    async def run_in_browser(self, port: int) -> pb.FinishSsoLoginResponse:
        """Open the provider's page, wait for its redirect, and exchange the code for a certificate."""
        async with listen_for_redirect(port) as listener:
            login = await self._start(listener.port)
            listener.state = login.state
            print_err(f"Log in with your browser. If no page opens, open this URL on this machine:\n\n  {login.url}\n")
            with browser.open_secret_link(login.url) if browser.has_display() else nullcontext():
                async with _wait_for_user(login.ttl_seconds):
                    query = await listener.query
        if "code" not in query:
            cause = " ".join(query.get(key, "") for key in ("error", "error_description")).strip()[:200]
            raise Denied(
                f"The OIDC provider rejected the login: {cause!r}.", "Log in again.", reason=Reason.SSO_LOGIN_FAILED
            )
        self._request.code = query["code"]
        return await self._finish()

    async def run_on_device(self) -> pb.FinishSsoLoginResponse:
        """Show the user code, and poll until the user has confirmed it on any device."""
        login = await self._start(0)
        print_err(f"Open this URL on any device, and enter or confirm the code {login.user_code}:\n\n  {login.url}\n")
        interval = login.poll_seconds
        failures = 0
        async with _wait_for_user(login.ttl_seconds):
            while True:
                await pause_between_polls(interval)
                try:
                    response = await self._finish()
                except Unreachable:
                    if (failures := failures + 1) == MAX_FAILED_POLLS:
                        raise
                    continue
                if response.certificate:
                    return response
                interval = interval + SLOW_DOWN_SECONDS * response.slow_down
                failures = 0

    async def _start(self, port: int) -> pb.StartSsoLoginResponse:
        try:
            login: pb.StartSsoLoginResponse = await self._stub.StartSsoLogin(
                pb.StartSsoLoginRequest(redirect_port=port), timeout=CALL_SECONDS
            )
        except grpc.RpcError as error:
            raise self._convert_error(error) from None
        self._request.ticket = login.ticket
        return login

    async def _finish(self) -> pb.FinishSsoLoginResponse:
        try:
            call = self._stub.FinishSsoLogin(self._request, timeout=CALL_SECONDS)
            response: pb.FinishSsoLoginResponse = await call
            self.announcement = read_announcement(await call.trailing_metadata())
        except grpc.RpcError as error:
            raise self._convert_error(error) from None
        return response

    def _convert_error(self, error: grpc.RpcError) -> FairleadError:
        converted = from_rpc_error(error)
        if converted.code == UNKNOWN_THERE:
            return Refused(
                f"The server at {self._endpoint} does not offer single sign-on.",
                "Check that the address has the enrollment port, and that the controller is up to date.",
            )
        # An error without a next step came from gRPC itself, not from a controller.
        if converted.next_step or not isinstance(converted, Unreachable):
            return converted
        if is_tls_rejection(converted.message):
            return Refused(
                f"The server at {self._endpoint} is not the controller of this context, or the fleet's CA was rotated.",
                _NEW_ADDRESS_HINT,
            )
        return Unreachable(
            f"The controller at {self._endpoint} does not respond.",
            "Check that the controller is running and that no firewall blocks the port.",
        )


async def pause_between_polls(seconds: float) -> None:
    """Wait for the polling interval of a device flow."""
    await asyncio.sleep(seconds)


@asynccontextmanager
async def _wait_for_user(seconds: int) -> AsyncIterator[None]:
    """Announce the wait, and raise `Overdue` if the block takes longer than the login is valid."""
    print_err(f"Waiting up to {format_duration(seconds)} for you to log in. Press Ctrl-C to cancel.")
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError:
        raise Overdue(
            f"The login was not completed within {format_duration(seconds)}.",
            "Log in again. If the browser runs on another machine, add --device.",
        ) from None
