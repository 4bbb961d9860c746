"""Opens the two gRPC listeners: enrollment (server-only TLS, for new clients) and fleet (mutual TLS)."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, cast

import grpc
from google.protobuf import descriptor_pool
from grpc_health.v1 import health as grpc_health
from grpc_health.v1 import health_pb2_grpc
from grpc_health.v1.health_pb2 import HealthCheckResponse
from grpc_reflection.v1alpha import reflection

from fairlead.agent.v1.volumes_pb2_grpc import add_VolumeRepositoryServiceServicer_to_server
from fairlead_controller.api.access import RULES
from fairlead_controller.dispatch.server import add_enrollment_services, add_fleet_services
from fairlead_controller.dispatch.snapshot_transfer import add_snapshot_transfer_service
from fairlead_controller.dispatch.volume_repositories import VolumeRepositoryService
from fairlead_controller.grpc_server.errors import ErrorInterceptor
from fairlead_controller.grpc_server.values import ValueInterceptor
from fairlead_controller.process.api_server import add_api_services, add_invitation_service, build_fleet_interceptors
from fairlead_controller.process.build import Subsystems
from fairlead_controller.process.leadership.lease import LeaseInterceptor
from fairlead_controller.wiring.config import format_endpoint
from fairlead_wire.errors import Refused
from fairlead_wire.security.channels import (
    SERVER_OPTIONS,
    CredentialsProvider,
    build_enrollment_server_credentials,
    build_fleet_server_credentials,
)

# Calls that still run after this time are canceled. Agents and watchers reconnect automatically.
SHUTDOWN_GRACE_SECONDS = 1.0


@dataclass(frozen=True)
class Listeners:
    """The running enrollment and fleet gRPC servers, with their endpoints."""

    enrollment: grpc.aio.Server
    fleet: grpc.aio.Server
    health: grpc_health.aio.HealthServicer
    enrollment_endpoint: str
    fleet_endpoint: str

    async def stop(self) -> None:
        """Stop accepting calls, and cancel the running calls after a grace period of one second."""
        await self.health.enter_graceful_shutdown()
        await asyncio.gather(self.enrollment.stop(SHUTDOWN_GRACE_SECONDS), self.fleet.stop(SHUTDOWN_GRACE_SECONDS))


async def open_listeners(
    subsystems: Subsystems, get_credentials: CredentialsProvider, listen: str, enroll_port: int, fleet_port: int
) -> Listeners:
    """Bind both ports and start serving. Raises `Refused`, and starts neither server, if a port cannot be bound."""
    require_lease = subsystems.deps.require_lease
    lease = (LeaseInterceptor(require_lease),) if require_lease else ()
    enrollment = grpc.aio.server(interceptors=(*lease, ErrorInterceptor(), ValueInterceptor()), options=SERVER_OPTIONS)
    add_enrollment_services(enrollment, subsystems.dispatch)
    add_invitation_service(enrollment, subsystems.deps)
    fleet = grpc.aio.server(interceptors=(*lease, *build_fleet_interceptors(subsystems.deps)), options=SERVER_OPTIONS)
    add_fleet_services(fleet, subsystems.dispatch)
    add_snapshot_transfer_service(fleet, subsystems.deps.store, subsystems.deps.backups)
    add_VolumeRepositoryServiceServicer_to_server(
        VolumeRepositoryService(subsystems.deps.store, subsystems.deps.volumes.grants), fleet
    )
    add_api_services(fleet, subsystems.deps, subsystems.site)
    health = grpc_health.aio.HealthServicer()
    health_pb2_grpc.add_HealthServicer_to_server(health, fleet)
    enable_reflection(list_service_names(), fleet)
    listeners = Listeners(
        enrollment,
        fleet,
        health,
        _bind_port(
            enrollment, listen, enroll_port, build_enrollment_server_credentials(get_credentials), "--enroll-port"
        ),
        _bind_port(fleet, listen, fleet_port, build_fleet_server_credentials(get_credentials), "--fleet-port"),
    )
    await asyncio.gather(enrollment.start(), fleet.start())
    await health.set("", HealthCheckResponse.SERVING)
    return listeners


def list_service_names() -> list[str]:
    """Return the full names of the fleet listener's services, for gRPC reflection."""
    return sorted({method.split("/")[1] for method, rule in RULES.items() if rule.roles})


def _bind_port(
    server: grpc.aio.Server, listen: str, port: int, credentials: grpc.ServerCredentials, option: str
) -> str:
    """Bind the server to a TLS port and return its endpoint. `option` is the flag to suggest on failure."""
    address = format_endpoint(listen, port)
    try:
        server.add_secure_port(address, credentials)
    except RuntimeError:
        raise Refused(
            f"Cannot listen on {address}: the port is in use, or the IP address does not belong to this host.",
            f"Find the process that uses the port with `ss -ltnp sport = :{port}` and stop it, or change --listen or "
            f"{option}.",
        ) from None
    return address


class _PoolWithMethods:
    """Wraps the default descriptor pool to also find methods, as `grpcurl describe SERVICE.METHOD` requires."""

    def __init__(self) -> None:
        self._pool: Any = descriptor_pool.Default()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._pool, name)

    def FindFileContainingSymbol(self, symbol: str) -> Any:
        """Return the proto file that defines a service, message or method."""
        try:
            return self._pool.FindFileContainingSymbol(symbol)
        except KeyError:
            return self._pool.FindMethodByName(symbol).containing_service.file


def enable_reflection(service_names: Iterable[str], server: grpc.aio.Server) -> None:
    """Add the gRPC reflection service for the named services to the server."""
    reflection.enable_server_reflection(list(service_names), server, cast(Any, _PoolWithMethods()))
