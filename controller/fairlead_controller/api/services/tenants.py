"""The gRPC service that reports the quotas and usage of tenants."""

from __future__ import annotations

from functools import partial
from typing import Any

from fairlead.api.v1 import tenants_pb2 as pb
from fairlead.api.v1 import tenants_pb2_grpc
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.pagination import paginate
from fairlead_controller.api.resource_names import CLUSTERS, build_not_found_error, parse_resource_name
from fairlead_controller.api.views import tenants
from fairlead_controller.store.port import Repositories
from fairlead_wire.security.identity import Principal


class TenantService(tenants_pb2_grpc.TenantServiceServicer):
    """Reports on the tenants that the caller can access."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def ListTenants(self, request: pb.ListTenantsRequest, context: Any) -> pb.ListTenantsResponse:
        """List the tenants with their quotas and latest samples."""
        caller = get_caller()
        cluster = await self._deps.store.read(partial(_read_cluster_filter, caller=caller, resource=request.cluster))
        found = await self._deps.store.read(partial(tenants.read_tenants, user=caller, cluster=cluster))
        page, token = paginate(
            list(found), lambda scope: (scope.cluster, scope.name), "tenants", request.page_size, request.page_token
        )
        return pb.ListTenantsResponse(
            tenants=[
                tenants.build_tenant(self._deps, item, found[item], request.include_applications) for item in page
            ],
            next_page_token=token,
        )

    async def GetTenantUsage(self, request: pb.GetTenantUsageRequest, context: Any) -> pb.GetTenantUsageResponse:
        """Return the usage of one month."""
        caller = get_caller()
        month = tenants.parse_month(request.month, self._deps.clock.now())

        def read(repositories: Repositories) -> pb.GetTenantUsageResponse:
            cluster = _read_cluster_filter(repositories, caller, request.cluster)
            records = tenants.read_records(repositories, caller, cluster, request.tenant)
            if request.tenant and not (records or tenants.read_tenants(repositories, caller, cluster, request.tenant)):
                raise tenants.build_missing_error()
            in_month = [record for record in records if tenants.list_recorded_days(record, month)]
            page, token = paginate(in_month, tenants.get_record_key, "usage", request.page_size, request.page_token)
            usages = tenants.read_usages(repositories, page, month, request.include_days)
            return pb.GetTenantUsageResponse(month=str(month), usages=usages, next_page_token=token)

        return await self._deps.store.read(read)


def _read_cluster_filter(repositories: Repositories, caller: Principal, resource: str) -> str:
    """Return the name of a request's cluster, or "". Raises `Missing` if it is unknown or inaccessible.

    A deleted cluster is known while it has a usage history.
    """
    if not resource:
        return ""
    name = parse_resource_name(CLUSTERS, resource, "cluster")
    is_allowed = name == caller.tenant.cluster if caller.tenant else caller.can_access(name)
    if is_allowed and (repositories.clusters.get(name) or tenants.read_records(repositories, caller, name)):
        return name
    raise tenants.build_missing_error() if caller.tenant else build_not_found_error(CLUSTERS, name)
