"""Store several controller addresses, and the addresses that each node has saved."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0025"
down_revision = "0024"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.add_column("fleet", sa.Column("addresses_json", sa.String(), nullable=False, server_default=""))
    op.create_table(
        "node_endpoints",
        sa.Column("node_id", sa.String(), nullable=False),
        sa.Column("addresses", sa.String(), nullable=False),
        sa.PrimaryKeyConstraint("node_id", name=op.f("pk_node_endpoints")),
    )
