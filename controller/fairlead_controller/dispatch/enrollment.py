"""The enrollment service, which serves agents that have no valid certificate."""

from __future__ import annotations

import asyncio
import hashlib
from dataclasses import dataclass, replace
from typing import Any

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from fairlead.agent.v1 import enrollment_pb2 as pb
from fairlead.agent.v1.enrollment_pb2_grpc import EnrollmentServiceServicer
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.dispatch.admission import REJOIN_HINT, Applicant, admit_applicant
from fairlead_controller.dispatch.endpoints import encode_endpoints
from fairlead_controller.grpc_server.caller import check_not_forgotten, get_peer_address
from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet import FLEET, CaRecord, FleetRecord
from fairlead_controller.model.node import Node
from fairlead_controller.model.pending_node import WaitingServer
from fairlead_controller.model.security.fleet_ca import format_node_holder
from fairlead_controller.pki.csr import extract_public_key
from fairlead_controller.pki.fleet_ca import issue_node_certificate
from fairlead_controller.pki.fleet_trust import read_trust, record_issuance
from fairlead_controller.pki.signing import IssueStamp, PublicKey, read_expiry
from fairlead_controller.plan.rollout.fleet_ca import choose_node_issuer
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import Clock, Sessions
from fairlead_wire.errors import Denied, Invalid, Unreachable
from fairlead_wire.protocol.codec import from_message
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.security.identity import Role, parse_principal

NODE_ID_BYTES = 8
ROTATED_CA_HINT = "If the node missed a fleet CA rotation, run `fairlead fleet rejoin NODE` instead."


@dataclass(frozen=True)
class FleetIssuer:
    """The fleet record and the fleet CA, which are needed to issue a node certificate."""

    fleet: FleetRecord
    ca: CaRecord

    @staticmethod
    def read(repositories: Repositories) -> FleetIssuer:
        """Read the fleet and its CA from the database. Raises `Unreachable` before `fairlead-controller init`."""
        fleet = repositories.fleets.get()
        ca = repositories.cas.get(FLEET, FLEET)
        if fleet is None or ca is None:
            raise Unreachable(
                "The controller is not initialized.", "Run `fairlead-controller init` on the controller host."
            )
        return FleetIssuer(fleet, ca)


class EnrollmentService(EnrollmentServiceServicer):
    """The gRPC service that exchanges join tokens for node certificates and renews expired certificates."""

    def __init__(self, store: Store, feed: ChangeFeed, clock: Clock, sessions: Sessions) -> None:
        self._store = store
        self._feed = feed
        self._clock = clock
        self._sessions = sessions
        # One transaction at a time is queued, so that users do not wait behind hundreds of joining servers.
        self._write_lock = asyncio.Lock()

    async def GetTakeover(self, request: pb.GetTakeoverRequest, context: Any) -> pb.GetTakeoverResponse:
        """Report whether this controller took over from a lost one."""
        fleet = await self._store.read(lambda repositories: repositories.fleets.get())
        if fleet is None or not fleet.addresses.takeover_host:
            return pb.GetTakeoverResponse()
        return pb.GetTakeoverResponse(generation=fleet.generation, takeover_host=fleet.addresses.takeover_host)

    async def Enroll(self, request: pb.EnrollRequest, context: Any) -> pb.EnrollResponse:
        """Enroll the calling server and return its node ID and certificate.

        Raises the errors of `admit_applicant`, and `Invalid` for a bad certificate signing request (CSR). Raises
        `Unreachable` while the server waits for approval, which makes the agent retry.
        """
        key_digest = compute_key_digest(extract_public_key(request.csr))
        # The upstream resolvers for the node's CoreDNS are chosen when its first session starts.
        facts = replace(
            fill_missing_address(from_message(request.facts, Facts), get_peer_address(context)), resolvers=()
        )
        stamp = IssueStamp.generate(self._clock)
        node_id = self._clock.random_bytes(NODE_ID_BYTES).hex()
        last_seen = dict(self._sessions.get_last_seen())  # The transaction runs in another thread.

        def enroll_and_sign(repositories: Repositories) -> tuple[FleetIssuer, Node, bytes] | WaitingServer:
            issuer = FleetIssuer.read(repositories)
            applicant = Applicant(request.token_secret, facts, key_digest, node_id)
            node = admit_applicant(repositories, applicant, stamp.now, last_seen)
            if isinstance(node, WaitingServer):
                return node
            chain = issue_node_certificate(issuer.ca, node.id, request.csr, stamp)
            record_issuance(repositories, format_node_holder(node.id), issuer.ca)
            node = replace(node, certificate_ends=read_expiry(chain))
            repositories.nodes.put(node)
            return issuer, node, chain

        async with self._write_lock:
            result = await self._store.write(enroll_and_sign)
        self._feed.publish("events")
        if isinstance(result, WaitingServer):
            raise Unreachable(
                f"This server is waiting for approval to join (key fingerprint {result.key_digest}).",
                f"Run `fairlead node approve {result.name}` to approve it.",
            )
        issuer, node, chain = result
        return pb.EnrollResponse(
            node_id=node.id,
            certificate_chain=chain.decode(),
            fleet_id=issuer.fleet.id,
            fleet_endpoint=issuer.fleet.fleet_endpoint,
            endpoints=encode_endpoints(issuer.fleet.known_endpoints),
        )

    async def RenewExpired(self, request: pb.RenewExpiredRequest, context: Any) -> pb.RenewExpiredResponse:
        """Renew a node's expired certificate.

        Raises `Denied` if the caller cannot prove that it owns the certificate, and `Invalid` for unreadable input.
        """
        certificate = _parse_certificate(request.certificate)
        stamp = IssueStamp.generate(self._clock)
        async with self._write_lock:
            chain = await self._store.write(
                lambda repositories: _renew_expired_certificate(repositories, certificate, request, stamp)
            )
        self._feed.publish("events")
        return pb.RenewExpiredResponse(certificate_chain=chain.decode())


def renew_node_certificate(repositories: Repositories, node: Node, csr: bytes, stamp: IssueStamp) -> bytes:
    """Issue a new certificate chain for a node, and store the key in the CSR as the node's key."""
    trust = read_trust(repositories)
    holder_name = format_node_holder(node.id)
    ca = trust.serving
    if trust.rotation is not None:
        ca = trust.get_ca(choose_node_issuer(trust.rotation, repositories.fleet_ca.get_holder(holder_name)))
    chain = issue_node_certificate(ca, node.id, csr, stamp)
    record_issuance(repositories, holder_name, ca)
    key_digest = compute_key_digest(extract_public_key(csr))
    repositories.nodes.put(replace(node, key_digest=key_digest, certificate_ends=read_expiry(chain)))
    repositories.events.append(
        Event("node-certificate-renewed", f"Renewed the agent certificate of {node.name}.", node=node.name), stamp.now
    )
    return chain


def compute_key_digest(key: PublicKey) -> str:
    """Return the hex SHA-256 of a public key's SubjectPublicKeyInfo, as stored in `Node.key_digest`."""
    key_format = serialization.PublicFormat.SubjectPublicKeyInfo
    return hashlib.sha256(key.public_bytes(serialization.Encoding.DER, key_format)).hexdigest()


def fill_missing_address(facts: Facts, source: str) -> Facts:
    """Return the facts with the connection's source address if the agent reported no address."""
    return facts if facts.address else replace(facts, address=source)


def _parse_certificate(pem: str) -> x509.Certificate:
    try:
        return x509.load_pem_x509_certificate(pem.encode())
    except (ValueError, x509.InvalidVersion):
        raise Invalid("Cannot renew the expired certificate: it is not a valid PEM certificate.", REJOIN_HINT) from None


def _renew_expired_certificate(
    repositories: Repositories, certificate: x509.Certificate, request: pb.RenewExpiredRequest, stamp: IssueStamp
) -> bytes:
    """Verify that the caller owns the expired certificate of an enrolled node, and issue a new chain."""
    principal = parse_principal(certificate)
    key = certificate.public_key()
    trust = read_trust(repositories)
    if not trust.has_signed(certificate) or principal is None:
        next_step = REJOIN_HINT if trust.rotation is None else f"{REJOIN_HINT} {ROTATED_CA_HINT}"
        raise Denied("Cannot renew the expired certificate: it was not issued by this fleet.", next_step)
    node = repositories.nodes.get(principal.name) if principal.role is Role.AGENT else None
    if node is None or node.revoked:
        check_not_forgotten(repositories, principal.name)
        raise Denied("Cannot renew the expired certificate: its node is revoked or unknown.", REJOIN_HINT)
    # A match of the CSR's key means that this renewal already succeeded, but the agent never stored the response.
    if not isinstance(key, ec.EllipticCurvePublicKey) or node.key_digest not in (
        compute_key_digest(key),
        compute_key_digest(extract_public_key(request.csr)),
    ):
        raise Denied(
            f"Cannot renew the expired certificate: it does not match the current key of node {node.name}.", REJOIN_HINT
        )
    if not _is_signature_valid(key, request.proof, request.csr):
        raise Denied(
            "Cannot renew the expired certificate: the request was not signed with its private key.", REJOIN_HINT
        )
    return renew_node_certificate(repositories, node, request.csr, stamp)


def _is_signature_valid(key: ec.EllipticCurvePublicKey, signature: bytes, message: bytes) -> bool:
    try:
        key.verify(signature, message, ec.ECDSA(hashes.SHA256()))
    except InvalidSignature:
        return False
    return True
