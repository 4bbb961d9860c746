"""Add records of images, removed nodes and user certificates."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0029"
down_revision = "0028"
branch_labels = None
depends_on = None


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
