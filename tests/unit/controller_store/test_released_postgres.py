"""A PostgreSQL database that a release created opens with every record, and accepts new rows."""

from __future__ import annotations

import base64
import lzma
from contextlib import AsyncExitStack
from pathlib import Path

import psycopg
import pytest

from fairlead_controller.model.event import Event
from fairlead_controller.store.opening import DatabaseLocation, open_exclusive
from fairlead_testing.released import FairleadRelease, each_release_with, read_records
from fairlead_wire.security.audit_chain import ChainVerifier

DUMP = "controller/postgres.sql.xz.base64"
pytestmark = [pytest.mark.external, each_release_with(DUMP)]


async def test_database_has_the_same_records_as_on_sqlite(
    release: FairleadRelease, tmp_path: Path, url_file: Path
) -> None:
    load_dump(release, url_file)
    key, sqlite = release.write_key(tmp_path), release.open_store()
    async with AsyncExitStack() as stack:
        stack.push_async_callback(sqlite.close)
        store = open_exclusive(DatabaseLocation(tmp_path, url_file), key)
        stack.push_async_callback(store.close)
        assert await store.read(read_records) == sqlite.now(read_records)

        verifier = ChainVerifier()
        verifier.verify_lines(await store.read(lambda repositories: repositories.audit.list_after(0)))
        verifier.verify_end(await store.read(lambda repositories: repositories.audit.get_chain_end()))
        assert verifier.breaks == []

        newest = await store.read(lambda repositories: repositories.events.get_newest_id())
        event = await store.write(lambda repositories: repositories.events.append(Event("upkeep-failed", "new"), 1.0))
        assert event.id > newest > 0


def load_dump(release: FairleadRelease, url_file: Path) -> None:
    with psycopg.connect(url_file.read_text().strip()) as connection:
        connection.execute(lzma.decompress(base64.b64decode(release.read_text(DUMP))))
