"""Add the state of fleet CA rotations."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0024"
down_revision = "0023"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.create_table(
        "fleet_ca_rotation",
        sa.Column("row", sa.Integer(), nullable=False),
        sa.Column("rotation_json", sa.String(), nullable=False),
        sa.PrimaryKeyConstraint("row", name=op.f("pk_fleet_ca_rotation")),
    )
    op.create_table(
        "ca_holder",
        sa.Column("name", sa.String(), nullable=False),
        sa.Column("issuer_id", sa.String(), nullable=False),
        sa.Column("trusted_ids", sa.String(), nullable=False),
        sa.PrimaryKeyConstraint("name", name=op.f("pk_ca_holder")),
    )
