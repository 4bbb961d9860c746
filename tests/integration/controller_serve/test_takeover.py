"""The controller's backups on nodes, the takeover and the fencing, with real controllers and agents."""

import asyncio
import json
from contextlib import nullcontext
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_agent.identity.store import IdentityStore
from fairlead_controller.backups import storages
from fairlead_controller.image_recovery.pushed_copies import PushedImageCopies
from fairlead_controller.pki.fleet_trust import read_trust
from fairlead_controller.plan.status import node_backup_concerns
from fairlead_controller.process import backup_restore, s3_backups, serve, setup
from fairlead_controller.process.takeover import fencing, node_backups, restore
from fairlead_controller.process.takeover.state import STATE_FILE, read_state
from fairlead_controller.store.errors import StorageFault
from fairlead_testing.controller.restartable_controller import wait_until
from fairlead_testing.controller.stored_backups import DirectoryBucket
from fairlead_testing.controller.three_servers import SurvivorHost, ThreeServers
from fairlead_testing.images.fleet_images import build_small_image, upload_image
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.protocol.takeover import find_takeover
from fairlead_wire.reasons import Reason

pytestmark = pytest.mark.slow


@pytest.fixture
async def single(tmp_path, monkeypatch):
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path))
    for name in ("CHECK_INTERVAL_SECONDS", "COMPARE_INTERVAL_SECONDS", "RETRY_SECONDS"):
        monkeypatch.setattr(node_backups, name, 0.1)
    monkeypatch.setattr(fencing, "PROBE_INTERVAL_SECONDS", 0.1)
    servers = ThreeServers(tmp_path)
    await servers.first.init()
    try:
        await servers.start_controller(1)
        await servers.add_node(1)
        yield servers
    finally:
        await servers.close()


@pytest.fixture
async def servers(single):
    await single.add_node(2)
    await single.add_node(3)
    await single.make_change("first-user", 2, 3)
    await wait_until(lambda: all(len(read_endpoints(single, number)["holders"]) == 2 for number in single.agents))
    return single


@pytest.fixture
async def run_command(servers, monkeypatch):
    host = SurvivorHost(servers, 2)
    monkeypatch.setattr("fairlead_cli.commands.controller.open_servers", lambda *_: nullcontext([host.inspect()]))
    return partial(servers.first.cli, "controller", "restore", "-y", f"--key-file={servers.get_data_dir(1)}/seal.key")


def read_endpoints(servers, number):
    return json.loads((servers.agents[number].state / "endpoints.json").read_text())


async def has_user(servers, number, name):
    async with servers.connect(number) as client:
        return any(user.name.endswith(name) for user in (await client.people.list_people()).people)


async def confirm(servers, number):
    async with servers.connect(number) as client:
        await client.fleet.confirm_fleet()


async def find_newer_file(servers, number):
    async with servers.connect(number) as client:

        async def has_compared():
            return not (await client.backups.get_backup_settings()).settings.is_comparing

        await wait_until(has_compared)
        return (await client.backups.get_backup_settings()).settings.newer_file


async def test_status_warns_until_another_server_has_a_backup(single, monkeypatch):
    monkeypatch.setattr(node_backup_concerns, "GRACE_SECONDS", 0)

    async def has_warnings(count):
        async with single.connect(1) as client:
            return sum(item.subject == "backup" for item in (await client.fleet.list_concerns()).concerns) == count

    await wait_until(partial(has_warnings, 1))

    await single.add_node(2)

    await wait_until(partial(has_warnings, 0))
    assert single.list_copies(2)
    assert not single.list_copies(1)


async def test_backups_are_encrypted_bounded_and_replaced_if_lost(servers):
    for number in range(4):
        await servers.make_change(f"user-{number}", 2, 3)
    await wait_until(lambda: len(servers.list_copies(2)) == 3)
    assert servers.list_copies(2)[-1].read_bytes().startswith(b"FAIRLEAD")

    for path in servers.list_copies(2):
        path.unlink()

    await wait_until(lambda: servers.list_copies(2))


async def test_another_node_holds_the_backup_only_while_a_holder_is_offline(servers):
    await servers.add_node(4)
    await servers.agents[3].stop()
    await servers.stop_controller(1)
    await servers.start_controller(1)
    await servers.make_change("during-outage", 2, 4)

    servers.agents[3].start()

    await wait_until(lambda: len(read_endpoints(servers, 4)["holders"]) == 2)
    assert not servers.list_copies(4)


async def test_takeover_knows_an_image_that_was_pushed_just_before_the_loss(servers, monkeypatch):
    await servers.stop_controller(1)
    monkeypatch.setattr(node_backups, "CHECK_INTERVAL_SECONDS", 3600)
    monkeypatch.setattr(PushedImageCopies, "_copy_to", AsyncMock(return_value=""))
    monkeypatch.setattr(serve, "list_image_tasks", list_tasks := Mock(wraps=serve.list_image_tasks))
    await servers.start_controller(1)
    await servers.wait_for_agents(1, 3)
    reference = "docker.io/library/shop:1"
    await upload_image(list_tasks.call_args.args[0], reference, build_small_image(b"shop"))
    async with servers.connect(1) as client:
        copy_nodes = (await client.images.verify_fleet_image(reference=reference)).copy_nodes

    await servers.destroy(1)
    await servers.take_over(2)

    async with servers.connect(2) as client:
        assert reference in [image.reference for image in (await client.images.list_fleet_images()).lost_images]
    assert copy_nodes == ["web-2", "web-3"]


async def test_survivor_takes_over_and_the_old_server_returns_as_a_plain_node(servers):
    await servers.destroy(1)

    await servers.take_over(2)

    await servers.wait_for_agents(2, 2)
    assert await has_user(servers, 2, "first-user")
    assert not await find_newer_file(servers, 2)
    await confirm(servers, 2)
    await servers.make_change("second-user", 3, on=2)

    await servers.start_controller(1)
    servers.agents[1].start()

    assert servers.controllers[1].result() == "127.0.0.2"
    await servers.wait_for_agents(2, 3)
    await servers.stop_controller(2)
    await servers.start_controller(1)
    assert servers.controllers[1].result() == "127.0.0.2"


async def test_old_controller_with_a_damaged_list_of_holders_finds_its_replacement(servers):
    await servers.destroy(1)
    await servers.take_over(2)
    (servers.get_data_dir(1) / STATE_FILE).write_text('{"holders": {')

    await servers.start_controller(1)

    assert servers.controllers[1].done()
    assert servers.controllers[1].result() == "127.0.0.2"


async def test_takeover_is_refused_while_a_controller_serves(servers):
    with pytest.raises(Refused) as original:
        await servers.take_over(2)
    await servers.destroy(1)
    await servers.agents[3].stop()
    await servers.take_over(2)
    with pytest.raises(Refused) as replacement:
        await servers.take_over(3)

    assert original.value.reason == replacement.value.reason == Reason.CONTROLLER_SERVING
    assert not (servers.get_data_dir(3) / "fairlead.db").exists()


async def test_running_controller_stops_when_a_partition_ends(servers, monkeypatch):
    await servers.agents[2].stop()
    await servers.stop_controller(1)
    await servers.start_controller(1)
    monkeypatch.setattr(restore, "query_controllers", lambda *_: asyncio.sleep(0, {}))

    await servers.take_over(2)

    assert await asyncio.wait_for(servers.controllers[1], 60) == "127.0.0.2"
    await servers.wait_for_agents(2, 2)


async def test_database_error_does_not_end_the_search_for_a_takeover(servers, monkeypatch):
    await servers.agents[2].stop()
    await servers.stop_controller(1)
    await servers.start_controller(1)
    monkeypatch.setattr(restore, "query_controllers", lambda *_: asyncio.sleep(0, {}))
    faults = [StorageFault("The database is locked.")]

    def read_trust_or_fail(stored):
        if faults:
            raise faults.pop()
        return read_trust(stored)

    monkeypatch.setattr(fencing, "read_trust", read_trust_or_fail)
    await wait_until(lambda: not faults)

    await servers.take_over(2)

    await wait_until(servers.controllers[1].done)
    assert servers.controllers[1].result() == "127.0.0.2"


async def test_second_takeover_replaces_one_that_wrote_no_backup(servers):
    await servers.destroy(1)
    await servers.take_over(3)
    await wait_until(lambda: servers.agents[2].loop.get_persistent_state().generation == 2)
    await servers.destroy(3)

    await servers.take_over(2)
    await servers.start_controller(3)

    assert servers.controllers[3].result() == "127.0.0.2"


async def test_confirmed_takeover_replaces_an_abandoned_one_of_the_same_generation(servers):
    await servers.destroy(1)
    await servers.agents[2].stop()
    await servers.take_over(3)
    await servers.destroy(3)
    await servers.take_over(2)
    await confirm(servers, 2)

    await servers.start_controller(3)

    assert servers.controllers[3].result() == "127.0.0.2"


async def test_controller_that_is_confirmed_during_a_search_does_not_find_itself(servers):
    await servers.destroy(1)
    await servers.take_over(2)
    generation = (await servers.read_fleet(2)).generation
    holders = read_state(servers.get_data_dir(2)).holders.values()
    trust = IdentityStore(servers.agents[3].state).load().credentials

    await confirm(servers, 2)

    assert await find_takeover(holders, trust, generation)
    assert not await find_takeover(holders, trust, generation, "127.0.0.2")


async def test_backup_from_before_the_takeover_does_not_revive_the_old_controller(servers):
    backup = backup_restore.create_backup(servers.get_data_dir(1), None, servers.first.clock)
    await servers.destroy(1)
    await servers.take_over(2)
    await servers.stop_controller(2)

    await backup_restore.restore_backup(servers.get_data_dir(2), backup, None, servers.first.clock)

    await servers.start_controller(2)
    await servers.start_controller(1)
    assert (await servers.read_fleet(2)).fleet_endpoint.startswith("127.0.0.2:")
    assert servers.controllers[1].result() == "127.0.0.2"


@pytest.mark.parametrize("fault", ["missing", "damaged"])
async def test_command_restores_the_newer_backup_of_the_other_holder(servers, run_command, fault):
    earlier = servers.list_copies(2)
    await servers.make_change("latest-user", 2, 3)
    await servers.destroy(1)
    for path in set(servers.list_copies(2)) - set(earlier):
        path.unlink() if fault == "missing" else path.write_bytes(path.read_bytes()[:-1])

    result = await run_command()

    assert result.code == 0, result
    assert await has_user(servers, 2, "latest-user")
    assert not (await servers.read_fleet(2)).HasField("restore_time")
    assert servers.first.load_context().endpoint.startswith("127.0.0.2:")


async def test_command_confirms_nothing_until_the_other_holder_has_connected(servers, run_command, monkeypatch):
    await servers.agents[3].stop()
    await servers.destroy(1)
    await servers.take_over(2)
    await servers.wait_for_agents(2, 1)

    with monkeypatch.context() as patch:
        patch.setattr("fairlead_cli.install.takeover.steps.RECONNECT_SECONDS", 0)
        assert (await run_command()).code == 1
    assert (await servers.read_fleet(2)).HasField("restore_time")

    servers.agents[3].start()
    result = await run_command()
    assert result.code == 0, result.err
    assert not (await servers.read_fleet(2)).HasField("restore_time")


async def test_renamed_backup_does_not_count_as_newer(servers):
    await servers.destroy(1)
    path = servers.list_copies(3)[0]
    path.rename(path.with_name(f"9{path.name[1:]}"))

    await servers.take_over(2)
    await servers.wait_for_agents(2, 2)

    assert not await find_newer_file(servers, 2)


async def test_wrong_key_restores_nothing(servers, tmp_path):
    await servers.destroy(1)
    (tmp_path / "seal.key").touch(0o600)
    (tmp_path / "seal.key").write_text("A" * 43 + "=")
    key = setup.get_default_key_source(tmp_path)

    with pytest.raises(Invalid):
        await restore.take_over(servers.get_data_dir(2), servers.agents[2].state, key, "", servers.first.clock, print)

    assert not (servers.get_data_dir(2) / "fairlead.db").exists()


async def test_drill_on_a_holder_attracts_no_agent_and_stops_no_controller(servers, monkeypatch):
    results = []

    async def record_search(*arguments):
        results.append(await find_takeover(*arguments))
        return results[-1]

    monkeypatch.setattr("fairlead_agent.session.failover.find_takeover", record_search)
    clock = servers.first.clock
    backup = backup_restore.create_backup(servers.get_data_dir(1), None, clock)
    servers.copy_key(2)
    await backup_restore.restore_backup(servers.get_data_dir(2), backup, None, clock, "127.0.0.2", is_drill=True)
    await servers.start_controller(2)

    await servers.stop_controller(1)
    await wait_until(lambda: len(results) >= 3)
    await servers.start_controller(1)

    await servers.wait_for_agents(1, 3)
    assert (await servers.read_fleet(2)).connected_nodes == 0


def write_old_backups(servers, bucket):
    directory = bucket / servers.first.load_context().fleet_id / "controller"
    directory.mkdir(parents=True)
    backups = [directory / f"{number:06}-20260101T000000Z-abc.db.enc" for number in range(1, 13)]
    for path in backups:
        path.touch()
    return backups


@pytest.mark.parametrize("is_list_damaged", [False, True])
async def test_controller_without_its_holders_deletes_nothing_in_s3(servers, tmp_path, monkeypatch, is_list_damaged):
    monkeypatch.setattr(storages, "S3Store", partial(DirectoryBucket, tmp_path / "bucket"))
    monkeypatch.setattr(fencing, "HOLDER_WAIT_SECONDS", 0)
    await servers.agents[2].stop()
    await servers.agents[3].stop()
    await servers.stop_controller(1)
    if is_list_damaged:
        (servers.get_data_dir(1) / STATE_FILE).write_bytes(b"")
    await servers.start_controller(1)
    await servers.wait_for_agents(1, 1)
    backups = write_old_backups(servers, tmp_path / "bucket")

    async with servers.connect(1) as client:
        await client.backups.set_s3_storage(s3={"url": "s3://bucket", "access_key_id": "id"}, secret_access_key="key")
        await client.backups.create_controller_backup()
        with monkeypatch.context() as patch:  # other deletions do not check first, and rely on the guard
            patch.setattr(storages.FleetSnapshotStorages, "can_delete_in_s3", AsyncMock(return_value=True))
            with pytest.raises(Refused):
                await client.backups.create_controller_backup()
        assert all(path.exists() for path in backups)

        servers.agents[2].start()
        await servers.wait_for_agents(1, 2)
        await client.backups.create_controller_backup()
        assert not backups[0].exists()


async def test_clone_of_a_single_server_deletes_nothing_in_s3(single, tmp_path, monkeypatch):
    monkeypatch.setattr(storages, "S3Store", partial(DirectoryBucket, tmp_path / "bucket"))
    monkeypatch.setattr(s3_backups, "CHECK_INTERVAL_SECONDS", 0.1)
    await single.agents[1].stop()
    await single.stop_controller(1)
    await single.start_controller(1)
    backups = write_old_backups(single, tmp_path / "bucket")

    async with single.connect(1) as client:
        await client.backups.set_s3_storage(s3={"url": "s3://bucket", "access_key_id": "id"}, secret_access_key="key")
        await client.backups.create_controller_backup()
        assert all(path.exists() for path in backups)

        single.agents[1].start()
        await wait_until(lambda: not backups[0].exists())


async def test_lost_node_was_last_seen_at_the_time_of_the_backup(servers):
    async def read_last_seen(number):
        async with servers.connect(number) as client:
            nodes = (await client.nodes.list_nodes()).nodes
            return next(node.last_seen_time.ToNanoseconds() for node in nodes if node.name == "nodes/web-1")

    connected_at = await read_last_seen(1)

    async def has_reported_again():
        return await read_last_seen(1) != connected_at

    await wait_until(has_reported_again)
    await servers.make_change("anna", 2, 3)
    await servers.destroy(1)
    await servers.take_over(2)
    assert await read_last_seen(2) > connected_at
