"""Store assignments in parts. Existing rows have no parts, and are split when they next change."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0026"
down_revision = "0025"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.add_column("assignment", sa.Column("parts", sa.String(), nullable=False, server_default=""))
    op.create_table(
        "assignment_part",
        sa.Column("id", sa.String(), nullable=False),
        sa.Column("sealed", sa.LargeBinary(), nullable=False),
        sa.PrimaryKeyConstraint("id", name=op.f("pk_assignment_part")),
    )
