"""The two advisory locks of a fleet's database.

The leader lock belongs to a session, and PostgreSQL releases it only together with that session's open transaction.
The write lock belongs to a transaction. It serializes the leader's writes with those of `admin-cert`.
"""

from __future__ import annotations

from typing import Any

import psycopg

from fairlead_controller.store.postgres.lease import FAILOVER_SECONDS

# The keys apply within one database. All versions must use the same keys.
LEADER_LOCK = 0x464C0001
WRITE_LOCK = 0x464C0002
_HOLDERS = """
FROM pg_locks JOIN pg_stat_activity USING (pid)
WHERE locktype = 'advisory' AND classid = 0 AND objid IN (%(leader)s, %(write)s) AND objsubid = 1 AND granted
    AND database = datid AND datname = current_database()
"""
# PostgreSQL's own timeouts do not apply to a client that froze in the middle of a batch.
_TERMINATE_SILENT_HOLDERS = f"""
SELECT pg_terminate_backend(pid) {_HOLDERS} AND usename = session_user
    AND wait_event_type = 'Client' AND state_change < clock_timestamp() - make_interval(secs => %(seconds)s)
"""
_DESCRIBE_HOLDERS = f"""
SELECT bool_or(usename <> session_user),
    bool_or(wait_event = 'SyncRep' AND state_change < clock_timestamp() - make_interval(secs => %(seconds)s))
{_HOLDERS}
"""


def try_leader_lock(connection: psycopg.Connection[Any]) -> bool:
    """Terminate the sessions of silent lock holders, and return whether this connection got the leader lock."""
    connection.execute(_TERMINATE_SILENT_HOLDERS, _build_parameters())
    return connection.execute("SELECT pg_try_advisory_lock(%s)", (LEADER_LOCK,)).fetchall() == [(True,)]


def describe_leader_lock(connection: psycopg.Connection[Any]) -> str:
    """Return a sentence that explains why the leader lock is not available."""
    ((has_other_role, waits_for_replica),) = connection.execute(_DESCRIBE_HOLDERS, _build_parameters()).fetchall()
    if waits_for_replica:
        return "PostgreSQL is waiting for its synchronous replica, so no controller can write."
    if has_other_role:
        return "The leader uses another PostgreSQL role, so this controller cannot take over if the leader freezes."
    return "Another controller is the leader."


def _build_parameters() -> dict[str, float]:
    return {"leader": LEADER_LOCK, "write": WRITE_LOCK, "seconds": FAILOVER_SECONDS}
