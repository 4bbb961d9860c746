"""Builds the agent-facing components and registers their gRPC services on the two listeners."""

from __future__ import annotations

from dataclasses import dataclass, field

import grpc

from fairlead.agent.v1.enrollment_pb2_grpc import add_EnrollmentServiceServicer_to_server
from fairlead.agent.v1.session_pb2_grpc import (
    add_CertificateServiceServicer_to_server,
    add_RelayServiceServicer_to_server,
    add_SessionServiceServicer_to_server,
)
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.dispatch.certificates import CertificateService
from fairlead_controller.dispatch.endpoints import EndpointPublisher
from fairlead_controller.dispatch.enrollment import EnrollmentService
from fairlead_controller.dispatch.inspections import HostInspector
from fairlead_controller.dispatch.instructions import InstructionExecutor
from fairlead_controller.dispatch.observations import BATCH_DELAY_SECONDS, ObservationCache
from fairlead_controller.dispatch.relays import RelayRegistry, RelayService
from fairlead_controller.dispatch.session_service import SessionService
from fairlead_controller.dispatch.sessions import SessionRegistry, SessionSettings
from fairlead_controller.fleet_state.events import CauseTracker
from fairlead_controller.store.port import Store
from fairlead_controller.wiring.ports import Clock, FleetImages, Reconciler


@dataclass(frozen=True)
class DispatchSettings:
    """Timing settings of the agent-facing services. `batch` is the delay in seconds before observations are written."""

    sessions: SessionSettings = field(default_factory=SessionSettings)
    batch: float = BATCH_DELAY_SECONDS


@dataclass(frozen=True)
class Dispatch:
    """The parts of the controller that communicate with agents, which other packages use through `ports`."""

    store: Store
    feed: ChangeFeed
    clock: Clock
    causes: CauseTracker
    settings: DispatchSettings
    observations: ObservationCache
    sessions: SessionRegistry
    relays: RelayRegistry
    instructions: InstructionExecutor
    inspections: HostInspector
    endpoints: EndpointPublisher

    @staticmethod
    def build(
        store: Store, feed: ChangeFeed, clock: Clock, images: FleetImages, settings: DispatchSettings | None = None
    ) -> Dispatch:
        """Create and connect the agent-facing components.

        Agents receive the contents of `images` when they connect and after each change.
        """
        effective_settings = settings or DispatchSettings()
        causes = CauseTracker()
        observations = ObservationCache(store, feed, clock, causes, effective_settings.batch)
        sessions = SessionRegistry(store, feed, clock, observations, effective_settings.sessions, images)
        relays = RelayRegistry(sessions, clock)
        instructions = InstructionExecutor(sessions, clock)
        inspections = HostInspector(instructions, clock)
        endpoints = EndpointPublisher(store, feed, clock)
        sessions.seeds.registry_addresses = endpoints
        endpoints.on_change(sessions.push_image_sources)  # the registry's address and the proxy bypass list
        endpoints.on_change(sessions.seeds.schedule_refresh)
        return Dispatch(
            store,
            feed,
            clock,
            causes,
            effective_settings,
            observations,
            sessions,
            relays,
            instructions,
            inspections,
            endpoints,
        )

    async def start(self, reconciler: Reconciler) -> None:
        """Load the agents' stored observations, and make further agent updates wake the reconciler.

        Call before any listener opens.
        """
        await self.observations.load()
        await self.endpoints.reload()
        self.observations.wake = self.sessions.wake = lambda cluster: reconciler.wake(cluster)

    async def close(self) -> None:
        """End all sessions and write the pending updates. Call after the listeners are closed."""
        await self.endpoints.close()
        await self.sessions.close()
        await self.observations.close()


def add_enrollment_services(server: grpc.aio.Server, dispatch: Dispatch) -> None:
    """Register the agent services that require no client certificate."""
    service = EnrollmentService(dispatch.store, dispatch.feed, dispatch.clock, dispatch.sessions)
    add_EnrollmentServiceServicer_to_server(service, server)


def add_fleet_services(server: grpc.aio.Server, dispatch: Dispatch) -> None:
    """Register the agent services on the fleet listener, whose interceptors check the caller's role."""
    store = dispatch.store
    feed = dispatch.feed
    clock = dispatch.clock
    sessions = SessionService(dispatch.sessions, store, dispatch.settings.sessions, dispatch.endpoints)
    add_SessionServiceServicer_to_server(sessions, server)
    add_CertificateServiceServicer_to_server(CertificateService(store, feed, clock, dispatch.sessions.seeds), server)
    add_RelayServiceServicer_to_server(RelayService(dispatch.relays, store), server)
