"""`backup` and `restore` with a real PostgreSQL server, including the migration from SQLite."""

from __future__ import annotations

import asyncio
import shutil
import sqlite3
import tracemalloc
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

import pytest

from fairlead_controller.app import main
from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet import FleetRecord, TokenRecord
from fairlead_controller.model.tenant_usage import DailyUsage, UsageTotals
from fairlead_controller.model.user import User
from fairlead_controller.process import backup_restore
from fairlead_controller.process.change_backups import back_up_changes
from fairlead_controller.store import migrate, opening
from fairlead_controller.store.errors import StorageFault
from fairlead_controller.store.opening import DatabaseLocation
from fairlead_controller.store.port import Repositories
from fairlead_controller.store.repositories import audit
from fairlead_controller.store.sqlite.engine import DATABASE_FILE
from fairlead_controller.store.transfer import export, importing
from fairlead_controller.wiring.config import create_system_clock
from fairlead_testing.planner.world import build_node
from fairlead_testing.postgres import PostgresServer, postgres_server, url_file
from fairlead_testing.released import RELEASES, FairleadRelease, each_release
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.security.audit_chain import AuditLine, ChainVerifier

__all__ = ["postgres_server", "url_file"]
pytestmark = pytest.mark.external

T = TypeVar("T")
Content = dict[str, list[dict[str, Any]]]
CLOCK = create_system_clock()
# A migration changes the generation and appends an event and an audit line. The key's path is stored again.
CHANGED_TABLES = ("fleet", "event", "audit", "audit_end", "sqlite_sequence", "seal")


def run_transaction(data: Path, work: Callable[[Repositories], T]) -> T:
    """Run one transaction on the data directory's database while no controller is running."""

    async def run_exclusively() -> T:
        store = opening.open_exclusive(DatabaseLocation(data))
        try:
            return await store.write(work)
        finally:
            await store.close()

    return asyncio.run(run_exclusively())


def read_fleet(data: Path) -> FleetRecord:
    fleet = run_transaction(data, lambda repositories: repositories.fleets.get())
    assert fleet is not None
    return fleet


def read_content(path: Path) -> Content:
    """Return the rows of every table in a SQLite file, in a fixed order."""
    with closing(sqlite3.connect(path)) as database:
        database.row_factory = sqlite3.Row
        tables = [row[0] for row in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
        return {table: sorted(map(dict, database.execute(f'SELECT * FROM "{table}"')), key=repr) for table in tables}


def read_schema(path: Path) -> list[tuple[str, ...]]:
    with closing(sqlite3.connect(path)) as database:
        return sorted(database.execute("SELECT type, name, tbl_name FROM sqlite_master"))


def execute_sql(path: Path, statement: str, *values: object) -> None:
    with closing(sqlite3.connect(path)) as database, database:
        database.execute(statement, values)


def find_audit_breaks(repositories: Repositories) -> list[str]:
    verifier = ChainVerifier()
    verifier.verify_lines(repositories.audit.list_after(0))
    verifier.verify_end(repositories.audit.get_chain_end())
    return verifier.breaks


def init_fleet(directory: Path) -> Path:
    context = str(directory.with_suffix(".json"))
    assert main(["init", "--data", str(directory), "--address", "10.0.0.1", "--context-file", context]) == 0
    return directory


def back_up(data: Path, name: str) -> Path:
    assert main(["backup", "--data", str(data), "--out", str(data.parent / name)]) == 0
    return data.parent / name


def restore(data: Path, source: Path, url_file: Path | None = None) -> backup_restore.RestoreResult:
    return asyncio.run(backup_restore.restore_backup(data, source, None, CLOCK, "", url_file))


def migrate_fleet(data: Path, url_file: Path) -> backup_restore.RestoreResult:
    return restore(data, data / DATABASE_FILE, url_file)


def get_database_name(url_file: Path) -> str:
    return url_file.read_text().strip().rpartition("/")[2]


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """The data directory of a fleet on SQLite."""
    return init_fleet(tmp_path / "data")


@each_release
def test_released_database_is_equal_after_a_round_trip(
    release: FairleadRelease, tmp_path: Path, url_file: Path
) -> None:
    (data := tmp_path / "data").mkdir()
    (expected_dir := tmp_path / "expected").mkdir()
    release.write_database(data)
    release.write_database(expected_dir)
    fleet = read_fleet(expected_dir)
    assert migrate_fleet(data, url_file).cleaned_rows == 0
    assert run_transaction(data, find_audit_breaks) == []
    backup = back_up(data, "postgres.db")
    expected, copied = read_content(expected_dir / DATABASE_FILE), read_content(backup)
    assert expected["node"]
    assert expected["assignment"]
    assert expected["observation"]
    assert {table for table in expected if copied[table] != expected[table]} <= set(CHANGED_TABLES)
    for table in ("event", "audit"):
        assert len([row for row in copied[table] if row in expected[table]]) == len(copied[table]) - 1
        assert len(copied[table]) == len(expected[table]) + 1
    assert read_fleet(data) == replace(fleet, generation=fleet.generation + 1)
    assert read_schema(backup) == read_schema(expected_dir / DATABASE_FILE)

    (returned := tmp_path / "returned").mkdir()
    shutil.copy(data / "seal.key", returned)
    restore(returned, backup)
    assert read_content(returned / DATABASE_FILE)["assignment"] == expected["assignment"]
    assert run_transaction(returned, find_audit_breaks) == []


def test_the_usage_of_tenants_is_transferred_in_both_directions(data: Path, url_file: Path) -> None:
    usage = DailyUsage(1, 20_000, 1.5, UsageTotals(60.0, storage_used=1e18 / 7))
    run_transaction(data, lambda stored: stored.tenant_usage.mark_seen("lab", ["shop"], 1.0))
    run_transaction(data, lambda stored: stored.tenant_usage.put_days([usage]))
    before = read_content(back_up(data, "sqlite.db"))

    migrate_fleet(data, url_file)

    after = read_content(back_up(data, "postgres.db"))
    for table in ("tenant_record", "tenant_usage"):
        assert after[table] == before[table] != []


def test_migration_needs_no_confirmation_and_retires_the_sqlite_file(
    data: Path, url_file: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    token = TokenRecord("t1", "hash", 1.0, 4e9, "anna")
    run_transaction(data, lambda repositories: repositories.tokens.add(token))
    run_transaction(data, lambda repositories: repositories.nodes.put(build_node(1)))
    source = str(data / DATABASE_FILE)
    assert main(["restore", "--data", str(data), "--from", source, "--database-url-file", str(url_file)]) == 0
    assert "fleet confirm" not in capsys.readouterr().out
    fleet = read_fleet(data)
    assert (fleet.generation, fleet.restored_at) == (2, 0)
    assert run_transaction(data, lambda repositories: repositories.tokens.all()) == (token,)
    assert run_transaction(data, lambda repositories: repositories.nodes.all()) == (build_node(1),)
    assert [path.name.rpartition("-")[0] for path in data.glob("fairlead.db*")] == ["fairlead.db.replaced"]
    assert opening.locate_database(data).url_file == url_file


@pytest.mark.parametrize("is_outdated", [False, True])
@pytest.mark.data_guard
def test_backup_is_a_migration_only_if_nothing_has_changed_since(data: Path, url_file: Path, is_outdated: bool) -> None:
    backup = back_up(data, "backup.db")
    if is_outdated:
        run_transaction(data, lambda repositories: repositories.users.put(User("eve").revoke(1.0)))
    assert restore(data, backup, url_file).is_migration is not is_outdated
    assert bool(read_fleet(data).restored_at) is is_outdated
    assert bool(run_transaction(data, lambda repositories: repositories.users.get("eve"))) is is_outdated
    assert not (data / DATABASE_FILE).exists()


@pytest.mark.data_guard
def test_restore_over_a_fleet_keeps_revocations_and_the_previous_content(
    data: Path, url_file: Path, postgres_server: PostgresServer
) -> None:
    backup = back_up(data, "backup.db")
    migrate_fleet(data, url_file)
    postgres_server.execute("CREATE TABLE notes AS SELECT 'kept' AS text", get_database_name(url_file))
    run_transaction(data, lambda repositories: repositories.users.put(User("eve").revoke(1.0)))
    run_transaction(data, lambda repositories: repositories.nodes.put(build_node(1)))
    result = restore(data, backup)
    fleet = read_fleet(data)
    assert (fleet.generation, bool(fleet.restored_at)) == (3, True)
    assert run_transaction(data, lambda repositories: repositories.nodes.all()) == ()
    eve = run_transaction(data, lambda repositories: repositories.users.get("eve"))
    assert eve is not None
    assert eve.epoch == 1
    assert postgres_server.execute("SELECT text FROM notes", get_database_name(url_file)) == [("kept",)]
    assert result.replaced_postgres is not None
    assert result.replaced_postgres.stat().st_mode & 0o777 == 0o600
    restore(data, result.replaced_postgres)
    assert len(run_transaction(data, lambda repositories: repositories.nodes.all())) == 1


def test_restore_replaces_the_schema_of_a_newer_release(
    data: Path, url_file: Path, postgres_server: PostgresServer
) -> None:
    backup, database = back_up(data, "backup.db"), get_database_name(url_file)
    migrate_fleet(data, url_file)
    postgres_server.execute(
        "UPDATE alembic_version SET version_num = '9999'; CREATE TABLE future AS SELECT 7 AS id; "
        "ALTER TABLE future OWNER TO fairlead",
        database,
    )
    previous = restore(data, backup).replaced_postgres
    assert read_fleet(data).generation == 3
    assert postgres_server.execute("SELECT to_regclass('future')", database) == [(None,)]
    assert previous is not None
    assert read_content(previous)["future"] == [{"id": 7}]


@pytest.mark.data_guard
def test_restore_refuses_another_fleet(data: Path, tmp_path: Path, url_file: Path) -> None:
    other = init_fleet(tmp_path / "other")
    fleet = migrate_fleet(data, url_file).fleet
    with pytest.raises(Refused, match=fleet.id):
        migrate_fleet(other, url_file)
    assert read_fleet(data) == fleet
    assert (other / DATABASE_FILE).exists()
    assert not opening.locate_database(other).is_postgres


@pytest.mark.data_guard
def test_restore_refuses_the_database_of_another_application(
    data: Path, url_file: Path, postgres_server: PostgresServer
) -> None:
    postgres_server.execute("CREATE TABLE node (id int)", get_database_name(url_file))
    with pytest.raises(Refused):
        migrate_fleet(data, url_file)
    assert not opening.locate_database(data).is_postgres


@pytest.mark.data_guard
def test_backup_works_and_restore_is_refused_while_a_controller_leads(
    data: Path, tmp_path: Path, url_file: Path
) -> None:
    migrate_fleet(data, url_file)
    leader = opening.open_exclusive(DatabaseLocation(data))
    try:
        backup = backup_restore.create_backup(tmp_path / "standby", None, CLOCK, url_file)
        with pytest.raises(Refused):
            restore(tmp_path / "standby", backup, url_file)
        assert leader.has_lease()
    finally:
        asyncio.run(leader.close())


@pytest.mark.parametrize("is_migrated", [False, True])
@pytest.mark.data_guard
def test_failed_restore_changes_nothing(
    data: Path, url_file: Path, monkeypatch: pytest.MonkeyPatch, is_migrated: bool
) -> None:
    backup = back_up(data, "backup.db")
    if is_migrated:
        migrate_fleet(data, url_file)
    before, files = read_content(back_up(data, "before.db")), sorted(data.glob("*"))
    restart_sequence = importing.restart_sequence  # type: ignore[attr-defined]

    def fail_at_late_table(connection: Any, table: Any, last_id: int) -> None:
        restart_sequence(connection, table, last_id)
        if table.name == "revision":
            connection.exec_driver_sql("SELECT 1 / 0")

    monkeypatch.setattr(importing, "restart_sequence", fail_at_late_table)
    with pytest.raises(FairleadError):
        restore(data, backup, url_file)
    assert sorted(data.glob("*")) == files
    assert read_content(back_up(data, "after.db")) == before
    assert opening.has_database(DatabaseLocation(data, url_file)) is is_migrated


def test_event_ids_are_not_reused_after_a_round_trip(data: Path, tmp_path: Path, url_file: Path) -> None:
    def append_event(repositories: Repositories) -> int:
        repositories.events.append(Event("test", "message"), 1.0)
        return repositories.events.list_page(limit=1)[-1].id

    execute_sql(data / DATABASE_FILE, "UPDATE sqlite_sequence SET seq = ? WHERE name = 'event'", 2**40)
    migrate_fleet(data, url_file)
    assert run_transaction(data, append_event) == 2**40 + 2
    run_transaction(data, lambda repositories: repositories.events.prune(4e9, 0))
    content = read_content(back_up(data, "backup.db"))
    assert (content["event"], content["sqlite_sequence"]) == ([], [{"name": "event", "seq": 2**40 + 2}])


def test_values_that_postgres_rejects_are_cleaned_and_the_audit_log_verifies(
    data: Path, url_file: Path, postgres_server: PostgresServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    long_name = CLOCK.random_bytes(4000).hex()
    line = AuditLine(principal=long_name, method="Apply", request="a\0b\ufffd")
    with monkeypatch.context() as patch:
        patch.setattr(audit, "_clean_line", lambda line: line)
        run_transaction(data, lambda repositories: repositories.audit.append(line, 1.0))
    path = data / DATABASE_FILE
    execute_sql(path, "UPDATE event SET message = ?, node = ?", "a\0b", long_name)
    for name in (long_name, "a\0", "a\ufffd"):
        columns = "node_id, subject, name, hash, state, message, restarts, sequence, observed_ms"
        execute_sql(path, f"INSERT INTO observation ({columns}) VALUES ('n', 1, ?, '', 1, '', ?, 1, 1)", name, 2**40)
    assert migrate_fleet(data, url_file).cleaned_rows == 4
    content = read_content(back_up(data, "backup.db"))
    assert [(row["name"], row["restarts"]) for row in content["observation"]] == [("a\ufffd", 2**40)]
    assert content["event"][0]["message"] == "a\ufffdb"
    [stored] = [
        entry for entry in run_transaction(data, lambda r: r.audit.list_after(0)) if entry.method == line.method
    ]
    assert replace(stored, number=0, time="", previous="", hash="") == line
    assert run_transaction(data, find_audit_breaks) == []
    postgres_server.execute("UPDATE audit SET role = 'admin' WHERE method = 'Apply'", get_database_name(url_file))
    assert run_transaction(data, find_audit_breaks) != []


def test_backup_is_one_snapshot(
    data: Path, url_file: Path, postgres_server: PostgresServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    migrate_fleet(data, url_file)
    choose_batch_rows = export.choose_batch_rows

    def write_before_each_table(table: Any) -> int:
        postgres_server.execute("UPDATE fleet SET generation = generation + 1", get_database_name(url_file))
        return choose_batch_rows(table)

    monkeypatch.setattr(export, "choose_batch_rows", write_before_each_table)
    assert read_content(back_up(data, "backup.db"))["fleet"][0]["generation"] == 2


def test_large_database_is_copied_in_bounded_memory(data: Path, url_file: Path) -> None:
    rows, row_bytes = 500, 100_000
    execute_sql(
        data / DATABASE_FILE,
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?) "
        "INSERT INTO assignment (node_id, revision, sealed) SELECT 'n' || i, 1, randomblob(?) FROM n",
        rows,
        row_bytes,
    )
    tracemalloc.start()
    try:
        migrate_fleet(data, url_file)
        backup = back_up(data, "backup.db")
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert backup.stat().st_size > rows * row_bytes > 2 * peak_bytes


async def test_leader_creates_daily_backups_and_backups_after_changes(tmp_path: Path, url_file: Path) -> None:
    (data := tmp_path / "data").mkdir()
    RELEASES[0].write_database(data)
    await backup_restore.restore_backup(data, data / DATABASE_FILE, None, CLOCK, "", url_file)
    store, pauses = opening.open_exclusive(DatabaseLocation(data)), []

    async def stop_at_second_pause(seconds: float) -> None:
        pauses.append(seconds)
        if len(pauses) == 2:
            raise StorageFault("Stopped by the test.")

    try:
        daily = await store.backup_if_due(CLOCK.now())
        with pytest.raises(StorageFault):
            await back_up_changes(store, data, CLOCK, stop_at_second_pause)
    finally:
        await store.close()
    [after_change] = (data / "backups").glob("change-*.db")
    assert daily is not None
    assert read_content(daily)["node"]
    assert read_content(after_change) == read_content(daily)
    assert not (data / DATABASE_FILE).exists()


@pytest.mark.data_guard
def test_backup_before_a_schema_migration_has_the_old_schema(data: Path, url_file: Path) -> None:
    location, old_revision = DatabaseLocation(data, url_file), "0024"
    [seal] = read_content(data / DATABASE_FILE)["seal"]
    with opening.connect_postgres(location, exclusive=True) as database, database.write_engine.begin() as connection:
        migrate.upgrade_schema(connection, old_revision)
        connection.exec_driver_sql("INSERT INTO seal VALUES (%s, %s, %s, %s, %s)", tuple(seal.values()))
    asyncio.run(opening.open_exclusive(location).close())
    content = read_content(data / "backups" / f"before-{migrate.HEAD_REVISION}.db")
    assert (content["alembic_version"], content["seal"]) == ([{"version_num": old_revision}], [seal])
