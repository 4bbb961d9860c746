"""Decides which grants and users a caller can manage. A tenant's admin manages only that tenant's members. No I/O.

A member's user name ends with `@TENANT.CLUSTER`. Each tenant therefore has its own names, and its admins can neither
discover nor take over the users of the fleet or of another tenant.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from fairlead_controller.api.access import build_scope_error
from fairlead_controller.model.cluster_spec import NAME_PATTERN
from fairlead_controller.model.user import User
from fairlead_wire.errors import Problem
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
    is_member = user.role in TENANT_ROLES and user.clusters == caller.clusters
    return is_member and user.name.endswith(_format_suffix(caller.tenant))


def _format_suffix(tenant: TenantScope) -> str:
    return f"@{tenant.name}.{tenant.cluster}"
