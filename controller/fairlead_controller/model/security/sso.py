"""The fleet's single sign-on (SSO) settings, and the rules that derive a role from a user's groups."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field

ROLES = ("tenant-read-only", "tenant-developer", "tenant-admin", "viewer", "planner", "operator", "admin")
"""The roles of users, from the lowest to the highest."""


@dataclass(frozen=True)
class GroupMapping:
    """Grants a role to the members of a group. `clusters` limits the role, and is empty for the whole fleet.

    For a tenant role, its only entry is CLUSTER/TENANT.
    """

    group: str
    role: str
    clusters: tuple[str, ...] = ()

    @property
    def tenant(self) -> str:
        """The CLUSTER/TENANT of a tenant role, or "" for any other role."""
        return self.clusters[0] if self.role.startswith("tenant-") else ""

    def is_for_tenant(self, name: str) -> bool:
        """Return whether this is a role in the tenant TENANT or CLUSTER/TENANT, or in any tenant for an empty name."""
        return bool(self.tenant) and name in ("", self.tenant, self.tenant.partition("/")[2])

    def includes(self, other: GroupMapping) -> bool:
        """Return whether this mapping grants the same group at least everything that `other` grants."""
        has_clusters = not self.clusters or (bool(other.clusters) and set(other.clusters) <= set(self.clusters))
        has_same_subject = (self.group, self.tenant) == (other.group, other.tenant)
        return has_same_subject and ROLES.index(self.role) >= ROLES.index(other.role) and has_clusters


@dataclass(frozen=True)
class Grant:
    """The role and clusters of one session, and the groups that grant them."""

    role: str
    clusters: tuple[str, ...]
    groups: tuple[str, ...]


@dataclass(frozen=True)
class SsoSettings:
    """The fleet's OpenID Connect (OIDC) provider. `ca_bundle` is PEM, and is empty for the public CAs."""

    issuer: str
    client_id: str
    mappings: tuple[GroupMapping, ...]
    scopes: tuple[str, ...] = ()
    username_claim: str = "email"
    groups_claim: str = "groups"
    session_seconds: int = 8 * 3600
    ca_bundle: str = ""
    client_secret: str = field(default="", repr=False)

    def find_grant(self, groups: Collection[str], role: str = "", tenant: str = "") -> Grant | None:
        """Return the access of a user in `groups`, or None if no mapping grants the role.

        The default role is the highest that any of the groups has. The role applies to every cluster in which one of
        the groups has that role or a higher one.

        A session has either a role for clusters, or a role in one tenant. `tenant` selects one, as TENANT or
        CLUSTER/TENANT. The default is the tenant with the highest role, if the groups grant nothing else.
        """
        matches = self._select_mappings(groups, role, tenant)
        if not matches:
            return None
        highest = max(matches, key=lambda mapping: ROLES.index(mapping.role))
        role = role or highest.role
        granting = [
            mapping
            for mapping in matches
            if mapping.tenant == highest.tenant and ROLES.index(mapping.role) >= ROLES.index(role)
        ]
        return _build_grant(role, granting) if granting else None

    def _select_mappings(self, groups: Collection[str], role: str, tenant: str) -> list[GroupMapping]:
        """Return the mappings of these groups. A request for a tenant or a tenant role selects only tenant roles."""
        matches = [mapping for mapping in self.mappings if mapping.group in groups]
        if tenant or role.startswith("tenant-"):
            return [mapping for mapping in matches if mapping.is_for_tenant(tenant)]
        return matches

    def allows_sessions_of(self, previous: SsoSettings) -> bool:
        """Return whether these settings would grant every session that the previous settings granted."""
        identifying = ("issuer", "client_id", "username_claim", "groups_claim")
        return (
            all(getattr(self, name) == getattr(previous, name) for name in identifying)
            and self.session_seconds >= previous.session_seconds
            and all(any(new.includes(old) for new in self.mappings) for old in previous.mappings)
        )


def _build_grant(role: str, mappings: Collection[GroupMapping]) -> Grant:
    """Return a grant for the clusters of all mappings. One mapping for the whole fleet removes the limit."""
    is_limited = all(mapping.clusters for mapping in mappings)
    clusters = sorted({cluster for mapping in mappings for cluster in mapping.clusters}) if is_limited else []
    return Grant(role, tuple(clusters), tuple(sorted({mapping.group for mapping in mappings})))
