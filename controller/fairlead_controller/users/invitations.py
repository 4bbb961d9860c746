"""The gRPC service that redeems invitations."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from fairlead.api.v1 import people_pb2 as pb
from fairlead.api.v1 import people_pb2_grpc
from fairlead_controller.api.authorization import AUDIT_TOPIC
from fairlead_controller.api.core import Core
from fairlead_controller.api.views.endpoints import announce_endpoints
from fairlead_controller.grpc_server.caller import get_peer_address
from fairlead_controller.model.user import User
from fairlead_controller.pki.csr import extract_public_key
from fairlead_controller.pki.signing import IssueStamp
from fairlead_controller.pki.users import certify_user, read_issuer
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import Endpoints
from fairlead_wire.errors import Denied
from fairlead_wire.security.audit_chain import OUTCOME_DONE, AuditLine
from fairlead_wire.security.identity import Principal, Role
from fairlead_wire.security.join_token import hash_secret

CERTIFICATE_DAYS = 30
"""The lifetime of an invited user's certificates."""


class InvitationService(people_pb2_grpc.InvitationServiceServicer):
    """Exchanges invitations for certificates on the enrollment listener.

    A caller without a valid invitation causes no database write.
    """

    def __init__(self, core: Core, endpoints: Endpoints) -> None:
        self._core = core
        self._endpoints = endpoints

    async def AcceptInvitation(self, request: pb.AcceptInvitationRequest, context: Any) -> pb.AcceptInvitationResponse:
        """Redeem an invitation and return the user's first certificate."""
        stamp = IssueStamp.generate(self._core.clock)
        address = get_peer_address(context)

        def find_invited_user(repositories: Repositories) -> User:
            user = repositories.users.get_by_invitation(hash_secret(request.secret))
            if user is None or not user.is_invited(stamp.now):
                raise Denied(
                    "The invitation has expired, was revoked, or has already been used.",
                    "Ask an admin for a new invitation.",
                )
            return user

        def redeem_invitation(repositories: Repositories) -> pb.AcceptInvitationResponse:
            user = find_invited_user(repositories)
            repositories.users.put(replace(user, invitation=""))
            new_principal = Principal(user.name, Role(user.role), user.clusters, user.epoch, invited=True)
            chain = certify_user(repositories, new_principal, extract_public_key(request.csr), CERTIFICATE_DAYS, stamp)
            line = AuditLine(
                principal=new_principal.name,
                role=new_principal.role,
                address=address,
                method="AcceptInvitation",
                outcome=OUTCOME_DONE,
            )
            repositories.audit.append(line, stamp.now)
            endpoint = read_issuer(repositories)[0].fleet_endpoint
            return pb.AcceptInvitationResponse(certificate=chain.decode(), fleet_endpoint=endpoint)

        await self._core.store.read(find_invited_user)
        fleet = await self._core.store.read(lambda repositories: repositories.fleets.get())
        announce_endpoints(context, fleet, self._endpoints.holders)
        response = await self._core.store.write(redeem_invitation)
        self._core.feed.publish(AUDIT_TOPIC)
        return response
