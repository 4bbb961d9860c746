"""The warnings that an admin sees when granting a role."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fairlead_wire.security.identity import Role


def list_role_warnings(grantee: str, role: str, clusters: Sequence[str]) -> Iterator[str]:
    """Yield a warning if a role grants more than its name and its clusters suggest."""
    if role == Role.OPERATOR:
        scope = ", ".join(clusters) or "all clusters"
        yield f"Warning: As an operator, {grantee} can read the logs of every pod in {scope}. Logs can contain secrets."
    elif role == Role.ADMIN and clusters:
        yield (
            f"Warning: As a cluster's admin, {grantee} has root access to its nodes, can add any unreserved free node "
            "to it, and can read the fleet's registry credentials."
        )
    elif role == Role.ADMIN:
        yield (
            f"Warning: As an admin, {grantee} has root access to all nodes, and can obtain the encryption key and "
            "other access that `fairlead user revoke` does not remove."
        )
