"""Keeps the CA bundle and the certificate of each connected agent up to date, and advances a fleet CA rotation.

A rotation passes the stored phases `trust`, `reissue`, `await-drop`, `drop` and `done`. Each round stores what the
sessions report about their CAs, lets `plan.rollout.fleet_ca` choose the phase, and then updates the agents that differ
from the stored CAs. The rotator never drops a CA: only a user's request leaves `await-drop`. The last step also runs
without a rotation, so an agent that was offline catches up when it connects.

The API pauses, undoes and drops concurrently, so a round reads the rotation again inside the transaction that advances
it. An agent reconnects after each update, and its session's report stays outdated until then. A report therefore
counts only if it has the node's current key. A phase waits only for connected agents, so that a failed server blocks
nothing before the drop. Just after a start, no agent is connected, so all count as connected for `STARTUP_SECONDS`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial

from fairlead.agent.v1 import fleet_trust_pb2
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.dispatch.session import Session
from fairlead_controller.dispatch.sessions import SessionRegistry
from fairlead_controller.model.event import Event
from fairlead_controller.model.security.fleet_ca import (
    AgentCaReport,
    CaHolder,
    FleetCaPhase,
    FleetCaRotation,
    format_node_holder,
)
from fairlead_controller.pki.fleet_trust import FleetTrust, FleetTrustCache
from fairlead_controller.plan.rollout.fleet_ca import FleetMembers, advance_rotation, is_reissue_due, is_settled
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import Clock

ROUND_SECONDS = 0.5
IDLE_SECONDS = 5.0
MAX_UPDATES_PER_ROUND = 50
"""Each update makes an agent reconnect, so a large fleet is updated in batches."""
STARTUP_SECONDS = 45.0
"""How long all agents count as connected after the controller has started, so that a restart skips no phase."""
_PHASE_MESSAGES = {
    FleetCaPhase.REISSUE: "Connected agents trust the new fleet CA. Agents and contexts now get certificates from it.",
    FleetCaPhase.AWAIT_DROP: "The fleet CA rotation is ready for the drop. Run `fairlead fleet rotate-ca --resume`.",
}


class FleetCaRotator:
    """Compares what agents report with the stored fleet CAs. It keeps no state that a restart could lose."""

    def __init__(
        self, store: Store, feed: ChangeFeed, clock: Clock, sessions: SessionRegistry, trust: FleetTrustCache
    ) -> None:
        self._store, self._feed, self._clock, self._sessions, self._trust = store, feed, clock, sessions, trust
        self._started_at = clock.now()
        self._recorded: tuple[FleetCaRotation | None, Mapping[str, AgentCaReport]] = (None, {})

    async def run(self) -> None:
        """Run a round after each event, such as a new session, until canceled."""
        while True:
            version = self._feed.get_version("events")
            await self._run_round()
            await asyncio.sleep(ROUND_SECONDS)
            with suppress(TimeoutError):
                async with asyncio.timeout(IDLE_SECONDS):
                    await self._feed.wait_for_change("events", version)

    async def _run_round(self) -> None:
        trust, sessions = self._trust.current or await self._trust.reload(), self._sessions.list_sessions()
        if trust.rotation is not None:
            reports = {session.node_id: session.ca_report for session in sessions}
            if trust.rotation.phase is not FleetCaPhase.DONE or self._recorded != (trust.rotation, reports):
                has_advanced = await self._store.write(partial(self._store_progress, reports, self._get_awaited_ids()))
                self._recorded, trust = (trust.rotation, reports), await self._trust.reload()
                if has_advanced:
                    self._feed.publish("events")
        _update_agents(trust, sessions)

    def _get_awaited_ids(self) -> frozenset[str] | None:
        """Return the IDs of the nodes that a phase waits for, or None for all nodes."""
        is_starting = 0 <= self._clock.now() - self._started_at < STARTUP_SECONDS
        return None if is_starting else self._sessions.get_reachable_ids()

    def _store_progress(
        self, reports: Mapping[str, AgentCaReport], awaited: frozenset[str] | None, repositories: Repositories
    ) -> bool:
        """Store the agents' reports and the next phase, if it is due. Return whether the phase changed."""
        rotation, nodes, now = repositories.fleet_ca.get_rotation(), repositories.nodes.all(), self._clock.now()
        assert rotation is not None  # a rotation is replaced but never deleted
        stored = repositories.fleet_ca.get_holders()
        reported = (
            CaHolder(format_node_holder(node.id), report.issuer_id, report.trusted_ids)
            for node in nodes
            # The report is outdated if the agent has renewed its certificate during the session.
            if (report := reports.get(node.id)) is not None and report.key_digest == node.key_digest
        )
        holders = stored | {holder.name: holder for holder in reported}
        if rotation.is_dropped:
            holders = {name: holder for name, holder in holders.items() if not is_settled(rotation, holder)}
        repositories.fleet_ca.put_holders(holder for name, holder in holders.items() if holder != stored.get(name))
        repositories.fleet_ca.remove_holders(stored.keys() - holders.keys())
        connected = frozenset(node.id for node in nodes) if awaited is None else awaited
        advanced = advance_rotation(rotation, FleetMembers(nodes, holders=holders, connected=connected), now)
        if advanced != rotation:
            repositories.fleet_ca.put_rotation(advanced)
            repositories.events.append(_build_phase_event(advanced), now)
        return advanced != rotation


def _update_agents(trust: FleetTrust, sessions: Sequence[Session]) -> None:
    """Send the CA bundle to the next batch of agents that trust other CAs or need a certificate from another CA.

    An observe-only agent keeps its CAs, because the restored database may yet be replaced with a newer backup.
    """
    if trust.rotation is not None and trust.rotation.is_paused:
        return
    ca_ids, bundle, count = tuple(trust.cas), trust.bundle.decode(), 0
    for session in sessions:
        report = session.ca_report
        if session.observed_only or not report.trusted_ids:
            continue
        has_bundle = report.trusted_ids == ca_ids
        if not has_bundle or is_reissue_due(trust.rotation, report.issuer_id):
            count += session.push_fleet_trust(
                fleet_trust_pb2.FleetTrust(ca_bundle=bundle, renew_certificate=has_bundle)
            )
        if count >= MAX_UPDATES_PER_ROUND:
            return


def _build_phase_event(rotation: FleetCaRotation) -> Event:
    if rotation.phase is not FleetCaPhase.DONE:
        return Event("fleet-ca-phase-started", _PHASE_MESSAGES[rotation.phase])
    if rotation.is_undo:
        return Event("fleet-ca-rotation-undone", f"Undid the fleet CA rotation. The CA is still {rotation.kept_id}.")
    return Event("fleet-ca-rotated", f"Completed the fleet CA rotation. The new CA is {rotation.kept_id}.")
