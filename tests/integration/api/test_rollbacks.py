"""The rollback service and restores across minor versions, over real gRPC with fake agents."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import grpc
import pytest

from fairlead.api.v1 import clusters_pb2, restores_pb2, rollbacks_pb2
from fairlead.api.v1.restores_pb2_grpc import RestoreServiceStub
from fairlead.api.v1.rollbacks_pb2_grpc import RollbackServiceStub
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, UpgradeSettings
from fairlead_controller.plan.catalog import get_kubernetes_release
from fairlead_controller.plan.rollout.waves import Wait, WaveScheduler
from fairlead_controller.store.port import Repositories
from fairlead_testing.controller.cluster_client import SUCCEEDED, AdminClient
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.operation_state import set_operation_state
from fairlead_testing.controller.restore_agent import SNAPSHOT, RestorableCluster, build_spec, run_restorable_cluster
from fairlead_testing.planner import world
from fairlead_wire.protocol.actions import ActionKind
from fairlead_wire.protocol.task import TaskState

LAB, OLD, NEW = "clusters/lab", "v1.36.8", "v1.37.2"


class RollbackClient(AdminClient):
    """An admin's client that also calls the rollback and restore services."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        super().__init__(channel)
        self._rollbacks, self._restores = RollbackServiceStub(channel), RestoreServiceStub(channel)

    def undo(self, **fields: Any) -> Any:
        return self._rollbacks.UndoRollout(rollbacks_pb2.UndoRolloutRequest(cluster=LAB, **fields))

    def restore(self, **fields: Any) -> Any:
        request = restores_pb2.RestoreSnapshotRequest(snapshot=f"snapshots/{SNAPSHOT}", **fields)
        return self._restores.RestoreSnapshot(request)


@pytest.fixture
def anna(admin: grpc.aio.Channel) -> RollbackClient:
    return RollbackClient(admin)


@pytest.fixture
async def lab(server: FleetServer, request: pytest.FixtureRequest) -> AsyncIterator[RestorableCluster]:
    spec = build_spec(1).replace(NEW, getattr(request, "param", NEW))
    async with run_restorable_cluster(server, spec=spec) as cluster:
        yield cluster


def build_verbose_spec(verbosity: int) -> str:
    return f'{build_spec(1)}  components: {{kube-scheduler: {{args: {{v: "{verbosity}"}}}}}}\n'


def read_cluster(lab: RestorableCluster) -> Cluster:
    cluster = lab.server.store.now(lambda repositories: repositories.clusters.get("lab"))
    assert cluster is not None
    return cluster


def store_upgrade(lab: RestorableCluster, phase: str = "") -> None:
    """Store revision 2 at the old version with its snapshot, and revision 3 with an upgrade stopped in `phase`."""

    def store(repositories: Repositories) -> None:
        for version in (OLD, NEW):
            text = build_spec(1).replace(NEW, version)
            repositories.clusters.add_revision(world.build_spec(text), text, {}, time.time())
        record = repositories.snapshots.get(SNAPSHOT)
        assert record is not None
        snapshot = replace(record.snapshot, created_ms=round(time.time() * 1000) + 1000)
        repositories.snapshots.put(replace(record, snapshot=snapshot, spec_revision=2, kubernetes_version=OLD))
        settings = UpgradeSettings(OLD, NEW, 2, SNAPSHOT)
        rolling = RollingOperation("r3", RollingKind.UPGRADE, phase, error="failed", upgrade=settings)
        set_operation_state(repositories, "lab", rolling=rolling if phase else None)
        set_operation_state(repositories, "lab", paused=bool(phase))

    lab.server.store.now(store)


async def test_undo_is_pinned_to_its_preview_and_idempotent(lab: RestorableCluster, anna: RollbackClient) -> None:
    await anna.apply_and_wait(build_verbose_spec(2))
    outdated = (await anna.undo(validate_only=True)).preview
    await anna.apply_and_wait(build_verbose_spec(3))
    assert (await anna.expect_error(anna.undo(revision=1, pin=outdated.plan.pin))).reason == "PLAN_CHANGED"
    assert (await anna.expect_error(anna.undo(revision=-1))).reason == "REVISION_NOT_FOUND"

    preview = (await anna.undo(validate_only=True)).preview
    assert (preview.target_revision, [move.component for move in preview.plan.moves]) == (2, ["kube-scheduler"])
    first, second = [(await anna.undo(pin=preview.plan.pin, request_id="once")).operation for _ in range(2)]
    assert (second.name, (await anna.wait_for_operation(first)).state) == (first.name, SUCCEEDED)
    assert ((await anna.get()).spec_yaml, read_cluster(lab).revision) == (build_verbose_spec(2), 4)
    assert [event.principal for event in lab.server.events("rollout-undone")] == ["anna"]


@pytest.mark.slow
async def test_undo_keeps_the_edition_of_its_target(lab: RestorableCluster, anna: RollbackClient) -> None:
    spec, text = read_cluster(lab).spec, build_spec(1)
    lab.server.store.now(lambda store: store.clusters.add_revision(spec, text, {}, 1.0, edition=Edition.REAL_HOSTS))
    await anna.apply_and_wait(text)
    await anna.undo()
    assert (read_cluster(lab).revision, read_cluster(lab).edition) == (4, Edition.REAL_HOSTS)


@pytest.mark.slow
@pytest.mark.parametrize("lab", [OLD], indirect=True)
async def test_undo_cancels_an_upgrade_before_its_point_of_no_return(
    lab: RestorableCluster, anna: RollbackClient
) -> None:
    store_upgrade(lab, "apiservers")
    response = await anna.undo()
    assert (response.preview.cancels_upgrade, response.preview.to_version) == (True, OLD)
    assert (await anna.wait_for_operation(response.operation)).state == SUCCEEDED
    assert (await anna.expect_error(anna.undo())).reason == "UPGRADE_BLOCKED"


@pytest.mark.slow
@pytest.mark.parametrize("phase", ["etcd", ""])
async def test_irreversible_upgrade_names_a_restore_that_returns_to_the_old_version(
    phase: str, lab: RestorableCluster, anna: RollbackClient
) -> None:
    store_upgrade(lab, phase)
    error = await anna.expect_error(anna.undo())
    assert (error.reason, f"`fairlead backup snapshot restore {SNAPSHOT}`" in error.next_step) == (
        "UPGRADE_IRREVERSIBLE",
        True,
    )

    preview = (await anna.restore(validate_only=True)).preview
    assert (preview.from_version, preview.to_version, preview.spec_revision) == (NEW, OLD, 2)
    operation = await anna.wait_for_operation((await anna.restore(preview_token=preview.token)).operation)
    cluster = read_cluster(lab)
    assert (operation.state, operation.revision, cluster.spec.spec.kubernetes) == (SUCCEEDED, 4, OLD)
    assert (cluster.rolling, cluster.paused) == (None, False)
    saved = lab.server.store.now(lambda store: store.snapshots.get(operation.restore.undo_snapshot.split("/")[1]))
    assert (saved.spec_revision, saved.kubernetes_version) == (3, NEW)
    await anna.apply_and_wait(build_spec(1).replace(NEW, OLD))


@pytest.mark.slow
async def test_cluster_is_not_ready_until_the_kubelets_follow_a_restore(
    lab: RestorableCluster, anna: RollbackClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    store_upgrade(lab)
    with monkeypatch.context() as patch:  # Every component is healthy between two replacements. Stay at that moment.
        patch.setattr(WaveScheduler, "find_blocker", lambda *_: Wait("held by the test"))
        assert (await anna.wait_for_operation((await anna.restore()).operation)).state == SUCCEEDED
        cluster = await anna.get()
    assert (cluster.state, list(cluster.concerns)) == (clusters_pb2.CLUSTER_STATE_CHANGING, [])
    await anna.apply_and_wait(build_spec(1).replace(NEW, OLD))
    assert (await anna.get()).state == clusters_pb2.CLUSTER_STATE_READY


@pytest.mark.slow
async def test_failed_restore_stages_with_the_old_etcd_and_returns_to_the_upgrade(
    lab: RestorableCluster, anna: RollbackClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    store_upgrade(lab, "etcd")
    before = read_cluster(lab)
    lab.set_action_state(ActionKind.SAVE_ETCD_DATA, TaskState.FAILED)
    images: dict[ActionKind, str] = {}
    report = lab.agents["lab-1"].report

    def record_actions(assignment: Any) -> Any:
        images.update({action.kind: action.etcd.image for action in assignment.actions})
        return report(assignment)

    monkeypatch.setattr(lab.agents["lab-1"], "report", record_actions)
    await lab.disconnect("lab-1")
    await lab.connect("lab-1")
    assert (await anna.wait_for_operation((await anna.restore()).operation)).state != SUCCEEDED
    assert read_cluster(lab) == replace(before, revision=5)
    assert (images[ActionKind.STAGE_ETCD_DATA], images[ActionKind.SAVE_ETCD_DATA]) == (
        get_kubernetes_release(OLD).get_image("etcd"),
        get_kubernetes_release(NEW).get_image("etcd"),
    )


@pytest.mark.slow
@pytest.mark.parametrize("lab", [OLD], indirect=True)
async def test_undo_of_an_upgrade_keeps_the_changes_that_passed_it(
    lab: RestorableCluster, anna: RollbackClient
) -> None:
    store_upgrade(lab, "await-finalize")
    await anna.apply(f"{build_verbose_spec(3)}  upgrades: {{pauseBeforeFinalize: true}}\n")
    changed = read_cluster(lab)
    assert changed.rolling.phase == "await-finalize"
    assert (await anna.wait_for_operation((await anna.undo()).operation)).state == SUCCEEDED
    assert read_cluster(lab).spec.spec == changed.spec.spec.model_copy(update={"kubernetes": OLD})
    assert world.build_spec((await anna.get()).spec_yaml) == read_cluster(lab).spec
