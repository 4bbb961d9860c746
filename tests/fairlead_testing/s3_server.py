"""Runs SeaweedFS, a real S3-compatible server, for the duration of a test."""

from __future__ import annotations

import json
import secrets
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING

from fairlead_controller.backups.objects.s3_client import CLIENT_ERRORS, create_client
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_testing.ports import reserve_port
from fairlead_testing.programs import ensure_weed

if TYPE_CHECKING:
    from types_boto3_s3.client import S3Client

START_TIMEOUT_SECONDS = 120.0
BUCKET = "backups"


@dataclass(frozen=True)
class S3Server:
    """A running S3 server with one bucket. `credentials_file` has the credentials in the AWS INI format."""

    settings: S3Settings
    credentials_file: Path
    process: subprocess.Popen[bytes] = field(repr=False)

    @property
    def endpoint(self) -> str:
        return self.settings.endpoint

    def build_settings(self, prefix: str) -> S3Settings:
        """Return the settings for a prefix in the bucket."""
        return replace(self.settings, prefix=prefix)

    def build_url(self, prefix: str) -> str:
        """Return the s3:// URL of a prefix in the bucket."""
        return f"s3://{self.settings.bucket}/{prefix}"

    @contextmanager
    def open_client(self) -> Iterator[S3Client]:
        """Provide a boto3 client, with which a test can inspect or damage objects."""
        with closing(create_client(self.settings, attempts=1)) as client:
            yield client

    def list_keys(self, prefix: str = "") -> list[str]:
        """Return the keys of all objects under a prefix."""
        with self.open_client() as client:
            pages = client.get_paginator("list_objects_v2").paginate(Bucket=self.settings.bucket, Prefix=prefix)
            return [item["Key"] for page in pages for item in page.get("Contents", ())]


@contextmanager
def run_s3_server(
    address: str = "127.0.0.1", directory: Path | None = None, is_persistent: bool = False
) -> Iterator[S3Server]:
    """Run an S3 server on a free port of an IPv4 address. Its data is in a subdirectory of `directory`.

    With `is_persistent`, the data stays, and the next server with that directory serves it.
    """
    program = ensure_weed()
    with ExitStack() as stack:
        if directory and is_persistent:
            temporary = str(directory / "s3")
            Path(temporary).mkdir(exist_ok=True)
        else:
            temporary = stack.enter_context(tempfile.TemporaryDirectory(prefix="s3-", dir=directory))
        root, port = Path(temporary), reserve_port()
        settings = S3Settings(BUCKET, "fairlead-test", secrets.token_hex(20), f"http://{address}:{port}")
        credentials_file = _write_credentials(root, settings)
        with (root / "log").open("wb") as log:
            command = [str(program), "-logtostderr", "server", *_build_options(root, address, port)]
            process = subprocess.Popen(command, cwd=root, stdout=log, stderr=log, env={"TMPDIR": temporary})
        try:
            server = S3Server(settings, credentials_file, process)
            _create_bucket(server, root / "log")
            yield server
        finally:
            process.kill()
            process.wait(START_TIMEOUT_SECONDS)


def _write_credentials(root: Path, settings: S3Settings) -> Path:
    """Write the server's identities and the client's credentials file, and return the path of the latter."""
    keys = {"accessKey": settings.access_key_id, "secretKey": settings.secret_access_key}
    identity = {"name": "test", "credentials": [keys], "actions": ["Admin", "Read", "Write", "List"]}
    (root / "identities.json").write_text(json.dumps({"identities": [identity]}))
    (root / "credentials").write_text(
        f"[default]\naws_access_key_id = {settings.access_key_id}\n"
        f"aws_secret_access_key = {settings.secret_access_key}\n"
    )
    return root / "credentials"


def _build_options(root: Path, address: str, port: int) -> list[str]:
    """Return the options of `weed server`. Only the S3 gateway listens on `address`."""
    internal_ports = ["s3.port.grpc"]
    internal_ports += [f"{part}.{kind}" for part in ("master", "volume", "filer") for kind in ("port", "port.grpc")]
    return [
        *(f"-dir={root}", "-ip=127.0.0.1", "-master.peers=none", "-master.telemetry=false"),
        *("-master.volumeSizeLimitMB=256", "-volume.max=64", "-volume.minFreeSpace=100MiB"),
        *("-s3", f"-s3.ip.bind={address}", f"-s3.port={port}", f"-s3.config={root / 'identities.json'}"),
        *("-s3.port.iceberg=0", f"-s3.localSocket={root / 's3.sock'}", f"-filer.localSocket={root / 'filer.sock'}"),
        *(f"-{option}={reserve_port()}" for option in internal_ports),
    ]


def _create_bucket(server: S3Server, log: Path) -> None:
    """Wait until the bucket exists and accepts data. The gateway listens before the volume server is ready."""
    deadline = time.monotonic() + START_TIMEOUT_SECONDS
    with server.open_client() as client:
        while True:
            try:
                if not client.list_buckets().get("Buckets"):
                    client.create_bucket(Bucket=BUCKET)
                client.put_object(Bucket=BUCKET, Key="ready", Body=bytes(4096))
                client.delete_object(Bucket=BUCKET, Key="ready")
                return
            except CLIENT_ERRORS as error:
                if server.process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"SeaweedFS did not start. Its log:\n{log.read_text()[-4000:]}") from error
            time.sleep(0.1)
