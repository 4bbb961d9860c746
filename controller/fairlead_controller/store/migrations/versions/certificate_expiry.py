"""Store the expiry of the certificates that agents report."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0022"
down_revision = "0021"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.add_column("observation", sa.Column("expires_at", sa.BigInteger(), nullable=False, server_default="0"))
