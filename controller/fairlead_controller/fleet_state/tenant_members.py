"""Ends the access of a deleted tenant's members, so that a later tenant with the same name does not inherit them."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.model.cluster_state import ClusterPhase
from fairlead_controller.model.event import Event
from fairlead_controller.store.port import Repositories
from fairlead_wire.security.identity import TenantScope, parse_tenant_scope
from fairlead_wire.security.sso import is_sso_name


def has_tenant(repositories: Repositories, scope: TenantScope) -> bool:
    """Return whether a tenant is in the newest spec of a cluster that is not being deleted."""
    cluster = repositories.clusters.get(scope.cluster)
    return (
        cluster is not None and cluster.phase is not ClusterPhase.DELETING and scope.name in cluster.spec.spec.tenants
    )


def revoke_former_members(repositories: Repositories, cluster: str, now: float) -> tuple[str, ...]:
    """Revoke the members of a cluster's deleted tenants, and return their names.

    A single sign-on user is only logged out, because the user's groups may grant other access.
    """
    names = []
    for user in repositories.users.all():
        scopes = (scope for scope in map(parse_tenant_scope, user.clusters) if scope and scope.cluster == cluster)
        has_access = user.get_state(now) in ("active", "invited")
        if has_access and not all(has_tenant(repositories, scope) for scope in scopes):
            revoked = user.revoke(now)
            repositories.users.put(replace(revoked, revoked_at=user.revoked_at) if is_sso_name(user.name) else revoked)
            message = f"Revoked the access of user {user.name}, because the user's tenant was deleted."
            repositories.events.append(Event("person-revoked", message), now)
            names.append(user.name)
    if names:
        repositories.web_sessions.remove(item for item in repositories.web_sessions.all() if item.name in names)
    return tuple(names)
