"""Remove the logs of Helm hooks from the messages that 0.4.0 has stored. Viewers can read these messages."""

from __future__ import annotations

import re

import sqlalchemy as sa
from alembic import op

revision = "0030"
down_revision = "0029"
branch_labels = None
depends_on = None

HEADING = "Last log lines of pod "
HINT = r"Run `fairlead cluster hook-logs` as an operator or admin to read the log of pod \1."
IN_TEXT = re.compile(rf"{HEADING}(\S+):.*", re.DOTALL)
IN_JSON = re.compile(rf'{HEADING}([^\s:"\\]+):(?:[^"\\]|\\.)*')
COLUMNS = {
    "event": ("message",),
    "observation": ("message",),
    "operation": ("error",),
    "move": ("waits_for",),
    "cluster": ("phased_json", "rolling_json"),
}


def upgrade() -> None:
    connection = op.get_bind()
    if connection.dialect.name == "sqlite":  # The old text would otherwise stay in the unused parts of the file.
        connection.exec_driver_sql("PRAGMA secure_delete=ON")
    for name, columns in COLUMNS.items():
        table = sa.Table(name, sa.MetaData(), autoload_with=connection, resolve_fks=False)
        for column in columns:
            _remove_logs(connection, table, column)


def _remove_logs(connection: sa.Connection, table: sa.Table, column: str) -> None:
    pattern = IN_JSON if column.endswith("_json") else IN_TEXT
    query = sa.select(table.c[column], *table.primary_key).where(table.c[column].contains(HEADING))
    for text, *key in connection.execute(query).all():
        is_row = (key_column == value for key_column, value in zip(table.primary_key, key, strict=True))
        connection.execute(table.update().where(*is_row).values({column: pattern.sub(HINT, text)}))
