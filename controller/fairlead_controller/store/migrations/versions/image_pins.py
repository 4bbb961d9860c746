"""Record the image builds that each revision pins. Existing revisions pin none."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0015"
down_revision = "0014"
branch_labels = None
depends_on = None


def upgrade() -> None:
    op.add_column("revision", sa.Column("image_pins_json", sa.String(), nullable=False, server_default="{}"))
