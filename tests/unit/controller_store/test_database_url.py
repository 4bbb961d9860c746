"""The database URL file, the data directory's memory of it, and the lease. These tests need no server."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from fairlead_controller.store.opening import DatabaseLocation, locate_database, open_shared, remember_location
from fairlead_controller.store.postgres.lease import Lease
from fairlead_controller.store.postgres.url import read_url_file
from fairlead_wire.errors import Invalid, Missing

URL = "postgresql://anna:s3cr%40t@db1:5432,db2:5433/fleet"
PARAMETERS = {"user": "anna", "password": "s3cr@t", "host": "db1,db2", "port": "5432,5433", "dbname": "fleet"}


@pytest.mark.parametrize(
    "content",
    [
        URL.encode(),
        f"{URL}\r\n\r\n".encode("utf-8-sig"),
        f"{URL}\r\n".encode("utf-16"),
        f'# Zürich\n  "{URL}"\xa0\n'.encode(),
        b"user=anna password='s3cr@t' host=db1,db2 port=5432,5433 dbname=fleet\n",
    ],
)
def test_url_file_is_read_as_editors_save_it(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "url").write_bytes(content)
    url = read_url_file(tmp_path / "url")
    assert url.parameters == PARAMETERS
    assert "s3cr" not in repr(url)


@pytest.mark.parametrize(
    "text",
    [
        "",
        f"{URL}\n{URL}",
        f"DATABASE_URL={URL}",
        f"jdbc:{URL}",
        f"{URL}?s3cr=1",
        "postgresql://anna:x@s3cr@db/fleet",
        "postgresql://anna:s3cr/x@db/fleet",
        "postgresql://anna:1/s3cr@db/fleet",
        "postgresql://anna:s3cr%zz@db/fleet",
        "postgresql://anna:s3cr%ff@db/fleet",
        "postgresql:///fleet",
    ],
)
def test_invalid_url_is_rejected_without_quoting_it(tmp_path: Path, text: str) -> None:
    (tmp_path / "url").write_text(text)
    with pytest.raises(Invalid) as error:
        read_url_file(tmp_path / "url")
    assert "s3cr" not in str(error.value).replace(str(tmp_path), "")


def test_url_in_place_of_a_path_is_not_repeated(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match="not a URL") as error:
        open_shared(DatabaseLocation(tmp_path, Path(URL)))
    assert "s3cr" not in str(error.value)


def test_data_directory_remembers_the_url_file_across_a_move(data: Path, tmp_path: Path) -> None:
    assert not locate_database(data).is_postgres
    remember_location(DatabaseLocation(data, data / "url"))
    moved = data.rename(tmp_path / "moved")
    assert locate_database(moved).url_file == moved / "url"
    with pytest.raises(Missing, match="--database-url-file"):
        open_shared(DatabaseLocation(moved))
    remember_location(DatabaseLocation(moved))
    assert not locate_database(moved).is_postgres


def test_missing_driver_names_the_extra(data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "psycopg", None)
    with pytest.raises(Missing, match="`postgres` extra"):
        open_shared(DatabaseLocation(data, data / "url"))


def test_lease_counts_from_when_a_statement_was_sent() -> None:
    lease = Lease(8, now=0)
    lease.renew(sent_at=2, now=7)
    lease.renew(sent_at=1, now=7)
    assert (lease.is_valid(9.9), lease.is_valid(10)) == (True, False)


def test_late_response_does_not_revive_a_lease() -> None:
    lease = Lease(8, now=0)
    lease.renew(sent_at=7, now=8)
    lease.set_duration(60, now=8)
    assert not lease.is_valid(8)


@pytest.mark.parametrize(
    ("content", "environment", "is_unverified"),
    [
        ("host=db", {}, True),
        ("host=localhost,db sslmode=require", {}, True),
        ("host=db sslrootcert=/ca.crt", {}, True),
        ("host=db sslmode=prefer", {"PGSSLMODE": "verify-full"}, True),
        ("host=db", {"PGSSLMODE": "verify-full"}, False),
        ("host=db sslmode=verify-full", {}, False),
        ("host=db sslmode=require sslrootcert=/ca.crt", {}, False),
        ("host=db sslrootcert=system", {}, False),
        ("host=localhost,127.0.0.1,::1,/run/postgresql", {}, False),
        ("host=db hostaddr=127.0.0.1", {}, False),
    ],
)
def test_remote_server_without_verification_is_detected(tmp_path, content, environment, is_unverified):
    path = tmp_path / "url"
    path.write_text(content)
    assert read_url_file(path).accepts_unverified_server(environment) == is_unverified
