"""A user who installs, upgrades and removes charts, in addition to the other operations."""

from __future__ import annotations

import asyncio
import base64
import io
import json
import tarfile
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path

from fairlead.api.v1 import clusters_pb2, rollbacks_pb2
from fairlead.api.v1.clusters_pb2_grpc import ClusterServiceStub
from fairlead.api.v1.rollbacks_pb2_grpc import RollbackServiceStub
from fairlead_controller.model.operation import Operation
from fairlead_controller.plan.observations import ObservedStatus
from fairlead_controller.plan.status.helm_releases import compute_helm_release_statuses
from fairlead_testing.simulation.database import TableStore
from fairlead_testing.simulation.mixed.scenario import MixedScenario
from fairlead_testing.simulation.releases.fleet import ReleaseFleet
from fairlead_testing.simulation.releases.helm import NAMESPACE, FakeHelm
from fairlead_testing.simulation.releases.node import HelmNode
from fairlead_testing.simulation.restore.node import EtcdNode
from fairlead_testing.simulation.restore.scenario import CLUSTER_NAME
from fairlead_testing.simulation.schedule import Fault, Schedule
from fairlead_testing.simulation.upgrade.scenario import change_spec
from fairlead_wire.kubernetes.helm_releases import CHART_FILE_PREFIX, RELEASE_FILE_PREFIX, RUN_HOOKS
from fairlead_wire.protocol.assignment import ObservationReason
from fairlead_wire.protocol.object_targets import HelmTarget

APP, DATABASE = "app", "database"
TIMEOUT_SECONDS = 90


class ReleaseScenario(MixedScenario):
    """A cluster without releases. Each upgrade of a chart uses the next version number."""

    fleet: ReleaseFleet

    def __init__(self, directory: Path, servers: int, control_planes: int, seed: int) -> None:
        super().__init__(directory, servers, control_planes, seed)
        self._version = 0

    def _create_fleet(self, schedule: Schedule, directory: Path) -> ReleaseFleet:
        return ReleaseFleet(schedule, TableStore(), directory=directory)

    # The user's commands

    async def apply_charts(self, versions: Mapping[str, str], hooks: str = "") -> str:
        """Apply the current spec with these releases, and return the ID of the operation."""
        entries = [{"name": name, "chart": "app.tgz", "timeout": f"{TIMEOUT_SECONDS}s"} for name in versions]
        intent = change_spec(self.read_spec(), charts=entries)
        files = {
            path: text for path, text in intent.files if not path.startswith((CHART_FILE_PREFIX, RELEASE_FILE_PREFIX))
        }
        files |= build_chart_files(versions)
        request = clusters_pb2.ApplyClusterRequest(
            source=clusters_pb2.ClusterSource(spec_yaml=intent.spec_yaml, files=files),
            request_id=self._next_id(),
            skip_checks=["reachable"],
            chart_hooks=hooks,
        )
        response = await self._call(ClusterServiceStub, "ApplyCluster", request)
        return response.operation.name.removeprefix("operations/")

    async def deploy(self, versions: Mapping[str, str], hooks: str = "") -> Operation:
        """Apply the current spec with these releases, and return the operation when it has ended."""
        return await self.wait_for_end(await self.apply_charts(versions, hooks))

    async def install_charts(self) -> None:
        await self.apply_charts({DATABASE: self._next_version(), APP: self._next_version()})

    async def upgrade_chart(self) -> None:
        await self.apply_charts({**self.fleet.read_desired_versions(), APP: self._next_version()})

    async def break_chart(self) -> None:
        """Upgrade the first release to a version whose hooks fail. The second release then waits."""
        self.fleet.broken_versions.add(str(self._version + 1))
        await self.install_charts()

    async def retry_charts(self) -> None:
        """Fix the cause of any failure, and apply the same spec with consent to all hooks."""
        self.fleet.broken_versions.clear()
        await self.apply_charts(self.fleet.read_desired_versions(), RUN_HOOKS)

    async def undo_chart(self) -> None:
        """Undo the last revision, unless that would undo a running operation instead."""
        if not self.phase:
            request = rollbacks_pb2.UndoRolloutRequest(
                cluster=CLUSTER_NAME, request_id=self._next_id(), skip_checks=["reachable"], chart_hooks=RUN_HOOKS
            )
            await self._call(RollbackServiceStub, "UndoRollout", request)

    async def remove_chart(self) -> None:
        versions = self.fleet.read_desired_versions()
        await self.apply_charts({name: version for name, version in versions.items() if name != APP}, RUN_HOOKS)

    def start_own_helm(self, action: str, version: str) -> FakeHelm:
        """Run Helm on `APP` with the user's own credentials."""
        node = self.fleet.helm_nodes[0]
        helm = FakeHelm(node, (action, APP, f"--timeout={TIMEOUT_SECONDS}s"), {"version": version})
        node.start_helm(helm)
        return helm

    def _next_version(self) -> str:
        self._version += 1
        return str(self._version)

    # Faults

    def find_helm_node(self) -> HelmNode | None:
        """Return the node on which Helm changes a release."""
        nodes = self.fleet.helm_nodes
        return next((node for node in nodes if not all(helm.is_dry_run for helm in node.list_running())), None)

    async def kill_helm_agent(self) -> None:
        """Kill the agent that runs Helm, if there is one. It restarts a few seconds later."""
        if node := self.find_helm_node():
            self.inject(Fault(0.0, "kill_agent", self.fleet.helm_nodes.index(node), seconds=3.0))
            await self.fleet.advance_time(3.5)

    # Waits and checks

    async def read_statuses(self) -> dict[str, ObservedStatus]:
        """Return the status that the controller shows for each release, by name."""
        state = await self.fleet.controller.subsystems.deps.reconciler.read_state(self.fleet.read_cluster())
        return {key.partition("/")[2]: status for key, status in compute_helm_release_statuses(state).items()}

    async def wait_for_hook(self, hook: str) -> None:
        await self.wait_until(lambda: hook in self.fleet.hooks, f"the hook {hook}", 0.02)

    async def settle(self) -> None:
        await super().settle()
        await self.settle_charts()

    async def settle_charts(self) -> None:
        """Wait until no revision is pending, and each release matches the spec or visibly waits for the user."""
        deadline = asyncio.get_running_loop().time() + 3 * TIMEOUT_SECONDS
        while problem := next(self._find_release_problems(await self.read_statuses()), ""):
            assert asyncio.get_running_loop().time() < deadline, problem
            await self.fleet.advance_time(1.0)

    async def repair_charts(self) -> None:
        """Follow the advice of the messages, and check that every release then matches the spec."""
        await self.retry_charts()
        await self.settle()
        statuses = await self.read_statuses()
        assert all(status.is_settled and not status.reason for status in statuses.values()), statuses

    def _find_release_problems(self, statuses: Mapping[str, ObservedStatus]) -> Iterator[str]:
        desired, is_after_failure = self.fleet.read_desired_versions(), False
        if node := self.find_helm_node():
            yield f"Helm still runs on {node.name}"
        for name, status in statuses.items():
            history, live = self.fleet.read_history(name), self.fleet.read_live_version(name)
            if not {*history} <= {"deployed", "superseded", "failed", "uninstalled"}:
                yield f"{name} has the revisions {history}, and is {status.summary}"
            is_after_failure |= status.failed
            matches = (live, history[-1:]) == ((desired[name], ["deployed"]) if name in desired else (None, []))
            awaits_user = status.reason in (ObservationReason.RELEASE_HELD, ObservationReason.RELEASE_DIFFERS)
            if not (matches and status.is_settled) and not awaits_user and not is_after_failure:
                yield f"{name} has version {live} and the revisions {history}, and is {status.summary}"

    def _find_object_mismatches(self, powered: list[EtcdNode]) -> Iterator[str]:
        """Leave the pseudo-objects of releases to `settle_charts`."""
        return (
            mismatch for mismatch in super()._find_object_mismatches(powered) if f" {HelmTarget.kind}/" not in mismatch
        )


def build_chart_files(versions: Mapping[str, str]) -> dict[str, str]:
    """Return the files that the CLI uploads for releases with these versions."""
    files = {}
    for name, version in versions.items():
        upload = {"archive": _build_archive(), "values": [json.dumps({"version": version})]}
        files[f"{CHART_FILE_PREFIX}{NAMESPACE}/{name}"] = json.dumps(upload)
    return files


@cache
def _build_archive() -> str:
    content, result = b"name: app\nversion: 1.0.0\n", io.BytesIO()
    member = tarfile.TarInfo("app/Chart.yaml")
    member.size = len(content)
    with tarfile.open(fileobj=result, mode="w:gz") as archive:
        archive.addfile(member, io.BytesIO(content))
    return base64.b64encode(result.getvalue()).decode()
