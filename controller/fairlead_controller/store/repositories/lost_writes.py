"""Detects that PostgreSQL has lost committed changes, as after the promotion of a replica that was behind.

Each controller keeps the newest audit entry that it has seen in its data directory. That also detects a return to an
older dump. A generation above the remembered one means that an admin restored a Fairlead backup, which is not
reported, because it requires a confirmation.
"""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

from sqlalchemy import Connection, text

from fairlead_wire.util.atomic_files import write_private

POSITION_FILE = "audit-position"
REPORTED_DAYS = 7
CREATE_LOSS_TABLE = text(
    "CREATE TABLE IF NOT EXISTS fairlead_lost_writes (since text, until text PRIMARY KEY, at timestamptz DEFAULT now())"
)
_NEWEST = text("SELECT id, generation, number, hash, time FROM fleet, audit ORDER BY number DESC LIMIT 1")
_RECORD_IF_MISSING = text("""
INSERT INTO fairlead_lost_writes (since, until)
SELECT (SELECT time FROM audit WHERE number < :number AND time <= :time ORDER BY number DESC LIMIT 1), :time
WHERE NOT EXISTS (SELECT 1 FROM audit WHERE number = :number AND hash = :hash) ON CONFLICT DO NOTHING""")
_RECENT = text("""
SELECT coalesce(since, 'the start'), max(until) FROM fairlead_lost_writes
WHERE at > now() - make_interval(days => :days) GROUP BY since ORDER BY since""")


def check_audit_position(connection: Connection, data_dir: Path) -> tuple[tuple[str, str], ...]:
    """Record a loss if the remembered audit entry is missing, and return the recent losses of all controllers."""
    if not connection.scalar(text("SELECT to_regclass('audit')")):
        return ()
    path = data_dir / POSITION_FILE
    remembered = {}
    with suppress(OSError, ValueError):
        remembered = json.loads(path.read_bytes())
    newest = dict(connection.execute(_NEWEST).mappings().first() or {})
    if newest and newest != remembered:
        is_same_fleet = newest["id"] == remembered.get("id")
        if is_same_fleet and newest["generation"] <= remembered["generation"]:
            connection.execute(_RECORD_IF_MISSING, remembered)
        with suppress(OSError):  # a full disk has its own concern
            write_private(path, json.dumps(newest).encode())
    return tuple((since, until) for since, until in connection.execute(_RECENT, {"days": REPORTED_DAYS}))
