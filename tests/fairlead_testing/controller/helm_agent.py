"""A fake control plane agent that reports scripted states of Helm releases, and small charts for its specs."""

from __future__ import annotations

import asyncio
import gzip
import io
import tarfile
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace

from fairlead.agent.v1 import helm_pb2, session_pb2
from fairlead_testing.controller.api_server import add_ready_node, wait_on_feed
from fairlead_testing.controller.fake_agent import AgentSession, FakeAgent, report_all_healthy
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_wire.kubernetes.helm_previews import HelmReleasePreview
from fairlead_wire.kubernetes.helm_releases import (
    HelmRelease,
    HelmReleaseAction,
    get_helm_release,
    parse_request,
)
from fairlead_wire.protocol.assignment import Assignment, Observation, ObservationReason
from fairlead_wire.protocol.codec import to_message
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.object_targets import HelmTarget
from fairlead_wire.protocol.task import TaskState


@dataclass(frozen=True)
class Outcome:
    """An agent's report on a release."""

    state: TaskState
    message: str = ""
    reason: ObservationReason = ObservationReason.UNSPECIFIED
    log: str = ""


@dataclass
class HelmAgent(FakeAgent):
    """Reports each release as healthy, unless `outcomes` has its "NAMESPACE/NAME"."""

    outcomes: dict[str, Outcome] = field(default_factory=dict)
    preview: HelmReleasePreview = field(default_factory=lambda: HelmReleasePreview(HelmReleaseAction.UPGRADE))
    previewed: list[str] = field(default_factory=list)
    """The releases that the controller requested a dry run for."""
    _session: AgentSession | None = None

    @property
    def releases(self) -> dict[str, HelmRelease]:
        """The assigned releases by "NAMESPACE/NAME"."""
        releases = (get_helm_release(spec) for spec in self.assigned.objects if isinstance(spec.target, HelmTarget))
        return {release.key: release for release in releases}

    @asynccontextmanager
    async def session(self) -> AsyncIterator[AgentSession]:
        async with super().session() as session:
            self._session = session
            yield session

    def build_report(self, assignment: Assignment) -> Iterator[Observation]:
        for item in report_all_healthy(assignment):
            outcome = self.outcomes.get(item.name.removeprefix(f"{HelmTarget.kind}/"))
            yield replace(item, **vars(outcome)) if outcome else item

    async def report(self, server: FleetServer, key: str, outcome: Outcome) -> None:
        """Report a new state of a release without a new assignment, and wait until the event log has it."""
        assert self._session is not None

        def count_events() -> int:
            place = (self.facts.hostname, f"{HelmTarget.kind}/{key}")
            events = server.store.now(lambda stored: stored.events.list_for_component(*place))
            return sum(event.kind == f"object-{outcome.state.word}" for event in events)

        self.outcomes[key], before = outcome, count_events()
        await self._session.observe(*self.build_report(self.assigned))
        await wait_on_feed(server.feed, "events", lambda: count_events() > before)

    def _build_result(self, instruction: session_pb2.Instruction) -> session_pb2.SessionRequest:
        request = super()._build_result(instruction)
        if instruction.HasField("preview_release"):
            self.previewed.append(parse_request(instruction.preview_release.manifest).release.key)
            request.instruction_result.release_preview.CopyFrom(to_message(self.preview, helm_pb2.ReleasePreview))
        return request


@asynccontextmanager
async def run_helm_agent(server: FleetServer, name: str = "lab-1") -> AsyncIterator[HelmAgent]:
    """Add a node whose agent supports Helm, and run that agent."""
    record, credentials = add_ready_node(server, name)
    facts = replace(record.facts, capabilities=tuple(sorted((*record.facts.capabilities, Capability.HELM.value))))
    agent = HelmAgent(server.fleet_endpoint, credentials, facts)
    task = asyncio.create_task(agent.run_session(agent.build_report))
    try:
        await wait_on_feed(server.feed, "events", lambda: record.id in server.dispatch.sessions.get_reachable_ids())
        yield agent
    finally:
        task.cancel()
        await asyncio.wait([task])


def pack_chart(version: str = "1.0.0", files: Mapping[str, str] | None = None, mtime: int = 0) -> bytes:
    """Return the archive of a chart named "app". `files` are added to its Chart.yaml, or replace it."""
    contents = {"Chart.yaml": f"apiVersion: v2\nname: app\nversion: {version}\n", **(files or {})}
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for path, text in contents.items():
            member = tarfile.TarInfo(f"app/{path}")
            member.size, member.mtime = len(text.encode()), mtime
            archive.addfile(member, io.BytesIO(text.encode()))
    return gzip.compress(packed.getvalue(), mtime=mtime)
