"""Queries the contents and the replication state of a PostgreSQL database, with any schema revision."""

from __future__ import annotations

from sqlalchemy import Connection, inspect

_SUPPORT_TABLE_PREFIX = "fairlead_"
# A role without pg_read_all_stats can count replicas, but cannot see their state. No commit completes while a
# configured synchronous replica is missing, so the setting is sufficient. PostgreSQL cannot detect a replicated
# disk, so an admin declares it in the URL.
_SELECT_STATUS = """
SELECT split_part(current_setting('server_version'), ' ', 1), pg_database_size(current_database()),
    (SELECT count(*) FROM pg_stat_replication), current_setting('synchronous_standby_names') <> ''
        OR coalesce(current_setting('fairlead.synchronous_storage', true), '') IN ('on', 'true')
"""


def list_tables(connection: Connection) -> list[str]:
    """Return the sorted names of the tables, except those with which controllers coordinate."""
    return sorted(name for name in inspect(connection).get_table_names() if not name.startswith(_SUPPORT_TABLE_PREFIX))


def has_rows(connection: Connection, table: str) -> bool:
    """Return whether a table exists and is not empty."""
    query = f'SELECT EXISTS (SELECT FROM "{table}")'  # noqa: S608  # callers pass constants
    return table in list_tables(connection) and bool(connection.exec_driver_sql(query).scalar_one())


def query_status(connection: Connection) -> tuple[str, int, int, bool]:
    """Return the server's version, the database's bytes, the number of replicas, and whether commits wait for one."""
    version, size_bytes, replica_count, is_synchronous = connection.exec_driver_sql(_SELECT_STATUS).one()
    return version, size_bytes, replica_count, is_synchronous
