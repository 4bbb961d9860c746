"""Shrinks the table of revisions after their files have moved to shared parts.

Autovacuum is enough for the other tables, because their new rows reuse the space of deleted ones.
"""

from __future__ import annotations

from sqlalchemy import Engine

from fairlead_controller.store.sqlite.compaction import MIN_FREE_BYTES

_SELECT_SIZES = """
SELECT pg_table_size('revision'), coalesce(sum(
    octet_length(spec_json) + octet_length(spec_yaml) + octet_length(files_json) + octet_length(image_pins_json)
    + coalesce(octet_length(sealed_files), octet_length(sealed_parts), 0)
), 0) FROM revision
"""


def compact_if_sparse(engine: Engine) -> None:
    """Rewrite the table of revisions if most of its space is unused. Raises SQLAlchemy's errors."""
    with engine.begin() as connection:
        total_bytes, used_bytes = connection.exec_driver_sql(_SELECT_SIZES).one()
        if total_bytes - used_bytes > max(MIN_FREE_BYTES, total_bytes / 2):
            # Unlike VACUUM FULL, CLUSTER runs in a transaction, which has the write lock.
            connection.exec_driver_sql("CLUSTER revision USING pk_revision")
