"""Store the ID that distinguishes a restored database from its original."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0027"
down_revision = "0026"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.add_column("fleet", sa.Column("lineage", sa.String(), nullable=False, server_default=""))
