"""Registers the API services and their access control on a gRPC server."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import grpc

from fairlead.api.v1 import (
    agents_pb2_grpc,
    audit_pb2_grpc,
    backups_pb2_grpc,
    certificates_pb2_grpc,
    clusters_pb2_grpc,
    endpoints_pb2_grpc,
    events_pb2_grpc,
    fleet_ca_pb2_grpc,
    fleet_pb2_grpc,
    kubeconfigs_pb2_grpc,
    nodes_pb2_grpc,
    operations_pb2_grpc,
    people_pb2_grpc,
    reboots_pb2_grpc,
    registries_pb2_grpc,
    rehearsals_pb2_grpc,
    relays_pb2_grpc,
    restores_pb2_grpc,
    rollbacks_pb2_grpc,
    snapshots_pb2_grpc,
    sso_pb2_grpc,
    volumes_pb2_grpc,
    web_pb2_grpc,
)
from fairlead_controller.api.actions.live_objects import list_summaries
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.interceptor import AccessInterceptor
from fairlead_controller.api.member_routing import route_members
from fairlead_controller.api.services.agents import AgentService
from fairlead_controller.api.services.audit import AuditService
from fairlead_controller.api.services.backups import BackupService
from fairlead_controller.api.services.certificates import CertificateService
from fairlead_controller.api.services.clusters import ClusterService
from fairlead_controller.api.services.docker import DockerService
from fairlead_controller.api.services.endpoints import EndpointService
from fairlead_controller.api.services.events import EventService
from fairlead_controller.api.services.fleet import FleetService
from fairlead_controller.api.services.fleet_ca import FleetCaService
from fairlead_controller.api.services.kubeconfigs import KubeconfigService
from fairlead_controller.api.services.nodes import NodeService
from fairlead_controller.api.services.operations import OperationService
from fairlead_controller.api.services.reboots import RebootService
from fairlead_controller.api.services.registries import RegistryService
from fairlead_controller.api.services.rehearsals import RehearsalService
from fairlead_controller.api.services.relays import RelayService
from fairlead_controller.api.services.restores import RestoreService
from fairlead_controller.api.services.rollbacks import RollbackService
from fairlead_controller.api.services.snapshots import SnapshotService
from fairlead_controller.api.services.sso import SsoLoginService, SsoService
from fairlead_controller.api.services.tokens import TokenService
from fairlead_controller.api.services.volumes import VolumeService
from fairlead_controller.api.services.web import Dashboard, WebService
from fairlead_controller.api.views.application_explanations import refresh_quickly
from fairlead_controller.api.views.fleet_status import FleetStatusCollector
from fairlead_controller.grpc_server.errors import ErrorInterceptor
from fairlead_controller.grpc_server.values import ValueInterceptor
from fairlead_controller.grpc_server.wait_notices import WaitNoticeInterceptor
from fairlead_controller.process.features import add_feature_services, build_tenant_reports
from fairlead_controller.tenants.explain_service import MemberExplainService
from fairlead_controller.tenants.live_objects import TenantObjects
from fairlead_controller.users.invitations import InvitationService


def build_fleet_interceptors(deps: ApiDependencies) -> Sequence[grpc.aio.ServerInterceptor]:
    """Return the gRPC interceptors of the fleet listener, outermost first."""
    return (ErrorInterceptor(), AccessInterceptor(deps), ValueInterceptor(), WaitNoticeInterceptor())


def _build_event_service(deps: ApiDependencies, collector: FleetStatusCollector) -> EventService:
    objects = TenantObjects(deps, partial(list_summaries, deps))
    for_members = MemberExplainService(objects, deps.applications.get_status, partial(refresh_quickly, deps))
    return route_members("fairlead.api.v1.EventService", EventService(deps, collector), for_members)


def add_api_services(server: grpc.aio.Server, deps: ApiDependencies, dashboard: Dashboard) -> None:
    """Register all authenticated services of `fairlead.api.v1` on a gRPC server.

    The server must have been created with `build_fleet_interceptors`.
    """
    collector = FleetStatusCollector(deps)
    list_tenants = build_tenant_reports(deps).list_tenants
    clusters_pb2_grpc.add_ClusterServiceServicer_to_server(ClusterService(deps), server)
    operations_pb2_grpc.add_OperationServiceServicer_to_server(OperationService(deps), server)
    nodes_pb2_grpc.add_NodeServiceServicer_to_server(NodeService(deps, collector), server)
    reboots_pb2_grpc.add_RebootServiceServicer_to_server(RebootService(deps), server)
    certificates_pb2_grpc.add_CertificateServiceServicer_to_server(CertificateService(deps), server)
    nodes_pb2_grpc.add_TokenServiceServicer_to_server(TokenService(deps), server)
    agents_pb2_grpc.add_AgentServiceServicer_to_server(AgentService(deps), server)
    events_pb2_grpc.add_EventServiceServicer_to_server(_build_event_service(deps, collector), server)
    relays_pb2_grpc.add_RelayServiceServicer_to_server(RelayService(deps), server)
    fleet_pb2_grpc.add_FleetServiceServicer_to_server(FleetService(deps, collector, list_tenants), server)
    fleet_ca_pb2_grpc.add_FleetCaServiceServicer_to_server(FleetCaService(deps), server)
    endpoints_pb2_grpc.add_EndpointServiceServicer_to_server(EndpointService(deps, dashboard), server)
    snapshots_pb2_grpc.add_SnapshotServiceServicer_to_server(SnapshotService(deps), server)
    rehearsals_pb2_grpc.add_RehearsalServiceServicer_to_server(RehearsalService(deps), server)
    restores_pb2_grpc.add_RestoreServiceServicer_to_server(RestoreService(deps), server)
    volumes_pb2_grpc.add_VolumeServiceServicer_to_server(VolumeService(deps), server)
    rollbacks_pb2_grpc.add_RollbackServiceServicer_to_server(RollbackService(deps), server)
    registries_pb2_grpc.add_RegistryServiceServicer_to_server(RegistryService(deps), server)
    backups_pb2_grpc.add_BackupServiceServicer_to_server(BackupService(deps), server)
    kubeconfigs_pb2_grpc.add_KubeconfigServiceServicer_to_server(KubeconfigService(deps), server)
    sso_pb2_grpc.add_SsoServiceServicer_to_server(SsoService(deps, dashboard), server)
    audit_pb2_grpc.add_AuditServiceServicer_to_server(AuditService(deps), server)
    web_pb2_grpc.add_WebServiceServicer_to_server(WebService(deps, dashboard), server)
    add_feature_services(server, deps)
    server.add_generic_rpc_handlers((DockerService(deps).build_rpc_handler(),))


def add_invitation_service(server: grpc.aio.Server, deps: ApiDependencies) -> None:
    """Register the unauthenticated invitation and SSO login services on the enrollment listener's gRPC server."""
    people_pb2_grpc.add_InvitationServiceServicer_to_server(InvitationService(deps, deps.endpoints), server)
    sso_pb2_grpc.add_SsoLoginServiceServicer_to_server(SsoLoginService(deps), server)
