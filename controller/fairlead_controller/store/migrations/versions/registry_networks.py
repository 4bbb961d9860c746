"""Add the CA certificates of external registries, and the fleet's HTTP proxy."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0016"
down_revision = "0015"
branch_labels = None
depends_on = None


def upgrade() -> None:
    with op.batch_alter_table("registry") as table:
        table.add_column(sa.Column("ca_bundle", sa.String(), nullable=False, server_default=""))
    op.create_table(
        "proxy",
        sa.Column("row", sa.Integer(), nullable=False),
        sa.Column("url", sa.String(), nullable=False),
        sa.Column("username", sa.String(), nullable=False),
        sa.Column("sealed_password", sa.LargeBinary(), nullable=False),
        sa.Column("no_proxy_json", sa.String(), nullable=False),
        sa.Column("updated_at", sa.Float(), nullable=False),
        sa.PrimaryKeyConstraint("row", name=op.f("pk_proxy")),
    )
