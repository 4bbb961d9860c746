"""The gRPC service that reports the quotas and usage of tenants."""

from __future__ import annotations

from functools import partial
from importlib.metadata import version
from typing import Any

from fairlead.api.v1 import tenants_pb2 as pb
from fairlead.api.v1 import tenants_pb2_grpc
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.core import Core
from fairlead_controller.api.pagination import paginate
from fairlead_controller.api.resource_names import CLUSTERS, build_not_found_error, parse_resource_name
from fairlead_controller.store.port import Repositories
from fairlead_controller.tenants import usage_reports
from fairlead_wire.security.identity import Principal


class TenantService(tenants_pb2_grpc.TenantServiceServicer):
    """Reports on the tenants that the caller can access."""

    def __init__(self, core: Core, reports: usage_reports.TenantReports) -> None:
        self._core = core
        self._reports = reports
        self._version = version("fairlead")

    async def ListTenants(self, request: pb.ListTenantsRequest, context: Any) -> pb.ListTenantsResponse:
        """List the tenants with their quotas and latest samples."""
        caller = get_caller()
        cluster = await self._core.store.read(partial(_read_cluster_filter, caller=caller, resource=request.cluster))
        found = await self._core.store.read(partial(usage_reports.read_tenants, user=caller, cluster=cluster))
        page, token = paginate(
            list(found), lambda scope: (scope.cluster, scope.name), "tenants", request.page_size, request.page_token
        )
        return pb.ListTenantsResponse(
            tenants=[self._reports.build_tenant(item, found[item], request.include_applications) for item in page],
            next_page_token=token,
            controller_version=self._version,
        )

    async def GetTenantUsage(self, request: pb.GetTenantUsageRequest, context: Any) -> pb.GetTenantUsageResponse:
        """Return the usage of one month."""
        caller = get_caller()
        month = usage_reports.parse_month(request.month, self._core.clock.now())

        def read(repositories: Repositories) -> pb.GetTenantUsageResponse:
            cluster = _read_cluster_filter(repositories, caller, request.cluster)
            records = usage_reports.read_records(repositories, caller, cluster, request.tenant)
            is_unrecorded = request.tenant and not records
            if is_unrecorded and not usage_reports.read_tenants(repositories, caller, cluster, request.tenant):
                raise usage_reports.build_missing_error()
            in_month = [record for record in records if usage_reports.list_recorded_days(record, month)]
            page, token = paginate(
                in_month, usage_reports.get_record_key, "usage", request.page_size, request.page_token
            )
            usages = usage_reports.read_usages(repositories, page, month, request.include_days)
            return pb.GetTenantUsageResponse(month=str(month), usages=usages, next_page_token=token)

        return await self._core.store.read(read)


def _read_cluster_filter(repositories: Repositories, caller: Principal, resource: str) -> str:
    """Return the name of a request's cluster, or "". Raises `Missing` if it is unknown or inaccessible.

    A deleted cluster is known while it has a usage history.
    """
    if not resource:
        return ""
    name = parse_resource_name(CLUSTERS, resource, "cluster")
    is_allowed = name == caller.tenant.cluster if caller.tenant else caller.can_access(name)
    if is_allowed and (repositories.clusters.get(name) or usage_reports.read_records(repositories, caller, name)):
        return name
    raise usage_reports.build_missing_error() if caller.tenant else build_not_found_error(CLUSTERS, name)
