"""Add shared parts of revisions, the expiry clock, and records of images, removed nodes and user certificates."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0029"
down_revision = "0028"
branch_labels = None
depends_on = None

HOLD_SECONDS = 90 * 24 * 3600


def upgrade() -> None:
    op.create_table(
        "image_records",
        sa.Column("reference", sa.String(), nullable=False),
        sa.Column("record_json", sa.String(), nullable=False),
        sa.PrimaryKeyConstraint("reference", name=op.f("pk_image_records")),
    )
    op.create_table(
        "removed_node",
        sa.Column("id", sa.String(), nullable=False),
        sa.Column("name", sa.String(), nullable=False),
        sa.Column("cluster", sa.String(), nullable=False),
        sa.Column("removed_at", sa.Float(), nullable=False),
        sa.PrimaryKeyConstraint("id", name=op.f("pk_removed_node")),
    )
    op.add_column("person", sa.Column("certificates_json", sa.String(), nullable=False, server_default="[]"))
    op.add_column("kubeconfig", sa.Column("emergency", sa.Boolean(), nullable=False, server_default=sa.false()))
    op.add_column("revision", sa.Column("sealed_parts", sa.LargeBinary(), nullable=True))
    op.create_table(
        "revision_part",
        sa.Column("id", sa.String(), nullable=False),
        sa.Column("cluster", sa.String(), nullable=False),
        sa.Column("sealed", sa.LargeBinary(), nullable=False),
        sa.PrimaryKeyConstraint("id", name=op.f("pk_revision_part")),
    )
    op.create_index(op.f("ix_revision_part_cluster_id"), "revision_part", ["cluster", "id"], unique=False)
    op.create_table(
        "expiry_clock",
        sa.Column("id", sa.Integer(), nullable=False),
        sa.Column("time", sa.Float(), nullable=False),
        sa.Column("checked_at", sa.Float(), nullable=False),
        sa.Column("hold_seconds", sa.Float(), nullable=False),
        sa.PrimaryKeyConstraint("id", name=op.f("pk_expiry_clock")),
    )
    # The history of an existing fleet gets a full retention period from now on.
    op.execute(sa.text("INSERT INTO expiry_clock SELECT 1, 0, 0, :hold FROM fleet").bindparams(hold=HOLD_SECONDS))
