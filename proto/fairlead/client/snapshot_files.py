"""Reads an etcd snapshot file as the requests of `SnapshotService.ImportSnapshot`."""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Generator
from pathlib import Path

from fairlead.api.v1 import snapshots_pb2
from fairlead_wire.errors import Invalid

CHUNK_BYTES = 256 * 1024
_SOURCE_HINT = "Specify a file from `fairlead backup snapshot export` or `etcdctl snapshot save`."


def read_import_requests(
    cluster: str, path: str | os.PathLike[str], encryption_config: bytes = b""
) -> Generator[snapshots_pb2.ImportSnapshotRequest, None, None]:
    """Yield the requests that import a snapshot file into `cluster`, which is "NAME" or "clusters/NAME".

    The file is read twice, because the first request has its checksum. Raises `Invalid` if it cannot be read.
    `encryption_config` is the content of a key file from `fairlead backup snapshot export --keys-out`.
    """
    try:
        if not stat.S_ISREG(Path(path).stat().st_mode):
            raise Invalid(f"Cannot import {path}, because it is not a regular file.", _SOURCE_HINT)
        with Path(path).open("rb") as file:
            sha256 = hashlib.file_digest(file, "sha256").hexdigest()
            name = f"clusters/{cluster.removeprefix('clusters/')}"
            yield snapshots_pb2.ImportSnapshotRequest(
                cluster=name, size_bytes=file.tell(), sha256=sha256, encryption_config=encryption_config
            )
            file.seek(0)
            while chunk := file.read(CHUNK_BYTES):
                yield snapshots_pb2.ImportSnapshotRequest(data=chunk)
    except OSError as error:
        raise Invalid(f"Cannot read {path}: {error.strerror}.", _SOURCE_HINT) from None
