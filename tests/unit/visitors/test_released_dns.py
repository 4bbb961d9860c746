"""DNS failover continues with the database row, the agent's file and the Lease that a release has written."""

import base64
import json
import os
from datetime import datetime
from unittest.mock import AsyncMock

import pytest

from fairlead.agent.v1 import visitors_pb2
from fairlead_agent.helm_releases.container import HelmResult
from fairlead_agent.host.encrypted_file import EncryptedFile
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.visitors.keeper import DnsKeeper
from fairlead_agent.visitors.lease import LEASES, read_current_status
from fairlead_agent.visitors.probes import HealthResponse
from fairlead_controller.store.encryption import ValueCipher
from fairlead_controller.visitors.providers.credentials import parse_credentials
from fairlead_testing.released import each_release_with, has_every_value, select_recorded
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.codec import from_message
from fairlead_wire.protocol.dns_failover import DnsResult, DnsSettings, DnsUpdate
from fairlead_wire.protocol.dns_failover_messages import decode_value, encode_value
from fairlead_wire.protocol.task import TaskSpec
from fairlead_wire.protocol.visitors import Health

pytestmark = each_release_with("lab/keeper")

CLUSTER = "main"
NAMES = ("shared.site.test", "shop.site.test")


class RecordedApi:
    """An API server that has only the recorded Lease."""

    def __init__(self, lease):
        self.lease = lease
        self.renewed_at = datetime.fromisoformat(lease["spec"]["renewTime"]).timestamp()

    async def request(self, method, target, body, content_type, accept=""):
        if target != f"{LEASES}/{self.lease['metadata']['name']}":
            return (200, '{"items": []}') if target.startswith("/api/v1/nodes") else (404, "{}")
        if method == "PATCH":
            self.lease = json.loads(body)
        return 200, json.dumps(self.lease)


@pytest.fixture
def failover(release):
    return release.lab.open_store().now(lambda repositories: repositories.dns_failovers.get(CLUSTER))


@pytest.fixture
def file(release, tmp_path):
    return EncryptedFile(release.lab.copy_files("keeper", tmp_path / "state"), "dns-failover")


@pytest.fixture
def server(release):
    return RecordedApi(json.loads(release.lab.read_text("lease.json")))


def encodes_every_value(value, text):
    recorded = json.loads(text)
    return select_recorded(json.loads(encode_value(value)), recorded) == recorded


def test_every_value_of_the_database_row_is_read(release, failover):
    [(sealed,)] = release.lab.read_rows("SELECT sealed FROM dns_failover")
    cipher = ValueCipher(base64.b64decode(release.lab.read_text("controller/seal.key")), os.urandom)
    assert has_every_value(failover, cipher.decrypt(sealed, f"dns-failover-{CLUSTER}"))
    assert tuple(sorted(failover.settings.names)) == NAMES


def test_stored_credentials_are_still_valid(failover):
    provider = failover.settings.provider
    stored = json.loads(provider.credentials)
    text = "".join(f"{key} = {value}\n" for key, value in stored.items())
    assert parse_credentials(provider.name, text).items() >= stored.items()


def test_every_value_of_the_agents_file_is_read(file, failover):
    settings = decode_value(file.read().decode(), DnsSettings)
    assert encodes_every_value(settings, file.read())
    assert settings == failover.settings


async def test_every_value_of_the_lease_is_read(server, failover):
    status = await read_current_status(KubernetesApi(server), server.renewed_at)
    [text] = server.lease["metadata"]["annotations"].values()
    assert encodes_every_value(status, text)
    assert (status.id, status.records) == (failover.settings.id, failover.status.records)


async def test_upgraded_keeper_keeps_the_records_without_a_controller(file, server, failover):
    api = KubernetesApi(server)
    before = await read_current_status(api, server.renewed_at)
    tasks = (TaskSpec("kube-apiserver", "image"),)
    assignment = Assignment(revision=1, cluster=CLUSTER, node=before.keeper, tasks=tasks)
    program = AsyncMock()
    program.run.return_value = HelmResult(0, encode_value(DnsResult(before.records)))
    probe = AsyncMock(return_value=HealthResponse(Health.SERVING))
    keeper = DnsKeeper(file, api, program, lambda: assignment, float, lambda: server.renewed_at + 600, probe)

    await keeper.run_round()

    [(_, _, files)] = (call.args for call in program.run.await_args_list)
    [update] = (decode_value(content.decode(), DnsUpdate) for content in files.values())
    assert (update.provider, update.names) == (failover.settings.provider, failover.settings.names)
    assert set(update.targets.serving) == set(update.targets.owned) == before.listed_addresses
    after = await read_current_status(api, server.renewed_at + 600)
    assert (after.keeper, after.servers, after.records) == (before.keeper, before.servers, before.records)

    result = await keeper.configure(visitors_pb2.ConfigureDnsFailover(settings={"cluster": CLUSTER}))
    assert from_message(result.newer_settings, DnsSettings) == failover.settings
