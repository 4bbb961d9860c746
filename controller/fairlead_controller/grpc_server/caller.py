"""Identifies the caller of an RPC from the certificate that the mutual TLS handshake verified."""

from __future__ import annotations

from typing import Any

from cryptography import x509

from fairlead_controller.model.node import Node
from fairlead_controller.store.port import Repositories, Store
from fairlead_wire.errors import Denied, Unidentified
from fairlead_wire.reasons import Reason
from fairlead_wire.security.fleet_trust import read_issuer_id
from fairlead_wire.security.identity import Principal, Role, hash_public_key, parse_principal

ENROLL_AGAIN_HINT = "Enroll the server again with a new join command from `fairlead node token create`."


def get_peer_certificate(context: Any) -> x509.Certificate | None:
    """Return the caller's certificate, or None if the listener does not request one."""
    pem = context.auth_context().get("x509_pem_cert")
    return x509.load_pem_x509_certificate(pem[0]) if pem else None


def get_peer_principal(context: Any) -> Principal | None:
    """Return the caller's principal, or None if the caller has no certificate with a role."""
    certificate = get_peer_certificate(context)
    return parse_principal(certificate) if certificate is not None else None


def get_peer_key_digest(context: Any) -> str:
    """Return the hex SHA-256 of the caller's public key, or an empty string without a certificate."""
    certificate = get_peer_certificate(context)
    return hash_public_key(certificate).hex() if certificate is not None else ""


def get_peer_issuer_id(context: Any) -> str:
    """Return the ID of the fleet CA that issued the caller's certificate, or an empty string without a certificate."""
    certificate = get_peer_certificate(context)
    return read_issuer_id(certificate) if certificate is not None else ""


def check_not_forgotten(repositories: Repositories, node_id: str) -> None:
    """Raise `Denied` with the reason that makes an agent stop its components if its node was forgotten.

    A node that is merely unknown must keep running, because it may be newer than a restored database.
    """
    if repositories.nodes.is_forgotten(node_id):
        raise Denied("This node was deleted from the fleet.", ENROLL_AGAIN_HINT, reason=Reason.NODE_REMOVED)


async def require_enrolled_node(store: Store, node_id: str) -> Node:
    """Return the node with this ID. Raises `Denied` if it is forgotten, unknown or revoked."""
    node = await store.get_node(node_id)
    if node is None or node.revoked:
        await store.read(lambda repositories: check_not_forgotten(repositories, node_id))
        raise Denied(f"Node {node_id} is revoked or unknown.", ENROLL_AGAIN_HINT)
    return node


async def authenticate_node(context: Any, store: Store) -> Node:
    """Return the node of the calling agent.

    Raises `Unidentified` if the caller is not an agent, and `Denied` if the node is unknown or revoked.
    """
    caller = get_peer_principal(context)
    if caller is None or caller.role is not Role.AGENT:
        raise Unidentified("This method requires an agent certificate.", ENROLL_AGAIN_HINT)
    return await require_enrolled_node(store, caller.name)


def get_peer_address(context: Any) -> str:
    """Return the caller's IP address, or an empty string if the peer is not an IP peer.

    gRPC reports the peer as "ipv4:192.0.2.1:4242" or "ipv6:[2001:db8::1]:4242".
    """
    family, _, rest = str(context.peer()).partition(":")
    host = rest.rpartition(":")[0]
    return host.replace("%5B", "").replace("%5D", "").strip("[]") if family in ("ipv4", "ipv6") else ""
