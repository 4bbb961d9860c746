"""`fairlead-controller backup` and `restore`, as a user calls them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import pytest

from fairlead_controller.app import main
from fairlead_controller.model.fleet import FleetRecord, TokenRecord
from fairlead_controller.store.port import Repositories
from fairlead_controller.store.sqlite.engine import DATABASE_FILE
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_wire.protocol.assignment import Assignment

T = TypeVar("T")
FAR_FUTURE = 4e9  # a moment that no test reaches, in seconds since 1970


def build_token(name: str, expires_at: float = FAR_FUTURE, joined: int = 0, count: int = 1) -> TokenRecord:
    return TokenRecord(
        name, f"hash of {name}", 1.0, expires_at, "anna", used_at=2.0 * joined, count=count, joined=joined
    )


def run_transaction(data: Path, work: Callable[[Repositories], T]) -> T:
    """Run one transaction on the database while no controller is running."""

    async def run_exclusively() -> T:
        store = SqliteStore.open_exclusive(data)
        try:
            return await store.write(work)
        finally:
            await store.close()

    return asyncio.run(run_exclusively())


def read_fleet(data: Path) -> FleetRecord:
    fleet = run_transaction(data, lambda repositories: repositories.fleets.get())
    assert fleet is not None
    return fleet


def init_fleet(directory: Path) -> Path:
    """Create a fleet in a data directory, and return the directory."""
    context = str(directory.with_suffix(".json"))
    assert main(["init", "--data", str(directory), "--address", "10.0.0.1", "--context-file", context]) == 0
    return directory


@pytest.fixture
def data(tmp_path: Path) -> Path:
    return init_fleet(tmp_path / "data")


@pytest.fixture
def backup(data: Path, tmp_path: Path) -> Path:
    assert main(["backup", "--data", str(data), "--out", str(tmp_path / "backup.db")]) == 0
    return tmp_path / "backup.db"


def restore(data: Path, source: Path, *arguments: str) -> int:
    return main(["restore", "--data", str(data), "--from", str(source), *arguments])


def test_restore_loads_backup_and_keeps_replaced_database(data: Path, tmp_path: Path) -> None:
    run_transaction(data, lambda repositories: repositories.assignments.put("n1", Assignment("lab", "node-1", 4)))
    assert main(["backup", "--data", str(data), "--out", str(tmp_path / "backup.db")]) == 0
    run_transaction(data, lambda repositories: repositories.assignments.put("n1", Assignment("lab", "node-1", 7)))
    assert restore(data, tmp_path / "backup.db") == 0
    assert (run_transaction(data, lambda repositories: repositories.assignments.get("n1"))).revision == 4
    [replaced] = data.glob(f"{DATABASE_FILE}.replaced-*")
    assert {path.stat().st_mode & 0o777 for path in (replaced, data / DATABASE_FILE)} == {0o600}
    assert restore(data, replaced) == 0
    assert (run_transaction(data, lambda repositories: repositories.assignments.get("n1"))).revision == 7


def test_restore_raises_generation_and_requires_confirmation(data: Path, backup: Path) -> None:
    assert (read_fleet(data)).restored_at == 0
    assert restore(data, backup) == 0
    assert restore(data, backup) == 0
    fleet = read_fleet(data)
    assert fleet.generation == 3
    assert fleet.restored_at > 0


def test_a_damaged_database_is_replaced_and_kept(data: Path, backup: Path) -> None:
    (data / DATABASE_FILE).write_bytes(b"not a database at all" * 100)
    assert restore(data, backup) == 0
    assert (read_fleet(data)).generation == 2
    [replaced] = data.glob(f"{DATABASE_FILE}.replaced-*")
    assert replaced.read_bytes().startswith(b"not a database")


def test_restore_into_empty_directory_requires_key(
    data: Path, backup: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    key = (data / "seal.key").rename(tmp_path / "moved.key")
    assert restore(tmp_path / "new", backup) == 1
    assert "seal.key" in capsys.readouterr().err
    assert list((tmp_path / "new").glob(f"{DATABASE_FILE}*")) == []
    assert restore(tmp_path / "new", backup, "--key-file", str(key)) == 0
    assert (read_fleet(tmp_path / "new")).generation == 2
    assert {path.name for path in (tmp_path / "new").iterdir()} == {DATABASE_FILE, "controller.lock", "writer.lock"}


def test_tokens_that_may_have_been_used_since_are_revoked(data: Path, tmp_path: Path) -> None:
    def add(repositories: Repositories) -> None:
        for token in (
            build_token("unused"),
            build_token("used", joined=1),
            build_token("over", expires_at=2.0),
            build_token("one left", joined=2, count=3),
            build_token("none left", joined=3, count=3),
        ):
            repositories.tokens.add(token)

    run_transaction(data, add)
    assert main(["backup", "--data", str(data), "--out", str(tmp_path / "backup.db")]) == 0
    assert restore(data, tmp_path / "backup.db") == 0
    tokens = run_transaction(data, lambda repositories: repositories.tokens.all())
    assert {token.id for token in tokens if token.revoked_at} == {"unused", "one left"}


def test_restore_refuses_while_a_controller_runs(data: Path, backup: Path, capsys: pytest.CaptureFixture[str]) -> None:
    running, before = SqliteStore.open_exclusive(data), (data / DATABASE_FILE).read_bytes()
    assert restore(data, backup) == 1
    assert "Another controller" in capsys.readouterr().err
    assert (data / DATABASE_FILE).read_bytes() == before
    running._close_blocking()


def test_a_backup_is_made_while_a_controller_runs(data: Path, tmp_path: Path) -> None:
    running = SqliteStore.open_exclusive(data)
    assert main(["backup", "--data", str(data)]) == 0
    [backup_file] = (data / "backups").iterdir()
    assert backup_file.name.startswith("by-hand-")
    assert backup_file.stat().st_mode & 0o777 == 0o600
    running._close_blocking()


@pytest.mark.parametrize("content", [None, b"", b"text", b"SQLite format 3\0 and no more"])
def test_invalid_backup_changes_nothing(
    data: Path, tmp_path: Path, content: bytes | None, capsys: pytest.CaptureFixture[str]
) -> None:
    source = tmp_path / "wrong.db"
    if content is not None:
        source.write_bytes(content)
    assert restore(data, source) == 1
    stderr = capsys.readouterr().err
    assert "→" in stderr
    assert "Traceback" not in stderr
    assert (read_fleet(data)).generation == 1
    assert list(data.glob("*replaced*")) == []
    assert not (data / ".fairlead-restoring").exists()


def test_the_backup_of_another_fleet_is_refused(data: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    other = init_fleet(tmp_path / "other")
    assert main(["backup", "--data", str(other), "--out", str(tmp_path / "other.db")]) == 0
    assert restore(data, tmp_path / "other.db", "--key-file", str(other / "seal.key")) == 1
    assert "belongs to fleet" in capsys.readouterr().err


def test_a_backup_never_overwrites(data: Path, backup: Path, capsys: pytest.CaptureFixture[str]) -> None:
    before = backup.read_bytes()
    assert main(["backup", "--data", str(data), "--out", str(backup)]) == 1
    assert "already exists" in capsys.readouterr().err
    assert backup.read_bytes() == before
    assert main(["backup", "--data", str(data / "none")]) == 1
