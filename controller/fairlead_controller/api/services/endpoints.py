"""The gRPC service that shows and changes the addresses at which agents and users reach the controllers."""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import ip_address
from typing import Any

from fairlead.api.v1 import endpoints_pb2 as pb
from fairlead.api.v1 import endpoints_pb2_grpc
from fairlead_controller.api import mutations
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.services.web import Dashboard
from fairlead_controller.api.views.endpoints import LiveEndpoints, read_endpoints
from fairlead_controller.model.fleet import MAX_CONFIGURED_ENDPOINTS, FleetRecord
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.config import check_port, format_endpoint
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.protocol.endpoints import Endpoint, remove_duplicates
from fairlead_wire.util.hosts import is_host, split_address


class EndpointService(endpoints_pb2_grpc.EndpointServiceServicer):
    """Stores the fleet's endpoints, which `dispatch.endpoints` sends to the agents."""

    def __init__(self, deps: ApiDependencies, dashboard: Dashboard) -> None:
        self._deps = deps
        self._dashboard = dashboard

    async def GetEndpoints(self, request: pb.GetEndpointsRequest, context: Any) -> pb.GetEndpointsResponse:
        """Return the addresses and the progress of each node."""
        return pb.GetEndpointsResponse(status=await self._read_status())

    async def SetEndpoints(self, request: pb.SetEndpointsRequest, context: Any) -> pb.SetEndpointsResponse:
        """Replace or preview the configured addresses."""
        now = self._deps.clock.now()

        def plan_move(repositories: Repositories) -> tuple[FleetRecord, bool]:
            fleet = _read_fleet(repositories)
            moved = fleet.move_to(parse_endpoints(request.addresses, request.enrollment_port, fleet.listen_ports))
            return moved, moved != fleet

        def store_move(repositories: Repositories) -> bool:
            previous = _read_fleet(repositories)
            (moved, has_changed) = plan_move(repositories)
            if has_changed:
                repositories.fleets.put(moved)
                message = f"Changed the controller's addresses from {_describe(previous)} to {_describe(moved)}."
                mutations.record_event(repositories, now, "endpoints-changed", message)
            return has_changed

        if request.validate_only:
            moved, has_changed = await self._deps.store.read(plan_move)
            return pb.SetEndpointsResponse(status=await self._read_status(moved), changed=has_changed)
        has_changed = await mutations.commit_change(self._deps, store_move, lambda _: self._deps.endpoints.reload())
        return pb.SetEndpointsResponse(status=await self._read_status(), changed=has_changed)

    async def _read_status(self, preview: FleetRecord | None = None) -> pb.FleetEndpoints:
        connected = self._deps.sessions.get_connected_ids()
        observed_only = connected - self._deps.sessions.get_reachable_ids()
        live = LiveEndpoints(
            self._deps.endpoints.get_reports(),
            connected,
            observed_only,
            self._dashboard.url,
            self._deps.images.registry,
        )
        return await self._deps.store.read(
            lambda repositories: read_endpoints(repositories, preview or _read_fleet(repositories), live)
        )


def parse_endpoints(addresses: Sequence[str], enrollment_port: int, defaults: tuple[int, int]) -> tuple[Endpoint, ...]:
    """Parse "HOST[:PORT]" entries. `defaults` are the enrollment and fleet ports. Raises `Invalid`."""
    if not 1 <= len(addresses) <= MAX_CONFIGURED_ENDPOINTS:
        raise Invalid(
            f"A fleet needs 1 to {MAX_CONFIGURED_ENDPOINTS} addresses, not {len(addresses)}. Nothing was changed.",
            "List the addresses of the controllers, or one DNS name or load balancer for all of them.",
        )
    check_port(enrollment_port := enrollment_port or defaults[0])
    endpoints = []
    problems = []
    for address in addresses:
        host, port = (address.strip("[]"), defaults[1]) if is_host(address.strip("[]")) else split_address(address)
        if problem := _find_problem(host, port, enrollment_port):
            problems.append(Problem(repr(address[:80]), problem))
        else:
            host = host.lower()
            endpoints.append(Endpoint(format_endpoint(host, port), format_endpoint(host, enrollment_port)))
    if problems:
        raise Invalid("Invalid addresses. Nothing was changed.", "Fix the listed problems and try again.", problems)
    return remove_duplicates(endpoints)


def _find_problem(host: str, port: int, enrollment_port: int) -> str:
    """Return why agents cannot use an address, or "" if they can."""
    if not is_host(host) or "%" in host or not 0 < port < 65536:
        return "Use HOST or HOST:PORT, such as fleet.example.com, 192.0.2.10:7071 or [2001:db8::1]:7071."
    if port == enrollment_port:
        return f"{port} is the enrollment port. Specify the fleet port, or omit the port."
    try:
        address = ip_address(host)
    except ValueError:
        return ""
    return "Nodes cannot connect to this IP address." if address.is_unspecified or address.is_multicast else ""


def _read_fleet(repositories: Repositories) -> FleetRecord:
    fleet = repositories.fleets.get()
    assert fleet is not None  # a controller serves only an initialized database
    return fleet


def _describe(fleet: FleetRecord) -> str:
    return ", ".join(endpoint.fleet for endpoint in fleet.configured_endpoints)
