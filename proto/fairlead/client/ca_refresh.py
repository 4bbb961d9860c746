"""Updates a context's CA certificates and client certificate during a rotation of the fleet CA."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from fairlead.client.connection import Connection
from fairlead.client.contexts import Context
from fairlead.client.renewed_file import RenewedFile


def needs_ca_refresh(connection: Connection) -> bool:
    """Return whether the controller has requested a refresh, or the context trusts the two CAs of a rotation."""
    return connection.is_reissue_due or connection.context.authority.count("-----BEGIN") > 1


async def refresh_ca(connection: Connection, file: RenewedFile, request_id: str) -> None:
    """Fetch the trusted CAs and, if it is due, a certificate from another CA. Save both and switch the connection.

    A context that cannot be saved keeps its certificate, so that the controller still lists it as a dependent. Raises
    `FairleadError`, `OSError` or `ValueError`.
    """
    from fairlead.api.v1 import fleet_ca_pb2  # imported late to keep the startup of every command fast

    if file.has_other_cas() and (newer := file.renewed_by_others()):
        await connection.go_on_as(newer)
    request = fleet_ca_pb2.GetCaBundleRequest()
    get_bundle = _build_method(connection, request_id, "GetCaBundle", request, fleet_ca_pb2.GetCaBundleResponse)
    response = await connection.call(get_bundle, request)
    if response.reissue_due and (newer := file.renewed_by_others()):
        await connection.go_on_as(newer)
        await connection.call(get_bundle, request)
    elif response.reissue_due and file.is_writable():
        reissued = await _request_certificate(connection, request_id)
        if file.store(reissued):
            await connection.go_on_as(reissued)
            await connection.call(get_bundle, request)  # shows the controller that the new certificate is in use
    elif response.ca_bundle != connection.context.authority:
        updated = _with_bundle(connection.context, response.ca_bundle)
        file.store(updated)
        await connection.go_on_as(updated)
    connection.is_reissue_due = False


async def _request_certificate(connection: Connection, request_id: str) -> Context:
    """Return the context with a new key, its certificate from the other CA, and the current CA bundle."""
    from cryptography import x509

    from fairlead.api.v1 import fleet_ca_pb2
    from fairlead_wire.security.identity import build_csr, encode_key_pem, generate_key

    key = generate_key()
    request = fleet_ca_pb2.ReissueCertificateRequest(csr=build_csr(key))
    method = _build_method(
        connection, request_id, "ReissueCertificate", request, fleet_ca_pb2.ReissueCertificateResponse
    )
    response = await connection.call(method, request)
    if x509.load_pem_x509_certificate(response.certificate.encode()).public_key() != key.public_key():
        raise ValueError("the controller returned a certificate that does not match this context's private key")
    context = replace(connection.context, certificate=response.certificate, key=encode_key_pem(key).decode())
    return _with_bundle(context, response.ca_bundle)


def _with_bundle(context: Context, bundle: str) -> Context:
    """Return the context with other CA certificates. Raises `ValueError` if the CA of its certificate is missing."""
    from fairlead_wire.security.fleet_trust import check_bundle

    check_bundle(bundle.encode(), context.certificate.encode())
    return replace(context, authority=bundle)


def _build_method(connection: Connection, request_id: str, name: str, request: Any, response_type: Any) -> Any:
    return connection.numbered(request_id).unary_unary(
        f"/fairlead.api.v1.FleetCaService/{name}",
        request_serializer=type(request).SerializeToString,
        response_deserializer=response_type.FromString,
    )
