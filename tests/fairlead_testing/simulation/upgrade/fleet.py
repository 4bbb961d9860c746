"""A simulated fleet that checks the invariants of a minor upgrade whenever a container starts or a node is cordoned."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from math import inf

from fairlead_agent.components.snapshot_download import SnapshotSource
from fairlead_agent.runtime.port import ContainerStatus, Runtime
from fairlead_controller.model.operation import Operation
from fairlead_controller.model.rolling_operation import RollingOperation
from fairlead_controller.plan.catalog import APISERVER, ETCD, KUBELET
from fairlead_testing.agent.fake_runtime import FakeContainer
from fairlead_testing.simulation.restore.fleet import RestoreFleet
from fairlead_testing.simulation.restore.node import EtcdNode
from fairlead_testing.simulation.server import RestoreParts, SimulatedServer
from fairlead_testing.simulation.upgrade.agent_parts import DrainableObjects, ReviewLister, SimulatedRehearsal
from fairlead_testing.simulation.upgrade.skew import MAX_MINORS_BEHIND, Instance, list_skew_violations
from fairlead_testing.simulation.user import CLUSTER
from fairlead_wire.protocol.facts import Capability

DETECTION_SECONDS = 25.0
"""The controller may need this long to notice a failed etcd member, and can stop another one until then."""
_CAPABILITIES = (Capability.REHEARSAL.value, Capability.UPGRADE_REVIEW.value, Capability.WORKLOAD_READINESS.value)


@dataclass
class UpgradeFleet(RestoreFleet):
    """A fleet whose agents can review, rehearse and drain.

    `rolling` is the stored upgrade or rollback, and `rolling_phases` lists the phases so far. `starts` has the node and
    component of each container start. A test sets `member_failed_at` when it makes an etcd member fail.
    """

    objects: DrainableObjects = field(default_factory=DrainableObjects)
    max_unavailable: int = 1
    expects_drain: bool = True
    runs_workloads_on_control_plane: bool = False
    member_failed_at: float = -inf
    rolling: RollingOperation | None = None
    rolling_phases: list[str] = field(default_factory=list)
    starts: list[tuple[str, str]] = field(default_factory=list)
    max_cordoned: int = 0
    _storage_version: int = 0
    _kubelet_images: dict[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        super().__post_init__()
        self.objects.on_cordon = self._check_cordon

    def list_instances(self) -> list[Instance]:
        """Return the Kubernetes components that are running on the powered servers."""
        return [
            Instance.from_task(node.name, container.spec)
            for node in self.nodes
            if node.is_powered
            for container in node.server.engine.all()
            if container.status is ContainerStatus.RUNNING
            and container.spec is not None
            and container.component in MAX_MINORS_BEHIND
        ]

    def _create_server(self, number: int) -> SimulatedServer:
        server = super()._create_server(number)
        node, build_parts, on_start = self.nodes[-1], server.build_restore_parts, server.engine.on_start
        server.facts = server.host.host_facts = replace(
            server.facts, capabilities=(*server.facts.capabilities, *_CAPABILITIES)
        )

        def build_upgrade_parts(runtime: Runtime, source: SnapshotSource) -> RestoreParts:
            lister = ReviewLister(server, lambda: bool(node.find_serving_clusters()))
            return replace(build_parts(runtime, source), lister=lister, verifier=SimulatedRehearsal())

        def check_start(container: FakeContainer) -> None:
            on_start(container)
            self._check_start(node, container)

        server.build_restore_parts, server.engine.on_start = build_upgrade_parts, check_start
        return server

    def _track_phase(self) -> None:
        super()._track_phase()
        cluster = self.database.now(lambda repositories: repositories.clusters.get(CLUSTER))
        previous, self.rolling = self.rolling, cluster.rolling if cluster else None
        if self.rolling is not None and (previous is None or previous.phase != self.rolling.phase):
            self.trace.add_line("database", f"phase {self.rolling.phase} starts")
            self.rolling_phases.append(self.rolling.phase)
            self.on_phase(self.rolling.phase)

    # Invariants

    def _find_wrong_objects(self, operation: Operation) -> Iterator[str]:
        """Ignore the last assignment of a lost node, also if its replacement ends before the upgrade."""
        lost = next((node.name for node in self.nodes if not node.is_powered), "")
        return super()._find_wrong_objects(replace(operation, node=operation.node or lost))

    def _check_start(self, node: EtcdNode, container: FakeContainer) -> None:
        if container.spec is None:
            return  # After a reboot, Docker also starts the containers that are not components.
        self.starts.append((node.name, container.component))
        for violation in list_skew_violations(self.list_instances()):
            self.record_violation(violation)
        if container.component == APISERVER:
            self._check_storage_version(Instance.from_task(node.name, container.spec))
        elif container.component == ETCD:
            self._check_quorum(node)
        elif container.component == KUBELET:
            self._check_drained(node, container.spec.image)

    def _check_storage_version(self, apiserver: Instance) -> None:
        """Check that no API server binary is older than the version in which objects may have been stored."""
        self._storage_version = max(self._storage_version, apiserver.effective)
        if apiserver.binary < self._storage_version:
            self.record_violation(f"{apiserver} started on data of 1.{self._storage_version}")

    def _check_quorum(self, starting: EtcdNode) -> None:
        """Check that the other members have kept quorum while this member was stopped."""
        cluster = self.serving
        if self.rolling is None or cluster is None or len(cluster.membership.members) == 1:
            return
        others = (node.peer for node in self.nodes if node is not starting and node.runs(ETCD))
        is_excused = asyncio.get_running_loop().time() < self.member_failed_at + DETECTION_SECONDS
        if not cluster.has_quorum(others) and not is_excused:
            self.record_violation(f"etcd had no quorum while the member on {starting.name} was stopped")

    def _check_drained(self, node: EtcdNode, image: str) -> None:
        """Check that a node with workloads is empty when its kubelet first starts with another image."""
        is_new = self._kubelet_images.setdefault(node.name, image) != image
        is_worker = node.server.loop.view.assignment.find_task(APISERVER) is None
        has_workloads = is_worker or self.runs_workloads_on_control_plane
        if is_new and has_workloads and self.expects_drain and node.name not in self.objects.drained:
            self.record_violation(f"the kubelet on {node.name} was upgraded without a drain")
        self._kubelet_images[node.name] = image

    def _check_cordon(self, node: str) -> None:
        self.trace.add_line(node, "is cordoned")
        self.max_cordoned = max(self.max_cordoned, len(self.objects.cordoned))
        if len(self.objects.cordoned) > self.max_unavailable:
            self.record_violation(f"{sorted(self.objects.cordoned)} are cordoned at the same time")
