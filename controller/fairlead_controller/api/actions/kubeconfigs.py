"""Signs client certificates for a cluster's API server, and records those of static kubeconfigs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from fairlead.api.v1 import clusters_pb2, kubeconfigs_pb2
from fairlead_controller.api import mutations
from fairlead_controller.api.access import current_call, get_caller
from fairlead_controller.api.actions.kubernetes_identity import KubernetesIdentity, choose_identity
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.security.issued_kubeconfig import IssuedKubeconfig
from fairlead_controller.pki.cluster import issue_kubeconfig_certificate
from fairlead_controller.pki.signing import CertificateProfile, IssueStamp, read_expiry, read_key_identifier
from fairlead_controller.plan.status.api_endpoints import ApiEndpoint, list_api_endpoints
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.kubernetes.kubeconfigs import dump_kubeconfig, embed_credential
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import build_csr, encode_key_pem, generate_key
from fairlead_wire.security.sso import is_sso_name

DAY_SECONDS = 86400
MAX_STATIC_TTL_SECONDS = 365 * DAY_SECONDS
SHORT_TTL_SECONDS = 600
"""The lifetime of a short-lived credential from the time of signing. Backdating moves only the start of validity."""


async def issue_kubeconfig(
    deps: ApiDependencies, cluster: Cluster, request: clusters_pb2.IssueKubeconfigRequest
) -> clusters_pb2.IssueKubeconfigResponse:
    """Issue the static credential of an admin or a tenant admin in the format of `IssueKubeconfig`."""
    if bool(request.tenant) != bool(request.user):
        raise Invalid(
            "A tenant kubeconfig requires both the tenant's name and the name of a tenant admin.",
            "Specify both --tenant and --user, or neither.",
        )
    access = kubeconfigs_pb2.KubernetesAccess(tenant=request.tenant, user=request.user)
    static_request = kubeconfigs_pb2.IssueStaticCredentialRequest(
        csr=request.csr, access=access, ttl_seconds=request.ttl_seconds, generate_key=request.generate_key
    )
    issued = await issue_static_kubeconfig(deps, cluster, static_request, request.emergency, request.replaced_serial)
    credential = issued.credential
    return clusters_pb2.IssueKubeconfigResponse(
        server=credential.server,
        control_planes=credential.control_planes,
        authority=credential.authority,
        certificate=credential.certificate,
        expire_time=credential.expire_time,
        ttl_seconds=credential.ttl_seconds,
        kubeconfig=issued.kubeconfig,
    )


async def issue_static_kubeconfig(
    deps: ApiDependencies,
    cluster: Cluster,
    request: kubeconfigs_pb2.IssueStaticCredentialRequest,
    emergency: bool = False,
    replaced_serial: str = "",
) -> kubeconfigs_pb2.IssueStaticCredentialResponse:
    """Issue a static certificate with its kubeconfig. A generated private key exists only in the response."""
    if bool(request.csr) == request.generate_key:
        raise Invalid(
            "The request must have exactly one of `csr` and `generate_key`.",
            "Set `generate_key` to get a complete kubeconfig, or send a certificate signing request for your own key.",
        )
    csr = request.csr
    key_pem = b""
    if request.generate_key:
        key = generate_key()
        csr = build_csr(key)
        key_pem = encode_key_pem(key)
    credential = await _issue_static_credential(
        deps, cluster, request.access, csr, request.ttl_seconds, emergency, replaced_serial
    )
    kubeconfig = dump_kubeconfig(embed_credential(cluster.name, request.access, credential, key_pem))
    return kubeconfigs_pb2.IssueStaticCredentialResponse(credential=credential, kubeconfig=kubeconfig)


async def _issue_static_credential(
    deps: ApiDependencies,
    cluster: Cluster,
    access: kubeconfigs_pb2.KubernetesAccess,
    csr: bytes,
    ttl_seconds: int,
    emergency: bool,
    replaced_serial: str,
) -> kubeconfigs_pb2.KubernetesCredential:
    """Sign and record the certificate of a static kubeconfig. A `ttl_seconds` of 0 selects the default."""
    endpoints = await require_endpoints(deps, cluster)
    if not 0 <= ttl_seconds <= MAX_STATIC_TTL_SECONDS:
        raise Invalid(
            f"A kubeconfig lifetime of {ttl_seconds / DAY_SECONDS:g} days is out of range.",
            f"Set --ttl to at most {MAX_STATIC_TTL_SECONDS // DAY_SECONDS}d.",
        )
    identity = choose_identity(access, cluster, get_caller())
    stamp = IssueStamp.generate(deps.clock)
    lifetime = ttl_seconds or (MAX_STATIC_TTL_SECONDS if identity.is_admin else DAY_SECONDS)
    if is_sso_name(get_caller().name):  # Access must end when the identity provider no longer accepts the user.
        lifetime = limit_to_sign_in(lifetime, stamp.now)

    def sign_and_record(repositories: Repositories) -> kubeconfigs_pb2.KubernetesCredential:
        credential = sign_credential(repositories, cluster.name, identity, csr, lifetime, stamp)
        record = replace(_build_record(cluster.name, identity, credential, stamp), emergency=emergency)
        repositories.kubeconfigs.add(record)
        if emergency:
            _mark_replaced(repositories, record, replaced_serial)
        groups = f" in {', '.join(identity.groups)}" if identity.groups and not identity.is_admin else ""
        message = f"Issued a kubeconfig for cluster {cluster.name} to {identity.subject}{groups}."
        mutations.record_event(repositories, stamp.now, "kubeconfig-issued", message, cluster.name)
        return credential

    credential = await mutations.commit_change(deps, sign_and_record)
    add_endpoints(credential, endpoints)
    return credential


def _mark_replaced(repositories: Repositories, record: IssuedKubeconfig, serial: str) -> None:
    """Let an emergency kubeconfig supersede the one from version 0.3.0, which was recorded as an ordinary one."""
    for previous in repositories.kubeconfigs.list_unexpired(record.issued_at, record.cluster):
        if (previous.serial, previous.subject) == (serial, record.subject) and not previous.emergency:
            repositories.kubeconfigs.add(replace(previous, emergency=True))


def limit_to_sign_in(ttl_seconds: int, now: float) -> int:
    """Shorten a lifetime so that the certificate does not outlast the caller's own certificate."""
    return max(1, min(ttl_seconds, int(current_call.get().expires_at - now)))


def sign_credential(
    repositories: Repositories,
    cluster: str,
    identity: KubernetesIdentity,
    csr: bytes,
    ttl_seconds: int,
    stamp: IssueStamp,
) -> kubeconfigs_pb2.KubernetesCredential:
    """Sign a client certificate for `identity`, and return it with the trusted CA certificates."""
    first_group, *other_groups = identity.groups or ("",)
    profile = CertificateProfile(
        identity.subject,
        first_group,
        client=True,
        days=ttl_seconds / DAY_SECONDS,
        attributes=tuple(x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, group) for group in other_groups),
    )
    certificate, bundle = issue_kubeconfig_certificate(repositories, cluster, profile, csr, stamp)
    expires_at = read_expiry(certificate)
    return kubeconfigs_pb2.KubernetesCredential(
        certificate=certificate.decode(),
        authority=bundle.decode(),
        expire_time=to_timestamp(expires_at),
        ttl_seconds=round(expires_at - int(stamp.now)),
        user=identity.user,
    )


async def require_endpoints(deps: ApiDependencies, cluster: Cluster) -> Sequence[ApiEndpoint]:
    """Return the cluster's API server endpoints, best first. Raises `Refused` if it has none."""
    endpoints = list_api_endpoints(await deps.reconciler.read_state(cluster))
    if not endpoints:
        raise Refused(
            f"Cluster {cluster.name} has no control plane node yet.",
            f"Run `fairlead cluster show {cluster.name}` to check its progress, then try again.",
            reason=Reason.CONTROL_PLANE_LACKING,
        )
    return endpoints


def add_endpoints(credential: kubeconfigs_pb2.KubernetesCredential, endpoints: Sequence[ApiEndpoint]) -> None:
    """Set the API server URLs of a credential."""
    credential.server = endpoints[0].server
    credential.control_planes.extend(
        clusters_pb2.WayIn(node=endpoint.node, server=endpoint.server) for endpoint in endpoints if endpoint.node
    )


def _build_record(
    cluster: str, identity: KubernetesIdentity, credential: kubeconfigs_pb2.KubernetesCredential, stamp: IssueStamp
) -> IssuedKubeconfig:
    caller = get_caller()
    certificate = x509.load_pem_x509_certificate(credential.certificate.encode())
    return IssuedKubeconfig(
        serial=f"{stamp.serial:040x}",
        cluster=cluster,
        user=identity.user,
        subject=identity.subject,
        groups=identity.groups,
        issuer=read_key_identifier(credential.authority.encode()),  # The signing CA is first in the bundle.
        issued_at=stamp.now,
        expires_at=certificate.not_valid_after_utc.timestamp(),
        requester=caller.name,
        requester_epoch=caller.epoch,
        fingerprint=certificate.fingerprint(hashes.SHA256()).hex(),
    )
