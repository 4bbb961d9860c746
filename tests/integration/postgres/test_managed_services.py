"""The controller works with the certificates and the replication of managed PostgreSQL services."""

from __future__ import annotations

import ssl
from contextlib import closing
from pathlib import Path

import pytest

from fairlead_controller.store.errors import StorageFault
from fairlead_controller.store.postgres.inspection import query_status
from fairlead_controller.store.postgres_database import PostgresDatabase
from fairlead_testing.postgres import PostgresServer
from fairlead_testing.sso.mock_issuer import write_loopback_certificate

pytestmark = pytest.mark.external


def query_is_synchronous(directory: Path, url: str) -> bool:
    (directory / "url").write_text(url)
    with closing(PostgresDatabase(directory / "url")) as database, database.read_engine.connect() as connection:
        return query_status(connection)[-1]


def test_system_cas_verify_the_server(primary: PostgresServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SSL_CERT_DIR", raising=False)
    ca_file, server_file = write_loopback_certificate(tmp_path)
    primary.enable_tls(server_file.read_bytes())
    url = f"{primary.format_url(primary.create_database())}?sslrootcert=system"
    with pytest.raises(StorageFault, match="verify failed"):
        query_is_synchronous(tmp_path, url)
    paths = ssl.get_default_verify_paths()._replace(cafile=str(ca_file))
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: paths)
    query_is_synchronous(tmp_path, url)
    for parameters, term in (("host=db.test&hostaddr=127.0.0.1", "does not match"), ("sslmode=require", "verify-full")):
        with pytest.raises(StorageFault, match=term):
            query_is_synchronous(tmp_path, f"{url}&{parameters}")


def test_admin_declares_synchronous_storage(postgres_server: PostgresServer, tmp_path: Path) -> None:
    url = postgres_server.format_url(postgres_server.create_database())
    queries = ("", *(f"?options=-cfairlead.synchronous_storage%3D{value}" for value in ("on", "off")))
    assert [query_is_synchronous(tmp_path, url + query) for query in queries] == [False, True, False]
