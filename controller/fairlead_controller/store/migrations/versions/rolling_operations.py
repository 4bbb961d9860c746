"""Add the state of minor upgrades and reboots."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0018"
down_revision = "0017"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.add_column("cluster", sa.Column("rolling_json", sa.String(), nullable=False, server_default="null"))
