"""The simulated parts of Kubernetes and of the agent that an upgrade uses: drains, queries and the rehearsal."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field

from fairlead.agent.v1 import listing_pb2
from fairlead_agent.effects import ApplyResult
from fairlead_agent.verification.verifier import SnapshotVerifier
from fairlead_testing.agent.fake_host import FakeObjects
from fairlead_testing.simulation.restore.agent_parts import NodeLister
from fairlead_testing.simulation.schedule import FAILING_VERBOSITY
from fairlead_wire.protocol import draining
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.object_targets import NodeDrain
from fairlead_wire.protocol.verification import RehearsalProblem, RehearsalReport, RehearsalRequest, VerificationReport

EVICTION_SECONDS, REHEARSAL_SECONDS = 4.0, 3.0
_DRAIN_PATH = NodeDrain("").path


@dataclass
class DrainableObjects(FakeObjects):
    """Kubernetes objects with drains. `cordoned` has the time at which each cordoned node was cordoned.

    A cordoned node is empty after `EVICTION_SECONDS`, unless `is_budget_exhausted` is set.
    """

    cordoned: dict[str, float] = field(default_factory=dict)
    drained: set[str] = field(default_factory=set)
    is_budget_exhausted: bool = False
    on_cordon: Callable[[str], None] = lambda node: None

    async def apply(self, spec: ObjectSpec) -> ApplyResult:
        result = await super().apply(spec)
        if not spec.path.startswith(_DRAIN_PATH):
            return result
        node, now = NodeDrain.from_path(spec.path).node, asyncio.get_running_loop().time()
        if node not in self.cordoned:
            self.cordoned[node] = now
            self.on_cordon(node)
        if node not in self.drained and (self.is_budget_exhausted or now < self.cordoned[node] + EVICTION_SECONDS):
            pod = draining.PodLeft("default/web", "its budget allows no disruption" * self.is_budget_exhausted)
            return ApplyResult(False, True, draining.describe_remaining_pods([pod]), in_progress=True)
        self.drained.add(node)
        return result

    async def remove(self, path: str) -> ApplyResult:
        if path.startswith(_DRAIN_PATH):
            self.cordoned.pop(NodeDrain.from_path(path).node, None)
            self.drained.discard(NodeDrain.from_path(path).node)
        return await super().remove(path)


class ReviewLister(NodeLister):
    """Also responds to the queries of an upgrade review. No client uses a deprecated API."""

    async def list_deprecated_apis(self) -> listing_pb2.DeprecatedApis:
        return listing_pb2.DeprecatedApis()


class SimulatedRehearsal(SnapshotVerifier):
    """A rehearsal in which exactly those components fail that would also fail on a simulated server."""

    def __init__(self) -> None:
        pass

    async def verify(self, *_: object) -> VerificationReport:
        return VerificationReport(1)

    async def rehearse(self, request: RehearsalRequest) -> RehearsalReport:
        await asyncio.sleep(REHEARSAL_SECONDS)
        failing = (task for task in request.tasks if f"--v={FAILING_VERBOSITY}" in task.args)
        return RehearsalReport(1, tuple(RehearsalProblem(task.component, "invalid verbosity") for task in failing))
