"""A fake agent that summarizes the objects of a fake API server with the real agent's code."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace

from fairlead.agent.v1 import applications_pb2, session_pb2
from fairlead_agent.session.application_commands import build_report
from fairlead_testing.applications.api import FakeKubernetes
from fairlead_testing.controller.api_server import add_ready_node, wait_on_feed
from fairlead_testing.controller.fake_agent import AgentSession, FakeAgent, report_all_healthy
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_wire.protocol.applications import PodSockets, RouterCounter
from fairlead_wire.protocol.codec import to_message
from fairlead_wire.protocol.facts import Capability


@dataclass
class ApplicationAgent(FakeAgent):
    """Every pod of this node listens as `sockets` describes. All commands fail while `error` is set."""

    kubernetes: FakeKubernetes = field(default_factory=FakeKubernetes)
    sockets: PodSockets = field(default_factory=lambda: PodSockets("", (8080,)))
    counters: list[RouterCounter] | None = field(default_factory=list)
    """The counters of this node's Traefik pod, or None if the pod does not respond."""
    error: str = ""
    commands: list[str] = field(default_factory=list)
    """The commands about applications that the agent has received."""

    async def _execute_instruction(self, session: AgentSession, instruction: session_pb2.Instruction) -> None:
        kind = instruction.WhichOneof("instruction")
        if kind not in ("summarize_applications", "list_pod_sockets", "read_request_counters"):
            await super()._execute_instruction(session, instruction)
            return
        self.commands.append(kind)
        if self.error:
            result = session_pb2.InstructionResult(error=self.error)
        elif kind == "summarize_applications":
            report = await build_report(self.kubernetes, instruction.summarize_applications)
            result = session_pb2.InstructionResult(applications=report)
        elif kind == "read_request_counters":
            routers = [to_message(item, applications_pb2.RouterCounter) for item in self.counters or ()]
            result = session_pb2.InstructionResult(
                request_counters=applications_pb2.RequestCounters(routers=routers),
                error="timed out" if self.counters is None else "",
            )
        else:
            pods = (replace(self.sockets, uid=uid) for uid in instruction.list_pod_sockets.uids)
            messages = [to_message(pod, applications_pb2.PodSockets) for pod in pods]
            result = session_pb2.InstructionResult(pod_sockets=applications_pb2.PodSocketList(pods=messages))
        await session.send_result(instruction, result)


@asynccontextmanager
async def run_application_agent(
    server: FleetServer, name: str, kubernetes: FakeKubernetes, is_old: bool = False
) -> AsyncIterator[ApplicationAgent]:
    """Add a node for the cluster "lab" and run its agent. An old agent does not report the capability."""
    record, credentials = add_ready_node(server, name, wanted_cluster="lab")
    added = () if is_old else (Capability.APPLICATIONS.value, Capability.REQUEST_COUNTERS.value)
    facts = replace(record.facts, capabilities=tuple(sorted((*record.facts.capabilities, *added))))
    agent = ApplicationAgent(server.fleet_endpoint, credentials, facts, kubernetes=kubernetes)
    task = asyncio.create_task(agent.run_session(report_all_healthy))
    try:
        await wait_on_feed(server.feed, "events", lambda: record.id in server.dispatch.sessions.get_reachable_ids())
        yield agent
    finally:
        task.cancel()
        await asyncio.wait([task])
