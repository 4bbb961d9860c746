"""The controller reports the changes that the promotion of an asynchronous replica has lost."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path

import pytest

from fairlead.api.v1 import fleet_pb2
from fairlead.api.v1.fleet_pb2_grpc import FleetServiceStub
from fairlead_controller.app import main
from fairlead_controller.model.controllers import ControllerRecord
from fairlead_controller.store.opening import DatabaseLocation, create_side_engine
from fairlead_controller.store.repositories.controllers import ControllerTable
from fairlead_testing.controller.process import ControllerProcess
from fairlead_testing.postgres import PostgresServer

pytestmark = pytest.mark.external


def add_admin(data: Path, name: str) -> None:
    assert main(["admin-cert", "--data", str(data), "--name", name, "--context-file", f"{data}-{name}.json"]) == 0


def list_losses(data: Path, url_file: Path) -> tuple[tuple[str, str], ...]:
    engine = create_side_engine(DatabaseLocation(data, url_file))
    try:
        return ControllerTable(engine, data).report(ControllerRecord("instance", "a"), 0).lost_writes
    finally:
        engine.dispose()


async def is_loss_reported(controller: ControllerProcess) -> bool:
    with closing(controller):
        controller.start()
        await asyncio.to_thread(controller.wait_for_log, "serving")
        async with controller.channel() as channel:
            status = await FleetServiceStub(channel).GetFleet(fleet_pb2.GetFleetRequest(), timeout=30)
    return "database-lost-writes" in str(status)


@pytest.mark.data_guard
async def test_promotion_of_a_replica_that_is_behind_raises_a_concern(primary: PostgresServer, tmp_path: Path) -> None:
    database = primary.create_database()
    url_file = primary.write_url_file(tmp_path / "url", database)
    controller = await asyncio.to_thread(
        ControllerProcess, tmp_path, ("--shared-dir", str(tmp_path / "shared")), url_file=url_file
    )
    replica = primary.add_replica(synchronous=False)
    replica.stop()
    await asyncio.to_thread(add_admin, controller.data, "lost")
    assert not await is_loss_reported(controller)
    primary.stop(crash=True)
    replica.start()
    replica.promote()
    replica.write_url_file(url_file, database)
    await asyncio.to_thread(add_admin, controller.data, "later")  # reuses the number of the lost audit entry
    assert await is_loss_reported(controller)
    assert len(list_losses(controller.data, url_file)) == 1


@pytest.mark.data_guard
@pytest.mark.parametrize("has_newer_generation", [False, True])
def test_return_to_an_older_copy_of_the_database_is_a_loss(postgres_server, tmp_path, has_newer_generation):
    database = postgres_server.create_database()
    url_file = postgres_server.write_url_file(tmp_path / "url", database)
    data = ControllerProcess(tmp_path, url_file=url_file).data
    older_copy = postgres_server.create_database(template=database)
    if has_newer_generation:
        backup = str(tmp_path / "backup.db")
        assert main(["backup", "--data", str(data), "--out", backup]) == 0
        assert main(["restore", "--data", str(data), "--from", backup]) == 0
    add_admin(data, "lost")
    assert list_losses(data, url_file) == ()
    postgres_server.write_url_file(url_file, older_copy)
    assert len(list_losses(data, url_file)) == 1


def test_deliberate_restore_is_not_a_loss(url_file: Path, tmp_path: Path) -> None:
    data, backup = ControllerProcess(tmp_path, url_file=url_file).data, str(tmp_path / "backup.db")
    assert main(["backup", "--data", str(data), "--out", backup]) == 0
    for name in ("anna", "ben"):
        add_admin(data, name)
        assert list_losses(data, url_file) == ()
        assert main(["restore", "--data", str(data), "--from", backup]) == 0
        assert list_losses(data, url_file) == ()


def test_controller_can_report_to_a_database_without_tables(url_file: Path, tmp_path: Path) -> None:
    assert list_losses(tmp_path, url_file) == ()
    assert list_losses(ControllerProcess(tmp_path, url_file=url_file).data, url_file) == ()
