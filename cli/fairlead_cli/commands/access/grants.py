"""Converts --role, --cluster and --tenant of the `fairlead user` commands to the API's role, scope and user name."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import Annotated

import typer

from fairlead_cli.framework.cluster_argument import find_only_cluster
from fairlead_cli.framework.options import get_global_options
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.own_tenant import find_own_tenant
from fairlead_wire.errors import Invalid
from fairlead_wire.security.identity import TENANT_ROLES, USER_ROLES, Role, TenantScope, parse_tenant_scope
from fairlead_wire.security.sso import is_sso_name


class RoleChoice(StrEnum):
    """The values of --role. In a tenant, the prefix `tenant-` is optional."""

    VIEWER = "viewer"
    PLANNER = "planner"
    OPERATOR = "operator"
    ADMIN = "admin"
    READ_ONLY = "read-only"
    DEVELOPER = "developer"
    TENANT_READ_ONLY = "tenant-read-only"
    TENANT_DEVELOPER = "tenant-developer"
    TENANT_ADMIN = "tenant-admin"


ClustersOption = Annotated[
    list[str] | None,
    typer.Option(
        "--cluster",
        metavar="CLUSTER",
        help="Limit the role to this cluster. Can be repeated. Default: all clusters. With --tenant, the default is "
        "the only cluster.",
    ),
]
TenantOption = Annotated[
    str | None,
    typer.Option("--tenant", metavar="TENANT", help="Limit the role to this tenant. Default: your own tenant, if any."),
]


def choose_grant(
    context: typer.Context, role: RoleChoice | None, clusters: Sequence[str], tenant: str | None
) -> tuple[str, Sequence[str]]:
    """Return the role and the scope of a request. Raises `Invalid` if the role does not fit the scope."""
    scope = _find_tenant(context, clusters, tenant)
    if scope is None:
        if role is not None and role.value not in USER_ROLES:
            raise Invalid(f"The {role} role applies to one tenant.", "Add --tenant TENANT.")
        return role or Role.VIEWER, clusters
    tenant_role = "tenant-" + (role or RoleChoice.DEVELOPER).removeprefix("tenant-")
    if tenant_role not in TENANT_ROLES:
        raise Invalid(f"A tenant has no {role} role.", "Use --role read-only, developer or admin.")
    return tenant_role, [str(scope)]


def choose_project_scope(
    context: typer.Context, project: str, role: RoleChoice | None, clusters: Sequence[str], tenant: str | None
) -> TenantScope:
    """Return the tenant that --project selects. Raises `Invalid` if other options request another grant."""
    if tenant is not None or role not in (None, RoleChoice.DEVELOPER, RoleChoice.TENANT_DEVELOPER):
        raise Invalid(
            "--project grants the developer role for the project's own tenant.", "Remove --role and --tenant."
        )
    scope = _find_tenant(context, clusters, project) if project else None
    if scope is None:
        raise Invalid("--project is empty.", "Pass the name of a project.")
    return scope


def qualify_name(context: typer.Context, name: str, cluster: str, tenant: str | None) -> str:
    """Return a user's full name, which is NAME@TENANT.CLUSTER for a member without single sign-on."""
    scope = _find_tenant(context, [cluster] if cluster else [], tenant)
    if scope is None and cluster:
        raise Invalid("--cluster requires --tenant, because a user is revoked in all clusters.", "Remove --cluster.")
    if scope is None or is_sso_name(name):
        return name
    suffix = f"@{scope.name}.{scope.cluster}"
    return name.removesuffix(suffix) + suffix


def _find_tenant(context: typer.Context, clusters: Sequence[str], tenant: str | None) -> TenantScope | None:
    """Return the tenant that the options select, or else the user's own tenant, or None."""
    if tenant == "":  # An unset shell variable must not grant a role for the whole fleet.
        raise Invalid("--tenant is empty.", "Pass the name of a tenant, or remove the option.")
    if tenant is None:
        own = find_own_tenant(contexts.find(get_global_options(context).context))
        if own is None:
            return None
        tenant = own.name
    scope = parse_tenant_scope(tenant)
    candidates = {*clusters, scope.cluster} if scope else set(clusters)
    if len(candidates) > 1:
        raise Invalid("A tenant belongs to one cluster.", "Pass only that cluster in --cluster.")
    return scope or TenantScope(candidates.pop() if candidates else find_only_cluster(context), tenant)
