"""A fake of etcdutl that works on a directory, for tests of the real actions on etcd data.

A database is a JSON object with a "revision". A snapshot file is a database followed by its SHA-256, as in etcd.
"""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

_CHECKSUM_BYTES = 32


def build_snapshot_file(database: dict[str, Any]) -> bytes:
    """Return the content of a snapshot of a fake database."""
    content = json.dumps(database).encode()
    return content + hashlib.sha256(content).digest()


@dataclass
class FakeEtcdutl:
    """Runs `snapshot status` and `snapshot restore` below `root`, which is the host's `/`.

    `failures` has the exit code and output of the next calls. The restore flags are stored in the restored database.
    """

    root: Path
    failures: list[tuple[int, str]] = field(default_factory=list)
    calls: list[tuple[str, ...]] = field(default_factory=list)

    async def run(self, image: str, arguments: tuple[str, ...], timeout_seconds: float) -> tuple[int, str]:
        self.calls.append(arguments)
        if self.failures:
            return self.failures.pop(0)
        return self._execute(arguments)

    async def cancel(self) -> None:
        return

    def _execute(self, arguments: tuple[str, ...]) -> tuple[int, str]:
        content = Path(f"{self.root}{arguments[2]}").read_bytes()
        try:
            database = json.JSONDecoder().raw_decode(content.decode("latin-1"))[0]
        except ValueError:
            return 1, "Error: invalid database\n"
        if arguments[1] == "status":
            return 0, json.dumps({"hash": 1, "revision": database["revision"], "totalKey": len(database)})
        if hashlib.sha256(content[:-_CHECKSUM_BYTES]).digest() != content[-_CHECKSUM_BYTES:]:
            return 1, "Error: expected sha256 [1], got [2]\n"
        flags = dict(argument.removeprefix("--").partition("=")[::2] for argument in arguments[3:])
        directory = Path(f"{self.root}{flags['data-dir']}")
        if directory.exists():
            return 1, f"Error: data-dir {directory} not empty or could not be read\n"
        (directory / "member/snap").mkdir(parents=True)
        database |= {"revision": database["revision"] + int(flags["bump-revision"]), "flags": flags}
        (directory / "member/snap/db").write_text(json.dumps(database))
        return 0, ""
