"""The stored usage of tenants: its size, and its retention."""

from __future__ import annotations

import pytest
from sqlalchemy import text

from fairlead_controller.model.tenant_usage import DAY_SECONDS, DailyUsage, Month, UsageTotals
from fairlead_controller.process.daily import _expire_tenant_usage

TOTALS = UsageTotals(*(10**number / 7 for number in range(9)))
"""SQLite stores whole numbers in fewer bytes."""


def measure_database(repositories):
    session = repositories.tenant_usage._session
    if session.get_bind().dialect.name == "postgresql":
        query = "SELECT pg_total_relation_size('tenant_usage') + pg_total_relation_size('tenant_record')"
    else:
        query = "SELECT page_count * page_size FROM pragma_page_count(), pragma_page_size()"
    return session.connection().execute(text(query)).scalar()


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_two_years_of_100_tenants_take_at_most_20_mb(store):
    before = await store.read(measure_database)
    names = [f"tenant-{number}" for number in range(100)]
    records = await store.write(lambda stored: stored.tenant_usage.mark_seen("lab", names, 0.0))
    for month in (Month(2027, 1).shift(number) for number in range(26)):
        days = [DailyUsage(record.id, day, day + 0.1, TOTALS) for day in month.days for record in records.values()]
        await store.write(lambda stored, days=days: stored.tenant_usage.put_days(days))

    assert 1e6 < await store.read(measure_database) - before <= 20e6


async def test_25_whole_months_are_kept_and_a_deleted_tenant_expires_with_its_usage(store):
    last_expired = Month(2027, 1).days[-1]

    def fill(stored):
        usage = stored.tenant_usage
        ids = {name: record.id for name, record in usage.mark_seen("lab", ["old", "shop", "idle"], 0.0).items()}
        usage.put_days(DailyUsage(ids[name], last_expired, 1.0, TOTALS) for name in ("old", "shop"))
        usage.put_days([DailyUsage(ids["shop"], last_expired + 1, 1.0, TOTALS)])
        usage.mark_others_deleted("lab", ["idle"])
        return ids

    ids = await store.write(fill)
    await store.write(lambda stored: _expire_tenant_usage(stored, Month(2029, 3).days[-1] * DAY_SECONDS))

    days = await store.read(lambda stored: stored.tenant_usage.list_days(range(10**6), ids.values()))
    assert days == [DailyUsage(ids["shop"], last_expired + 1, 1.0, TOTALS)]
    records = await store.read(lambda stored: stored.tenant_usage.list_records())
    assert [(record.name, record.is_deleted) for record in records] == [("shop", True), ("idle", False)]


async def test_a_record_spans_all_samples_if_the_clock_goes_back(store):
    for at in (500.0, 900.0, 100.0):
        await store.write(lambda stored, at=at: stored.tenant_usage.mark_seen("lab", ["shop"], at))

    [record] = await store.read(lambda stored: stored.tenant_usage.list_records())
    assert (record.first_seen_at, record.last_seen_at) == (100.0, 900.0)
