"""Serves restic's REST protocol from the bucket, for one repository and the duration of one command.

Locks stay in memory. The controller runs one command at a time in each repository, so no lock can become stale.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from math import inf

import h11

from fairlead_controller.backups.objects.outages import Patience, get_patience, use_patience
from fairlead_controller.backups.objects.store import CHUNK_BYTES, Chunks
from fairlead_controller.backups.storages import Bucket
from fairlead_controller.model.backups.volumes import EMPTY_FINGERPRINT, get_holder
from fairlead_controller.volumes.repositories.damage import ReadLog
from fairlead_controller.volumes.repositories.fingerprints import add_file
from fairlead_wire.errors import FairleadError, Missing, Refused
from fairlead_wire.reasons import Reason

_TARGET = re.compile(r"/(?:(?P<config>config)|(?P<kind>data|index|keys|locks|snapshots)/(?P<name>[0-9a-f]{64})?)")
_LIST_TYPE = "application/vnd.x.restic.rest.v2"
_WRITABLE = {"init": ("config", "keys"), "backup": ("data", "index", "snapshots"), "prune": ("data", "index")}
"""The files that each restic command may create. No request deletes a file from the bucket."""
MAX_LOCK_BYTES, MAX_LOCKS = 4096, 8


async def _do_nothing(*_: str) -> None:
    pass


@dataclass
class Draft:
    """The changes of the controller's own prune. A file that restic deletes is only hidden from its listings."""

    created: set[str] = field(default_factory=set)
    hidden: set[str] = field(default_factory=set)


@dataclass
class Grant:
    """A node's access to a repository.

    restic lists the index just before it reads the volume, and writes the snapshot last. The two callbacks run at these
    moments, so that a freeze does not include the start of the container and the derivation of the key.
    """

    bucket: Bucket
    repository: str
    command: str
    count_bytes: Callable[[int], None] = lambda _: None
    before_reading: Callable[[], Awaitable[None]] = _do_nothing
    after_reading: Callable[[], Awaitable[None]] = _do_nothing
    locks: dict[str, bytes] = field(default_factory=dict)
    snapshots: list[str] = field(default_factory=list)
    reads: ReadLog = field(default_factory=ReadLog)
    patience: Patience | None = field(default_factory=get_patience)
    """That of the task that created the grant. During an outage of the bucket, restic only sees a slow response."""
    before_snapshot: Callable[[str], Awaitable[None]] = _do_nothing
    uploaded_bytes: int = 0
    max_upload_bytes: float = inf
    upload_fingerprint: str = EMPTY_FINGERPRINT
    """The fingerprint of the uploaded packs and indexes that are not yet in the repository's record."""
    downloaded_bytes: int = 0
    draft: Draft | None = None
    error: FairleadError | None = None
    """Why the grant has ended. All further requests are denied, which makes restic exit without retries."""


def _build_object_path(repository: str, kind: str, name: str) -> str:
    """Return a file's path in the bucket. It follows restic's layout for S3, so that plain restic can read it."""
    if kind == "config":
        return f"{repository}/config"
    if kind == "data":
        return f"{repository}/data/{name[:2]}/{name}"
    return f"{repository}/{kind}/{name}"


async def _admit_snapshot(grant: Grant, name: str) -> None:
    """Run a grant's callbacks for the upload of its only snapshot, which restic may repeat."""
    if grant.snapshots not in ([], [name]):
        raise Refused("The node uploaded a second snapshot in one pass.", "Check whether the node is compromised.")
    grant.snapshots = [name]
    await grant.after_reading()
    await grant.before_snapshot(name)


class RestConnection:
    """One HTTP connection from restic. `receive` returns empty bytes at its end."""

    def __init__(
        self, grant: Grant | None, receive: Callable[[], Awaitable[bytes]], send: Callable[[bytes], Awaitable[None]]
    ) -> None:
        self._grant, self._receive, self._send = grant, receive, send
        self._http = h11.Connection(h11.SERVER)

    async def serve(self) -> None:
        """Respond to requests until the connection ends."""
        with suppress(h11.ProtocolError), use_patience(self._grant.patience if self._grant else None):
            while isinstance(request := await self._read_event(), h11.Request):
                try:
                    await self._handle(request)
                except FairleadError as error:
                    if self._grant and not isinstance(error, Missing):
                        self._grant.error = self._grant.error or error
                    if self._http.our_state is not h11.SEND_RESPONSE:
                        return  # restic repeats an interrupted download, and then receives the status
                    await self._respond(404 if isinstance(error, Missing) else 403)
                self._http.start_next_cycle()

    async def _handle(self, request: h11.Request) -> None:
        """Route a request by its target. Everything that restic's protocol does not need is denied."""
        grant = self._grant
        target = request.target.decode()
        match = _TARGET.fullmatch(target)
        if grant is None or grant.error:
            await self._respond(403)
        elif target == "/?create=true":  # a bucket has no directories to create
            await self._respond(200)
        elif match is None:
            await self._respond(403)
        elif match["config"]:
            await self._handle_file(grant, request, "config", "")
        elif not match["name"]:
            await self._handle_directory(grant, request.method.decode(), match["kind"])
        elif match["kind"] == "locks":
            await self._handle_lock(grant.locks, request.method.decode(), match["name"])
        else:
            await self._handle_file(grant, request, match["kind"], match["name"])

    async def _handle_directory(self, grant: Grant, method: str, kind: str) -> None:
        if method == "GET":
            await self._send_listing(grant, kind)
        else:
            await self._respond(403)

    async def _handle_file(self, grant: Grant, request: h11.Request, kind: str, name: str) -> None:
        """Serve a file of the repository. Any command may read, and only the controller's own prune may delete."""
        method = request.method.decode()
        path = _build_object_path(grant.repository, kind, name)
        is_writable = kind in _WRITABLE.get(grant.command, ())
        if method == "HEAD":
            sizes = [item.size async for item in grant.bucket.files.iter_objects(path) if item.name == path]
            await self._respond(200 if sizes else 404, length=sum(sizes))
        elif method == "GET":
            byte_range = dict(request.headers).get(b"range", b"").decode("latin-1")
            await self._send_object(grant, path, byte_range)
        elif method == "POST" and is_writable:
            await self._store_upload(grant, kind, name, path)
            await self._respond(200)
        elif method == "DELETE" and is_writable and grant.draft:
            grant.draft.hidden.add(path)
            await self._respond(200)
        else:
            await self._respond(403)

    async def _store_upload(self, grant: Grant, kind: str, name: str, path: str) -> None:
        if kind == "snapshots":
            await _admit_snapshot(grant, name)
        if grant.draft:
            grant.draft.created.add(path)
            grant.draft.hidden.discard(path)  # restic deletes a failed upload before its retry
        size = 0

        async def measure(chunks: Chunks) -> Chunks:
            nonlocal size
            async for chunk in chunks:
                size += len(chunk)
                yield chunk

        async with aclosing(self._read_upload(grant, name)) as upload, aclosing(measure(upload)) as chunks:
            await grant.bucket.unencrypted.write(path, chunks, 0)
        if kind in ("data", "index"):
            grant.upload_fingerprint = add_file(grant.upload_fingerprint, path, size)

    async def _handle_lock(self, locks: dict[str, bytes], method: str, name: str) -> None:
        if method == "POST":
            content = b""
            async for chunk in self._read_body():
                content = (content + chunk)[:MAX_LOCK_BYTES]
            if len(locks) < MAX_LOCKS:
                locks[name] = content
        status = 200 if name in locks else 404
        content = locks.pop(name, b"") if method == "DELETE" else locks.get(name, b"")
        await self._respond(status, content if method == "GET" else b"", len(content) if method == "HEAD" else 0)

    async def _send_listing(self, grant: Grant, kind: str) -> None:
        async def iter_entries() -> AsyncIterator[tuple[str, int]]:
            if kind == "locks":
                for name, content in list(grant.locks.items()):
                    yield name, len(content)
                return
            async for item in grant.bucket.files.iter_objects(f"{grant.repository}/{kind}/"):
                if not grant.draft or item.name not in grant.draft.hidden:
                    yield item.name.rpartition("/")[2], item.size

        body = bytearray()
        async for name, size in iter_entries():
            body += json.dumps({"name": name, "size": size}).encode() + b","
        if kind == "index":
            await grant.before_reading()
        await self._respond(200, b"[" + body[:-1] + b"]")

    async def _send_object(self, grant: Grant, path: str, byte_range: str) -> None:
        if not path.endswith("/config"):
            grant.reads.add_read(path, byte_range)
        try:
            length, chunks = await grant.bucket.files.open_range(path, "" if byte_range == "bytes=0-" else byte_range)
        except Missing:
            grant.reads.add_suspect(path)
            raise
        async with aclosing(chunks):
            await self._send(await self._encode_head(200, length))
            async for chunk in chunks:
                grant.downloaded_bytes += len(chunk)
                grant.count_bytes(len(chunk))
                await self._send(self._http.send(h11.Data(chunk)))
        self._http.send(h11.EndOfMessage())

    async def _read_upload(self, grant: Grant, name: str) -> Chunks:
        """Yield an upload if it matches its name, which is its SHA-256. No upload can thus damage an earlier backup."""
        digest = hashlib.sha256()
        async for chunk in self._read_body():
            digest.update(chunk)
            grant.uploaded_bytes += len(chunk)
            if grant.uploaded_bytes > grant.max_upload_bytes:
                raise Refused(
                    f"Node {get_holder(grant.repository)} has no more disk space to spare for volume copies.",
                    "Free up space in /var/lib on that node, or add a server.",
                    reason=Reason.DISK_FULL,
                )
            grant.count_bytes(len(chunk))
            yield chunk
        if grant.error or name not in ("", digest.hexdigest()):
            raise grant.error or Refused("The node uploaded damaged data.", "Check the node's memory and disks.")

    async def _read_body(self) -> Chunks:
        while self._http.their_state is h11.SEND_BODY:
            if isinstance(event := await self._read_event(), h11.Data):
                yield event.data

    async def _read_event(self) -> object:
        while (event := self._http.next_event()) is h11.NEED_DATA:
            self._http.receive_data(await self._receive())
        return event

    async def _encode_head(self, status: int, length: int) -> bytes:
        async for _ in self._read_body():
            pass
        headers = [("Content-Length", str(length)), ("Content-Type", _LIST_TYPE)]
        return self._http.send(h11.Response(status_code=status, headers=headers))

    async def _respond(self, status: int, body: bytes = b"", length: int = 0) -> None:
        response = await self._encode_head(status, length or len(body)) + self._http.send(h11.Data(body))
        self._http.send(h11.EndOfMessage())
        for start in range(0, len(response), CHUNK_BYTES):
            await self._send(response[start : start + CHUNK_BYTES])
