"""The refusals and the idempotency of rotations, over real gRPC with fake agents."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from typing import Any

import grpc
import pytest

from fairlead.api.v1 import certificates_pb2, clusters_pb2, operations_pb2, restores_pb2, rollbacks_pb2
from fairlead.api.v1.certificates_pb2_grpc import CertificateServiceStub
from fairlead.api.v1.restores_pb2_grpc import RestoreServiceStub
from fairlead.api.v1.rollbacks_pb2_grpc import RollbackServiceStub
from fairlead_controller.model.operation import OperationState
from fairlead_controller.model.security.keys import IDENTITY, KeyName, KeyRing
from fairlead_controller.pki.key_rings import read_rings, store_ring
from fairlead_controller.store.port import Repositories
from fairlead_controller.web.pages import PageRequest, Pages
from fairlead_testing.controller.api_server import open_user_channel
from fairlead_testing.controller.cluster_client import SUCCEEDED, AdminClient
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.restore_agent import SNAPSHOT, RestorableCluster, build_spec, run_restorable_cluster
from fairlead_testing.planner import world
from fairlead_wire.display.rolling import is_awaiting_approval
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.security.identity import Role

pytestmark = pytest.mark.slow
LAB = "clusters/lab"
VERBOSE_SPEC = f'{build_spec(1)}  components: {{kube-scheduler: {{args: {{v: "3"}}}}}}\n'


class RotationClient(AdminClient):
    """A user's client that also starts, approves and undoes rotations."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        super().__init__(channel)
        self.certificates, self.restores = CertificateServiceStub(channel), RestoreServiceStub(channel)
        self._rollbacks = RollbackServiceStub(channel)

    def rotate(self, *keys: str, **fields: Any) -> Any:
        return self.certificates.RotateKeys(certificates_pb2.RotateKeysRequest(cluster=LAB, keys=keys, **fields))

    def approve(self, operation: operations_pb2.Operation) -> Any:
        return self.certificates.ApproveRotation(certificates_pb2.ApproveRotationRequest(name=operation.name))

    def undo(self, **fields: Any) -> Any:
        return self._rollbacks.UndoRollout(rollbacks_pb2.UndoRolloutRequest(cluster=LAB, **fields))

    async def rotate_until_paused(self, *keys: str) -> operations_pb2.Operation:
        operation = (await self.rotate(*keys, pause_before_drop=True)).operation
        watch = self.operations.WatchOperation(operations_pb2.WatchOperationRequest(name=operation.name), timeout=30)
        while not is_awaiting_approval(operation):
            operation = (await watch.read()).operation
        watch.cancel()
        return operation


@pytest.fixture
def anna(admin: grpc.aio.Channel) -> RotationClient:
    return RotationClient(admin)


@pytest.fixture
async def lab(server: FleetServer) -> AsyncIterator[RestorableCluster]:
    async with run_restorable_cluster(server) as cluster:
        yield cluster


async def pause_rollout(lab: RestorableCluster, anna: RotationClient) -> None:
    await anna.clusters.PauseRollout(clusters_pb2.PauseRolloutRequest(name=LAB))


async def start_apply(lab: RestorableCluster, anna: RotationClient) -> None:
    await pause_rollout(lab, anna)
    await anna.apply(VERBOSE_SPEC)


async def leave_revision_unapplied(lab: RestorableCluster, anna: RotationClient) -> None:
    """Store a revision without waking the reconciler, as after an operation that failed before it changed a node."""
    spec = world.build_spec(VERBOSE_SPEC)
    lab.server.store.now(lambda store: store.clusters.add_revision(spec, VERBOSE_SPEC, {}, 1.0))


async def restore_snapshot(lab: RestorableCluster, anna: RotationClient) -> None:
    response = await anna.restores.RestoreSnapshot(
        restores_pb2.RestoreSnapshotRequest(snapshot=f"snapshots/{SNAPSHOT}")
    )
    assert (await anna.wait_for_operation(response.operation)).state == SUCCEEDED


async def restore_database(lab: RestorableCluster, anna: RotationClient) -> None:
    def mark_restored(store: Repositories) -> None:
        fleet = store.fleets.get()
        assert fleet is not None
        store.fleets.put(replace(fleet, restored_at=1.0))

    lab.server.store.now(mark_restored)


async def disconnect_node(lab: RestorableCluster, anna: RotationClient) -> None:
    await lab.disconnect("lab-1")


async def break_etcd(lab: RestorableCluster, anna: RotationClient) -> None:
    await lab.lose_quorum()


async def downgrade_agent(lab: RestorableCluster, anna: RotationClient) -> None:
    def remove_capability(store: Repositories) -> None:
        [node] = store.nodes.all()
        capabilities = tuple(name for name in node.facts.capabilities if name != Capability.ROTATION)
        store.nodes.put(replace(node, facts=replace(node.facts, capabilities=capabilities)))

    lab.server.store.now(remove_capability)


@pytest.mark.parametrize(
    ("prepare", "reason"),
    [
        (start_apply, "OPERATION_IN_PROGRESS"),
        (pause_rollout, "ROLLOUT_PAUSED"),
        (leave_revision_unapplied, "CHANGES_PENDING"),
        (restore_snapshot, "RESTORE_UNCONFIRMED"),
        (restore_database, "RESTORE_UNCONFIRMED"),
        (disconnect_node, "NODE_AWAY"),
        (break_etcd, "MEMBER_UNHEALTHY"),
        (downgrade_agent, "AGENT_TOO_OLD"),
    ],
)
async def test_rotation_is_refused_and_generates_no_key(
    lab: RestorableCluster,
    anna: RotationClient,
    prepare: Callable[[RestorableCluster, RotationClient], Awaitable[None]],
    reason: str,
) -> None:
    await prepare(lab, anna)
    assert (await anna.expect_error(anna.rotate("etcd"))).reason == reason
    assert lab.server.store.now(lambda store: read_rings(store, "lab"))[KeyName.ETCD].next is None


async def test_unknown_and_missing_keys_are_refused(lab: RestorableCluster, anna: RotationClient) -> None:
    assert (await anna.expect_error(anna.rotate("all"))).reason == "INVALID"
    lab.server.store.now(lambda store: store_ring(store, "lab", KeyName.ENCRYPTION, KeyRing(IDENTITY)))
    assert (await anna.expect_error(anna.rotate("encryption"))).reason == "NOT_ENCRYPTED"


async def test_repeated_request_does_not_rotate_again(lab: RestorableCluster, anna: RotationClient) -> None:
    first = (await anna.rotate("etcd", request_id="once")).operation
    assert (await anna.wait_for_operation(first)).state == SUCCEEDED
    assert (await anna.rotate("etcd", request_id="once")).operation.name == first.name
    assert (await anna.rotate("etcd", resume_operation=first.name)).operation.name == first.name
    assert [event.principal for event in lab.server.events("rotation-accepted")] == ["anna"]


async def test_approval_and_undo_apply_only_to_the_rotation_that_was_reviewed(
    lab: RestorableCluster, anna: RotationClient
) -> None:
    first = await anna.rotate_until_paused("front-proxy")
    pin = (await anna.undo(validate_only=True)).preview.plan.pin
    assert (await anna.wait_for_operation((await anna.undo(pin=pin)).operation)).state == SUCCEEDED
    second = await anna.rotate_until_paused("front-proxy")
    assert (await anna.expect_error(anna.approve(first))).reason == "NO_ROTATION"
    assert (await anna.expect_error(anna.undo(pin=pin))).reason == "PLAN_CHANGED"
    assert is_awaiting_approval((await anna.rotate("front-proxy", resume_operation=second.name)).operation)

    async with open_user_channel(lab.server, name="olga", clusters=("other",)) as channel:
        olga = RotationClient(channel)
        assert (await olga.expect_error(olga.approve(second))).reason == "OTHER_CLUSTER"
    assert [(await anna.approve(second)).operation.name for _ in range(2)] == [second.name] * 2
    assert ((await anna.wait_for_operation(second)).state, len(lab.server.events("rotation-approved"))) == (
        SUCCEEDED,
        1,
    )
    assert (await anna.expect_error(anna.undo())).reason == "ROTATION_IRREVERSIBLE"


async def test_requests_can_be_repeated_between_the_last_phase_and_the_end_of_the_operation(
    lab: RestorableCluster, anna: RotationClient
) -> None:
    operation = await anna.wait_for_operation((await anna.rotate("front-proxy")).operation)
    await lab.server.reconciler.close()
    [ended] = lab.server.store.now(lambda store: store.operations.all("lab", limit=1))
    lab.server.store.now(lambda store: store.operations.put(replace(ended, state=OperationState.RUNNING)))
    assert (await anna.approve(operation)).operation.name == operation.name
    assert (await anna.rotate("front-proxy", resume_operation=operation.name)).operation.name == operation.name

    lab.server.store.now(lambda store: store.operations.put(replace(ended, state=OperationState.SUPERSEDED)))
    assert (await anna.expect_error(anna.approve(operation))).reason == "NO_ROTATION"


async def test_dashboard_shows_the_rotation_and_the_expiry(lab: RestorableCluster, anna: RotationClient) -> None:
    await anna.rotate_until_paused("etcd")
    fragments = Pages(lab.server.deps).get_page(PageRequest("cluster", "lab", "", Role.VIEWER, ())).fragments
    await fragments.cache.get()
    assert "etcd CA" in fragments.html_by_id["rolling"]
    rows = re.findall(r'<th scope="row">([\w-]+)</th><td><time.*?<td>(\w+)', fragments.html_by_id["certificates"], re.S)
    assert rows == [("cluster", "unknown"), ("front-proxy", "unknown"), ("etcd", "unknown")]
