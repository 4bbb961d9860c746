"""Assignments are stored in parts: a zone once for all nodes, and a record change as a small patch for each node."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, replace

import pytest
from sqlalchemy import create_engine, text

from fairlead_controller.store.encryption import KEY_BYTES, ValueCipher
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.opening import DatabaseLocation, create_side_engine, create_store, open_exclusive
from fairlead_controller.store.port import Store
from fairlead_controller.store.sqlite.engine import DATABASE_FILE
from fairlead_testing.agent.tasks import build_service
from fairlead_testing.controller.memory_store import record_sql
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.assignment import Assignment, FileSpec, Question, QuestionKind, normalize_assignment
from fairlead_wire.protocol.component_files import ZONES_DIRECTORY, get_files_directory

ZONE_PATH = f"{ZONES_DIRECTORY}/example.internal.zone"
ZONE_BYTES = 50_000


def build_assignment(node: str, version: int) -> Assignment:
    """Build an assignment in which the version affects what a DNS record does: a zone, a file and a check."""
    files = (
        FileSpec.from_content(ZONE_PATH, str(version).ljust(ZONE_BYTES)),
        FileSpec.from_content("/Corefile", f"nsid {node}/{version}"),
        FileSpec.from_content("/config", node.ljust(5000)),
        FileSpec.from_content("/key", "first key", secret=True),
    )
    check = Question("dns", QuestionKind.RESOLVE, "", "10.0.0.1", 53, identity=f"{node}/{version}")
    return normalize_assignment(Assignment("lab", node, version, (build_service("a"),), files, questions=(check,)))


def build_cluster(size: int, version: int) -> dict[str, Assignment]:
    return {f"n{number}": build_assignment(f"n{number}", version) for number in range(size)}


def with_file(assignment: Assignment, file: FileSpec) -> Assignment:
    others = (other for other in assignment.files if other.path != file.path)
    return normalize_assignment(replace(assignment, revision=assignment.revision + 1, files=(*others, file)))


@dataclass
class Database:
    """A store, with direct access to its tables."""

    location: DatabaseLocation
    store: Store

    async def put(self, assignments: Mapping[str, Assignment]) -> None:
        await self.store.write(lambda r: r.assignments.put_many(assignments))

    async def read_after_restart(self, *node_ids: str) -> dict[str, Assignment]:
        await self.store.close()
        self.store = open_exclusive(self.location)
        return await self.store.read(lambda r: dict(r.assignments.get_many(node_ids)))

    def query(self, statement: str) -> dict[str, bytes]:
        sqlite_url = f"sqlite:///{self.location.data_dir / DATABASE_FILE}"
        engine = create_side_engine(self.location) if self.location.url_file else create_engine(sqlite_url)
        try:
            with engine.begin() as connection:
                result = connection.execute(text(statement))
                return {row[0]: row[1] for row in result} if result.returns_rows else {}
        finally:
            engine.dispose()

    def read_parts(self, kind: str) -> dict[str, bytes]:
        parts = self.query("SELECT id, sealed FROM assignment_part")
        return {part_id: sealed for part_id, sealed in parts.items() if part_id.startswith(kind)}


@pytest.fixture
async def database(location: DatabaseLocation, key: KeySource) -> AsyncIterator[Database]:
    instance = Database(location, create_store(location, key))
    yield instance
    await instance.store.close()


async def test_record_change_writes_one_zone_and_a_small_patch_per_node(database: Database) -> None:
    await database.put(build_cluster(20, 1))
    bases = database.read_parts("base/")
    changed = build_cluster(20, 2)
    with record_sql() as statements:
        await database.put(changed)
    assert sum("assignment" in statement for statement in statements) == 3
    assert database.read_parts("base/") == bases
    assert len(database.read_parts("file/")) == 1
    assert max(map(len, database.query("SELECT node_id, sealed FROM assignment").values())) < 300
    stored = await database.read_after_restart(*changed)
    assert stored == changed
    assert stored["n0"].files[2] is stored["n1"].files[2]


async def test_zone_is_kept_until_its_last_node_changes_or_is_removed(database: Database) -> None:
    await database.put(build_cluster(3, 1))
    await database.put(build_cluster(2, 2))
    assert len(database.read_parts("file/")) == 2
    await database.store.write(lambda r: r.assignments.remove("n2"))
    assert len(database.read_parts("file/")) == 1
    await database.put({"n0": Assignment(node="n0", revision=3)})
    assert len(database.read_parts("file/")) == 1
    await database.store.write(lambda r: (r.assignments.remove("n0"), r.assignments.remove("n1")))
    assert database.read_parts("") == {}


async def test_every_kind_of_change_survives_a_restart(database: Database) -> None:
    first = build_assignment("n0", 1)
    configured = with_file(first, FileSpec.from_content("/config", "new"))
    added = with_file(configured, FileSpec.from_content("/added", "text"))
    steps = (
        first,
        configured,
        added,
        with_file(added, FileSpec.from_content(f"{get_files_directory('kubelet')}/token", "text", secret=True)),
        replace(configured, revision=5),
        replace(first, revision=6, questions=()),
        replace(first, revision=7, stopped=("a",)),
        replace(first, revision=8, tasks=()),
        Assignment(),
    )
    for assignment in steps:
        await database.put({"n0": assignment})
        assert await database.read_after_restart("n0") == {"n0": assignment}


async def test_replaced_secret_does_not_remain_in_the_base(database: Database) -> None:
    first = build_assignment("n0", 1)
    await database.put({"n0": first})
    bases = database.read_parts("base/")
    await database.put({"n0": with_file(first, FileSpec.from_content("/key", "second key", secret=True))})
    assert database.read_parts("base/") != bases


async def test_adopted_file_with_a_false_digest_does_not_reach_other_nodes(database: Database) -> None:
    planned = build_cluster(2, 1)
    zone = next(file for file in planned["n0"].files if file.path == ZONE_PATH)
    await database.put({"n0": with_file(planned["n0"], replace(zone, content=b"other"))})
    await database.put({"n1": planned["n1"]})
    assert await database.read_after_restart("n1") == {"n1": planned["n1"]}


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE assignment SET parts = 'base'",
        "UPDATE assignment SET parts = ''",
        "DELETE FROM assignment_part WHERE id = 'base/n0'",
        "DELETE FROM assignment_part WHERE id LIKE 'file/%'",
    ],
)
async def test_assignment_with_a_missing_part_is_refused(database: Database, damage: str) -> None:
    await database.put(build_cluster(1, 1))
    database.query(damage)
    with pytest.raises(Refused):
        await database.read_after_restart("n0")


def test_values_that_are_encrypted_together_have_different_nonces() -> None:
    cipher = ValueCipher(bytes(KEY_BYTES), os.urandom)
    first, second = cipher.encrypt_many([(b"text", "row"), (b"text", "row")])
    assert first != second
    assert cipher.decrypt(first, "row") == cipher.decrypt(second, "row") == b"text"
