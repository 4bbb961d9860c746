"""Stores the daily usage totals of tenants."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from sqlalchemy import func
from sqlmodel import col, delete, select, update

from fairlead_controller.model.tenant_usage import DAY_SECONDS, DailyUsage, TenantRecord, UsageTotals
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import Row, TenantRecordRow, TenantUsageRow


class SqlTenantUsage(Repository):
    """Stores the usage histories of tenants. Removing a tenant from its cluster's spec marks its record as deleted."""

    def list_records(self) -> list[TenantRecord]:
        """Return the records of all tenants, including deleted ones."""
        return [
            TenantRecord(row.id, row.cluster, row.name, row.first_seen_at, row.last_seen_at, row.is_deleted)
            for row in self._read_rows(TenantRecordRow, ("id",))
        ]

    def mark_seen(self, cluster: str, names: Collection[str], at: float) -> dict[str, TenantRecord]:
        """Store an attempt to sample tenants, and return their records by name. A new tenant gets a record."""
        known = {row.name: row for row in self._read_rows(TenantRecordRow, cluster=cluster, is_deleted=False)}
        last_id = self._session.exec(select(func.max(TenantRecordRow.id))).one() or 0
        records = {}
        for name in names:
            if row := known.get(name):
                first, last = min(row.first_seen_at, at), max(row.last_seen_at, at)  # The clock can go back.
                records[name] = TenantRecord(row.id, cluster, name, first, last)
            else:
                last_id += 1
                records[name] = TenantRecord(last_id, cluster, name, at, at)
        rows = (
            {
                "id": record.id,
                "cluster": cluster,
                "name": name,
                "first_seen_at": record.first_seen_at,
                "last_seen_at": record.last_seen_at,
                "is_deleted": False,
            }
            for name, record in records.items()
        )
        self._upsert_rows(TenantRecordRow, rows, ("first_seen_at", "last_seen_at"))
        return records

    def mark_others_deleted(self, cluster: str, names: Collection[str]) -> None:
        """End the histories of a cluster's tenants that are not in `names`."""
        others = update(TenantRecordRow).filter_by(cluster=cluster, is_deleted=False)
        self._session.connection().execute(
            others.where(col(TenantRecordRow.name).not_in(list(names))).values(is_deleted=True)
        )

    def list_days(self, days: range, tenant_ids: Collection[int]) -> list[DailyUsage]:
        """Return the stored totals of some tenants on some days."""
        table = Row.metadata.tables[str(TenantUsageRow.__tablename__)]
        query = table.select().where(
            table.c.day >= days.start, table.c.day < days.stop, table.c.tenant_id.in_(list(tenant_ids))
        )
        return [
            DailyUsage(
                row.tenant_id,
                row.day,
                row.counted_until,
                UsageTotals(*(getattr(row, name) for name in UsageTotals._fields)),
            )
            for row in self._session.connection().execute(query)
        ]

    def put_days(self, usages: Iterable[DailyUsage]) -> None:
        """Insert or replace totals."""
        rows = (
            {"day": item.day, "tenant_id": item.tenant_id, "counted_until": item.counted_until, **item.totals._asdict()}
            for item in usages
        )
        self._upsert_rows(TenantUsageRow, rows, ("counted_until", *UsageTotals._fields))

    def prune(self, first_day: int) -> int:
        """Delete the totals before a day and the tenants that were deleted before it, and return their number."""
        connection = self._session.connection()
        count = connection.execute(delete(TenantUsageRow).where(col(TenantUsageRow.day) < first_day)).rowcount
        # A new record can get the ID of a deleted one, so a record is kept while it has any total.
        unused = delete(TenantRecordRow).where(
            col(TenantRecordRow.is_deleted),
            col(TenantRecordRow.last_seen_at) < first_day * DAY_SECONDS,
            col(TenantRecordRow.id).not_in(select(TenantUsageRow.tenant_id).distinct()),
        )
        return count + connection.execute(unused).rowcount
