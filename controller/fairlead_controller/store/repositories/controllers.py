"""Stores the list of controllers that share a PostgreSQL database.

Standbys write to this table too, so it is separate from the fleet's data. It has no migration, because a standby of any
version must be able to register, and it is not part of backups. A later release may only add columns with defaults.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path

from sqlalchemy import Connection, Engine, text
from sqlalchemy.exc import SQLAlchemyError

from fairlead_controller.model.controllers import ControllerRecord, ControllerRole, ControllerSurvey
from fairlead_controller.store.repositories.lost_writes import CREATE_LOSS_TABLE, check_audit_position
from fairlead_wire.errors import Unreachable

_CREATE = text("""
CREATE TABLE IF NOT EXISTS fairlead_controller (
    instance text PRIMARY KEY,
    name text NOT NULL,
    address text NOT NULL,
    version text NOT NULL,
    schema_revision text NOT NULL,
    shared_dir_id text NOT NULL,
    role text NOT NULL,
    started_at double precision NOT NULL,
    since double precision NOT NULL,
    last_seen double precision NOT NULL,
    elected_at double precision NOT NULL
)""")
_REPORT = text("""
INSERT INTO fairlead_controller AS stored (
    instance, name, address, version, schema_revision, shared_dir_id, role, started_at, since, last_seen, elected_at
)
SELECT :instance, :name, :address, :version, :schema, :shared_dir_id, :role, at - :uptime,
    CASE WHEN :is_standby THEN at - :uptime ELSE at END, at, CASE WHEN :is_leader THEN at ELSE 0 END
FROM (SELECT CAST(extract(epoch FROM clock_timestamp()) AS double precision) AS at) AS clock
ON CONFLICT (instance) DO UPDATE SET
    role = excluded.role,
    last_seen = excluded.last_seen,
    since = CASE WHEN stored.role = excluded.role THEN stored.since ELSE excluded.since END,
    elected_at = CASE WHEN stored.elected_at > 0 THEN stored.elected_at ELSE excluded.elected_at END
RETURNING last_seen""")
_LIST = text("""
SELECT instance, name, address, version, schema_revision AS schema, shared_dir_id, role,
    started_at, since, last_seen, elected_at
FROM fairlead_controller""")
_DELETE = text("DELETE FROM fairlead_controller WHERE instance = ANY(:instances)")


class ControllerTable:
    """Blocking access to the table of controllers, from one thread at a time."""

    def __init__(self, engine: Engine, data_dir: Path) -> None:
        self._data_dir = data_dir
        # Without transactions, a frozen controller cannot keep a row locked.
        self._engine = engine.execution_options(isolation_level="AUTOCOMMIT")
        self._exists = False

    def report(self, record: ControllerRecord, uptime: float, forget: Collection[str] = ()) -> ControllerSurvey:
        """Store that a controller is alive, delete the instances in `forget`, and return all controllers.

        The record's times are ignored. They come from the database's clock, so the controllers' clocks can differ.
        Raises `Unreachable`.
        """
        values = asdict(record) | {
            "role": record.role.value,
            "uptime": uptime,
            "is_leader": record.role is ControllerRole.LEADER,
            "is_standby": record.role is ControllerRole.STANDBY,
        }
        with self._connect() as connection:
            now = connection.execute(_REPORT, values).scalar_one()
            if forget:
                connection.execute(_DELETE, {"instances": list(forget)})
            rows = connection.execute(_LIST).mappings()
            records = tuple(ControllerRecord(**{**row, "role": _parse_role(row["role"])}) for row in rows)
            return ControllerSurvey(records, now, check_audit_position(connection, self._data_dir))

    @contextmanager
    def _connect(self) -> Iterator[Connection]:
        """Yield a connection. The table is created at first use and after a failure, which a restore can cause."""
        try:
            with self._engine.connect() as connection:
                if not self._exists:
                    connection.execute(_CREATE)
                    connection.execute(CREATE_LOSS_TABLE)
                self._exists = True
                yield connection
        except SQLAlchemyError as error:
            self._exists = False
            # The driver's message is omitted, because it can contain parts of the database URL.
            raise Unreachable(
                f"Cannot update the list of controllers ({type(getattr(error, 'orig', error)).__name__}).",
                "Check that PostgreSQL is running, and that the database role can create tables.",
            ) from None


def _parse_role(role: str) -> ControllerRole:
    """Parse a stored role. A role that only a later release knows counts as a standby."""
    try:
        return ControllerRole(role)
    except ValueError:
        return ControllerRole.STANDBY
