"""Runs single sign-on logins for the CLI and the dashboard.

The controller is the OIDC client. It obtains each ID token directly from the provider, so callers never see a token or
the client secret, and cannot present a token that was issued for something else.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, TypeVar

import structlog

from fairlead_controller.api import member_limits
from fairlead_controller.api.actions.sso.users import (
    read_account,
    register_account,
    require_grant,
    revoke_tokens_of_former_admin,
)
from fairlead_controller.api.authorization import AUDIT_TOPIC
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.security.sso import SsoSettings
from fairlead_controller.oidc.tickets import Ticket, TicketIssuer, build_stale_login_error
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Denied, FairleadError, Refused
from fairlead_wire.reasons import Reason
from fairlead_wire.security.audit_chain import OUTCOME_DONE, AuditLine
from fairlead_wire.security.identity import Principal, Role

if TYPE_CHECKING:
    from fairlead_controller.oidc.provider import DeviceAuthorization, Provider

_log = structlog.get_logger(__name__)

BROWSER_LOGIN_SECONDS = 600
MAX_CALLS_PER_MINUTE = 120
"""The limit is per IP address. Each call may cause a request to the provider."""
MAX_AUDITED_FAILURES_PER_HOUR = 60
"""The limit is per user name, and unidentified callers share one. It prevents failed logins from filling the disk."""
AUDIT_METHOD = "SsoLogin"

T = TypeVar("T")
SessionCreator = Callable[[Repositories, Principal, int], T]
"""Creates a certificate or a dashboard session for a principal. The last argument is its lifetime in seconds."""


@dataclass(frozen=True, repr=False)
class BrowserLogin:
    """A started authorization code flow. The redirect from `url` must return `state`."""

    ticket: str
    url: str
    state: str


@dataclass(frozen=True, repr=False)
class Completion:
    """A caller's request to complete a login.

    `code` is empty in the device flow. `state` is None if the caller has checked the redirect's state itself.
    """

    ticket: str
    address: str
    code: str = ""
    state: str | None = None
    role: str = ""
    tenant: str = ""


@dataclass(frozen=True)
class Waiting:
    """The result of a device flow that the user has not confirmed yet."""

    slow_down: bool


class SsoLogins:
    """Starts and completes the logins of one kind of client, which `client_name` identifies in the audit log.

    Tickets are valid only at the object that created them.
    """

    def __init__(self, deps: ApiDependencies, client_name: str) -> None:
        self._deps = deps
        self._client_name = client_name
        self._tickets = TicketIssuer()
        self._provider: Provider | None = None
        self._calls = _PeriodCounter(60)
        self._failures = _PeriodCounter(3600)

    async def start_browser_flow(self, address: str, redirect_uri: str) -> BrowserLogin:
        """Start an authorization code flow for the caller at the IP address `address`."""
        provider = await self._get_provider(address)
        ticket = replace(self._create_ticket(provider.settings), redirect_uri=redirect_uri)
        url = await provider.build_authorization_url(redirect_uri, ticket.state, ticket.nonce, ticket.verifier)
        return BrowserLogin(self._tickets.encrypt(ticket), url, ticket.state)

    async def start_device_flow(self, address: str) -> tuple[str, DeviceAuthorization]:
        """Start a device flow, and return its ticket and the instructions for the user."""
        provider = await self._get_provider(address)
        ticket = self._create_ticket(provider.settings)
        device = await provider.start_device_flow(ticket.verifier)
        ticket = replace(ticket, device_code=device.device_code, expires_at=self._deps.clock.now() + device.ttl_seconds)
        return self._tickets.encrypt(ticket), device

    async def complete(self, completion: Completion, create_session: SessionCreator[T]) -> T | Waiting:
        """Verify a login, and create its session in the transaction that audits it. Raises `Denied`."""
        provider = await self._get_provider(completion.address)
        settings = provider.settings
        ticket = self._tickets.decrypt(completion.ticket, self._deps.clock.now())
        if ticket.client != _identify_client(settings) or completion.state not in (None, ticket.state):
            raise build_stale_login_error()
        line = AuditLine(address=completion.address, method=AUDIT_METHOD, subject=self._client_name)
        try:
            claims = await _fetch_claims(provider, ticket, completion.code)
            if isinstance(claims, Waiting):
                return claims
            self._tickets.redeem(ticket, now := self._deps.clock.now())
            account = read_account(settings, claims)
            line = replace(line, principal=account.name)
            grant = require_grant(settings, account, completion.role, completion.tenant)
            self._limit_member(Principal(account.name, Role(grant.role), grant.clusters))

            def log_in(repositories: Repositories) -> T:
                if repositories.sso_settings.get() != settings:
                    raise build_stale_login_error()
                principal = register_account(repositories, account, grant)
                revoke_tokens_of_former_admin(repositories, settings, account, now)
                session = create_session(repositories, principal, settings.session_seconds)
                clusters = f" clusters={','.join(grant.clusters)}" if grant.clusters else ""
                subject = f"{self._client_name} groups={','.join(grant.groups)}{clusters}"
                repositories.audit.append(replace(line, role=grant.role, subject=subject, outcome=OUTCOME_DONE), now)
                return session

            session = await self._deps.store.write(log_in)
        except Denied as error:
            await self._audit_failure(line, error)
            raise
        self._deps.feed.publish(AUDIT_TOPIC)
        self._deps.feed.publish("events")
        return session

    async def _get_provider(self, address: str) -> Provider:
        """Return the client of the current provider. Raises `Refused` if SSO is off or `address` calls too often."""
        if self._calls.add(address, self._deps.clock.now()) > MAX_CALLS_PER_MINUTE:
            raise Refused(
                f"Too many login requests from {address}.", "Try again in a minute.", reason=Reason.SSO_LOGIN_FAILED
            )
        settings = await self._deps.store.read(lambda repositories: repositories.sso_settings.get())
        if settings is None:
            raise Refused(
                "Single sign-on is not configured for this fleet.",
                "Ask a fleet admin for an invitation, or to run `fairlead user sso set`.",
                reason=Reason.SSO_NOT_CONFIGURED,
            )
        if self._provider is None or self._provider.settings != settings:
            self._provider = create_provider(settings)
        return self._provider

    def _create_ticket(self, settings: SsoSettings) -> Ticket:
        state, nonce, verifier = (self._deps.clock.random_bytes(32).hex() for _ in range(3))
        return Ticket(
            _identify_client(settings), state, nonce, verifier, self._deps.clock.now() + BROWSER_LOGIN_SECONDS
        )

    async def _audit_failure(self, line: AuditLine, error: Denied) -> None:
        if self._failures.add(line.principal, self._deps.clock.now()) > MAX_AUDITED_FAILURES_PER_HOUR:
            return
        _log.info("login failed", principal=line.principal, address=line.address, cause=error.message)
        line = replace(line, outcome=error.reason)
        now = self._deps.clock.now()
        with suppress(FairleadError):  # The login is refused in any case.
            await self._deps.store.write_relaxed(lambda repositories: repositories.audit.append(line, now))
        self._deps.feed.publish(AUDIT_TOPIC)

    def _limit_member(self, principal: Principal) -> None:
        """Raise `Refused` if a tenant's member logs in too often, because each login is audited."""
        member = member_limits.identify_member(principal)
        if member and not self._deps.authorizer.limiter.take_token(member, member_limits.LOGINS):
            raise Refused(
                f"Too many logins for user {member.name} or tenant {member.tenant.name}.",
                "Try again in a few minutes.",
                reason=Reason.SSO_LOGIN_FAILED,
            )


class _PeriodCounter:
    """Counts occurrences by key, and starts again in each period."""

    def __init__(self, seconds: int) -> None:
        self._seconds = seconds
        self._period = 0
        self._counts: Counter[str] = Counter()

    def add(self, key: str, now: float) -> int:
        """Count one occurrence, and return the number of occurrences in the current period."""
        if (period := int(now // self._seconds)) != self._period:
            self._period = period
            self._counts = Counter()
        self._counts[key] += 1
        return self._counts[key]


def create_provider(settings: SsoSettings) -> Provider:
    """Create the client of a provider. Its libraries are imported here, so that they do not slow down startup."""
    from fairlead_controller.oidc.provider import Provider

    return Provider(settings)


async def _fetch_claims(provider: Provider, ticket: Ticket, code: str) -> Mapping[str, Any] | Waiting:
    """Obtain the ID token of a login from the provider, and return its verified claims."""
    from fairlead_controller.oidc.provider import Pending

    if not ticket.device_code:
        return await provider.redeem_code(code, ticket.redirect_uri, ticket.nonce, ticket.verifier)
    result = await provider.poll_device_flow(ticket.device_code, ticket.verifier)
    return Waiting(result is Pending.SLOW_DOWN) if isinstance(result, Pending) else result


def _identify_client(settings: SsoSettings) -> str:
    return f"{settings.issuer} {settings.client_id}"
