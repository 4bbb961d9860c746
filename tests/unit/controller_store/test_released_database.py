"""A released database opens with every value intact, and each repository reads its rows."""

from __future__ import annotations

import json
import sqlite3
from collections import Counter
from collections.abc import Mapping
from contextlib import closing
from dataclasses import asdict
from pathlib import Path
from unittest.mock import ANY

import pytest

from fairlead_controller.app import main
from fairlead_controller.store.opening import DatabaseLocation, connect_postgres, open_exclusive
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.store.sqlite.engine import DATABASE_FILE
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_controller.store.transfer.importing import import_database
from fairlead_testing.released import FairleadRelease, each_release, read_records, read_tenant_usage
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.security.audit_chain import hash_line

pytestmark = each_release
Columns = Mapping[tuple[str, str], list[object]]


def read_columns(data: Path) -> Columns:
    """Return the values of each (table, column) in row order."""
    with closing(sqlite3.connect(data / DATABASE_FILE)) as database:
        tables = [name for (name,) in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
        return {
            (table, column): [
                value for (value,) in database.execute(f'SELECT "{column}" FROM "{table}" ORDER BY rowid')
            ]
            for table in tables
            for _, column, *_ in database.execute(f'PRAGMA table_info("{table}")').fetchall()
        }


async def test_migration_keeps_every_value(release: FairleadRelease, tmp_path: Path) -> None:
    key = release.write_database(tmp_path)
    before = read_columns(tmp_path)
    await SqliteStore.open_exclusive(tmp_path, key).close()
    after = read_columns(tmp_path)
    changed = {column for column in before if after.get(column) != before[column]}
    # The `seal` row records the new path of the encryption key.
    assert changed - {("alembic_version", "version_num")} == {("seal", "path"), ("seal", "sealed_check")}


def count_records(repositories: Repositories) -> Mapping[str, int]:
    """Read every record through its repository, and return the count for each table."""
    nodes, clusters = repositories.nodes.all(), repositories.clusters.all()
    revisions = [repositories.clusters.get_revision(record.name, number) for record in clusters for number in (1, 2)]
    operations = repositories.operations.all()
    settings = repositories.notifications.get_settings()
    state = repositories.notifications.get_state()
    return {
        "node": len(nodes),
        "cluster": len(clusters),
        "revision": len([record for record in revisions if record]),
        "claim": len(repositories.claims.all()),
        "token": len(repositories.tokens.all()),
        "observation": sum(len(repositories.observations.list_for_node(node.id)) for node in nodes),
        "operation": len(operations),
        "move": sum(len(repositories.moves.list_for_operation(record.id)) for record in operations),
        "event": len(repositories.events.list_page(limit=1000)),
        "registry": len(repositories.registries.all()),
        "person": len(repositories.users.all()),
        "waiting": len(repositories.waiting.all()),
        "web_session": len(repositories.web_sessions.all()),
        "audit": len(repositories.audit.list_page(limit=1000)),
        "snapshot": len(repositories.snapshots.all()),
        "kubeconfig": len(repositories.kubeconfigs.list_unexpired(0.0)),
        "proxy": int(repositories.registries.get_proxy() is not None),
        "s3_settings": int(repositories.s3_settings.get() is not None),
        "sso_settings": int(repositories.sso_settings.get() is not None),
        "volume_operation": sum(len(repositories.volume_operations.all(record.name)) for record in clusters),
        "agent_upgrade": int(repositories.agent_upgrades.get() is not None),
        "removed_node": len(repositories.nodes.list_forgotten()),
        "image_records": len(repositories.image_records.all()),
        "expiry_clock": int(repositories.expiry_clock.get().checked_at > 0),
        "notification": sum(map(bool, (settings.destinations, state.alerts or state.incidents))),
        "tenant_record": len(repositories.tenant_usage.list_records()),
        "tenant_usage": len(read_tenant_usage(repositories)),
        "dns_failover": len(repositories.dns_failovers.all()),
        "deleted_image_tag": len(repositories.image_records.list_deleted()),
    }


async def test_every_row_is_read(release: FairleadRelease, tmp_path: Path) -> None:
    store = release.open_store()
    release.write_database(tmp_path)
    rows = Counter({table: len(values) for (table, _), values in read_columns(tmp_path).items()})
    counts = store.now(count_records)
    assert counts == {table: rows[table] for table in counts}
    await store.close()


async def test_single_use_tokens_keep_their_state(release: FairleadRelease) -> None:
    store = release.open_store()
    tokens = store.now(lambda repositories: repositories.tokens.all())
    assert {(bool(token.used_at), token.joined) for token in tokens if token.count == 1} == {(True, 1), (False, 0)}
    await store.close()


async def test_every_fact_of_a_node_is_read(release: FairleadRelease, tmp_path: Path) -> None:
    store = release.open_store()
    release.write_database(tmp_path)
    stored = read_columns(tmp_path)[("node", "facts_json")]
    nodes = store.now(lambda repositories: sorted(repositories.nodes.all(), key=lambda node: node.enrolled_at))
    for node, text in zip(nodes, stored, strict=True):
        assert json.loads(json.dumps(asdict(node.facts))).items() >= json.loads(str(text)).items()
    await store.close()


async def test_secrets_decrypt_and_task_hashes_are_unchanged(release: FairleadRelease) -> None:
    store = release.open_store()

    def check(repositories: Repositories) -> None:
        [registry] = repositories.registries.all()
        assert (registry.username, registry.password) == ("robot", "made for this")
        if release.version >= (0, 2, 0):
            assert repositories.registries.get_proxy().settings.password == "made for this"
            assert repositories.sso_settings.get().client_secret == "made for this"
        for scope, name in (
            ("fleet", "fleet"),
            ("released", "cluster"),
            ("released", "etcd"),
            ("released", "front-proxy"),
        ):
            ca = repositories.cas.get(scope, name)
            assert ca is not None, (scope, name)
            assert b"PRIVATE KEY" in ca.key
        for node in repositories.nodes.all():
            observed = {
                observation.name: observation.hash
                for observation in repositories.observations.list_for_node(node.id)
                if observation.subject is Subject.TASK
            }
            assigned = {task.component: task.hash for task in repositories.assignments.get(node.id).tasks}
            assert assigned == observed != {}

    store.now(check)
    await store.close()


def test_backup_can_be_restored(release: FairleadRelease, tmp_path: Path) -> None:
    key = release.write_database(tmp_path)
    data = tmp_path / "new"
    arguments = ["--data", str(data), "--from", str(tmp_path / DATABASE_FILE), "--key-file", key.path]
    assert main(["restore", *arguments]) == 0
    before, after = read_columns(tmp_path), read_columns(data)
    for column in (("node", "id"), ("claim", "node_id"), ("assignment", "sealed"), ("revision", "spec_yaml")):
        assert after[column] == before[column] != []


async def test_revision_names_the_user_who_applied_it(release: FairleadRelease) -> None:
    store = release.open_store()
    [event, *_] = (
        entry
        for entry in store.now(lambda repositories: repositories.events.list_page(limit=1000))
        if entry.kind == "revision-accepted"
    )
    assert (
        store.now(lambda repositories: repositories.clusters.get_revision(event.cluster, 1)).principal
        == event.principal
        != ""
    )
    await store.close()


async def test_audit_log_hashes_are_still_valid(release: FairleadRelease) -> None:
    store = release.open_store()
    lines, end = store.now(
        lambda repositories: (repositories.audit.list_page(limit=1000), repositories.audit.get_chain_end())
    )
    assert [line.hash for line in lines] == [hash_line(line) for line in lines]
    assert end.number == len(lines)
    await store.close()


async def test_revisions_keep_their_image_pins(release: FairleadRelease) -> None:
    store, pins = release.open_store(), {"fairlead/api-proxy:3.0": {"linux/amd64": f"sha256:{'a' * 64}"}}

    def check(repositories: Repositories) -> None:
        [cluster] = repositories.clusters.all()
        repositories.clusters.add_revision(cluster.spec, "", cluster.files, 1.0, image_pins=pins)
        stored = [repositories.clusters.get(cluster.name, number).image_pins for number in (1, 2, 3)]
        released = {"fairlead/api-proxy:3.0": {"linux/amd64": ANY}} if release.version >= (0, 2, 0) else {}
        if release.version >= (0, 5, 0):  # An entry without a digest records only the program's version.
            assert stored[0]["docker.io/library/traefik:v3.8.3"] == {}
            released = {reference: {} for reference in stored[0]} | released
        assert stored == [released, released, pins]
        assert stored[0] == stored[1] != pins

    store.now(check)
    await store.close()


def read_everything(repositories: Repositories) -> tuple[object, ...]:
    return (
        read_records(repositories),
        repositories.events.list_page(limit=1000),
        repositories.audit.list_page(limit=1000),
        repositories.audit.get_chain_end(),
    )


@pytest.mark.external
async def test_every_record_reads_the_same_from_postgres(
    release: FairleadRelease, tmp_path: Path, url_file: Path
) -> None:
    key, location = release.write_database(tmp_path), DatabaseLocation(tmp_path, url_file)
    store: Store = SqliteStore.open_exclusive(tmp_path, key)
    expected = await store.read(read_everything)
    await store.close()
    with connect_postgres(location, exclusive=True) as database, database.write_engine.begin() as connection:
        import_database(tmp_path / DATABASE_FILE, connection)
    store = open_exclusive(location, key)
    assert await store.read(read_everything) == expected
    await store.close()
