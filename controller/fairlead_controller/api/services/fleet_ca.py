"""The gRPC service that rotates the fleet CA, refreshes contexts, and lets locked-out nodes rejoin."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from cryptography import x509

from fairlead.api.v1 import fleet_ca_pb2 as pb
from fairlead.api.v1 import fleet_ca_pb2_grpc
from fairlead_controller.api import mutations
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.actions import fleet_ca as actions
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import (
    NODES,
    TOKENS,
    build_not_found_error,
    format_resource_name,
    parse_resource_name,
)
from fairlead_controller.api.views.fleet_ca import build_ca_message, read_fleet_ca
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.grpc_server.caller import ENROLL_AGAIN_HINT, get_peer_certificate, get_peer_issuer_id
from fairlead_controller.model.fleet import TokenRecord
from fairlead_controller.model.node import NodeRecovery
from fairlead_controller.model.security.fleet_ca import format_user_holder
from fairlead_controller.pki.csr import extract_public_key
from fairlead_controller.pki.fleet_ca import reissue_client_certificate
from fairlead_controller.pki.fleet_trust import read_trust, record_issuance
from fairlead_controller.pki.signing import IssueStamp
from fairlead_controller.plan.rollout.fleet_ca import is_reissue_due
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import hash_public_key
from fairlead_wire.security.join_token import create_token, derive_token_id, hash_secret

REJOIN_TOKEN_SECONDS = 3600.0


class FleetCaService(fleet_ca_pb2_grpc.FleetCaServiceServicer):
    """Controls the fleet CA rotation, which `dispatch.fleet_ca_rotator` runs."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def GetFleetCa(self, request: pb.GetFleetCaRequest, context: Any) -> pb.GetFleetCaResponse:
        """Return the fleet CA, its latest rotation and the dependents."""
        return pb.GetFleetCaResponse(ca=await self._read_ca())

    async def RotateFleetCa(self, request: pb.RotateFleetCaRequest, context: Any) -> pb.RotateFleetCaResponse:
        """Start or preview a rotation."""
        stamp, connected = IssueStamp.generate(self._deps.clock), self._deps.sessions.get_connected_ids()

        def preview(repositories: Repositories) -> pb.FleetCa:
            dependents = actions.preview_rotation(repositories, connected, stamp.now, request.force)
            return build_ca_message(read_trust(repositories).serving, dependents)

        if request.validate_only:
            return pb.RotateFleetCaResponse(ca=await self._deps.store.read(preview))
        ca = await self._commit(
            lambda repositories, _: actions.start_rotation(repositories, request.request_id, stamp, request.force)
        )
        return pb.RotateFleetCaResponse(ca=ca)

    async def PauseFleetCaRotation(
        self, request: pb.PauseFleetCaRotationRequest, context: Any
    ) -> pb.PauseFleetCaRotationResponse:
        """Pause the rotation."""
        return pb.PauseFleetCaRotationResponse(ca=await self._commit(actions.pause_rotation))

    async def ResumeFleetCaRotation(
        self, request: pb.ResumeFleetCaRotationRequest, context: Any
    ) -> pb.ResumeFleetCaRotationResponse:
        """Resume the rotation."""
        ca = await self._commit(partial(actions.resume_rotation, force=request.force))
        return pb.ResumeFleetCaRotationResponse(ca=ca)

    async def UndoFleetCaRotation(
        self, request: pb.UndoFleetCaRotationRequest, context: Any
    ) -> pb.UndoFleetCaRotationResponse:
        """Reverse the rotation."""
        ca = await self._commit(partial(actions.undo_rotation, force=request.force))
        return pb.UndoFleetCaRotationResponse(ca=ca)

    async def DropFleetCa(self, request: pb.DropFleetCaRequest, context: Any) -> pb.DropFleetCaResponse:
        """Drop one of the two CAs."""
        issuer_id = get_peer_issuer_id(context)
        ca = await self._commit(
            lambda repositories, now: actions.drop_ca(repositories, request.ca_id, issuer_id, request.force, now)
        )
        return pb.DropFleetCaResponse(ca=ca)

    async def CreateRejoinToken(
        self, request: pb.CreateRejoinTokenRequest, context: Any
    ) -> pb.CreateRejoinTokenResponse:
        """Create a join token that is bound to an existing node."""
        name = parse_resource_name(NODES, request.node, "node")
        now, random = self._deps.clock.now(), self._deps.clock.random_bytes(16)

        def store_token(repositories: Repositories) -> pb.CreateRejoinTokenResponse:
            node = repositories.nodes.get_by_name(name)
            if node is None or node.revoked:
                raise build_not_found_error(NODES, name)
            if node.recovery is NodeRecovery.UNKNOWN:
                raise Refused(f"Node {name} joined after the restored backup was taken.", ENROLL_AGAIN_HINT)
            ca = x509.load_pem_x509_certificate(read_trust(repositories).serving.certificate)
            token, expires_at = create_token(hash_public_key(ca), random), now + REJOIN_TOKEN_SECONDS
            token_id, creator = derive_token_id(token.secret), get_caller().name
            repositories.tokens.add(
                TokenRecord(token_id, hash_secret(token.secret), now, expires_at, creator, node_id=node.id)
            )
            message = f"Created join token {token_id}, with which node {name} can rejoin."
            mutations.record_event(repositories, now, "token-created", message, node=name)
            return pb.CreateRejoinTokenResponse(
                token=format_resource_name(TOKENS, token_id),
                secret=str(token),
                command=f"(umask 077; echo '{token}' > /var/lib/fairlead/join)",
                expire_time=to_timestamp(expires_at),
            )

        return await mutations.commit_change(self._deps, store_token)

    async def GetCaBundle(self, request: pb.GetCaBundleRequest, context: Any) -> pb.GetCaBundleResponse:
        """Return the trusted CA certificates, and whether the caller needs a certificate from another CA."""
        trust = await self._deps.store.read(read_trust)
        is_due = is_reissue_due(trust.rotation, get_peer_issuer_id(context))
        # A job would replace only its temporary copy of a credential, and the rotation would no longer wait for it.
        name = get_caller().name
        user = await self._deps.store.read(lambda repositories: repositories.users.get(name)) if is_due else None
        if user is not None and user.list_creators(self._deps.clock.now()):
            is_due = False
        return pb.GetCaBundleResponse(ca_bundle=trust.bundle.decode(), reissue_due=is_due)

    async def ReissueCertificate(
        self, request: pb.ReissueCertificateRequest, context: Any
    ) -> pb.ReissueCertificateResponse:
        """Issue a copy of the caller's certificate for a new key from the CA that remains."""
        key, stamp = extract_public_key(request.csr), IssueStamp.generate(self._deps.clock)
        certificate, issuer_id = get_peer_certificate(context), get_peer_issuer_id(context)
        assert certificate is not None  # the interceptor requires it

        def reissue(repositories: Repositories) -> pb.ReissueCertificateResponse:
            trust, caller = read_trust(repositories), get_caller()
            if trust.rotation is None or not is_reissue_due(trust.rotation, issuer_id):
                raise Refused(
                    "No fleet CA rotation needs to replace your certificate now.",
                    "Keep using the current certificate.",
                    reason=Reason.NO_ROTATION,
                )
            ca = trust.cas[trust.rotation.issuer_id]
            record_issuance(repositories, format_user_holder(caller.name), ca)
            message = f"Reissued the {caller.role} certificate of {caller.name} from CA {trust.rotation.issuer_id}."
            mutations.record_event(repositories, stamp.now, "certificate-reissued", message)
            chain = reissue_client_certificate(ca, certificate, key, stamp)
            return pb.ReissueCertificateResponse(certificate=chain.decode(), ca_bundle=trust.bundle.decode())

        return await mutations.commit_change(self._deps, reissue)

    async def _commit(self, transaction: Callable[[Repositories, float], None]) -> pb.FleetCa:
        """Store a change to the rotation, apply it to the listeners, and return the new state."""

        async def reload_trust(_: None) -> None:
            await self._deps.fleet_trust.reload()

        now = self._deps.clock.now()
        await mutations.commit_change(self._deps, lambda repositories: transaction(repositories, now), reload_trust)
        return await self._read_ca()

    async def _read_ca(self) -> pb.FleetCa:
        connected, now = self._deps.sessions.get_connected_ids(), self._deps.clock.now()
        return await self._deps.store.read(lambda repositories: read_fleet_ca(repositories, connected, now))
