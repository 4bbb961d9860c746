"""The migration that marks the members of deleted tenants, which 0.5.0 has stored like other members."""

import json
import time

import pytest
import sqlalchemy as sa

from fairlead_controller.store import migrate
from fairlead_controller.store.sqlite.engine import DATABASE_FILE, create_write_engine

FUTURE = time.time() + 86_400
USERS = {
    "revoked-before": {"revoked_at": 200},
    "expired-before": {"ends_at": 150},
    "invited-before": {"invitation": "hash", "invitation_ends_at": 150},
    "revoked-after": {"revoked_at": 400},
    "expired-after": {"revoked_at": 200, "ends_at": 400},
    "active": {"ends_at": FUTURE},
    "invited": {"revoked_at": 200, "invitation": "hash", "invitation_ends_at": FUTURE},
}
BEFORE = {"revoked-before", "expired-before", "invited-before"}
INACTIVE = BEFORE | {"revoked-after", "expired-after"}
# When the cluster was created, whether its revision at each time has the tenant, and the tenant's usage histories.
HISTORIES = {
    "never deleted": (100, {100: True, 200: True, 300: True}, {110: False}, set()),
    "recreated": (100, {100: True, 200: False, 300: True}, {}, BEFORE),
    "recreated, with expired revisions": (100, {500: True}, {110: True, 310: False}, BEFORE),
    "in a recreated cluster": (300, {300: True}, {}, BEFORE),
    "deleted": (100, {100: True, 450: False}, {110: True}, INACTIVE),
    "in a deleted cluster": (None, {}, {}, INACTIVE),
}


def insert(connection, table_name, **values):
    table = sa.Table(table_name, sa.MetaData(), autoload_with=connection)
    connection.execute(table.insert().values({item.name: item.type.python_type() for item in table.columns} | values))


@pytest.mark.parametrize("history", HISTORIES)
def test_upgrade_marks_the_members_from_before_the_tenant_was_created(tmp_path, history):
    created_at, revisions, usage_histories, expected = HISTORIES[history]
    engine = create_write_engine(tmp_path / DATABASE_FILE, "OFF")
    with engine.begin() as connection:
        migrate.upgrade_schema(connection, "0032")
        if created_at:
            insert(connection, "cluster", name="lab", revision=len(revisions), first_accepted_at=created_at)
        for number, (at, has_tenant) in enumerate(revisions.items(), 1):
            spec = json.dumps({"spec": {"tenants": {"shop" if has_tenant else "blog": {}}}})
            insert(connection, "revision", cluster="lab", number=number, accepted_at=at, spec_json=spec)
        for at, is_deleted in usage_histories.items():
            record = {"id": at, "first_seen_at": at, "is_deleted": is_deleted}
            insert(connection, "tenant_record", cluster="lab", name="shop", **record)
        for name, times in USERS.items():
            insert(connection, "person", name=name, role="tenant-admin", clusters_json='["lab/shop"]', **times)
        insert(connection, "person", name="fleet-user", role="viewer", clusters_json='["lab"]', revoked_at=1)

        migrate.upgrade_schema(connection)
        marked = set(connection.scalars(sa.text("SELECT name FROM person WHERE is_former_member")))
    engine.dispose()
    assert marked == expected
