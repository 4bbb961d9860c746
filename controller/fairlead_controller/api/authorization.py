"""Authorization, limits, auditing and revocation for every call by a user, over gRPC or from the dashboard."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from typing import Any

import structlog

from fairlead_controller.api import access, member_limits
from fairlead_controller.api.access import AccessRule, CallContext, ClusterScope
from fairlead_controller.api.member_limits import Member, MemberLimiter, identify_member
from fairlead_controller.api.resource_names import CLUSTERS, format_resource_name
from fairlead_controller.api.subjects import describe_subject, find_resource_cluster, list_resource_names, read_subject
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.fleet_state.tenant_members import has_tenant
from fairlead_controller.grpc_server.values import MAX_REQUEST_ITEMS, check_request
from fairlead_controller.model.security.credentials import track_certificate
from fairlead_controller.model.user import User
from fairlead_controller.pki.users import record_certificate_holder
from fairlead_controller.store.port import Store
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import Denied, FairleadError, Invalid, Unreachable
from fairlead_wire.reasons import Reason
from fairlead_wire.security.audit_chain import OUTCOME_ABANDONED, OUTCOME_DONE, OUTCOME_REQUESTED, AuditLine
from fairlead_wire.security.sso import is_sso_name
from fairlead_wire.util.cancellation import run_shielded
from fairlead_wire.util.storable_text import describe_unstorable

_log = structlog.get_logger(__name__)

FIRST_REQUEST_TIMEOUT_SECONDS = 0.5
LAST_SEEN_INTERVAL_SECONDS = 60.0
MAX_AUDITED_DENIALS_PER_MINUTE = 100
"""The limit is per user name. It prevents a revoked certificate from filling the disk. Members have lower limits."""
AUDIT_TOPIC = "audit"
"""The feed topic that announces new audit log entries."""


class Authorizer:
    """Authorizes and audits API calls by users, and cancels the calls of revoked users.

    `call_counts` counts finished calls by method and outcome. `limiter` limits the calls of tenants' members.
    """

    def __init__(self, store: Store, feed: ChangeFeed, clock: Clock) -> None:
        self._store = store
        self._feed = feed
        self._clock = clock
        self._active_calls: dict[str, set[asyncio.Timeout]] = defaultdict(set)
        self._denial_counts: Counter[str] = Counter()
        self._minute = 0
        self.call_counts: Counter[tuple[str, str]] = Counter()
        self.limiter = MemberLimiter()

    @asynccontextmanager
    async def authorize_call(
        self, call: CallContext, read_request: Callable[[], Awaitable[Any]], has_certificate: bool = True
    ) -> AsyncIterator[None]:
        """Authorize a call, run the `async with` block as that call, and audit the outcome.

        `read_request` returns the call's first request. `has_certificate` is false for dashboard sessions.

        Raises `Denied`, even in the middle of the block if the user is revoked while it runs. For a member, raises
        `Unreachable` or `Invalid` if the call exceeds a limit.
        """
        access.current_call.set(call)
        structlog.contextvars.bind_contextvars(request=call.request_id)
        outcome = OUTCOME_ABANDONED
        audited = False
        member = identify_member(call.principal)
        try:
            async with self._limit_lifetime(call), AsyncExitStack() as limits:
                try:
                    user = await self._check_user(call, has_certificate)
                    is_credential = user is not None and bool(user.list_creators(self._clock.now()))
                    # The limits follow the check for a revocation, so a revoked member uses none of the tenant's.
                    if member := identify_member(call.principal, is_credential):
                        await limits.enter_async_context(self.limiter.admit(member, call))
                    rule = access.authorize_method(call.method, call.principal)
                    if is_credential and not rule.allows_credentials:
                        raise _build_credential_error(call)
                except Denied:
                    await _read_denied_request(call, read_request)
                    raise
                await self._check_subject(call, rule, read_request)
                audited = rule.audited
                if audited:
                    await self._audit_request(call)
                yield
            outcome = OUTCOME_DONE
        except Exception as error:
            outcome = error.reason if isinstance(error, FairleadError) else "INTERNAL"
            if member and outcome == Reason.RATE_LIMITED:
                self.limiter.count_refusal(member)
            if _is_violation(error) and not audited:
                audited = self._should_audit_refusal(call.principal.name, member)
            raise
        finally:
            self.call_counts[_get_method_name(call), outcome] += 1
            if audited:
                with suppress(FairleadError):  # The call has finished and is in the process log.
                    await self._write_audit_entry(call, outcome)

    def cancel_calls(self, name: str) -> int:
        """Cancel all running calls of a user whose revocation has been stored, and return their number."""
        timeouts = [timeout for timeout in self._active_calls.get(name, ()) if not timeout.expired()]
        for timeout in timeouts:
            timeout.reschedule(0)
        return len(timeouts)

    async def forget_deleted_tenants(self, cluster: str) -> None:
        """Reset the limits of a cluster's deleted tenants."""
        if known := [tenant for tenant in self.limiter.list_tenants() if tenant.cluster == cluster]:
            deleted = await self._store.read(lambda stored: [item for item in known if not has_tenant(stored, item)])
            self.limiter.forget_tenants(deleted)

    @asynccontextmanager
    async def _limit_lifetime(self, call: CallContext) -> AsyncIterator[None]:
        """Cancel the block when the caller's certificate expires or the caller is revoked.

        A connection can stay open after its certificate expires, but its calls must then fail.
        """
        remaining = call.expires_at - self._clock.now()
        if remaining <= 0:
            raise _build_expired_error(call)
        timeout = asyncio.timeout(remaining)
        timeouts = self._active_calls[call.principal.name]
        try:
            async with timeout:
                timeouts.add(timeout)
                yield
        except TimeoutError:
            if not timeout.expired():
                raise
            raise (_build_expired_error(call) if timeout.when() else _build_revoked_error(call)) from None
        finally:
            timeouts.discard(timeout)

    async def _check_user(self, call: CallContext, has_certificate: bool) -> User | None:
        """Record the certificate's use, and return the user's earlier record. Raises `Denied` for a revoked user."""
        caller = call.principal
        now = self._clock.now()
        user = await self._store.read(lambda repositories: repositories.users.get(caller.name))
        if user is not None and caller.epoch < user.epoch:
            raise _build_revoked_error(call)
        if (tenant := caller.tenant) and not await self._store.read(partial(has_tenant, scope=tenant)):
            raise Denied(
                f"Tenant {tenant} does not exist, so user {caller.name} has no access.",
                "Ask a fleet admin for access to another tenant.",
                reason=Reason.PERSON_REVOKED,
            )
        if has_certificate and (user is None or _is_record_outdated(user, call, now)):
            with suppress(FairleadError):  # A user must be able to investigate a full disk.
                await self._store.write_relaxed(
                    lambda repositories: record_certificate_holder(
                        repositories, caller, call.expires_at, now, is_seen=True, certificate=call.certificate
                    )
                )
        return user

    async def _check_subject(
        self, call: CallContext, rule: AccessRule, read_request: Callable[[], Awaitable[Any]]
    ) -> None:
        """Note the call's target for the audit log, and raise `Denied` if it is outside the caller's clusters."""
        is_scoped = rule.scope is ClusterScope.NAMED and call.principal.clusters
        if not (is_scoped or rule.audited):
            return
        subject = read_subject(call.method, await read_request())
        call.subject = describe_subject(subject)
        if not is_scoped:
            return
        names = list_resource_names(subject)
        if not names:
            raise access.build_scope_error(call.principal, "the request does not name a cluster or node")
        if len(names) > MAX_REQUEST_ITEMS or any(map(describe_unstorable, names)):
            check_request(subject)  # Reject the names before they are looked up.
        if tenant := call.principal.tenant:  # The handler limits the call to the tenant.
            if set(names) != {format_resource_name(CLUSTERS, tenant.cluster)}:
                raise access.build_scope_error(call.principal, "the request names another cluster or resource")
            return
        for name in dict.fromkeys(names):
            if not call.principal.can_access(await self._store.read(partial(find_resource_cluster, resource=name))):
                raise access.build_scope_error(
                    call.principal, f"{name} was not found in any cluster that this user can access"
                )

    async def _audit_request(self, call: CallContext) -> None:
        """Write the audit entry for the start of a call, and fail the call if that is impossible.

        This ensures that no change goes unaudited. Sensitive Docker reads still proceed, so that users can find the
        cause in the logs.
        """
        try:
            await self._write_audit_entry(call, OUTCOME_REQUESTED)
        except FairleadError:
            if _get_method_name(call) not in access.SENSITIVE_DOCKER_METHODS:
                raise

    async def _write_audit_entry(self, call: CallContext, outcome: str) -> None:
        fields = {
            "principal": call.principal.name,
            "method": _get_method_name(call),
            "subject": call.subject,
            "outcome": outcome,
        }
        line = AuditLine(0, role=call.principal.role, address=call.address, request=call.request_id, **fields)
        now = self._clock.now()
        _log.info("call", **fields)
        try:
            # No sync is needed: the change itself is written durably, which also persists all earlier writes.
            await run_shielded(self._store.write_relaxed(lambda repositories: repositories.audit.append(line, now)))
        finally:
            self._feed.publish(AUDIT_TOPIC)

    def _should_audit_refusal(self, name: str, member: Member | None) -> bool:
        """Count a refused call, and return whether the user is still within the limit for auditing such calls."""
        if member:
            return self.limiter.take_token(member, member_limits.AUDITED_REFUSALS)
        if (minute := int(self._clock.now() // 60)) != self._minute:
            self._minute = minute
            self._denial_counts = Counter()
        self._denial_counts[name] += 1
        return self._denial_counts[name] <= MAX_AUDITED_DENIALS_PER_MINUTE


def _is_violation(error: Exception) -> bool:
    """Return whether a caller has exceeded their permissions or limits. A node's policy applies to every caller."""
    if isinstance(error, Denied):
        return error.reason != Reason.NODE_POLICY
    return isinstance(error, Unreachable) and error.reason == Reason.RATE_LIMITED


def _is_record_outdated(user: User, call: CallContext, now: float) -> bool:
    """Return whether a call shows something that the user's record is missing."""
    if call.principal.epoch > user.epoch or abs(now - user.seen_at) > LAST_SEEN_INTERVAL_SECONDS:
        return True
    tracked = user.certificates
    return call.certificate is not None and track_certificate(tracked, call.certificate, now, is_used=True) != tracked


async def _read_denied_request(call: CallContext, read_request: Callable[[], Awaitable[Any]]) -> None:
    """Read the first request of a denied call, so that the audit log shows its subject.

    Reading it also lets a gRPC client finish writing the first frame of a stream. Otherwise the client would report the
    failed write instead of the denial.
    """
    with suppress(TimeoutError, Invalid):
        async with asyncio.timeout(FIRST_REQUEST_TIMEOUT_SECONDS):
            call.subject = describe_subject(read_subject(call.method, await read_request()))


def _get_method_name(call: CallContext) -> str:
    return call.method.rpartition("/")[2]


def _build_credential_error(call: CallContext) -> Denied:
    return Denied(
        f"Permission denied: {call.principal.name} is a credential and cannot call {_get_method_name(call)}, which "
        "could extend access beyond its lifetime.",
        "Use a context from an invitation or from `fairlead-controller admin-cert`.",
        reason=Reason.ROLE_TOO_LOW,
    )


def _build_revoked_error(call: CallContext) -> Denied:
    if is_sso_name(name := call.principal.name):
        return Denied(
            f"The session of {name} has been revoked, or the single sign-on settings have changed.",
            "Run `fairlead login` to log in again.",
            reason=Reason.PERSON_REVOKED,
        )
    next_step = "Ask an admin to invite you again with `fairlead user invite`."
    return Denied(f"Access for user {call.principal.name} has been revoked.", next_step, reason=Reason.PERSON_REVOKED)


def _build_expired_error(call: CallContext) -> Unreachable:
    """Build the error for a call whose client certificate has expired."""
    if is_sso_name(name := call.principal.name):
        return Unreachable(f"The session of {name} has expired.", "Run `fairlead login` to log in again.")
    return Unreachable(
        f"The client certificate of {call.principal.name} has expired.", "Reconnect with a valid certificate."
    )
