"""Prepares the holders of the controller's backup to report its loss, and learns what they have sent.

Each exchange gives the holders the message and the URLs. A second holder sends later, unless the first server is down.
The holders and the controller's own node also keep the record of sent messages, which is newer than any backup.

A holder never sends a resolution. The next controller adopts its message as the alert about the lost server, so that
server causes no second message.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import islice

from fairlead.agent.v1 import notifications_pb2 as pb
from fairlead.agent.v1.session_pb2 import Instruction
from fairlead_controller.concurrency.child_process import list_proxies
from fairlead_controller.image_recovery.holder_images import CONTROLLER_IMAGE, HolderImages
from fairlead_controller.model.node import Node
from fairlead_controller.model.notifications import (
    CONTROLLER_UNREACHABLE,
    Alert,
    ConcernKey,
    NotificationSettings,
    NotificationState,
    Tier,
    Topic,
)
from fairlead_controller.notifications.decisions.messages import describe_controller_loss, format_alert_id, format_title
from fairlead_controller.notifications.decisions.records import adopt_alert, merge_records
from fairlead_controller.notifications.decisions.timers import MAINTENANCE_DELAY_SECONDS
from fairlead_controller.plan.status.checks import NODE_UNREACHABLE
from fairlead_controller.plan.status.node_concerns import NODE
from fairlead_controller.store.repositories.notifications import STATE_CODEC
from fairlead_controller.wiring.ports import Instructions, Sessions
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.util import server_probe

LOSS_DELAY_SECONDS = 60.0
STOP_DELAY_SECONDS = 600.0
"""The delay after an orderly stop, as for an upgrade or a restore of the controller."""
TIMEOUT_SECONDS = 3.0
MAX_ADOPTED_REPORTS = 8
MAX_HOLDERS = 16
MAX_PEER_HOSTS = 3
MAX_RECORD_BYTES = 512 * 1024


@dataclass(frozen=True)
class Fleet:
    """The nodes by ID, their clusters by node name, the node on the controller's server, and the fleet's ID."""

    nodes: Mapping[str, Node]
    clusters: Mapping[str, str]
    own: Node | None
    id: str = ""
    dns_advice: str = ""
    """What the loss of the controller's server means for the DNS records."""
    volumes: str = ""
    """A sentence about the local volumes on the controller's server."""
    sites: Sequence[str] = ()
    """The hostnames of the sites that probably fail with the controller's server."""

    @property
    def own_name(self) -> str:
        """The name of the node on the controller's server, or ""."""
        return self.own.name if self.own else ""


class HolderAlarms:
    """The controller's side of the exchange with the holders."""

    def __init__(self, sessions: Sessions, instructions: Instructions, holder_images: HolderImages) -> None:
        self._sessions = sessions
        self._instructions = instructions
        self._holder_images = holder_images
        self._latest: Mapping[str, pb.WatchController] = {}

    def list_holders(self) -> list[Node]:
        """Return the holders that can send, with the connected ones that have the controller's image first."""
        connected = self._sessions.get_connected_ids()
        lacking = {item.node.id for item in self._holder_images.list_missing_images()}
        holders = filter(_can_watch, self._holder_images.holders)
        return sorted(holders, key=lambda node: (node.id not in connected, node.id in lacking))

    async def exchange(
        self, state: NotificationState, settings: NotificationSettings, fleet: Fleet, is_planned: bool
    ) -> NotificationState:
        """Update the nodes, and return the newest state. `is_planned` is set if this server is out of service."""
        await self._holder_images.choose_missing_holders()
        holders = self.list_holders() if settings.fleet_receivers else []
        is_choosing = bool(settings.fleet_receivers) and not holders  # as before the first agents have reconnected
        former = [] if is_choosing else [fleet.nodes[node_id] for node_id in state.holders if node_id in fleet.nodes]
        plain = pb.WatchController(record=pb.NotificationRecord(version=state.version, content=_encode_record(state)))
        plain.adopted_reports.extend(state.adopted)
        requests = {node.id: plain for node in (*former, fleet.own) if node and _can_watch(node)}
        for position, node in enumerate(holders):
            alarm = _build_alarm(settings, fleet, holders[:position], is_planned)
            _add_isolation_note(alarm, node, fleet)
            requests[node.id] = pb.WatchController(alarm=alarm)
            requests[node.id].MergeFrom(plain)
        self._latest = requests
        results = await self._send(requests)
        state = _merge_results(state, list(results.values()), fleet)
        unreleased = (node_id for node_id in state.holders if node_id in fleet.nodes and node_id not in results)
        armed = dict.fromkeys((*(node.id for node in holders), *unreleased))
        return replace(state, holders=tuple(sorted(list(armed)[:MAX_HOLDERS])))

    async def announce_stop(self, error_type: type[BaseException] | None, *_: object) -> None:
        """Lengthen the holders' delay if the controller stops on purpose. The arguments are those of `__aexit__`."""
        if error_type is not None and not issubclass(error_type, asyncio.CancelledError):
            return
        requests = {node_id: request for node_id, request in self._latest.items() if request.HasField("alarm")}
        for request in requests.values():
            request.alarm.delay_seconds = max(request.alarm.delay_seconds, STOP_DELAY_SECONDS)
        await self._send(requests)

    def is_cut_off(self, state: NotificationState) -> bool:
        """Return whether the fleet has holders, and none of them is connected."""
        return bool(state.holders) and self._sessions.get_connected_ids().isdisjoint(state.holders)

    async def is_abandoned(self, state: NotificationState, fleet: Fleet) -> bool:
        """Return whether no holder is connected, although the server of one is running.

        The holders then report this controller's loss, or follow another controller, or are about to reconnect.
        """
        if not self.is_cut_off(state):
            return False
        holders = [fleet.nodes[node_id] for node_id in state.holders if node_id in fleet.nodes]
        return any(await asyncio.gather(*(server_probe.is_server_up(node.address) for node in holders)))

    async def _send(self, requests: Mapping[str, pb.WatchController]) -> dict[str, pb.WatchControllerResult]:
        """Return the results of the nodes that respond. An unreachable node has its own concern."""
        results = {}

        async def send(node_id: str) -> None:
            instruction = Instruction(watch_controller=requests[node_id])
            with suppress(FairleadError, TimeoutError):
                async with asyncio.timeout(TIMEOUT_SECONDS):  # a slow node must not get more time
                    result = await self._instructions.execute(node_id, instruction, 2 * TIMEOUT_SECONDS)
                results[node_id] = result.watch_controller

        await asyncio.gather(*map(send, requests.keys() & self._sessions.get_reachable_ids()))
        return results


def _encode_record(state: NotificationState) -> bytes:
    """Return the record for the nodes. An oversized one keeps only its most important alerts."""
    while len(content := STATE_CODEC.dump_json(state)) > MAX_RECORD_BYTES and (state.alerts or state.sightings):
        ranked = sorted(state.alerts, key=lambda alert: (bool(alert.ended_at), -alert.tier))
        state = replace(state, alerts=tuple(ranked[: len(ranked) // 2]), sightings=())
    return content


def _can_watch(node: Node) -> bool:
    return Capability.CONTROLLER_ALARM in node.facts.capabilities


def _build_loss_key(code: str, node: str, fleet: Fleet) -> ConcernKey:
    return ConcernKey(code, fleet.clusters.get(node, ""), NODE, node)


def _build_alarm(
    settings: NotificationSettings, fleet: Fleet, preceding: Sequence[Node], is_planned: bool
) -> pb.ControllerAlarm:
    key = _build_loss_key(CONTROLLER_UNREACHABLE, fleet.own_name, fleet)
    summary, body = describe_controller_loss(key.node, fleet.dns_advice, fleet.volumes, fleet.sites)
    return pb.ControllerAlarm(
        destinations=[pb.AlarmDestination(name=item.name, url=item.url) for item in settings.fleet_receivers],
        image=CONTROLLER_IMAGE,
        title=format_title("Failure", key.cluster, summary),
        body=body,
        alert_id=format_alert_id(fleet.id, "", Topic.FAILURE),
        controller_node=key.node,
        delay_seconds=MAINTENANCE_DELAY_SECONDS if is_planned else LOSS_DELAY_SECONDS,
        silent_until=max((silence.until for silence in settings.silences if silence.matches(key)), default=0.0),
        preceding_hosts=[node.address for node in preceding],
        proxies=list_proxies(),
    )


def _add_isolation_note(alarm: pb.ControllerAlarm, holder: Node, fleet: Fleet) -> None:
    """Let a holder say that it may be the server that has failed."""
    peers = (node.address for node in fleet.nodes.values() if node.name not in (holder.name, fleet.own_name))
    alarm.peer_hosts.extend(islice(peers, MAX_PEER_HOSTS))
    alarm.isolation_note = (
        f"{holder.name} sends this message, and cannot reach the other servers either. If `fairlead status` works, the "
        f"controller is running, and {holder.name} has lost its private network."
    )


def _merge_results(
    state: NotificationState, results: Sequence[pb.WatchControllerResult], fleet: Fleet
) -> NotificationState:
    """Continue with the newest record, and adopt the messages that holders have sent."""
    for result in results:
        if result.record.version > state.version:
            with suppress(ValueError):  # from a newer version of the controller
                state = merge_records(state, STATE_CODEC.validate_json(result.record.content))
            state = replace(state, version=result.record.version)
    for report in (result.report for result in results):
        if report.id and report.id not in state.adopted:
            node = report.controller_node
            key = _build_loss_key(NODE_UNREACHABLE if node else CONTROLLER_UNREACHABLE, node, fleet)
            summary, _ = describe_controller_loss(node)
            notified = tuple(report.destinations)
            alert = Alert(key, Tier.SERVER, summary, report.sent_at, report.sent_at, notified=notified)
            adopted = (*state.adopted, report.id)[-MAX_ADOPTED_REPORTS:]
            state = replace(state, alerts=adopt_alert(state.alerts, alert), adopted=adopted)
    return state
