"""The lab's PostgreSQL server and controllers as real processes, on loopback addresses and without Docker."""

from __future__ import annotations

import stat
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Network
from pathlib import Path

import psycopg
import pytest

from fairlead_cli.lab import network, product_cli, status
from fairlead_cli.lab.controller import group, postgres
from fairlead_cli.lab.controller.failover import Failover, Fault
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.network import LabAddresses
from fairlead_cli.local_state import contexts

pytestmark = pytest.mark.external

LAB = Lab("spare", 1, controllers=2)
ADDRESSES = LabAddresses(IPv4Network("127.35.2.0/24"))
FIRST, SECOND = group.list_members(LAB, ADDRESSES)


@pytest.fixture(autouse=True)
def _database(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    monkeypatch.setattr(network, "require_addresses", lambda lab: ADDRESSES)
    (postgres.get_directory(LAB) / "unfinished").mkdir(parents=True)  # as an interrupted run leaves it
    try:
        postgres.ensure_server(LAB, ADDRESSES)
        yield
    finally:
        group.stop_controllers(LAB)
        postgres.remove_server(LAB)
    assert (postgres.find_pid(LAB), postgres.get_directory(LAB).exists()) == (None, False)


def test_database_requires_a_password_that_no_process_or_log_shows() -> None:
    group.prepare_files([FIRST])
    url = FIRST.url_file.read_text().strip()
    password = str(psycopg.conninfo.conninfo_to_dict(url)["password"])
    assert stat.S_IMODE(FIRST.url_file.stat().st_mode) == 0o600
    with psycopg.connect(url) as connection:
        connection.execute("CREATE TABLE survivor (id int)")
    for overrides in ({"password": "wrong"}, {"user": "postgres"}):
        with pytest.raises(psycopg.OperationalError):
            psycopg.connect(psycopg.conninfo.make_conninfo(url, **overrides))
    visible = postgres.get_log_path(LAB).read_bytes()
    for name in ("cmdline", "environ"):
        with suppress(PermissionError):
            visible += Path(f"/proc/{postgres.find_pid(LAB)}/{name}").read_bytes()
    assert password.encode() not in visible

    assert postgres.stop_server(LAB)
    assert not status.get_postgres_status(LAB).well
    postgres.ensure_server(LAB, ADDRESSES)
    with psycopg.connect(url) as connection:
        connection.execute("SELECT * FROM survivor")


def test_controllers_start_resume_after_an_interruption_and_fail_over() -> None:
    group.ensure_controllers(LAB, ADDRESSES, print)
    fleet_id, pid = contexts.load(LAB.context).fleet_id, FIRST.find_pid()
    LAB.context.unlink()
    SECOND.kill()
    assert group.check_controllers(LAB, ADDRESSES) is None
    group.ensure_controllers(LAB, ADDRESSES, print)
    assert (contexts.load(LAB.context).fleet_id, FIRST.find_pid()) == (fleet_id, pid)

    failover = Failover(LAB, Fault.KILL)
    for step in failover.build_steps():
        step.action(print)
    assert (failover.former_leader, failover.leader) == (FIRST, SECOND)
    assert [line.well for line in status.list_controller_statuses(LAB, ADDRESSES)] == [True, True]
    product_cli.run_fairlead(LAB, "audit", "verify")
