"""Requests a static kubeconfig from the controller and writes it to a file."""

from __future__ import annotations

from pathlib import Path

from google.protobuf.timestamp_pb2 import Timestamp

from fairlead.api.v1 import clusters_pb2, kubeconfigs_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.kubeconfigs.kubernetes_access import AccessRequest
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.kubernetes.kubeconfigs import Kubeconfig, dump_kubeconfig, embed_credential
from fairlead_wire.kubernetes.kubeconfigs import list_node_servers as list_node_servers
from fairlead_wire.security.identity import build_csr, encode_key_pem, generate_key
from fairlead_wire.util.atomic_files import write_private

EMERGENCY_TTL_SECONDS = 365 * 86_400


async def issue_kubeconfig(client: Client, name: str) -> tuple[Kubeconfig, Timestamp]:
    """Request a static admin kubeconfig for a cluster, and return it with its expiry time."""
    return await issue_static_kubeconfig(client, AccessRequest(name), 0)


async def issue_emergency_kubeconfig(client: Client, cluster: str, old_serial: str, is_read_only: bool) -> Kubeconfig:
    """Request a static kubeconfig that the CLI renews. `old_serial` identifies the previous one, if any."""
    key = generate_key()
    if is_read_only:
        access = AccessRequest(cluster, read_only=True)
        credential = await _request_certificate(client, access, build_csr(key), EMERGENCY_TTL_SECONDS)
        return embed_credential(cluster, kubeconfigs_pb2.KubernetesAccess(), credential, encode_key_pem(key))
    request = clusters_pb2.IssueKubeconfigRequest(
        name=f"clusters/{cluster}", csr=build_csr(key), emergency=True, replaced_serial=old_serial
    )
    response = await client.call(client.clusters.IssueKubeconfig, request)
    return embed_credential(cluster, kubeconfigs_pb2.KubernetesAccess(), response, encode_key_pem(key))


async def issue_static_kubeconfig(
    client: Client, access: AccessRequest, ttl_seconds: int
) -> tuple[Kubeconfig, Timestamp]:
    """Request a self-contained kubeconfig and return it with its expiry time. The private key is generated locally."""
    key = generate_key()
    credential = await _request_certificate(client, access, build_csr(key), ttl_seconds)
    kubeconfig = embed_credential(access.cluster, access.to_message(), credential, encode_key_pem(key))
    return kubeconfig, credential.expire_time


async def _request_certificate(
    client: Client, access: AccessRequest, csr: bytes, ttl_seconds: int
) -> kubeconfigs_pb2.KubernetesCredential | clusters_pb2.IssueKubeconfigResponse:
    """Request a static certificate. `IssueKubeconfig` is used where possible, because older controllers support it."""
    name = f"clusters/{access.cluster}"
    if access.read_only or access.groups or bool(access.tenant) != bool(access.user):
        static_request = kubeconfigs_pb2.IssueStaticCredentialRequest(
            name=name, csr=csr, access=access.to_message(), ttl_seconds=ttl_seconds
        )
        static: kubeconfigs_pb2.IssueStaticCredentialResponse = await client.call(
            client.kubeconfigs.IssueStaticCredential, static_request
        )
        return static.credential
    request = clusters_pb2.IssueKubeconfigRequest(
        name=name, csr=csr, tenant=access.tenant, user=access.user, ttl_seconds=ttl_seconds
    )
    response: clusters_pb2.IssueKubeconfigResponse = await client.call(client.clusters.IssueKubeconfig, request)
    if (access.tenant or ttl_seconds) and not response.ttl_seconds:
        raise Refused(
            "The controller is too old to support tenants or --ttl. It can only issue an admin kubeconfig that is "
            "valid for 1 year.",
            "Upgrade the controller. See docs/reference/upgrade-fairlead.md.",
        )
    return response


def write_kubeconfig(path: Path, kubeconfig: Kubeconfig) -> None:
    """Write a kubeconfig to a file that only its owner can read.

    Raises Invalid if the file cannot be written.
    """
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        write_private(path.resolve(), dump_kubeconfig(kubeconfig).encode())  # resolved, so that a symlink is preserved
    except OSError as error:
        raise Invalid(f"Cannot write {path}: {error.strerror}.", "Choose another file with --out.") from None
