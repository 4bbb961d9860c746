"""Opens connections to the primary PostgreSQL server, and checks that the server is suitable."""

from __future__ import annotations

import os
import ssl
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from dataclasses import replace
from typing import Any, TypeVar

import certifi
import psycopg
from sqlalchemy import Engine

from fairlead_controller.store.postgres.dialect import build_engine
from fairlead_controller.store.postgres.errors import convert_connect_error, translate_postgres_errors
from fairlead_controller.store.postgres.url import DatabaseUrl, read_url_file
from fairlead_wire.errors import FairleadError, Refused

C = TypeVar("C", bound=psycopg.Connection[Any])

MIN_SERVER_VERSION = 14
_DEFAULT_PARAMETERS = {
    "application_name": "fairlead-controller",
    "connect_timeout": "3",
    "keepalives_idle": "5",
    "keepalives_interval": "2",
    "tcp_user_timeout": "10000",
}
_REQUIRED_PARAMETERS = {"target_session_attrs": "read-write", "client_encoding": "UTF8"}
# These override the defaults of the server, the database and the role.
_SESSION_SETTINGS = {
    "default_transaction_isolation": "read committed",
    "extra_float_digits": "3",
    "idle_in_transaction_session_timeout": "0",
    "idle_session_timeout": "0",
    "jit": "off",
    "lock_timeout": "0",
    "statement_timeout": "0",
}
_SELECT_SERVER_FACTS = """
SELECT pg_backend_pid(), current_setting('server_encoding'), current_setting('track_activities')::boolean,
    current_setting('synchronous_commit')
"""


def open_connection(url: DatabaseUrl, settings: Mapping[str, str], connection_type: type[C]) -> C:
    """Connect to the first writable host of the URL, in autocommit mode, and apply the session settings.

    Raises `StorageFault` if no host is usable, and `Refused` if the server is unsuitable.
    """
    parameters: dict[str, Any] = {**_DEFAULT_PARAMETERS, **url.parameters, **_REQUIRED_PARAMETERS}
    parameters |= _resolve_system_cas(parameters)
    try:
        connection = connection_type.connect(autocommit=True, **parameters)
    except (psycopg.Error, UnicodeError) as error:
        raise convert_connect_error(error, url) from None
    with translate_postgres_errors(), ExitStack() as cleanup:
        cleanup.callback(connection.close)
        ((pid, encoding, tracks_activities, commit_level),) = connection.execute(_SELECT_SERVER_FACTS).fetchall()
        _check_server(connection.info, pid, encoding, tracks_activities)
        # With these two levels, a crash or a failover loses commits that PostgreSQL has confirmed.
        durability = {"synchronous_commit": "on"} if commit_level in ("off", "local") else {}
        apply_settings(connection, {**_SESSION_SETTINGS, **durability, **settings})
        cleanup.pop_all()
    return connection


def _resolve_system_cas(parameters: Mapping[str, str]) -> dict[str, str]:
    """Return the parameters that replace `sslrootcert=system`, for which psycopg's own OpenSSL finds no CAs."""
    is_verified = parameters.get("sslmode", "verify-full") == "verify-full"
    # libpq itself refuses a weaker mode, and reads $SSL_CERT_DIR.
    if parameters.get("sslrootcert") != "system" or not is_verified or os.environ.get("SSL_CERT_DIR"):
        return {}
    # The controller's image may have no system CAs.
    return {"sslrootcert": ssl.get_default_verify_paths().cafile or certifi.where(), "sslmode": "verify-full"}


def apply_settings(connection: psycopg.Connection[Any], settings: Mapping[str, str]) -> None:
    """Set PostgreSQL configuration parameters for the rest of the session."""
    query = "SELECT set_config(name, value, false) FROM unnest(%s::text[], %s::text[]) AS setting (name, value)"
    connection.execute(query, (list(settings), list(settings.values())))


def _check_server(info: psycopg.ConnectionInfo, pid: int, encoding: str, tracks_activities: bool) -> None:
    """Raise `Refused` if the server cannot store a fleet or cannot lock out a former leader."""
    # A pooler announces a process ID of its own when the client connects. A TCP proxy passes on the server's.
    if pid != info.backend_pid:
        raise Refused(
            "The database URL points to a connection pooler, such as PgBouncer. The leader's lock requires a direct "
            "connection.",
            "Use the host and port of PostgreSQL itself, or of a TCP load balancer.",
        )
    if (version := info.server_version // 10_000) < MIN_SERVER_VERSION:
        raise Refused(f"PostgreSQL {version} is not supported.", f"Use PostgreSQL {MIN_SERVER_VERSION} or newer.")
    if encoding != "UTF8":
        raise Refused(
            f"The PostgreSQL database has the encoding {encoding}, but Fairlead requires UTF8.",
            "Create the database with `CREATE DATABASE NAME OWNER ROLE ENCODING 'UTF8' TEMPLATE template0`.",
        )
    if not tracks_activities:
        raise Refused(
            "The PostgreSQL setting `track_activities` is off, so a standby could not detect a frozen leader.",
            "Set `track_activities = on`, which is PostgreSQL's default.",
        )


def pin_to_server(url: DatabaseUrl, info: psycopg.ConnectionInfo) -> DatabaseUrl:
    """Return the URL with only the host of an open connection, so that reads and writes use the same server."""
    server = {"host": info.host, "port": str(info.port), "hostaddr": info.hostaddr}
    return replace(url, parameters={**url.parameters, **{name: value for name, value in server.items() if value}})


def create_read_engine(url: DatabaseUrl, connections: int, statement_timeout: str = "60s") -> Engine:
    """Create a read-only engine whose transactions see a consistent state, regardless of concurrent writes."""
    settings = {
        "default_transaction_isolation": "repeatable read",
        "default_transaction_read_only": "on",
        "statement_timeout": statement_timeout,
    }
    return build_engine(lambda: _open_pooled_connection(url, settings), connections)


def create_side_engine(url: DatabaseUrl) -> Engine:
    """Create an engine with one connection that takes no advisory lock and does not wait for replicas."""
    settings = {"synchronous_commit": "local", "statement_timeout": "5s", "idle_in_transaction_session_timeout": "5s"}
    return build_engine(lambda: _open_pooled_connection(url, settings), 1, pool_pre_ping=True)


def _open_pooled_connection(url: DatabaseUrl, settings: Mapping[str, str]) -> psycopg.Connection[Any]:
    """Open a connection with implicit transactions. The password is read again, because it may have been rotated."""
    with suppress(FairleadError):
        latest = read_url_file(url.file).parameters
        if "user" in latest and "password" in latest:
            url = replace(url, parameters={**url.parameters, "user": latest["user"], "password": latest["password"]})
    connection = open_connection(url, settings, psycopg.Connection)
    connection.autocommit = False
    return connection
