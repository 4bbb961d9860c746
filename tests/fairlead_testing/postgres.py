"""Runs private PostgreSQL servers on loopback ports, with replicas that can be promoted.

Import the fixtures `postgres_server` and `url_file` into a conftest.py or a test module, and mark the tests `slow`.
"""

from __future__ import annotations

import atexit
import itertools
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any

import psycopg
import pytest

from fairlead_testing.packages import find_packaged_program
from fairlead_testing.ports import reserve_port

ROLE = "fairlead"
"""The role in database URLs. It owns its databases and has no other privileges."""
PASSWORD = "test-password-4f9c"
TIMEOUT_SECONDS = 60
_HOST = "127.0.0.1"
_SETTINGS = f"""
listen_addresses = '{_HOST}'
unix_socket_directories = ''
fsync = off
shared_buffers = 32MB
"""
_ACCESS_RULES = f"""
host all postgres {_HOST}/32 trust
host replication postgres {_HOST}/32 trust
host all all {_HOST}/32 scram-sha-256
"""
_database_numbers = itertools.count(1)


@cache
def find_binaries() -> Path:
    """Return the directory with the programs of the newest installed PostgreSQL server. Fails if there is none."""
    newest_first = sorted(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: -float(path.parent.name))
    return Path(find_packaged_program("initdb", *newest_first)).resolve().parent


class PostgresServer:
    """A PostgreSQL server with its own directory and port. Use `run_postgres` to create one."""

    def __init__(self) -> None:
        self.port = reserve_port()
        self._directory = Path(tempfile.mkdtemp(prefix="fairlead-postgres-"))
        self._data = self._directory / "data"
        self._process: subprocess.Popen[bytes] | None = None
        self._replicas: list[PostgresServer] = []
        # PostgreSQL refuses to run as root.
        self._prefix: list[str] = []
        if os.geteuid() == 0:
            user = pwd.getpwnam("nobody")
            os.chown(self._directory, user.pw_uid, user.pw_gid)
            # With `user=`, subprocess would fork, and the child can crash in the fork handlers of a busy gRPC library.
            self._prefix = ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups"]

    def initialize(self) -> None:
        """Create the server's files, start it, and create the role."""
        self._run("initdb", "-D", str(self._data), "-U", "postgres", "-E", "UTF8", "--locale", "C", "--no-sync")
        with (self._data / "postgresql.conf").open("a") as settings:
            settings.write(_SETTINGS)
        (self._data / "pg_hba.conf").write_text(_ACCESS_RULES)
        self.start()
        self.execute(f"CREATE ROLE {ROLE} LOGIN PASSWORD '{PASSWORD}'")

    def start(self) -> None:
        """Start the server and wait until it accepts connections."""
        log_path = self._directory / "log"
        with log_path.open("ab") as log:
            command = [*self._prefix, str(find_binaries() / "postgres"), "-D", str(self._data), "-p", str(self.port)]
            process = subprocess.Popen(command, stdout=log, stderr=log, cwd=self._directory)
        self._process = process

        def is_ready() -> bool:
            assert process.poll() is None, f"PostgreSQL exited:\n{log_path.read_text()}"
            with suppress(psycopg.OperationalError):
                return bool(self.execute("SELECT 1"))
            return False

        wait_until(is_ready, "PostgreSQL to accept connections")

    def stop(self, crash: bool = False) -> None:
        """Stop the server. With `crash`, it writes no checkpoint and sends nothing more to its replicas."""
        if self._process is not None:
            self._process.send_signal(signal.SIGQUIT if crash else signal.SIGINT)
            self._process.wait(TIMEOUT_SECONDS)
            self._process = None

    def restart(self, crash: bool = False) -> None:
        """Stop the server and start it on the same port."""
        self.stop(crash)
        self.start()

    def enable_tls(self, pem: bytes) -> None:
        """Restart the server with the certificate and the key in `pem`."""
        for path in (self._data / "server.crt", self._data / "server.key"):
            path.touch(0o600)
            path.write_bytes(pem)
            os.chown(path, self._data.stat().st_uid, -1)
        self.execute("ALTER SYSTEM SET ssl = on")
        self.restart()

    def remove(self) -> None:
        """Stop the server and its replicas, and delete their files."""
        for replica in self._replicas:
            replica.remove()
        self.stop(crash=True)
        shutil.rmtree(self._directory, ignore_errors=True)

    def execute(self, statement: str, database: str = "postgres") -> list[tuple[Any, ...]]:
        """Execute a statement as the superuser and return its rows."""
        with psycopg.connect(
            host=_HOST, port=self.port, user="postgres", dbname=database, autocommit=True, connect_timeout=10
        ) as connection:
            cursor = connection.execute(statement.encode())
            return cursor.fetchall() if cursor.description else []

    def create_database(self, options: str = "", template: str = "template0") -> str:
        """Create an empty database and return its name. `options` are those of CREATE DATABASE."""
        name = f"fleet{next(_database_numbers)}"
        self.execute(f"CREATE DATABASE {name} OWNER {ROLE} TEMPLATE {template} {options}")
        return name

    def format_url(self, database: str, *others: PostgresServer) -> str:
        """Return the URL of a database. With `others`, the URL lists several hosts."""
        hosts = ",".join(f"{_HOST}:{server.port}" for server in (self, *others))
        return f"postgresql://{ROLE}:{PASSWORD}@{hosts}/{database}"

    def write_url_file(self, path: Path, database: str = "", *others: PostgresServer) -> Path:
        """Write the URL of a database to a private file and return the path. Without a name, create a database."""
        path.touch(0o600)
        path.write_text(self.format_url(database or self.create_database(), *others) + "\n")
        return path

    def add_replica(self, synchronous: bool = True) -> PostgresServer:
        """Start a streaming replica and wait until it is connected. It is removed together with this server."""
        replica = PostgresServer()
        self._replicas.append(replica)
        name = f"replica{replica.port}"
        source = f"host={_HOST} port={self.port} user=postgres application_name={name}"
        replica._run("pg_basebackup", "-d", source, "-D", str(replica._data), "-R", "-c", "fast", "--no-sync")
        replica.start()
        if synchronous:
            self._set_synchronous_replica(name)
        query = f"SELECT state, sync_state FROM pg_stat_replication WHERE application_name = '{name}'"
        expected = [("streaming", "sync" if synchronous else "async")]
        wait_until(lambda: self.execute(query) == expected, "the replica to connect")
        return replica

    def promote(self) -> None:
        """Turn this replica into a primary that has no synchronous replica."""
        self._set_synchronous_replica("")
        assert self.execute(f"SELECT pg_promote(true, {TIMEOUT_SECONDS})") == [(True,)]

    def _set_synchronous_replica(self, name: str) -> None:
        self.execute(f"ALTER SYSTEM SET synchronous_standby_names = '{name}'")
        self.execute("SELECT pg_reload_conf()")

    def _run(self, program: str, *arguments: str) -> None:
        command = [*self._prefix, str(find_binaries() / program), *arguments]
        result = subprocess.run(command, capture_output=True, text=True, cwd=self._directory, timeout=TIMEOUT_SECONDS)
        assert result.returncode == 0, f"{program} failed:\n{result.stderr}"


def wait_until(condition: Callable[[], object], description: str) -> None:
    """Block until the condition is true. Raises `TimeoutError`, which names what was awaited."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"Timed out after {TIMEOUT_SECONDS} s waiting for {description}.")
        time.sleep(0.05)


@contextmanager
def run_postgres() -> Iterator[PostgresServer]:
    """Run a new server for the duration of the block. Use this in tests that stop the server or add replicas."""
    server = PostgresServer()
    try:
        server.initialize()
        yield server
    finally:
        server.remove()


@cache
def get_shared_server() -> PostgresServer:
    """Return the server that all tests of this process share. It starts on first use and stops at exit."""
    server = PostgresServer()
    atexit.register(server.remove)
    server.initialize()
    return server


@pytest.fixture
def postgres_server() -> PostgresServer:
    """The shared server. Tests must not stop it."""
    return get_shared_server()


@pytest.fixture
def url_file(tmp_path: Path) -> Iterator[Path]:
    """A file with the URL of an empty database on the shared server. Its locale orders text differently than Python."""
    server = get_shared_server()
    database = server.create_database("LOCALE_PROVIDER icu ICU_LOCALE 'en-US'")
    yield server.write_url_file(tmp_path / "database.url", database)
    server.execute(f"DROP DATABASE {database} WITH (FORCE)")
