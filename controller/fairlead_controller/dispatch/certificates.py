"""Signs certificates for agents: those in the node's newest assignment, the agent's own, and those of seeds."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from typing import Any

from fairlead.agent.v1 import session_pb2 as pb
from fairlead.agent.v1.session_pb2_grpc import CertificateServiceServicer
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.dispatch.batches import Batcher
from fairlead_controller.dispatch.enrollment import renew_node_certificate
from fairlead_controller.dispatch.seeds import SeedRegistry
from fairlead_controller.grpc_server.caller import ENROLL_AGAIN_HINT, authenticate_node
from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet import FLEET
from fairlead_controller.model.node import Node
from fairlead_controller.model.security.keys import KeyName, KeyRing
from fairlead_controller.pki.cluster import sign_planned_certificate
from fairlead_controller.pki.fleet_ca import issue_seed_certificate
from fairlead_controller.pki.key_rings import read_rings
from fairlead_controller.pki.signing import IssueStamp
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import Denied, FairleadError, Invalid, Refused
from fairlead_wire.protocol.assignment import Assignment

# A control plane node has about 15 certificates.
MAX_REQUESTS = 100
MAX_BATCH_NODES = 50
"""Signing takes about a millisecond per certificate, so these batches are smaller than others."""

_IssueRequest = tuple[Node, pb.IssueCertificatesRequest]
_IssueResult = list[pb.IssuedCertificate] | FairleadError


class CertificateService(CertificateServiceServicer):
    """The gRPC service that signs certificate requests from enrolled agents."""

    def __init__(self, store: Store, feed: ChangeFeed, clock: Clock, seeds: SeedRegistry) -> None:
        self._store = store
        self._feed = feed
        self._clock = clock
        self._seeds = seeds
        background = BackgroundTasks()
        self._issue_batcher = Batcher("issue certificates", self._issue_batch, background, MAX_BATCH_NODES)
        self._renewal_batcher = Batcher("renew agent certificates", self._renew_batch, background, MAX_BATCH_NODES)

    async def IssueCertificates(
        self, request: pb.IssueCertificatesRequest, context: Any
    ) -> pb.IssueCertificatesResponse:
        """Sign the requested certificates of the node's assignment.

        Raises `Denied` for a path that is not in the assignment, and `Invalid` for a bad request.
        """
        node = await authenticate_node(context, self._store)
        if len(request.requests) > MAX_REQUESTS:
            raise Invalid(
                f"Too many certificates in one request ({len(request.requests)}).",
                f"Request at most {MAX_REQUESTS} at a time.",
            )
        issued = await self._issue_batcher.submit((node, request))
        if isinstance(issued, FairleadError):
            raise issued
        return pb.IssueCertificatesResponse(certificates=issued)

    async def Renew(self, request: pb.RenewRequest, context: Any) -> pb.RenewResponse:
        """Renew the calling agent's own certificate."""
        node = await authenticate_node(context, self._store)
        chain = await self._renewal_batcher.submit((node.id, request.csr))
        return pb.RenewResponse(certificate_chain=chain.decode())

    async def IssueSeedCertificate(
        self, request: pb.IssueSeedCertificateRequest, context: Any
    ) -> pb.IssueSeedCertificateResponse:
        """Sign a server certificate for a seed, the node that serves the fleet's images to its zone.

        Raises `Refused` if the node is not currently its zone's seed, and `Invalid` for a bad request.
        """
        node = await authenticate_node(context, self._store)
        stamp = IssueStamp.generate(self._clock)
        if not self._seeds.is_seed(node):
            raise Refused(
                f"Cannot issue a seed certificate: node {node.name} is not the seed (image cache) of its zone.",
                "Request the certificate only after the controller selects this node as the seed.",
            )
        ca = await self._store.read(lambda repositories: repositories.cas.get(FLEET, FLEET))
        assert ca is not None  # this CA signed the caller's certificate
        chain = issue_seed_certificate(ca, node.id, node.address, request.csr, stamp)
        event = Event(
            "certificates-issued",
            f"Issued a TLS certificate for the seed (a zone's image cache) on {node.name}.",
            "",
            node.name,
        )
        await self._store.write(lambda repositories: repositories.events.append(event, self._clock.now()))
        self._feed.publish("events")
        return pb.IssueSeedCertificateResponse(certificate_chain=chain.decode())

    async def _issue_batch(self, requests: Sequence[_IssueRequest]) -> Sequence[_IssueResult]:
        """Sign the requests of several nodes and record an event for each node. Signing does not block the writer."""
        results = await self._store.read(partial(self._sign_batch, requests=requests))
        events = [
            _make_issued_event(node, request.cluster, len(result))
            for (node, request), result in zip(requests, results, strict=True)
            if not isinstance(result, FairleadError)
        ]
        if events:
            await self._store.write(lambda repositories: repositories.events.append_many(events, self._clock.now()))
            self._feed.publish("events")
        return results

    def _sign_batch(self, repositories: Repositories, requests: Sequence[_IssueRequest]) -> list[_IssueResult]:
        """Return each node's certificates, or the error that its request caused."""
        get_rings = cache(partial(read_rings, repositories))
        results = list[_IssueResult]()
        assignments = repositories.assignments.get_many(node.id for node, _ in requests)
        for node, request in requests:
            try:
                results.append(self._sign_requests(node, assignments[node.id], request, get_rings))
            except FairleadError as error:
                results.append(error)
        return results

    def _sign_requests(
        self,
        node: Node,
        assignment: Assignment,
        request: pb.IssueCertificatesRequest,
        get_rings: Callable[[str], Mapping[KeyName, KeyRing]],
    ) -> list[pb.IssuedCertificate]:
        """Sign each of a node's requests according to its assignment."""
        planned = {spec.path: spec for spec in assignment.certificates if assignment.cluster == request.cluster}
        issued = []
        for certificate_request in request.requests:
            if (spec := planned.get(certificate_request.path)) is None:
                raise _make_unplanned_error(node, request.cluster, certificate_request.path)
            rings = get_rings(request.cluster)
            stamp = IssueStamp.generate(self._clock)
            certificate = sign_planned_certificate(rings, request.cluster, spec, certificate_request.csr, stamp)
            issued.append(pb.IssuedCertificate(path=certificate_request.path, certificate=certificate.decode()))
        return issued

    async def _renew_batch(self, requests: Sequence[tuple[str, bytes]]) -> Sequence[bytes]:
        """Renew the certificates of several agents in one transaction. Each request is a node ID and a CSR."""

        def renew(repositories: Repositories, node_id: str, csr: bytes) -> bytes:
            if (node := repositories.nodes.get(node_id)) is None or node.revoked:
                raise Denied(f"Node {node_id} is revoked or unknown.", ENROLL_AGAIN_HINT)
            return renew_node_certificate(repositories, node, csr, IssueStamp.generate(self._clock))

        chains = await self._store.write(lambda repositories: [renew(repositories, *request) for request in requests])
        self._feed.publish("events")
        return chains


def _make_issued_event(node: Node, cluster: str, count: int) -> Event:
    count_text = f"{count} certificate{'' if count == 1 else 's'}"
    return Event("certificates-issued", f"Issued {count_text} for {node.name}.", cluster, node.name)


def _make_unplanned_error(node: Node, cluster: str, path: str) -> Denied:
    """Return the error for an agent that requests a certificate that is not planned for its node."""
    return Denied(
        f"Cannot issue certificate {path[:200]!r} of cluster {cluster[:80]!r}: it is not assigned to node {node.name}.",
        "Retry after the agent has received its latest configuration from the controller.",
    )
