"""The leader's heartbeat row.

The heartbeat is a write, because a primary that is cut off from its synchronous replica still responds to queries.
"""

from __future__ import annotations

from typing import Any

import psycopg

from fairlead_controller.store.postgres.lease import FAILOVER_SECONDS

# These tables are not part of the schema or of backups.
_CREATE_TABLES = """
CREATE TABLE IF NOT EXISTS fairlead_stamp (id integer PRIMARY KEY, stamp bigint NOT NULL);
CREATE TABLE IF NOT EXISTS fairlead_heartbeat (id integer PRIMARY KEY, at timestamptz, server_started_at timestamptz);
INSERT INTO fairlead_stamp VALUES (1, 0) ON CONFLICT DO NOTHING;
INSERT INTO fairlead_heartbeat VALUES (1) ON CONFLICT DO NOTHING
"""
_WRITE = "UPDATE fairlead_heartbeat SET at = now(), server_started_at = pg_postmaster_start_time()"
# If this server was already running when another one stored the heartbeat, it is a promoted replica.
_SELECT_FOREIGN_HEARTBEAT = """
SELECT 1 FROM fairlead_heartbeat WHERE server_started_at <> pg_postmaster_start_time()
    AND at > pg_postmaster_start_time() AND at > clock_timestamp() - make_interval(secs => %s)
"""


def create_support_tables(connection: psycopg.Connection[Any]) -> None:
    """Create the tables of the heartbeat and of the table cache's stamp, unless they exist."""
    connection.execute(_CREATE_TABLES)


def write_heartbeat(connection: psycopg.Connection[Any]) -> None:
    """Store the current time and the server's identity, and wait for the commit."""
    connection.execute(_WRITE, prepare=False)


def has_recent_foreign_heartbeat(connection: psycopg.Connection[Any]) -> bool:
    """Return whether a leader on the former primary may still have its lease. Locks are not replicated."""
    if connection.execute("SELECT to_regclass('fairlead_heartbeat')").fetchall() == [(None,)]:
        return False
    return bool(connection.execute(_SELECT_FOREIGN_HEARTBEAT, (FAILOVER_SECONDS,)).fetchall())
