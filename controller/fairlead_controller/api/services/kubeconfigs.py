"""The gRPC service for access to the Kubernetes API of a cluster."""

from __future__ import annotations

import asyncio
from typing import Any

from fairlead.api.v1 import kubeconfigs_pb2 as pb
from fairlead.api.v1 import kubeconfigs_pb2_grpc
from fairlead_controller.api import member_limits
from fairlead_controller.api.access import current_call, get_caller
from fairlead_controller.api.actions import kubeconfigs
from fairlead_controller.api.actions.kubernetes_identity import KubernetesIdentity, choose_identity
from fairlead_controller.api.authorization import AUDIT_TOPIC
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.pagination import paginate
from fairlead_controller.api.resource_names import (
    CLUSTERS,
    build_not_found_error,
    format_resource_name,
    parse_resource_name,
    strip_collection,
)
from fairlead_controller.api.views.kubeconfigs import list_kubeconfig_messages
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.pki.csr import extract_public_key
from fairlead_controller.pki.signing import IssueStamp
from fairlead_wire.security.audit_chain import OUTCOME_DONE, AuditLine
from fairlead_wire.util.cancellation import run_shielded

REFRESH_SECONDS, ROLLING_REFRESH_SECONDS = 60, 10
"""How long clients reuse a credential. The shorter time applies during a rolling operation, such as a CA rotation."""
AUDIT_INTERVAL_SECONDS = 3600


class KubeconfigService(kubeconfigs_pb2_grpc.KubeconfigServiceServicer):
    """Issues short-lived and static client certificates, and lists the static ones."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps
        self._audit_interval = 0
        self._audited: set[tuple[object, ...]] = set()
        self._audit_lock = asyncio.Lock()

    async def IssueCredential(self, request: pb.IssueCredentialRequest, context: Any) -> pb.IssueCredentialResponse:
        """Sign a short-lived client certificate, if the caller's role and the cluster's spec allow the access."""
        extract_public_key(request.csr)  # A malformed request is not audited as a denial.
        cluster = await self._require_cluster(request.name)
        stamp = IssueStamp.generate(self._deps.clock)
        identity = choose_identity(request.access, cluster, get_caller())
        endpoints = await kubeconfigs.require_endpoints(self._deps, cluster) if request.include_endpoints else ()
        lifetime = kubeconfigs.limit_to_sign_in(kubeconfigs.SHORT_TTL_SECONDS, stamp.now)
        credential = await self._deps.store.read(
            lambda repositories: kubeconfigs.sign_credential(
                repositories, cluster.name, identity, request.csr, lifetime, stamp
            )
        )
        if endpoints:
            kubeconfigs.add_endpoints(credential, endpoints)
        await run_shielded(self._audit_once(cluster.name, identity, stamp.now))
        is_rolling = cluster.rolling is not None
        return pb.IssueCredentialResponse(
            credential=credential, refresh_seconds=ROLLING_REFRESH_SECONDS if is_rolling else REFRESH_SECONDS
        )

    async def IssueStaticCredential(
        self, request: pb.IssueStaticCredentialRequest, context: Any
    ) -> pb.IssueStaticCredentialResponse:
        """Sign and record the client certificate of a static kubeconfig, and return both."""
        cluster = await self._require_cluster(request.name)
        return await kubeconfigs.issue_static_kubeconfig(self._deps, cluster, request)

    async def ListKubeconfigs(self, request: pb.ListKubeconfigsRequest, context: Any) -> pb.ListKubeconfigsResponse:
        """Return one page of the unexpired static kubeconfigs of the caller's clusters, newest first."""
        caller = get_caller()
        now = self._deps.clock.now()
        name = (await self._require_cluster(request.cluster)).name if request.cluster else ""
        messages = await self._deps.store.read(
            lambda repositories: list_kubeconfig_messages(repositories, now, name, request.user)
        )
        visible = (message for message in messages if caller.can_access(strip_collection(CLUSTERS, message.cluster)))
        entries, next_token = paginate(
            sorted(visible, key=_get_sort_key), _get_sort_key, "kubeconfigs", request.page_size, request.page_token
        )
        return pb.ListKubeconfigsResponse(kubeconfigs=entries, next_page_token=next_token)

    async def _require_cluster(self, resource_name: str) -> Cluster:
        name = parse_resource_name(CLUSTERS, resource_name)
        cluster = await self._deps.store.read(lambda repositories: repositories.clusters.get(name))
        caller = get_caller()
        is_own = caller.tenant.cluster == name if caller.tenant else caller.can_access(name)
        if cluster is None or not is_own:
            raise build_not_found_error(CLUSTERS, name)
        return cluster

    async def _audit_once(self, cluster: str, identity: KubernetesIdentity, now: float) -> None:
        """Audit the first credential of each hour for a caller, cluster and identity.

        kubectl requests a credential every minute while it is in use. The call fails if the entry cannot be written.
        A member who uses too many IP addresses gets one more entry for all further addresses.
        """
        if (interval := int(now // AUDIT_INTERVAL_SECONDS)) != self._audit_interval:
            self._audit_interval = interval
            self._audited = set()
        call = current_call.get()
        key = (call.principal, call.address, cluster, identity)
        member = member_limits.identify_member(call.principal)
        is_new = key not in self._audited
        if member and is_new and not self._deps.authorizer.limiter.take_token(member, member_limits.AUDITED_ADDRESSES):
            key = (call.principal, "", cluster, identity)
        if key not in self._audited:
            async with self._audit_lock:  # Parallel calls must not each write an entry.
                if key not in self._audited:
                    await self._write_audit_entry(cluster, identity, now)
                    self._audited.add(key)

    async def _write_audit_entry(self, cluster: str, identity: KubernetesIdentity, now: float) -> None:
        call = current_call.get()
        groups = f" groups={','.join(identity.groups)}" if identity.groups else ""
        line = AuditLine(
            principal=call.principal.name,
            role=call.principal.role,
            address=call.address,
            request=call.request_id,
            method="IssueCredential",
            subject=f"{format_resource_name(CLUSTERS, cluster)} user={identity.subject}{groups}",
            outcome=OUTCOME_DONE,
        )
        await self._deps.store.write(lambda repositories: repositories.audit.append(line, now))
        self._deps.feed.publish(AUDIT_TOPIC)


def _get_sort_key(message: pb.IssuedKubeconfig) -> tuple[int, str]:
    """Return the key that sorts the newest kubeconfig first."""
    return -message.create_time.ToMicroseconds(), message.serial
