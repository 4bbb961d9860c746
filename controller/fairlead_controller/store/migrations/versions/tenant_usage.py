"""Add the daily usage totals of tenants."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0032"
down_revision = "0031"
branch_labels = None
depends_on = None

_TOTALS = (
    "requested_seconds used_seconds storage_seconds cpu_requested memory_requested storage_requested cpu_used "
    "memory_used storage_used"
)


def upgrade() -> None:
    op.create_table(
        "tenant_record",
        sa.Column("id", sa.Integer(), nullable=False),
        sa.Column("cluster", sa.String(), nullable=False),
        sa.Column("name", sa.String(), nullable=False),
        sa.Column("first_seen_at", sa.Float(), nullable=False),
        sa.Column("last_seen_at", sa.Float(), nullable=False),
        sa.Column("is_deleted", sa.Boolean(), nullable=False),
        sa.PrimaryKeyConstraint("id", name=op.f("pk_tenant_record")),
    )
    op.create_table(
        "tenant_usage",
        sa.Column("day", sa.Integer(), nullable=False),
        sa.Column("tenant_id", sa.Integer(), nullable=False),
        sa.Column("counted_until", sa.Float(), nullable=False),
        *(sa.Column(name, sa.Float(), nullable=False) for name in _TOTALS.split()),
        sa.PrimaryKeyConstraint("day", "tenant_id", name=op.f("pk_tenant_usage")),
    )
