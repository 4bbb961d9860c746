"""Record which clusters were created with the secure defaults."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0020"
down_revision = "0019"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.add_column("cluster", sa.Column("born_secure", sa.Boolean(), nullable=False, server_default=sa.false()))
