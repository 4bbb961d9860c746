"""Describes the controller addresses, the progress of each node, and the metadata from which clients learn them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from fairlead.api.v1 import endpoints_pb2 as pb
from fairlead_controller.api.resource_names import NODES, format_resource_name
from fairlead_controller.model.fleet import FleetRecord
from fairlead_controller.model.node import Node
from fairlead_controller.model.node_endpoints import (
    AgentEndpoints,
    NodeEndpointState,
    assess_connected_agent,
    assess_offline_agent,
)
from fairlead_controller.store.port import Repositories
from fairlead_wire.protocol.endpoints import (
    ENDPOINTS_METADATA,
    ENROLLMENT_METADATA,
    FORMER_METADATA,
    HOLDERS_METADATA,
    TAKEOVER_METADATA,
    Endpoint,
)
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.util.hosts import join_address, split_address


@dataclass(frozen=True)
class LiveEndpoints:
    """The state that the database does not have. `reports`, `connected` and `observed_only` are by node ID."""

    reports: Mapping[str, AgentEndpoints]
    connected: Collection[str]
    observed_only: Collection[str]
    dashboard_url: str = ""
    registry: str = ""


def announce_endpoints(context: Any, fleet: FleetRecord | None, holders: Sequence[Endpoint]) -> None:
    """Add the addresses at which a controller serves or can take over to a call's trailing metadata.

    A fleet's original address is omitted while it is the only one.
    """
    if fleet is None:
        return
    metadata = []
    takeover_host = fleet.addresses.takeover_host
    if takeover_host:
        metadata.append((TAKEOVER_METADATA, "true"))
    if others := [holder.fleet for holder in holders if holder.host != takeover_host]:
        metadata.append((HOLDERS_METADATA, ",".join(others)))
    if fleet.has_endpoint_list:
        current = fleet.endpoints
        with_former = fleet.known_endpoints
        metadata += (
            (ENDPOINTS_METADATA, ",".join(endpoint.fleet for endpoint in current)),
            (FORMER_METADATA, ",".join(endpoint.fleet for endpoint in with_former[len(current) :])),
            (ENROLLMENT_METADATA, format_enrollment_addresses(fleet)),
        )
    if metadata:
        context.set_trailing_metadata((*(context.trailing_metadata() or ()), *metadata))


def format_enrollment_addresses(fleet: FleetRecord) -> str:
    """Return all enrollment listeners for an invitation or a login address. Older CLIs read only the first."""
    return ",".join(dict.fromkeys(endpoint.enrollment for endpoint in fleet.known_endpoints))


def read_endpoints(repositories: Repositories, fleet: FleetRecord, live: LiveEndpoints) -> pb.FleetEndpoints:
    """Return the addresses of `fleet`, which may be a preview, and the progress of each node toward them."""
    saved = repositories.fleets.get_node_endpoints()
    counts = Counter(item.connected for item in live.reports.values())
    message = pb.FleetEndpoints(notes=_list_notes(repositories, fleet, live))
    for endpoint in fleet.known_endpoints:
        source = pb.ENDPOINT_SOURCE_ADVERTISED if endpoint.advertised else pb.ENDPOINT_SOURCE_CONFIGURED
        message.endpoints.add(
            address=endpoint.fleet,
            enrollment_address=endpoint.enrollment,
            source=source if endpoint in fleet.endpoints else pb.ENDPOINT_SOURCE_FORMER,
            connected_nodes=counts[endpoint.fleet],
        )
    for node in sorted((node for node in repositories.nodes.all() if not node.revoked), key=lambda node: node.name):
        report = live.reports.get(node.id)
        state = _assess_node(node, fleet, live, saved.get(node.id, ()))
        message.nodes.add(
            node=format_resource_name(NODES, node.name),
            state=f"NODE_ENDPOINT_STATE_{state.name}",
            connected_address=report.connected if report else "",
            next_step=_suggest_next_step(state, node, fleet, is_connected=node.id in live.connected),
        )
    return message


def _assess_node(node: Node, fleet: FleetRecord, live: LiveEndpoints, saved: Sequence[str]) -> NodeEndpointState:
    """Return a node's progress toward the fleet's addresses. `saved` is the agent's list according to the database."""
    report = live.reports.get(node.id)
    if report is not None and report.connected:
        return assess_connected_agent(fleet, report, node.id in live.observed_only)
    if Capability.ENDPOINTS not in node.facts.capabilities:
        return NodeEndpointState.AGENT_TOO_OLD
    stored = [item.fleet for item in report.stored] if report else saved
    state = assess_offline_agent(fleet, stored)
    if state is NodeEndpointState.OFFLINE and node.id in live.connected:  # probably reconnecting
        return NodeEndpointState.PENDING
    return state


def _suggest_next_step(state: NodeEndpointState, node: Node, fleet: FleetRecord, is_connected: bool) -> str:
    """Return an admin's next step for a node. The text names no node, so that clients can group nodes by it."""
    recreate = f"recreate the agent's container with `--controller {fleet.enrolment_endpoint}`"
    match state:
        case NodeEndpointState.STORED if is_connected:
            return (
                "The agent switches as soon as a listed address works. If one is already serving, check the firewall "
                "and DNS on the node."
            )
        case NodeEndpointState.STORED:
            return "The agent is offline. It tries the listed addresses when it is back."
        case NodeEndpointState.PENDING:
            return "The agent stores the list within seconds. If it does not, check `docker logs fairlead-agent`."
        case NodeEndpointState.OFFLINE:
            return f"Keep the previous address working until the node is back, or {recreate}."
        case NodeEndpointState.OBSERVED_ONLY:
            return "Review `fairlead fleet show`, then run `fairlead fleet confirm`."
        case NodeEndpointState.AGENT_TOO_OLD if Capability.AGENT_UPGRADE in node.facts.capabilities:
            return "Run `fairlead fleet agents upgrade` while the node's current address still works."
        case NodeEndpointState.AGENT_TOO_OLD:
            return (
                "Run `docker rm -f fairlead-agent` on the node, then the command from `fairlead node token create`. "
                "The node keeps its identity and its containers."
            )
    return ""


def _list_notes(repositories: Repositories, fleet: FleetRecord, live: LiveEndpoints) -> list[str]:
    """Return the effects of a move on the settings that Fairlead cannot change automatically."""
    notes = []
    former_hosts = {endpoint.host.lower() for endpoint in fleet.addresses.former}
    hosts = {endpoint.host.lower() for endpoint in fleet.endpoints}
    if live.registry and (removed := sorted(former_hosts - hosts)):
        port = split_address(live.registry)[1]
        old = join_address(removed[0], port)
        new = join_address(fleet.endpoints[0].host, port)
        notes.append(
            f"If the image names of your pods start with {old}, change them to {new}. Nodes stop trusting a former "
            "address once all nodes have moved."
        )
    if live.dashboard_url and urlsplit(live.dashboard_url).hostname in former_hosts - hosts:
        notes.append(
            f"The dashboard stays at {live.dashboard_url} until the controller restarts. Without --web-host, it then "
            f"moves to {fleet.endpoints[0].host} and gets a new CA (`fairlead web ca`)."
        )
        if repositories.sso_settings.get() is not None:
            notes.append(
                "After that restart, register the redirect URI from `fairlead user sso show` at the OIDC provider."
            )
    if hosts - former_hosts and former_hosts and repositories.registries.get_proxy() is not None:
        notes.append(
            "Docker reads the new proxy bypass list at its next restart. Run `fairlead node check` to find the nodes "
            "that would pull fleet images through the proxy."
        )
    return notes
