"""Decides which grants and users a caller can manage. A tenant's admin manages only that tenant's members. No I/O.

A member's user name ends with `@TENANT.CLUSTER`. Each tenant therefore has its own names, and its admins can neither
discover nor take over the users of the fleet or of another tenant.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from fairlead_controller.api.access import build_scope_error
from fairlead_controller.model.user import User
from fairlead_wire.errors import Refused
from fairlead_wire.security.identity import TENANT_ROLES, Principal, TenantScope, parse_tenant_scope

MAX_MEMBERS = 500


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


def require_room_for_member(caller: Principal, users: Iterable[User]) -> None:
    """Raise `Refused` if a tenant's admin would exceed the tenant's limit of user names."""
    if sum(can_manage(caller, user) for user in users) >= MAX_MEMBERS:
        raise Refused(
            f"Tenant {caller.tenant} has reached its limit of {MAX_MEMBERS} user names, including former members.",
            "Reuse the name of a former member, or ask a fleet admin to add the user.",
        )


def _format_suffix(tenant: TenantScope) -> str:
    return f"@{tenant.name}.{tenant.cluster}"
