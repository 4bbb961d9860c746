"""A node's restic can add to its repository, but can neither change nor delete what the repository has."""

import json
from hashlib import sha256
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_controller.backups.objects.s3 import StoredObject
from fairlead_controller.volumes.repositories.rest_server import Draft, Grant, RestConnection
from fairlead_testing.simulation.volumes.restic import MemoryBucket
from fairlead_wire.errors import Refused

OLD = sha256(b"old").hexdigest()
NEW = sha256(b"new").hexdigest()
FILES = {"repo/config": b"old", f"repo/index/{OLD}": b"old", f"repo/snapshots/{OLD}": b"old"}


def build_grant(command, **fields):
    storage = MemoryBucket(dict(FILES))
    return Grant(Mock(files=storage, unencrypted=storage), "repo", command, **fields)


def encode_head(line):
    return f"{line} HTTP/1.1\r\nHost: restic\r\nContent-Length: 3\r\n\r\n".encode()


async def serve(grant, receive):
    """Serve a connection with one request, and return the status."""
    send = AsyncMock()
    await RestConnection(grant, receive, send).serve()
    return int(send.call_args.args[0].split()[1])


async def request(grant, line, body=b"new"):
    return await serve(grant, AsyncMock(side_effect=[encode_head(line), body, b""]))


@pytest.mark.parametrize(
    ("command", "line"),
    [
        ("backup", "POST /config"),
        ("backup", f"POST /keys/{NEW}"),
        ("backup", f"POST /index/{OLD}"),
        ("backup", "POST /index/"),
        ("backup", f"PUT /index/{NEW}"),
        ("backup", f"POST /../other/index/{NEW}"),
        ("backup", f"DELETE /snapshots/{OLD}"),
        ("restore", f"POST /index/{NEW}"),
        ("check", f"POST /snapshots/{NEW}"),
        ("prune", f"DELETE /index/{OLD}"),
    ],
)
async def test_request_outside_the_grant_changes_nothing(command, line):
    grant = build_grant(command)
    assert await request(grant, line) == 403
    assert grant.bucket.files.files == FILES


async def test_prune_hides_only_data_and_indexes():
    grant = build_grant("prune", draft=Draft())
    assert await request(grant, f"DELETE /index/{OLD}") == 200
    assert await request(grant, f"DELETE /snapshots/{OLD}") == 403
    assert grant.draft.hidden == {f"repo/index/{OLD}"}
    assert grant.bucket.files.files == FILES


async def test_check_of_a_draft_does_not_see_the_hidden_files():
    grant = build_grant("prune", draft=Draft(hidden={f"repo/index/{OLD}"}))

    async def iter_objects(prefix):
        for name in (OLD, NEW):
            yield StoredObject(f"{prefix}{name}", 3, 0)

    grant.bucket.files.iter_objects = iter_objects
    send = AsyncMock()
    await RestConnection(grant, AsyncMock(side_effect=[encode_head("GET /index/"), b"any", b""]), send).serve()
    assert json.loads(send.call_args.args[0].partition(b"\r\n\r\n")[2]) == [{"name": NEW, "size": 3}]


@pytest.mark.parametrize("line", ["GET /index/", f"POST /index/{NEW}"])
async def test_unknown_or_ended_grant_allows_nothing(line):
    assert await request(None, line) == 403
    assert await request(build_grant("backup", error=Refused("The command has ended.")), line) == 403


async def test_upload_is_dropped_if_its_grant_ends_before_its_last_byte():
    grant = build_grant("backup")
    chunks = [encode_head(f"POST /index/{NEW}"), b"new", b""]

    async def receive():
        if chunks[0] == b"new":
            grant.error = Refused("The command has ended.")
        return chunks.pop(0)

    assert await serve(grant, receive) == 403
    assert grant.bucket.files.files == FILES


async def test_snapshot_of_a_failed_freeze_is_not_stored():
    grant = build_grant("backup", after_reading=AsyncMock(side_effect=Refused("A pod has started.")))
    assert await request(grant, f"POST /snapshots/{NEW}") == 403
    assert grant.bucket.files.files == FILES
    assert grant.error


async def test_pass_stores_only_one_snapshot():
    grant = build_grant("backup")
    for _ in range(2):  # restic repeats a request whose response was lost
        assert await request(grant, f"POST /snapshots/{NEW}") == 200
    assert await request(grant, f"POST /snapshots/{sha256(b'two').hexdigest()}", b"two") == 403
    assert grant.bucket.files.files == FILES | {f"repo/snapshots/{NEW}": b"new"}
