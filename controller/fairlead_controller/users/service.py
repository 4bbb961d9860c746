"""The gRPC service that invites and revokes users, creates credentials, and renews certificates."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

from cryptography import x509

from fairlead.api.v1 import people_pb2 as pb
from fairlead.api.v1 import people_pb2_grpc
from fairlead.api.v1.kubeconfigs_pb2 import IssuedKubeconfig
from fairlead_controller.api import mutations
from fairlead_controller.api.access import current_call, get_caller
from fairlead_controller.api.actions.join_tokens import revoke_join_tokens
from fairlead_controller.api.actions.kubeconfigs import SHORT_TTL_SECONDS
from fairlead_controller.api.actions.sso.users import is_valid_sso_name
from fairlead_controller.api.core import Core
from fairlead_controller.api.pagination import paginate
from fairlead_controller.api.resource_names import TOKENS, USERS, format_resource_name, parse_resource_name
from fairlead_controller.api.views.endpoints import format_enrollment_addresses
from fairlead_controller.api.views.kubeconfigs import list_kubeconfig_messages
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.grpc_server.caller import get_peer_issuer_id
from fairlead_controller.model.security.credentials import choose_warning_seconds
from fairlead_controller.model.security.issued_kubeconfig import KubeconfigState
from fairlead_controller.model.user import User, validate_user_name
from fairlead_controller.pki.csr import extract_public_key
from fairlead_controller.pki.fleet_trust import read_trust
from fairlead_controller.pki.signing import IssueStamp
from fairlead_controller.pki.users import certify_user, describe_certificate, read_issuer
from fairlead_controller.store.port import Repositories
from fairlead_controller.tenants.members import (
    can_manage,
    can_see_name,
    qualify_name,
)
from fairlead_controller.users.grants import (
    DAY_SECONDS,
    describe_role,
    list_grant_notes,
    parse_grant,
    read_grantee,
    require_name_for_credential,
)
from fairlead_controller.users.invitations import CERTIFICATE_DAYS
from fairlead_controller.users.revocation import list_created_credentials, revoke_user
from fairlead_wire.errors import Exists, Refused
from fairlead_wire.security import identity
from fairlead_wire.security.identity import Role
from fairlead_wire.security.join_token import create_token, hash_secret
from fairlead_wire.security.renewal_policy import RENEWABLE_DAYS
from fairlead_wire.security.sso import USER_PREFIX

MAX_INVITATION_DAYS = 7
DEFAULT_CREDENTIAL_DAYS = 90
MAX_CREDENTIAL_DAYS = 365


class UserService(people_pb2_grpc.PeopleServiceServicer):
    """Invites, lists and revokes users, and renews their certificates. Implements `PeopleService`.

    `cancel_calls` ends a user's running calls, and returns their number. `wait_for_backup` waits until another server
    has a backup of the database, and returns a warning if none has.
    """

    def __init__(
        self, core: Core, cancel_calls: Callable[[str], int], wait_for_backup: Callable[[], Awaitable[list[str]]]
    ) -> None:
        self._core = core
        self._cancel_calls = cancel_calls
        self._wait_for_backup = wait_for_backup

    async def InvitePerson(self, request: pb.InvitePersonRequest, context: Any) -> pb.InvitePersonResponse:
        """Create a single-use invitation that grants a user a role."""
        grantee = parse_grant(request, "invite", MAX_INVITATION_DAYS)
        name = grantee.name
        now = self._core.clock.now()
        random = self._core.clock.random_bytes(16)
        expires_at = now + (request.ttl_seconds or DAY_SECONDS)

        def store_invitation(repositories: Repositories) -> tuple[User, str]:
            stored = read_grantee(repositories, grantee, "invite", now)
            if stored.list_creators(now):
                raise Exists(f"The name {name} belongs to a credential.", "Choose another name.")
            if get_caller().tenant and stored.ends_at > now and name != get_caller().name:
                # The inviter could redeem the invitation, and keep this user's identity after being revoked.
                raise Exists(
                    f"User {name} is already a member.",
                    f"Revoke the user first, or ask a fleet admin to run `fairlead user invite {name}`.",
                )
            fleet, ca = read_issuer(repositories)
            token = create_token(identity.hash_public_key(x509.load_pem_x509_certificate(ca.certificate)), random)
            user = replace(stored, role=request.role, clusters=grantee.clusters, inviter=get_caller().name)
            user = replace(user, invitation=hash_secret(token.secret), invitation_ends_at=expires_at)
            repositories.users.put(user)
            if user.role != Role.ADMIN or user.clusters:
                revoke_join_tokens(repositories, name, now, get_caller().name)
            mutations.record_event(
                repositories, now, "person-invited", f"Invited user {name} as {describe_role(user)}."
            )
            return user, f"{token}@{format_enrollment_addresses(fleet)}"

        user, invitation = await mutations.commit_change(self._core, store_invitation)
        return pb.InvitePersonResponse(
            person=_build_user_message(user, now),
            invitation=invitation,
            expire_time=to_timestamp(expires_at),
            notes=await self._core.store.read(lambda repositories: list_grant_notes(repositories, grantee)),
        )

    async def CreateCredential(self, request: pb.CreateCredentialRequest, context: Any) -> pb.CreateCredentialResponse:
        """Issue a certificate with a fixed lifetime for a program. Its earlier certificates stay valid."""
        caller = get_caller()
        grantee = parse_grant(request, "create", MAX_CREDENTIAL_DAYS)
        key = extract_public_key(request.csr)
        stamp = IssueStamp.generate(self._core.clock)
        now = stamp.now
        ttl_seconds = request.ttl_seconds or DEFAULT_CREDENTIAL_DAYS * DAY_SECONDS
        notes = []
        remaining_seconds = int(current_call.get().expires_at - now)
        if not (caller.invited or caller.renewable) and remaining_seconds < ttl_seconds:
            ttl_seconds = max(1, remaining_seconds)
            notes.append("Warning: The credential expires with your own certificate, which cannot be renewed.")

        def issue_credential(repositories: Repositories) -> pb.CreateCredentialResponse:
            stored = read_grantee(repositories, grantee, "create", now)
            require_name_for_credential(caller, stored, now)
            is_rotation = stored.ends_at > now
            trust = read_trust(repositories)
            # A credential is not refreshed, so it needs the CA that remains after a rotation.
            issuer_id = trust.rotation.issuer_id if trust.rotation else ""
            principal = replace(grantee, epoch=stored.epoch)
            chain = certify_user(repositories, principal, key, ttl_seconds / DAY_SECONDS, stamp, issuer_id)
            validity = describe_certificate(principal, x509.load_pem_x509_certificate(chain))
            user = (repositories.users.get(grantee.name) or stored).add_creator(caller.name, validity)
            repositories.users.put(user)
            if user.role != Role.ADMIN or user.clusters:
                revoke_join_tokens(repositories, user.name, now, caller.name)
            message = f"{'Rotated' if is_rotation else 'Created'} credential {user.name} as {describe_role(user)}."
            mutations.record_event(repositories, now, "credential-created", message)
            response = pb.CreateCredentialResponse(
                person=_build_user_message(user, now),
                certificate=chain.decode(),
                ca_bundle=trust.bundle.decode(),
                endpoints=[endpoint.fleet for endpoint in read_issuer(repositories)[0].known_endpoints],
                expire_time=to_timestamp(validity.expires_at),
                notes=(*notes, *list_grant_notes(repositories, grantee)),
            )
            if is_rotation:
                response.notes.append(
                    f"Earlier certificates of {user.name} stay valid until they expire. If one has leaked, run "
                    f"`fairlead user revoke {user.name}`, then create the credential again."
                )
            return response

        response = await mutations.commit_change(self._core, issue_credential)
        response.notes.extend(await self._wait_for_backup())  # Only the database knows the creator.
        return response

    async def ListPeople(self, request: pb.ListPeopleRequest, context: Any) -> pb.ListPeopleResponse:
        """Return one page of users, sorted by name."""
        users = await self._core.store.read(lambda repositories: repositories.users.all())
        users = tuple(user for user in users if can_manage(get_caller(), user))
        now = self._core.clock.now()
        entries, next_token = paginate(users, lambda user: user.name, USERS, request.page_size, request.page_token)
        return pb.ListPeopleResponse(
            people=[_build_user_message(user, now) for user in entries], next_page_token=next_token
        )

    async def RevokePerson(self, request: pb.RevokePersonRequest, context: Any) -> pb.RevokePersonResponse:
        """Revoke a user's certificates, sessions, join tokens and credentials, and cancel their running calls."""
        caller = get_caller()
        name = qualify_name(parse_resource_name(USERS, request.name), caller.tenant)
        now = self._core.clock.now()
        if not is_valid_sso_name(name):
            validate_user_name(name.removeprefix(USER_PREFIX))
        if name == get_caller().name:
            raise Refused(
                f"You cannot revoke your own user ({name}).",
                "Ask another admin to revoke it. To add an admin, run `fairlead user invite NAME --role admin`.",
            )

        def revoke_access(repositories: Repositories) -> pb.RevokePersonResponse:
            credentials = [] if request.keep_credentials else list_created_credentials(repositories, name, now)
            user = revoke_user(repositories, name, request.unseen, now)
            for credential in credentials:
                revoke_user(repositories, credential, False, now)
            token_ids = []
            kubeconfigs: list[IssuedKubeconfig] = []
            for revoked in (name, *credentials):
                token_ids += revoke_join_tokens(repositories, revoked, now, caller.name)
                kubeconfigs += list_kubeconfig_messages(repositories, now, user=revoked)
            if caller.tenant:
                token_ids.clear()
                kubeconfigs.clear()
            return pb.RevokePersonResponse(
                person=_build_user_message(user, now),
                revoked_tokens=[format_resource_name(TOKENS, token_id) for token_id in token_ids],
                valid_kubeconfigs=[entry for entry in kubeconfigs if entry.state == KubeconfigState.VALID],
                credential_ttl_seconds=SHORT_TTL_SECONDS,
                revoked_credentials=[format_resource_name(USERS, credential) for credential in credentials],
            )

        async def cancel_running_calls(response: pb.RevokePersonResponse) -> None:
            credentials = (item.removeprefix(f"{USERS}/") for item in response.revoked_credentials)
            response.ended_calls = sum(map(self._cancel_calls, (name, *credentials)))

        response = await mutations.commit_change(self._core, revoke_access, cancel_running_calls)
        response.notes.extend(await self._wait_for_backup())
        return response

    async def RenewCertificate(self, request: pb.RenewCertificateRequest, context: Any) -> pb.RenewCertificateResponse:
        """Issue a new certificate with the same permissions to the caller, unless its lifetime is fixed."""
        caller = get_caller()
        stamp = IssueStamp.generate(self._core.clock)
        if not (caller.invited or caller.renewable):
            raise Refused(
                "This certificate cannot be renewed because it was issued with a fixed lifetime.",
                "Ask an admin for an invitation, or for a new credential from `fairlead user create`.",
            )
        days = CERTIFICATE_DAYS if caller.invited else RENEWABLE_DAYS
        key = extract_public_key(request.csr)
        issuer_id = get_peer_issuer_id(context)
        chain = await self._core.store.write(
            lambda repositories: certify_user(repositories, caller, key, days, stamp, issuer_id)
        )
        return pb.RenewCertificateResponse(certificate=chain.decode())


def _build_user_message(user: User, now: float) -> pb.Person:
    caller = get_caller()
    state = user.get_state(now)
    creators = user.list_creators(now)
    warning_seconds = choose_warning_seconds(user.certificates[0].begins_at, user.ends_at) if creators else 0
    return pb.Person(
        name=format_resource_name(USERS, user.name),
        role=user.role,
        clusters=user.clusters,
        state=state,
        inviter=user.inviter if can_see_name(caller, user.inviter) else "",
        is_credential=bool(creators),
        creators=[name for name in creators if can_see_name(caller, name)],
        expires_soon=0 < user.ends_at - now < warning_seconds,
        last_seen_time=to_timestamp(user.seen_at),
        expire_time=to_timestamp(user.invitation_ends_at if state == "invited" else user.ends_at),
        revoke_time=to_timestamp(user.revoked_at),
    )
