"""Mark the users who were members of a tenant that has been deleted, even if a new tenant has the same name.

Version 0.5.0 did not record this. A member belongs to a deleted tenant if the member's access ended before the current
tenant was created. Old revisions expire, so the usage histories also serve as evidence of that time.
"""

from __future__ import annotations

import json
import time
from collections import defaultdict

import sqlalchemy as sa
from alembic import op

revision = "0034"
down_revision = "0033"
branch_labels = None
depends_on = None

MEMBERS = sa.text(
    "SELECT name, clusters_json, ends_at, revoked_at, invitation, invitation_ends_at FROM person "
    "WHERE role LIKE 'tenant-%'"
)
REVISIONS = sa.text(
    "SELECT revision.cluster, revision.spec_json, revision.accepted_at, cluster.first_accepted_at FROM revision "
    "JOIN cluster ON cluster.name = revision.cluster ORDER BY revision.number"
)
USAGE_HISTORIES = sa.text("SELECT cluster, name, first_seen_at, is_deleted FROM tenant_record ORDER BY id")
MARK = sa.text("UPDATE person SET is_former_member = :is_former WHERE name = :name")


def upgrade() -> None:
    op.add_column("person", sa.Column("is_former_member", sa.Boolean(), nullable=False, server_default=sa.false()))
    connection = op.get_bind()
    members = connection.execute(MEMBERS).all()
    creation_times = _read_creation_times(connection) if members else {}
    now = time.time()
    for member in members:
        access_ends_at = max(member.ends_at, member.invitation_ends_at if member.invitation else 0)
        scopes = json.loads(member.clusters_json)
        is_earlier = all(
            scope not in creation_times or max(access_ends_at, member.revoked_at) <= creation_times[scope]
            for scope in scopes
        )
        if is_earlier and access_ends_at <= now:
            connection.execute(MARK, {"name": member.name, "is_former": True})


def _read_creation_times(connection: sa.Connection) -> dict[str, float]:
    """Return the creation time of each existing tenant by CLUSTER/TENANT, or an earlier time if that is unknown."""
    by_cluster: dict[str, dict[str, float]] = {}
    for cluster, spec_json, accepted_at, first_accepted_at in connection.execute(REVISIONS):
        tenants = json.loads(spec_json)["spec"].get("tenants", {})
        created_at = accepted_at if cluster in by_cluster else first_accepted_at
        previous = by_cluster.get(cluster, {})
        by_cluster[cluster] = {name: previous.get(name, created_at) for name in tenants}
    times = {f"{cluster}/{name}": at for cluster, tenants in by_cluster.items() for name, at in tenants.items()}
    history_counts: dict[str, int] = defaultdict(int)
    for cluster, name, first_seen_at, is_deleted in connection.execute(USAGE_HISTORIES):
        scope = f"{cluster}/{name}"
        history_counts[scope] += 1
        is_recreated = history_counts[scope] > 1 and not is_deleted
        if is_recreated and scope in times:
            times[scope] = max(times[scope], first_seen_at)
    return times
