"""The migration that removes the logs of Helm hooks, which 0.4.0 has stored in messages."""

import json

import sqlalchemy as sa

from fairlead_controller.store import migrate
from fairlead_controller.store.sql_store import migrate_with_backup
from fairlead_controller.store.sqlite.engine import DATABASE_FILE, create_write_engine
from fairlead_wire.protocol.hook_logs import remove_hook_log

PASSWORD = "correct-horse"
FULL = f'release shop/db failed: job failed. Last log lines of pod shop/m:\n+ psql "{PASSWORD}"\n' + "more\n" * 300
SHORT = f'Release shop/db has failed: job failed. Last log lines of pod shop/m: … "{PASSWORD}".'
OTHER = "Revision 1 was applied."
ROWS = [
    ("event", "message", [FULL, SHORT, OTHER]),
    ("observation", "message", [FULL]),
    ("operation", "error", [FULL]),
    ("move", "waits_for", [SHORT]),
    ("cluster", "rolling_json", [json.dumps({"error": FULL, "phase": "workers"})]),
]


def insert(connection, name, column, texts):
    table = sa.Table(name, sa.MetaData(), autoload_with=connection)
    for number, text in enumerate(texts):
        row = {item.name: item.type.python_type(number) for item in table.columns}
        connection.execute(table.insert().values(row | {column: text}))


def test_upgrade_removes_the_logs_from_the_rows_and_from_the_file(tmp_path):
    engine = create_write_engine(tmp_path / DATABASE_FILE, "FULL")
    with engine.begin() as connection:
        migrate.upgrade_schema(connection, "0029")
        for row in ROWS:
            insert(connection, *row)
    migrate_with_backup(tmp_path, engine)
    with engine.connect() as connection:
        stored = [connection.scalars(sa.select(sa.column(row[1])).select_from(sa.table(row[0]))).all() for row in ROWS]
    engine.dispose()
    full, short = remove_hook_log(FULL), remove_hook_log(SHORT)
    assert stored == [[full, short, OTHER], [full], [full], [short], [json.dumps({"error": full, "phase": "workers"})]]
    assert not any(PASSWORD.encode() in path.read_bytes() for path in tmp_path.glob(f"{DATABASE_FILE}*"))
