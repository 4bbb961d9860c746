"""Decides which grants and users a caller can manage. A tenant's admin manages only that tenant's members. No I/O.

A member's user name ends with `@TENANT.CLUSTER`. Each tenant therefore has its own names, and its admins can neither
discover nor take over the users of the fleet or of another tenant.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from fairlead_controller.api.access import build_scope_error
from fairlead_controller.model.spec_fields import NAME_PATTERN
from fairlead_controller.model.user import User
from fairlead_wire.errors import Exists, Problem, Refused
from fairlead_wire.security.identity import RANKED_ROLES, TENANT_ROLES, Principal, TenantScope, parse_tenant_scope

MAX_CLUSTERS = 100
_NAME = NAME_PATTERN.strip("^$")


def validate_grant(role: str, clusters: Sequence[str]) -> Iterator[Problem]:
    """Yield the problems of a role and its scope: clusters, or one CLUSTER/TENANT for a tenant role."""
    if role not in RANKED_ROLES:
        yield Problem("role", f"must be one of {', '.join(RANKED_ROLES)} (got {role!r})")
    elif role in TENANT_ROLES:
        if len(clusters) != 1 or not re.fullmatch(f"{_NAME}/{_NAME}", clusters[0]):
            yield Problem("clusters", f"must be one tenant in the form CLUSTER/TENANT, for the {role} role")
        return
    if len(clusters) > MAX_CLUSTERS:
        yield Problem("clusters", f"must have at most {MAX_CLUSTERS} entries")
    for cluster in clusters[:MAX_CLUSTERS]:
        if parse_tenant_scope(cluster):
            yield Problem("clusters", f"{cluster!r} is a tenant, which requires one of {', '.join(TENANT_ROLES)}")
        elif not re.fullmatch(NAME_PATTERN, cluster):
            yield Problem("clusters", f"{cluster!r} is not a valid cluster name (use a-z, 0-9 and dashes)")


def authorize_grant(caller: Principal, role: str, clusters: Sequence[str]) -> TenantScope | None:
    """Return the tenant of a valid grant, if any. Raises `Denied` if a tenant's admin grants anything else."""
    tenant = parse_tenant_scope(clusters[0]) if role in TENANT_ROLES else None
    if caller.tenant and tenant != caller.tenant:
        raise build_scope_error(caller, "the request grants access outside that tenant")
    return tenant


def qualify_name(name: str, tenant: TenantScope | None) -> str:
    """Return the full user name of a tenant's member, or the unchanged name without a tenant."""
    suffix = _format_suffix(tenant) if tenant else ""
    return name if name.endswith(suffix) else name + suffix


def can_manage(caller: Principal, user: User) -> bool:
    """Return whether an admin, or a tenant's admin, can see and revoke a user."""
    if caller.tenant is None:
        return True
    is_member = user.role in TENANT_ROLES and user.clusters == caller.clusters and not user.is_former_member
    return is_member and user.name.endswith(_format_suffix(caller.tenant))


def can_see_name(caller: Principal, name: str) -> bool:
    """Return whether a caller may learn a user's name. A member learns only the names of the tenant's members."""
    return caller.tenant is None or name.endswith(_format_suffix(caller.tenant))


def require_grantor(caller: Principal, record: User | None, now: float) -> None:
    """Raise `Refused` if the caller is a credential, which could otherwise keep its access after it expires.

    `record` is the caller's. A restored database may not have it, but a member with a fixed lifetime is always a
    credential.
    """
    if caller.invited or caller.renewable:
        return
    if caller.tenant or (record is not None and record.list_creators(now)):
        raise Refused(
            f"{caller.name} is a credential with a fixed lifetime, so it cannot invite users or create credentials.",
            "Run the command as a user who logged in with an invitation.",
        )


def require_name_for_credential(caller: Principal, user: User, now: float) -> None:
    """Raise `Exists` if a credential would act under the name of the caller, or of a user who renews their access."""
    has_fixed_lifetime = bool(user.certificates) and not any(item.is_renewable for item in user.certificates)
    is_taken = user.is_invited(now) or (user.ends_at > now and not has_fixed_lifetime)
    if is_taken or user.name == caller.name:
        raise Exists(f"The name {user.name} belongs to a user who is not a credential.", "Choose another name.")


def _format_suffix(tenant: TenantScope) -> str:
    return f"@{tenant.name}.{tenant.cluster}"
