"""The controller addresses that an agent uses, and a node's progress in a move to other addresses."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from enum import StrEnum

from fairlead_controller.model.fleet import FleetRecord
from fairlead_wire.protocol.endpoints import Endpoint


@dataclass(frozen=True)
class AgentEndpoints:
    """The fleet listener that an agent uses, or "" if it has disconnected, and the list that it has saved."""

    connected: str
    stored: tuple[Endpoint, ...]


class NodeEndpointState(StrEnum):
    """A node's progress toward the fleet's current endpoints. See `NodeEndpointState` in the API."""

    CURRENT = "current"
    STORED = "stored"
    PENDING = "pending"
    OFFLINE = "offline"
    AGENT_TOO_OLD = "agent-too-old"
    OBSERVED_ONLY = "observed-only"


def assess_connected_agent(fleet: FleetRecord, report: AgentEndpoints, is_observed_only: bool) -> NodeEndpointState:
    """Return the state of a node whose agent is connected and can store a list."""
    if report.stored != fleet.endpoints:
        return NodeEndpointState.OBSERVED_ONLY if is_observed_only else NodeEndpointState.PENDING
    is_current = any(endpoint.fleet == report.connected for endpoint in report.stored)
    return NodeEndpointState.CURRENT if is_current else NodeEndpointState.STORED


def assess_offline_agent(fleet: FleetRecord, stored: Collection[str]) -> NodeEndpointState:
    """Return the state of an offline node from the fleet listeners that its agent last reported as saved."""
    has_all = all(endpoint.fleet in stored for endpoint in fleet.configured_endpoints)
    return NodeEndpointState.STORED if has_all else NodeEndpointState.OFFLINE
