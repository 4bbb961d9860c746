"""The access of members, contexts and credentials after a takeover, with real controllers and agents."""

import asyncio
import time
from dataclasses import replace

import pytest

from fairlead.client import contexts
from fairlead.client.clients import AsyncClient
from fairlead_cli.commands.access.sso_login import _find_login_endpoint
from fairlead_controller.api.actions import node_backup
from fairlead_controller.api.actions.node_backup import NOT_BACKED_UP
from fairlead_controller.process import backup_restore
from fairlead_controller.process.takeover import node_backups
from fairlead_testing.controller.cluster_client import SPEC, build_source
from fairlead_testing.controller.restartable_controller import wait_until
from fairlead_testing.controller.three_servers import ThreeServers
from fairlead_wire.errors import Denied, Unreachable
from fairlead_wire.reasons import Reason
from fairlead_wire.security.channels import Credentials

pytestmark = pytest.mark.slow


@pytest.fixture
async def servers(tmp_path, monkeypatch):
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path))
    monkeypatch.setattr(node_backups, "CHECK_INTERVAL_SECONDS", 0.1)
    servers = ThreeServers(tmp_path)
    await servers.first.init()
    try:
        await servers.start_controller(1)
        for number in (1, 2, 3):
            await servers.add_node(number)
        await servers.make_change("first-user", 2, 3)
        yield servers
    finally:
        await servers.close()


async def create_credential(servers, name, *options):
    """Return a credential that cannot save anything, like one in a variable."""
    path = servers.first.directory / f"{name}.json"
    result = await servers.first.cli("user", "create", name, "--role", "admin", "--out", str(path), *options)
    assert result.code == 0, result
    return replace(contexts.load(path), file="")


async def list_people(context):
    async with AsyncClient(context) as client:
        return (await client.people.list_people()).people


async def apply_tenants(servers, tenants):
    async with servers.connect(1) as client:
        spec = f"{SPEC}  tenants: {tenants}\n"
        return await client.clusters.apply_cluster(source=build_source(spec), skip_checks=("memory", "processors"))


@pytest.mark.parametrize("change", ["revoke", "delete tenant"])
async def test_access_that_ended_just_before_the_loss_stays_ended(servers, monkeypatch, change):
    await apply_tenants(servers, "{shop: {}, blog: {}}")
    member = await create_credential(servers, "alice", "--tenant", "shop")
    await servers.make_change("second-user", 2, 3)
    await servers.stop_controller(1)
    monkeypatch.setattr(node_backups, "CHECK_INTERVAL_SECONDS", 3600)
    await servers.start_controller(1)
    await servers.wait_for_agents(1, 3)
    assert await list_people(member)

    if change == "revoke":
        async with servers.connect(1) as client:
            assert not (await client.people.revoke_person(name="people/alice@shop.lab")).notes
    else:
        assert NOT_BACKED_UP not in (await apply_tenants(servers, "{blog: {}}")).notes
    await servers.destroy(1)
    await servers.take_over(2)

    with pytest.raises(Denied) as denial:
        await list_people(replace(member, endpoint=f"127.0.0.2:{servers.first.config.fleet_port}"))
    assert denial.value.reason == Reason.PERSON_REVOKED
    with pytest.raises(Denied):
        await list_people(member)
    async with servers.connect(2) as client:
        spec = (await client.clusters.get_cluster(name="clusters/lab")).cluster.spec_yaml
    assert ("shop" in spec) == (change == "revoke")


async def test_revocation_without_a_backup_warns(servers):
    for number in (2, 3):
        await servers.agents[number].stop()
    async with servers.connect(1) as client:
        assert (await client.people.revoke_person(name="people/first-user")).notes


async def test_tenant_deletion_without_a_backup_warns(servers, monkeypatch):
    async def fail(self):
        raise Unreachable("No holder is connected.")

    monkeypatch.setattr(node_backups.NodeBackups, "back_up_now", fail)
    assert NOT_BACKED_UP not in (await apply_tenants(servers, "{shop: {}, blog: {}}")).notes
    assert NOT_BACKED_UP in (await apply_tenants(servers, "{blog: {}}")).notes
    async with servers.connect(1) as client:
        assert NOT_BACKED_UP in (await client.sso.delete_sso_settings()).notes
        undone = await client.rollbacks.undo_rollout(
            cluster="clusters/lab", revision=1, skip_checks=("memory", "processors")
        )
        assert not undone.notes
        undone = await client.rollbacks.undo_rollout(
            cluster="clusters/lab", revision=2, skip_checks=("memory", "processors")
        )
        assert NOT_BACKED_UP in undone.notes
        assert NOT_BACKED_UP in (await client.clusters.delete_cluster(name="clusters/lab")).notes


async def test_repeated_revocations_start_a_limited_number_of_backups(servers, monkeypatch):
    await servers.stop_controller(1)
    monkeypatch.setattr(node_backups, "CHECK_INTERVAL_SECONDS", 3600)
    monkeypatch.setattr(node_backups, "PAUSE_FACTOR", 1e9)  # as if the database were very large
    await servers.start_controller(1)
    await servers.wait_for_agents(1, 3)

    async with servers.connect(1) as client:
        for _ in range(2):  # The first backup measures the cost.
            assert not (await client.people.revoke_person(name="people/first-user")).notes
        monkeypatch.setattr(node_backup, "WAIT_SECONDS", 2)
        assert NOT_BACKED_UP in (await client.people.revoke_person(name="people/first-user")).notes


async def test_contexts_and_credentials_find_the_new_controller(servers):
    config = servers.first.config
    credential = await create_credential(servers, "ci")
    await servers.destroy(1)
    await servers.take_over(3)
    connections = []

    # The old address accepts connections and never responds, which is as slow as a lost server.
    async with await asyncio.start_server(lambda _, writer: connections.append(writer), "127.0.0.1", config.fleet_port):
        started = time.monotonic()
        people = await list_people(credential)
        assert time.monotonic() - started < 5
        for writer in connections:
            writer.close()

    assert [list(person.creators) for person in people if person.name == "people/ci"] == [["admin"]]
    assert (await servers.first.cli("user", "ls")).code == 0
    assert servers.first.load_context().endpoint == f"127.0.0.3:{config.fleet_port}"
    sso_context = replace(credential, sso_endpoint=f"127.0.0.1:{config.enroll_port}")
    trust = Credentials(credential.fleet_id, credential.authority.encode())
    assert await _find_login_endpoint(sso_context, trust) == f"127.0.0.3:{config.enroll_port}"


async def test_drill_on_a_holder_attracts_no_client(servers):
    credential = await create_credential(servers, "ci")
    clock = servers.first.clock
    backup = backup_restore.create_backup(servers.get_data_dir(1), None, clock)
    servers.copy_key(2)
    await backup_restore.restore_backup(servers.get_data_dir(2), backup, None, clock, "127.0.0.2", is_drill=True)
    await servers.start_controller(2)
    await wait_until(lambda: servers.read_fleet(2))
    await servers.stop_controller(1)

    assert credential.takeover_endpoints
    with pytest.raises(Unreachable):
        await list_people(credential)
