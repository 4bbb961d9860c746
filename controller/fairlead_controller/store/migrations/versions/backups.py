"""Add snapshot records, S3 storage, multi-phase operations and lost etcd members."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0017"
down_revision = "0016"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.add_column("node", sa.Column("lost", sa.Boolean(), nullable=False, server_default=sa.false()))
    op.add_column("cluster", sa.Column("phased_json", sa.String(), nullable=False, server_default="null"))
    op.create_table(
        "snapshot",
        sa.Column("name", sa.String(), nullable=False),
        sa.Column("cluster", sa.String(), nullable=False),
        sa.Column("created_at", sa.Float(), nullable=False),
        sa.Column("record_json", sa.String(), nullable=False),
        sa.PrimaryKeyConstraint("name", name=op.f("pk_snapshot")),
    )
    op.create_index(op.f("ix_snapshot_cluster"), "snapshot", ["cluster"])
    op.create_table(
        "s3_settings",
        sa.Column("row", sa.Integer(), nullable=False),
        sa.Column("sealed", sa.LargeBinary(), nullable=False),
        sa.PrimaryKeyConstraint("row", name=op.f("pk_s3_settings")),
    )
