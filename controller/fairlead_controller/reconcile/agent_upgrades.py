"""Runs the stored agent upgrade: instructs the agents of the current wave, and stores their progress.

A node is pending, then upgrading, and ends as upgraded, current, skipped, failed or rolled back. Each round polls the
upgrading nodes, and `plan.rollout.agent_waves` then starts the next wave or ends the upgrade. A wave is stored before
its agents are instructed, and every poll repeats the same instruction. The upgrade therefore resumes after a restart of
the controller, and only its timeouts start again.

An agent is unreachable while it is replaced, so only a long silence fails its node. Success requires a report of the
expected image. A user can cancel during the polls, so their results are merged into the record that the write
transaction reads. Another activity can start after a wave, so each poll names the activity that the agent must wait
for. Every `wake` starts a task, and a lock lets only one of them run rounds.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from dataclasses import replace

from fairlead.agent.v1 import agent_upgrades_pb2 as pb
from fairlead.agent.v1 import session_pb2
from fairlead_controller.concurrency.background import BackgroundTasks, create_supervisor
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.fleet_state.activities import read_activities
from fairlead_controller.model.agent_upgrade import AgentBuild, AgentUpgrade, NodeState, NodeUpgrade, UpgradeState
from fairlead_controller.model.event import Event
from fairlead_controller.model.node import Fleet
from fairlead_controller.plan.operations.conflicts import find_busy_agents
from fairlead_controller.plan.rollout import agent_waves
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import Clock, Instructions, Sessions
from fairlead_wire.errors import FairleadError, Unreachable
from fairlead_wire.protocol.slowness import extend_timeout
from fairlead_wire.reasons import Reason
from fairlead_wire.util.supervisor import Supervisor

POLL_SECONDS = 1.0
INSTRUCTION_TIMEOUT_SECONDS = 15.0
MAX_CONCURRENT_CHECKS = 200
SILENCE_TIMEOUT_SECONDS = 600.0
"""A trial lasts at most three minutes, or eight on an overloaded server. The rest allows for a reboot."""
WAVE_TIMEOUT_SECONDS = 2700.0
"""The agent's timeout for the image pull is 30 minutes."""
MAX_TEXT_CHARACTERS = 4000
_STATES = {
    pb.UPGRADE_STATUS_FAILED: NodeState.FAILED,
    pb.UPGRADE_STATUS_ROLLED_BACK: NodeState.ROLLED_BACK,
}
_SKIP_REASONS = {pb.UPGRADE_STATUS_FORBIDDEN: Reason.NODE_POLICY, pb.UPGRADE_STATUS_UNSUPPORTED: "REFUSED"}
_NODE_EVENTS = {
    NodeState.UPGRADED: ("agent-upgraded", "Upgraded the agent on {node} to {image}."),
    NodeState.SKIPPED: ("agent-upgrade-skipped", "Skipped the agent upgrade on {node}. {message}"),
    NodeState.FAILED: ("agent-not-upgraded", "Cannot upgrade the agent on {node} to {image}. {message}"),
    NodeState.ROLLED_BACK: ("agent-rolled-back", "Rolled back the agent on {node} from {image}. {message}"),
}


class AgentUpgrader:
    """Drives the stored agent upgrade until it has finished. Timeouts start again when the controller restarts."""

    def __init__(
        self,
        store: Store,
        feed: ChangeFeed,
        clock: Clock,
        sessions: Sessions,
        instructions: Instructions,
        *,
        supervisor: Supervisor | None = None,
    ) -> None:
        self._store, self._feed, self._clock = store, feed, clock
        self._sessions, self._instructions = sessions, instructions
        self._background, self._lock = BackgroundTasks(), asyncio.Lock()
        self._supervisor = supervisor or create_supervisor()
        self._changed_at = 0.0
        self._reported_at: dict[str, float] = {}

    def wake(self) -> None:
        """Run the stored upgrade in the background, if it has not finished."""
        self._background.start(self._run(), "agent upgrade")

    async def close(self) -> None:
        """Stop instructing agents. The stored upgrade resumes with the next `wake`."""
        await self._background.close()

    def read_fleet(self, repositories: Repositories, reachable: frozenset[str]) -> agent_waves.FleetView:
        """Return the fleet as the wave planner sees it."""
        fleet = Fleet(repositories.nodes.all(), repositories.claims.all(), reachable)
        activities = read_activities(repositories, repositories.clusters.all())
        return agent_waves.build_fleet_view(fleet, find_busy_agents(fleet, activities))

    async def check_nodes(self, upgrade: AgentUpgrade) -> AgentUpgrade:
        """Query the pending nodes, and mark those that already run the image or cannot be upgraded."""
        semaphore = asyncio.Semaphore(MAX_CONCURRENT_CHECKS)

        async def check(node: NodeUpgrade) -> NodeUpgrade:
            try:
                async with semaphore:
                    return await self._instruct(upgrade, node)
            except Unreachable:
                return agent_waves.skip_node(node, Reason.NODE_AWAY, agent_waves.UNREACHABLE_MESSAGE)
            except FairleadError as error:
                return agent_waves.skip_node(node, error.reason, str(error))

        return upgrade.replace_nodes(*await asyncio.gather(*map(check, upgrade.list_nodes(NodeState.PENDING))))

    async def _run(self) -> None:
        async with self._lock:
            self._changed_at, self._reported_at = self._clock.now(), {}
            await self._supervisor.run("upgrade the agents", self._run_rounds)

    async def _run_rounds(self) -> None:
        while await self._run_round():  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)

    async def _run_round(self) -> bool:
        """Instruct the current wave once, store the result, and return whether to continue."""
        upgrade, fleet = await self._store.read(lambda stored: (stored.agent_upgrades.get(), stored.fleets.get()))
        if upgrade is None or not upgrade.is_running:
            return False
        # The upgrade in a restored database may be long outdated, and would then downgrade agents.
        is_restored = fleet is not None and bool(fleet.restored_at)
        wave = () if is_restored else upgrade.list_nodes(NodeState.UPGRADING)
        busy = (await self._store.read(lambda stored: self.read_fleet(stored, frozenset()))).busy
        polled = await asyncio.gather(*(self._poll(upgrade, node, busy.get(node.node_id, "")) for node in wave))
        now, reachable = self._clock.now(), self._sessions.get_reachable_ids()
        idle_seconds = now - self._changed_at if all(node.state is NodeState.UPGRADING for node in polled) else 0.0

        def store_progress(repositories: Repositories) -> AgentUpgrade:
            before = repositories.agent_upgrades.get() or upgrade  # a user may have canceled it
            if is_restored:
                after = agent_waves.finish_upgrade(before, UpgradeState.CANCELED, now)
            else:
                view = self.read_fleet(repositories, reachable)
                after = agent_waves.advance_upgrade(before.replace_nodes(*polled), view, now, idle_seconds)
            if after != before:
                repositories.agent_upgrades.put(after)
                clusters = {claim.node_id: claim.cluster for claim in repositories.claims.all()}
                for event in _list_events(before, after, clusters):
                    repositories.events.append(event, now)
            return after

        result = await self._store.write(store_progress)
        has_changed = [node.state for node in result.nodes] != [node.state for node in upgrade.nodes]
        if has_changed:
            self._changed_at = now
        if has_changed or not result.is_running:
            self._feed.publish("events")
        return result.is_running

    async def _poll(self, upgrade: AgentUpgrade, node: NodeUpgrade, wait_for: str) -> NodeUpgrade:
        """Return the progress of a node in the current wave. The agent is unreachable while it is replaced."""
        self._reported_at.setdefault(node.node_id, self._clock.now())
        try:
            node = await self._instruct(upgrade, node, wait_for)
            self._reported_at[node.node_id] = self._clock.now()
        except Unreachable:
            node = replace(node, message="Waiting for the agent to connect.")
        except FairleadError as error:
            node = replace(node, message=error.message[:MAX_TEXT_CHARACTERS])
        now = self._clock.now()
        is_silent = now - self._reported_at[node.node_id] > SILENCE_TIMEOUT_SECONDS
        is_slow = self._sessions.is_slow(node.node_id)
        wave_seconds = extend_timeout(WAVE_TIMEOUT_SECONDS) if is_slow else WAVE_TIMEOUT_SECONDS
        if node.state is NodeState.UPGRADING and (is_silent or now - self._changed_at > wave_seconds):
            message = (
                f"The upgrade timed out. Last status: {node.message} Run `docker logs fairlead-agent-updater` and "
                "`docker logs fairlead-agent` on the server."
            )
            return replace(node, state=NodeState.FAILED, message=message)
        return node

    async def _instruct(self, upgrade: AgentUpgrade, node: NodeUpgrade, wait_for: str = "") -> NodeUpgrade:
        """Send the instruction and return the node's progress. A pending node is only queried."""
        build = upgrade.builds[node.platform]
        request = pb.UpgradeAgent(
            upgrade_id=upgrade.id,
            image=build.reference,
            image_ids=build.image_ids,
            validate_only=node.state is NodeState.PENDING,
            wait_for=wait_for,
        )
        instruction = session_pb2.Instruction(upgrade_agent=request)
        result = await self._instructions.execute(node.node_id, instruction, INSTRUCTION_TIMEOUT_SECONDS)
        return _apply_report(node, result.agent_upgrade, build)


def _apply_report(node: NodeUpgrade, report: pb.UpgradeReport, build: AgentBuild) -> NodeUpgrade:
    """Return a node's progress after its agent's report. Success requires that the agent runs the expected image."""
    message, log = report.message[:MAX_TEXT_CHARACTERS], report.log[-MAX_TEXT_CHARACTERS:]
    node = replace(node, message=message, log=log, image_id=report.image_id[:MAX_TEXT_CHARACTERS])
    if report.status in _SKIP_REASONS:
        return agent_waves.skip_node(node, _SKIP_REASONS[report.status], message)
    if report.status != pb.UPGRADE_STATUS_CURRENT:
        return replace(node, state=_STATES.get(report.status, node.state))
    if report.image_id not in build.image_ids:
        message = f"The agent runs image {node.image_id} after the upgrade. Check what else recreates its container."
        return replace(node, state=NodeState.FAILED, message=message)
    return replace(node, state=NodeState.CURRENT if node.state is NodeState.PENDING else NodeState.UPGRADED)


def _list_events(before: AgentUpgrade, after: AgentUpgrade, clusters: Mapping[str, str]) -> Iterator[Event]:
    """Yield an event for each node that has finished, and for the end of the upgrade."""
    for old, node in zip(before.nodes, after.nodes, strict=True):
        if old.state is not node.state and node.state in _NODE_EVENTS:
            kind, template = _NODE_EVENTS[node.state]
            message = template.format(node=node.name, image=after.image, message=node.message)
            yield Event(kind, message, clusters.get(node.node_id, ""), node.name)
    if not after.is_running:
        upgraded, skipped = (len(after.list_nodes(state)) for state in (NodeState.UPGRADED, NodeState.SKIPPED))
        outcome = "was canceled" if after.state is UpgradeState.CANCELED else after.state.value
        message = f"The agent upgrade to {after.image} {outcome}: {upgraded} upgraded, {skipped} skipped."
        yield Event(f"agent-upgrade-{after.state}", message)
