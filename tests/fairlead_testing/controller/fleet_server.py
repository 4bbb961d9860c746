"""An in-process controller with both TLS listeners on loopback, real CAs and an in-memory store."""

from __future__ import annotations

import shutil
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from typing import Any

import grpc

from fairlead.agent.v1.volumes_pb2_grpc import add_VolumeRepositoryServiceServicer_to_server
from fairlead_controller.api.core import Core
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.interceptor import AccessInterceptor
from fairlead_controller.backups.manager import SnapshotManager
from fairlead_controller.concurrency.background import create_supervisor
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.dispatch.server import (
    Dispatch,
    DispatchSettings,
    add_enrollment_services,
    add_fleet_services,
)
from fairlead_controller.dispatch.sessions import SessionSettings
from fairlead_controller.dispatch.snapshot_transfer import add_snapshot_transfer_service
from fairlead_controller.dispatch.volume_repositories import VolumeRepositoryService
from fairlead_controller.grpc_server.errors import ErrorInterceptor
from fairlead_controller.grpc_server.values import ValueInterceptor
from fairlead_controller.grpc_server.wait_notices import WaitNoticeInterceptor
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet import FleetRecord, TokenRecord
from fairlead_controller.model.node import Node
from fairlead_controller.plan.validation.component_options import SchemaLookup, get_no_schemas
from fairlead_controller.process.api_server import add_invitation_service
from fairlead_controller.process.build import build_api_dependencies
from fairlead_controller.reconcile.loop import ClusterReconciler
from fairlead_controller.updates.undo import undo_failed_update
from fairlead_controller.web.site import DashboardSite
from fairlead_controller.wiring.ports import Clock, ControllerBackups, FleetImages, SnapshotStorages
from fairlead_testing.certificates import FleetCa
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.controller.snapshot_storage import MemorySnapshotStorages
from fairlead_testing.controller.store_choice import create_test_store
from fairlead_testing.images.fake_fleet_images import FakeFleetImages
from fairlead_testing.images.fleet_images import create_image_store
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.security.channels import (
    SERVER_OPTIONS,
    Credentials,
    build_enrollment_server_credentials,
    build_fleet_server_credentials,
    open_channel,
)
from fairlead_wire.security.identity import hash_public_key
from fairlead_wire.security.join_token import JoinToken, create_token, derive_token_id, hash_secret

IMAGE = "fairlead/agent:0.1.0"
# Most tests must keep an idle session. Tests of heartbeat timeouts need it to expire quickly.
LONG_TIMEOUTS = DispatchSettings(SessionSettings(heartbeat=30.0), batch=0.01)
SHORT_TIMEOUTS = DispatchSettings(SessionSettings(heartbeat=0.1, jitter=0.01, hello=0.3), batch=0.01)


class CallLog(grpc.aio.ServerInterceptor):
    """A gRPC interceptor that records every called method, regardless of caller and outcome."""

    def __init__(self) -> None:
        self.methods: list[str] = []

    async def intercept_service(self, continuation: Callable[[Any], Any], details: Any) -> Any:
        self.methods.append(details.method)
        return await continuation(details)


@dataclass
class FleetServer:
    """An in-process controller for tests.

    `ahead` is its clock offset in seconds. With `keeps_store`, the store stays open after the controller stops.
    """

    settings: DispatchSettings = LONG_TIMEOUTS
    ahead: float = 0.0
    keeps_store: bool = False
    store: MemoryStore = field(default_factory=create_test_store)
    authority: FleetCa = field(default_factory=lambda: FleetCa(time.time()))
    feed: ChangeFeed = field(default_factory=ChangeFeed)
    calls: CallLog = field(default_factory=CallLog)
    fake_images: FakeFleetImages | None = None
    """Replaces the fleet's image store in tests that specify which images exist."""
    get_option_schema: SchemaLookup = get_no_schemas
    """Looks up the options that components accept."""
    storages: SnapshotStorages | None = field(default_factory=MemorySnapshotStorages)
    controller_backups: ControllerBackups | None = None
    clock: Clock = field(init=False)
    images: StoredImages = field(init=False)
    dispatch: Dispatch = field(init=False)
    reconciler: ClusterReconciler = field(init=False)
    enrollment_endpoint: str = ""
    fleet_endpoint: str = ""

    def __post_init__(self) -> None:
        self.clock = Clock(lambda: time.time() + self.ahead, self.authority.clock.random_bytes)
        self.images = create_image_store(self.clock)
        self.dispatch = Dispatch.build(self.store, self.feed, self.clock, self.fleet_images, self.settings)
        dispatch = self.dispatch
        self.reconciler = ClusterReconciler(
            store=self.store,
            feed=self.feed,
            clock=self.clock,
            sessions=dispatch.sessions,
            observations=dispatch.observations,
            causes=dispatch.causes,
        )

    @cached_property
    def deps(self) -> ApiDependencies:
        core = Core(self.store, self.clock, self.feed)
        deps = build_api_dependencies(
            core, self.dispatch, self.reconciler, self.fleet_images, create_supervisor(), self.storages
        )
        return replace(
            deps,
            agent_image=IMAGE,
            get_option_schema=self.get_option_schema,
            controller_backups=self.controller_backups,
        )

    @property
    def backups(self) -> SnapshotManager:
        return self.deps.backups

    @cached_property
    def site(self) -> DashboardSite:
        return DashboardSite(self.deps)

    @property
    def fleet_images(self) -> FleetImages:
        return self.fake_images or self.images

    @property
    def fleet_id(self) -> str:
        return self.authority.fleet_id

    @property
    def authority_digest(self) -> bytes:
        from cryptography import x509

        return hash_public_key(x509.load_pem_x509_certificate(self.authority.record.certificate))

    def token(
        self, cluster: str = "", labels: Mapping[str, str] | None = None, lasts: float = 3600.0, count: int = 1
    ) -> JoinToken:
        """Store and return a join token, like `fairlead token create`. A negative `lasts` creates an expired token."""
        token, now = create_token(self.authority_digest, self.clock.random_bytes(16)), self.clock.now()
        record = TokenRecord(
            derive_token_id(token.secret),
            hash_secret(token.secret),
            created_at=now,
            expires_at=now + lasts,
            creator="admin",
            labels=tuple(sorted((labels or {}).items())),
            cluster=cluster,
            count=count,
        )
        self.store.now(lambda repositories: repositories.tokens.add(record))
        return token

    def node(self, name: str, node_id: str = "") -> tuple[Node, Credentials]:
        """Store an enrolled node and return it with its credentials."""
        identity = node_id or f"id-{name}"
        node = Node(identity, name, Facts(name, address="127.0.0.1"), enrolled_at=self.clock.now())
        self.store.now(lambda repositories: repositories.nodes.put(node))
        return node, self.authority.node(identity)

    def assign(self, node_id: str, assignment: Assignment) -> None:
        """Store a node's assignment and push it to the node's session."""
        self.store.now(lambda repositories: repositories.assignments.put(node_id, assignment))
        self.dispatch.sessions.push_assignment(node_id)

    def revoke(self, node_id: str) -> None:
        def work(repositories: Any) -> None:
            repositories.nodes.put(replace(repositories.nodes.get(node_id), revoked=True))

        self.store.now(work)

    def events(self, kind: str = "") -> Sequence[Event]:
        """Return the event log, oldest first."""
        page = self.store.now(lambda repositories: repositories.events.list_page(limit=1000))
        return [event for event in page if kind in ("", event.kind)]

    async def event(self, kind: str) -> Event:
        """Wait for an event of this kind and return the latest one."""
        while True:
            version = self.feed.get_version("events")
            if events := self.events(kind):
                return events[-1]
            await self.feed.wait_for_change("events", version)


@asynccontextmanager
async def run_fleet_server(
    server: FleetServer | None = None,
    extra: Callable[[grpc.aio.Server, FleetServer], None] = lambda fleet, server: None,
) -> AsyncIterator[FleetServer]:
    """Run a controller on two free ports. `extra` adds services to the fleet listener."""
    controller = server or FleetServer()
    enrollment, fleet = _create_listeners(controller)
    extra(fleet, controller)
    controller.reconciler.on_update_failed(partial(undo_failed_update, controller.deps))
    await controller.dispatch.start(controller.reconciler)
    await enrollment.start()
    await fleet.start()
    await controller.reconciler.start()
    await controller.backups.start()
    try:
        yield controller
    finally:
        await enrollment.stop(None)
        await fleet.stop(None)
        await controller.site.close()
        await controller.deps.agent_upgrader.close()
        await controller.backups.close()
        await controller.dispatch.close()
        await controller.reconciler.close()
        await controller.images.close()
        if not controller.keeps_store:
            await controller.store.close()
            shutil.rmtree(controller.images.directory, ignore_errors=True)


@asynccontextmanager
async def open_test_channel(endpoint: str, credentials: Credentials) -> AsyncIterator[grpc.aio.Channel]:
    """Open a gRPC channel for the duration of the block."""
    async with open_channel(endpoint, credentials) as opened:
        yield opened


def _create_listeners(controller: FleetServer) -> tuple[grpc.aio.Server, grpc.aio.Server]:
    identity = controller.authority.issue_server()
    access = AccessInterceptor(controller.deps)
    enrollment = grpc.aio.server(
        options=SERVER_OPTIONS, interceptors=(controller.calls, ErrorInterceptor(), ValueInterceptor())
    )
    fleet = grpc.aio.server(
        options=SERVER_OPTIONS,
        interceptors=(controller.calls, ErrorInterceptor(), access, ValueInterceptor(), WaitNoticeInterceptor()),
    )
    server_only = build_enrollment_server_credentials(lambda: identity)
    mutual = build_fleet_server_credentials(lambda: identity)
    controller.enrollment_endpoint = f"127.0.0.1:{enrollment.add_secure_port('127.0.0.1:0', server_only)}"
    controller.fleet_endpoint = f"127.0.0.1:{fleet.add_secure_port('127.0.0.1:0', mutual)}"
    _store_fleet(controller)
    add_enrollment_services(enrollment, controller.dispatch)
    add_invitation_service(enrollment, controller.deps)
    add_fleet_services(fleet, controller.dispatch)
    add_snapshot_transfer_service(fleet, controller.store, controller.backups)
    add_VolumeRepositoryServiceServicer_to_server(VolumeRepositoryService(controller.store, {}), fleet)
    return enrollment, fleet


def _store_fleet(controller: FleetServer) -> None:
    record = FleetRecord(
        controller.fleet_id, 1, controller.enrollment_endpoint, controller.fleet_endpoint, controller.clock.now()
    )

    def work(repositories: Any) -> None:
        if repositories.fleets.get() is None:
            repositories.fleets.put(record)
            repositories.cas.put(controller.authority.record)

    controller.store.now(work)
