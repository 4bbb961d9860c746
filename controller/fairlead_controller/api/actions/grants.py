"""Validates a role and its scope, for invitations, credentials and single sign-on groups. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from fairlead_controller.model.spec_fields import NAME_PATTERN
from fairlead_wire.errors import Problem
from fairlead_wire.security.identity import RANKED_ROLES, TENANT_ROLES, parse_tenant_scope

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
