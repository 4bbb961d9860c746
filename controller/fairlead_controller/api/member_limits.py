"""Limits the API calls of tenants' members, who share the controller with the fleet's admins and with other tenants.

Each limit applies to one member, and at twice the size to the member's *group*, so one member leaves half for the
others. A tenant has two groups: its admins, and everyone else, including credentials. No number of other members can
therefore keep an admin from revoking them.

A rate is a token bucket, stored as the time at which it is full again. A call reserves its tokens in all of its buckets
or in none, and then sleeps until they are due. Waiting calls count as open, so their number is limited too. A refusal
is `Unreachable`, because released clients retry uploads and watches after that error.

The state is only in memory. Full buckets and zero counts are dropped, and a new bucket needs a token of its group. The
state therefore grows with the number of tenants, but not with the number of calls or user names.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from typing import NamedTuple

from fairlead_controller.api.access import RULES, CallContext
from fairlead_wire.errors import Invalid, Unreachable
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import Principal, Role, TenantScope

GROUP_FACTOR = 2
MAX_REQUEST_BYTES = 1024 * 1024
BYTES_PER_TOKEN = 4096
"""A request takes one more token for each such part, because checking its lists takes time."""
MAX_DASHBOARD_CONNECTIONS = 1000
"""The limit of each dashboard listener, for all users."""
CLEANUP_INTERVAL_SECONDS = 60.0


@dataclass(frozen=True)
class Rate:
    """One member's token bucket. A call is refused if it would wait longer than `max_wait_seconds`."""

    subject: str
    per_second: float
    burst: int
    max_wait_seconds: float = 0.0


@dataclass(frozen=True)
class Capacity:
    """The number of calls that one member can have open. `total` applies to the members of all tenants together."""

    subject: str
    per_member: int
    total: float = math.inf


# The CLI waits 10 seconds for most responses, and at least 120 for those of `CLUSTER_CALLS`.
CALLS = Rate("API calls", 25, 500, max_wait_seconds=5)
AUDITED_CALLS = Rate("changes", 1 / 60, 1000, max_wait_seconds=5)
CLUSTER_CALLS = Rate("volume and image checks", 1, 200, max_wait_seconds=60)
AUDITED_REFUSALS = Rate("audit entries for refused calls", 20 / 3600, 200)
AUDITED_ADDRESSES = Rate("audit entries for kubectl's IP addresses", 1 / 60, 500)
LOGINS = Rate("single sign-on logins", 20 / 3600, 200)

OPEN_CALLS = Capacity("open API calls", 250)
UPLOADS = Capacity("running uploads", 16)
TUNNELS = Capacity("dashboard connections", 50, total=MAX_DASHBOARD_CONNECTIONS // 2)
LIVE_PAGES = Capacity("dashboard pages with live updates", 25, total=MAX_DASHBOARD_CONNECTIONS // 2)

_TABLE_SCAN_TOKENS = 10
_TABLE_SCANS = ("/ListPeople", "/ListWebSessions")


class Member(NamedTuple):
    """The owner of a bucket or count. The epoch gives a revoked user's name a fresh start."""

    tenant: TenantScope
    is_admin: bool
    name: str = ""
    epoch: int = 0

    @property
    def group(self) -> Member:
        """The owner of the buckets and counts that this member shares with others."""
        return Member(self.tenant, self.is_admin)


@dataclass
class _TenantState:
    full_at: dict[tuple[Rate, Member], float] = field(default_factory=dict)
    outcomes: Counter[str] = field(default_factory=Counter)


def identify_member(principal: Principal, is_credential: bool = False) -> Member | None:
    """Return the member whose limits apply to a principal, or None if the principal is not a tenant's member."""
    if principal.tenant is None:
        return None
    is_admin = principal.role is Role.TENANT_ADMIN and not is_credential
    return Member(principal.tenant, is_admin, principal.name, principal.epoch)


def check_request_size(size_bytes: int) -> None:
    """Raise `Invalid` if a member's request, or one message of a stream, is too large to be decoded."""
    if size_bytes > MAX_REQUEST_BYTES:
        raise Invalid(
            f"The request has {size_bytes} bytes, but a tenant's member can send at most {MAX_REQUEST_BYTES}.",
            "Split it into smaller requests.",
            reason=Reason.REQUEST_TOO_LARGE,
        )


class MemberLimiter:
    """Delays or refuses the calls of members who exceed a limit."""

    def __init__(self) -> None:
        self._tenants: dict[TenantScope, _TenantState] = defaultdict(_TenantState)
        self._open_counts: Counter[tuple[Capacity, Member | None]] = Counter()
        self._cleanup_at = 0.0

    @asynccontextmanager
    async def admit(self, member: Member, call: CallContext) -> AsyncIterator[None]:
        """Wait for a call's turn, and count it as open during the block. Raises `Unreachable` or `Invalid`."""
        check_request_size(call.request_bytes)
        with ExitStack() as stack:
            for capacity in _list_capacities(call):
                stack.enter_context(self._hold(member, capacity))
            if seconds := self._reserve(member, _count_tokens(call)):
                self._tenants[member.tenant].outcomes["delayed"] += 1
                await asyncio.sleep(seconds)
            yield

    def take_token(self, member: Member, rate: Rate) -> bool:
        """Take a token if one is available now, and return whether it was."""
        seconds, full_at = self._plan(member, rate, 1)
        if not seconds:
            self._tenants[member.tenant].full_at.update(full_at)
        return not seconds

    def count_refusal(self, member: Member) -> None:
        """Count a call that the limiter or the call's handler has refused because of a limit."""
        self._tenants[member.tenant].outcomes["refused"] += 1

    def list_tenants(self) -> list[TenantScope]:
        """Return the tenants whose members have made calls."""
        return list(self._tenants)

    def forget_tenants(self, tenants: Iterable[TenantScope]) -> None:
        """Drop the buckets and counters of deleted tenants, so that a new tenant does not inherit them."""
        for tenant in tenants:
            self._tenants.pop(tenant, None)

    def count_limited_calls(self) -> dict[tuple[str, str, str], int]:
        """Return the number of calls by cluster, tenant and outcome, which is "delayed" or "refused"."""
        return {
            (tenant.cluster, tenant.name, outcome): count
            for tenant, state in self._tenants.items()
            for outcome, count in state.outcomes.items()
        }

    @contextmanager
    def _hold(self, member: Member, capacity: Capacity) -> Iterator[None]:
        limits = {
            (capacity, member): capacity.per_member,
            (capacity, member.group): capacity.per_member * GROUP_FACTOR,
            (capacity, None): capacity.total,
        }
        if any(self._open_counts[key] >= limit for key, limit in limits.items()):
            raise _build_refusal(member, capacity.subject, "Close some of them, or try again later.")
        self._open_counts.update(limits.keys())
        try:
            yield
        finally:
            for key in limits:
                self._open_counts[key] -= 1
                if not self._open_counts[key]:
                    del self._open_counts[key]

    def _reserve(self, member: Member, tokens: Mapping[Rate, int]) -> float:
        """Take a call's tokens, and return the seconds until they are due. A refused call takes none."""
        plans = {rate: self._plan(member, rate, count) for rate, count in tokens.items()}
        for rate, (seconds, _) in plans.items():
            if seconds > rate.max_wait_seconds:
                raise _build_refusal(member, rate.subject, f"Try again in {math.ceil(seconds)} s.")
        for _, full_at in plans.values():
            self._tenants[member.tenant].full_at.update(full_at)
        return max(seconds for seconds, _ in plans.values())

    def _plan(self, member: Member, rate: Rate, tokens: int) -> tuple[float, dict[tuple[Rate, Member], float]]:
        """Return the seconds until tokens are due, and the state of the member's and the group's bucket afterward."""
        now = asyncio.get_running_loop().time()
        self._drop_full_buckets(now)
        stored = self._tenants[member.tenant].full_at
        full_at = {
            (rate, owner): max(now, stored.get((rate, owner), now)) + tokens / (rate.per_second * factor)
            for owner, factor in ((member, 1), (member.group, GROUP_FACTOR))
        }
        seconds = max(full_at.values()) - now - rate.burst / rate.per_second
        return max(0.0, round(seconds, 3)), full_at

    def _drop_full_buckets(self, now: float) -> None:
        if now >= self._cleanup_at:
            self._cleanup_at = now + CLEANUP_INTERVAL_SECONDS
            for state in self._tenants.values():
                state.full_at = {key: at for key, at in state.full_at.items() if at > now}


def _build_refusal(member: Member, subject: str, next_step: str) -> Unreachable:
    return Unreachable(
        f"Too many {subject} for user {member.name} or tenant {member.tenant.name}. The request had no effect.",
        next_step,
        reason=Reason.RATE_LIMITED,
    )


def _list_capacities(call: CallContext) -> Iterator[Capacity]:
    yield OPEN_CALLS
    if call.method.endswith("/UploadBlob"):
        yield UPLOADS
    if call.method.endswith("/OpenWebRelay"):
        yield TUNNELS
    if call.is_live_page:
        yield LIVE_PAGES


def _count_tokens(call: CallContext) -> dict[Rate, int]:
    """Return the tokens that a call takes from each rate. A call that the role does not allow takes only `CALLS`."""
    base_tokens = _TABLE_SCAN_TOKENS if call.method.endswith(_TABLE_SCANS) else 1
    tokens = {CALLS: base_tokens + call.request_bytes // BYTES_PER_TOKEN}
    rule = RULES.get(call.method)
    if rule is None or call.principal.role not in rule.roles:
        return tokens
    if rule.audited:
        tokens[AUDITED_CALLS] = 1
    if "VolumeService/" in call.method or call.method.endswith("/VerifyFleetImage"):
        tokens[CLUSTER_CALLS] = 1
    return tokens
