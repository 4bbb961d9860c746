"""Record how the controller undoes an operation that is an update."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0033"
down_revision = "0032"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.add_column("operation", sa.Column("undo_json", sa.String(), nullable=False, server_default="null"))
