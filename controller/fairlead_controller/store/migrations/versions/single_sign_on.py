"""Add the single sign-on settings, and bind users to their accounts at the provider."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0023"
down_revision = "0022"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.add_column("person", sa.Column("sso_identity", sa.String(), nullable=False, server_default=""))
    op.create_table(
        "sso_settings",
        sa.Column("row", sa.Integer(), nullable=False),
        sa.Column("sealed", sa.LargeBinary(), nullable=False),
        sa.PrimaryKeyConstraint("row", name=op.f("pk_sso_settings")),
    )
