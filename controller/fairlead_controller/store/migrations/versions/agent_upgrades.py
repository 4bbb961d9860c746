"""Add the state of agent upgrades."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0019"
down_revision = "0018"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.create_table(
        "agent_upgrade",
        sa.Column("row", sa.Integer(), nullable=False),
        sa.Column("upgrade_json", sa.String(), nullable=False),
        sa.PrimaryKeyConstraint("row", name=op.f("pk_agent_upgrade")),
    )
