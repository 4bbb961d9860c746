"""The controller stores the files of components encrypted, shows only their names, and keeps older specs working."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import grpc
import pytest

from fairlead.api.v1 import clusters_pb2, rollbacks_pb2
from fairlead.api.v1.rollbacks_pb2_grpc import RollbackServiceStub
from fairlead_controller.spec.parse import parse_spec
from fairlead_controller.store.key_sources import KeyKind, KeySource, ensure_key_file
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_testing.controller.cluster_client import SPEC, AdminClient, build_source
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.restorable_fleet import RestorableFleet
from fairlead_wire.reasons import Reason

pytestmark = pytest.mark.slow
WITH_FILE = SPEC + "  components: {kube-apiserver: {files: {tokens.csv: tokens}}}\n"
WITH_LOST_LOG = SPEC + "  components: {kube-apiserver: {args: {audit-log-path: /var/log/audit.log%s}}}\n"
TOKEN = "correct-horse-battery"


@pytest.fixture
async def node(server: FleetServer, admin: grpc.aio.Channel) -> AsyncIterator[None]:
    """A connected node for the cluster lab."""
    fleet = RestorableFleet(server, admin, AsyncExitStack())
    await fleet.join("lab-1")
    yield
    await fleet.stop()


def contains(directory: Path, text: str) -> bool:
    return any(text.encode() in path.read_bytes() for path in directory.rglob("*") if path.is_file())


async def test_files_are_encrypted_in_the_database(tmp_path: Path) -> None:
    key, files = tmp_path / "key", {"tokens": TOKEN}
    ensure_key_file(key, os.urandom)
    (tmp_path / "data").mkdir()
    store = SqliteStore.create(tmp_path / "data", KeySource(KeyKind.FILE, str(key)))
    spec = parse_spec(WITH_FILE, files, "cluster.yaml")
    await store.write(lambda repositories: repositories.clusters.add_revision(spec, WITH_FILE, files, 0.0))
    await store.close()
    assert contains(tmp_path / "data", "tokens.csv")
    assert not contains(tmp_path / "data", TOKEN)


@pytest.mark.usefixtures("node")
async def test_content_is_never_shown_and_an_undo_restores_it(server: FleetServer, admin: grpc.aio.Channel) -> None:
    clusters = AdminClient(admin).clusters
    shown = []
    for content in (f"{TOKEN},a,1", f"{TOKEN},b,2"):
        source = build_source(WITH_FILE, tokens=content)
        shown += [
            await clusters.PlanCluster(clusters_pb2.PlanClusterRequest(source=source)),
            await clusters.ApplyCluster(clusters_pb2.ApplyClusterRequest(source=source)),
            await clusters.GetCluster(clusters_pb2.GetClusterRequest(name="clusters/lab")),
            await clusters.GetRevision(clusters_pb2.GetRevisionRequest(cluster="clusters/lab")),
        ]
    assert (list(shown[-1].revision.files), list(shown[-1].revision.changes)) == (["tokens"], ["tokens"])
    assert TOKEN not in str(shown)

    await RollbackServiceStub(admin).UndoRollout(rollbacks_pb2.UndoRolloutRequest(cluster="clusters/lab"))
    cluster = server.store.now(lambda repositories: repositories.clusters.get("lab"))
    assert cluster is not None
    assert (cluster.revision, cluster.files) == (3, {"tokens": f"{TOKEN},a,1"})


@pytest.mark.usefixtures("node")
async def test_unreachable_path_is_tolerated_only_if_the_cluster_already_has_it(
    server: FleetServer, admin: grpc.aio.Channel
) -> None:
    client, stored = AdminClient(admin), WITH_LOST_LOG % ""
    await client.apply()
    assert (await client.expect_error(client.plan(stored))).reason == Reason.SPEC_INVALID

    spec = parse_spec(stored, {}, "cluster.yaml", accepted=True)
    server.store.now(lambda repositories: repositories.clusters.add_revision(spec, stored, {}, 0.0))
    assert "audit-log-path" in str((await client.plan(WITH_LOST_LOG % ", event-ttl: 2h")).notes)
    error = await client.expect_error(client.plan(WITH_LOST_LOG % ", audit-policy-file: /etc/policy.yaml"))
    assert error.reason == Reason.SPEC_INVALID
