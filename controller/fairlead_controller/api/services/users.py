"""The gRPC services that invite and revoke users, create credentials, and issue their certificates."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from difflib import get_close_matches
from typing import Any

from cryptography import x509

from fairlead.api.v1 import people_pb2 as pb
from fairlead.api.v1 import people_pb2_grpc
from fairlead.api.v1.kubeconfigs_pb2 import IssuedKubeconfig
from fairlead_controller.api import mutations
from fairlead_controller.api.access import current_call, get_caller
from fairlead_controller.api.actions.join_tokens import revoke_join_tokens
from fairlead_controller.api.actions.kubeconfigs import SHORT_TTL_SECONDS
from fairlead_controller.api.actions.members import (
    authorize_grant,
    can_manage,
    can_see_name,
    qualify_name,
    require_grantor,
    require_name_for_credential,
    validate_grant,
)
from fairlead_controller.api.actions.node_backup import wait_for_node_backup
from fairlead_controller.api.actions.sso.users import is_valid_sso_name
from fairlead_controller.api.authorization import AUDIT_TOPIC
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.pagination import paginate
from fairlead_controller.api.resource_names import TOKENS, USERS, format_resource_name, parse_resource_name
from fairlead_controller.api.views.endpoints import announce_endpoints, format_enrollment_addresses
from fairlead_controller.api.views.kubeconfigs import list_kubeconfig_messages
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.api.views.role_warnings import list_role_warnings
from fairlead_controller.fleet_state.tenant_members import has_tenant
from fairlead_controller.grpc_server.caller import get_peer_address, get_peer_issuer_id
from fairlead_controller.model.security.credentials import choose_warning_seconds
from fairlead_controller.model.security.issued_kubeconfig import KubeconfigState
from fairlead_controller.model.user import User, validate_user_name
from fairlead_controller.pki.csr import extract_public_key
from fairlead_controller.pki.fleet_trust import read_trust
from fairlead_controller.pki.signing import IssueStamp
from fairlead_controller.pki.users import certify_user, describe_certificate, read_issuer
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Denied, Exists, Invalid, Missing, Problem, Refused
from fairlead_wire.reasons import Reason
from fairlead_wire.security import identity
from fairlead_wire.security.audit_chain import OUTCOME_DONE, AuditLine
from fairlead_wire.security.identity import Principal, Role
from fairlead_wire.security.join_token import create_token, hash_secret
from fairlead_wire.security.renewal_policy import RENEWABLE_DAYS
from fairlead_wire.security.sso import USER_PREFIX

CERTIFICATE_DAYS = 30
DAY_SECONDS = 86_400
MAX_MEMBERS = 500
MAX_INVITATION_DAYS = 7
DEFAULT_CREDENTIAL_DAYS = 90
MAX_CREDENTIAL_DAYS = 365


class UserService(people_pb2_grpc.PeopleServiceServicer):
    """Invites, lists and revokes users, and renews their certificates. Implements `PeopleService`."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def InvitePerson(self, request: pb.InvitePersonRequest, context: Any) -> pb.InvitePersonResponse:
        """Create a single-use invitation that grants a user a role."""
        grantee = _parse_grant(request, "invite", MAX_INVITATION_DAYS)
        name = grantee.name
        now = self._deps.clock.now()
        random = self._deps.clock.random_bytes(16)
        expires_at = now + (request.ttl_seconds or DAY_SECONDS)

        def store_invitation(repositories: Repositories) -> tuple[User, str]:
            stored = _read_grantee(repositories, grantee, "invite", now)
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
                repositories, now, "person-invited", f"Invited user {name} as {_describe_role(user)}."
            )
            return user, f"{token}@{format_enrollment_addresses(fleet)}"

        user, invitation = await mutations.commit_change(self._deps, store_invitation)
        return pb.InvitePersonResponse(
            person=_build_user_message(user, now),
            invitation=invitation,
            expire_time=to_timestamp(expires_at),
            notes=await self._deps.store.read(lambda repositories: _list_grant_notes(repositories, grantee)),
        )

    async def CreateCredential(self, request: pb.CreateCredentialRequest, context: Any) -> pb.CreateCredentialResponse:
        """Issue a certificate with a fixed lifetime for a program. Its earlier certificates stay valid."""
        caller = get_caller()
        grantee = _parse_grant(request, "create", MAX_CREDENTIAL_DAYS)
        key = extract_public_key(request.csr)
        stamp = IssueStamp.generate(self._deps.clock)
        now = stamp.now
        ttl_seconds = request.ttl_seconds or DEFAULT_CREDENTIAL_DAYS * DAY_SECONDS
        notes = []
        remaining_seconds = int(current_call.get().expires_at - now)
        if not (caller.invited or caller.renewable) and remaining_seconds < ttl_seconds:
            ttl_seconds = max(1, remaining_seconds)
            notes.append("Warning: The credential expires with your own certificate, which cannot be renewed.")

        def issue_credential(repositories: Repositories) -> pb.CreateCredentialResponse:
            stored = _read_grantee(repositories, grantee, "create", now)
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
            message = f"{'Rotated' if is_rotation else 'Created'} credential {user.name} as {_describe_role(user)}."
            mutations.record_event(repositories, now, "credential-created", message)
            response = pb.CreateCredentialResponse(
                person=_build_user_message(user, now),
                certificate=chain.decode(),
                ca_bundle=trust.bundle.decode(),
                endpoints=[endpoint.fleet for endpoint in read_issuer(repositories)[0].known_endpoints],
                expire_time=to_timestamp(validity.expires_at),
                notes=(*notes, *_list_grant_notes(repositories, grantee)),
            )
            if is_rotation:
                response.notes.append(
                    f"Earlier certificates of {user.name} stay valid until they expire. If one has leaked, run "
                    f"`fairlead user revoke {user.name}`, then create the credential again."
                )
            return response

        response = await mutations.commit_change(self._deps, issue_credential)
        response.notes.extend(await wait_for_node_backup(self._deps))  # Only the database knows the creator.
        return response

    async def ListPeople(self, request: pb.ListPeopleRequest, context: Any) -> pb.ListPeopleResponse:
        """Return one page of users, sorted by name."""
        users = await self._deps.store.read(lambda repositories: repositories.users.all())
        users = tuple(user for user in users if can_manage(get_caller(), user))
        now = self._deps.clock.now()
        entries, next_token = paginate(users, lambda user: user.name, USERS, request.page_size, request.page_token)
        return pb.ListPeopleResponse(
            people=[_build_user_message(user, now) for user in entries], next_page_token=next_token
        )

    async def RevokePerson(self, request: pb.RevokePersonRequest, context: Any) -> pb.RevokePersonResponse:
        """Revoke a user's certificates, sessions, join tokens and credentials, and cancel their running calls."""
        caller = get_caller()
        name = qualify_name(parse_resource_name(USERS, request.name), caller.tenant)
        now = self._deps.clock.now()
        if not is_valid_sso_name(name):
            validate_user_name(name.removeprefix(USER_PREFIX))
        if name == get_caller().name:
            raise Refused(
                f"You cannot revoke your own user ({name}).",
                "Ask another admin to revoke it. To add an admin, run `fairlead user invite NAME --role admin`.",
            )

        def revoke_access(repositories: Repositories) -> pb.RevokePersonResponse:
            credentials = [] if request.keep_credentials else _list_created_credentials(repositories, name, now)
            user = _revoke_user(repositories, name, request.unseen, now)
            for credential in credentials:
                _revoke_user(repositories, credential, False, now)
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
            response.ended_calls = sum(map(self._deps.authorizer.cancel_calls, (name, *credentials)))

        response = await mutations.commit_change(self._deps, revoke_access, cancel_running_calls)
        response.notes.extend(await wait_for_node_backup(self._deps))
        return response

    async def RenewCertificate(self, request: pb.RenewCertificateRequest, context: Any) -> pb.RenewCertificateResponse:
        """Issue a new certificate with the same permissions to the caller, unless its lifetime is fixed."""
        caller = get_caller()
        stamp = IssueStamp.generate(self._deps.clock)
        if not (caller.invited or caller.renewable):
            raise Refused(
                "This certificate cannot be renewed because it was issued with a fixed lifetime.",
                "Ask an admin for an invitation, or for a new credential from `fairlead user create`.",
            )
        days = CERTIFICATE_DAYS if caller.invited else RENEWABLE_DAYS
        key = extract_public_key(request.csr)
        issuer_id = get_peer_issuer_id(context)
        chain = await self._deps.store.write(
            lambda repositories: certify_user(repositories, caller, key, days, stamp, issuer_id)
        )
        return pb.RenewCertificateResponse(certificate=chain.decode())


class InvitationService(people_pb2_grpc.InvitationServiceServicer):
    """Exchanges invitations for certificates on the enrollment listener.

    A caller without a valid invitation causes no database write.
    """

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def AcceptInvitation(self, request: pb.AcceptInvitationRequest, context: Any) -> pb.AcceptInvitationResponse:
        """Redeem an invitation and return the user's first certificate."""
        stamp = IssueStamp.generate(self._deps.clock)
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

        await self._deps.store.read(find_invited_user)
        fleet = await self._deps.store.read(lambda repositories: repositories.fleets.get())
        announce_endpoints(context, fleet, self._deps.endpoints.holders)
        response = await self._deps.store.write(redeem_invitation)
        self._deps.feed.publish(AUDIT_TOPIC)
        return response


def _revoke_user(repositories: Repositories, name: str, allow_unknown: bool, now: float) -> User:
    """Revoke a user, delete their dashboard sessions, and cancel the invitations that they issued.

    With `allow_unknown`, a name that is not in the database can be revoked too.
    """
    stored = repositories.users.get(name)
    caller = get_caller()
    is_visible = can_manage(caller, stored) if stored else allow_unknown and caller.tenant is None
    if not is_visible:
        raise Missing(
            f"User {name!r} not found.",
            "Run `fairlead user ls` to list users. Users with a certificate from an older Fairlead version are "
            "listed only after they connect. To revoke a user who is not listed, add --unseen.",
            reason=Reason.PERSON_NOT_FOUND,
        )
    for invitee in repositories.users.all():
        if invitee.inviter == name:
            repositories.users.put(replace(invitee, invitation=""))
    user = (stored or User(name)).revoke(now)
    repositories.users.put(user)
    repositories.web_sessions.remove(session for session in repositories.web_sessions.all() if session.name == name)
    mutations.record_event(repositories, now, "person-revoked", f"Revoked user {name}.")
    return user


def _list_created_credentials(repositories: Repositories, creator: str, now: float) -> list[str]:
    """Return the credentials with a valid certificate that a user created. Raises `Refused` if one is the caller."""
    caller = get_caller()
    users = (user for user in repositories.users.all() if can_manage(caller, user))
    names = [user.name for user in users if creator in user.list_creators(now)]
    if caller.name in names:
        raise Refused(
            f"You cannot revoke {creator}, because that would also revoke your own credential ({caller.name}).",
            "Ask another admin to revoke the user, or add --keep-credentials.",
        )
    return names


def _list_grant_notes(repositories: Repositories, grantee: Principal) -> list[str]:
    """Return the warnings about a grant's role and its unknown clusters."""
    existing = [cluster.name for cluster in repositories.clusters.all()]
    return [
        *_warn_of_unknown_clusters(() if grantee.tenant else grantee.clusters, existing),
        *list_role_warnings(grantee.name, grantee.role, grantee.clusters),
    ]


def _warn_of_unknown_clusters(requested: Sequence[str], existing: Sequence[str]) -> Iterator[str]:
    """Yield a note for each requested cluster that does not exist.

    An unknown name is allowed, because a user may be invited to create that cluster.
    """
    for name in requested:
        if name not in existing:
            hint = "".join(f" Did you mean {similar}?" for similar in get_close_matches(name, existing, n=1))
            yield (
                f"Cluster {name} does not exist. The user gets access to it once a cluster with that name is "
                f"created.{hint}"
            )


def _parse_grant(request: pb.InvitePersonRequest | pb.CreateCredentialRequest, verb: str, max_days: int) -> Principal:
    """Return the full name, role and scope that a request grants. Raises `Invalid` or `Denied`."""
    name = parse_resource_name(USERS, request.name)
    clusters = tuple(sorted(set(request.clusters)))
    validate_user_name(name)
    problems = [*validate_grant(request.role, request.clusters)]
    if not 0 <= request.ttl_seconds <= max_days * DAY_SECONDS:
        problems.append(Problem("ttl_seconds", f"must be between 1 second and {max_days} days"))
    if problems:
        raise Invalid(
            f"Cannot {verb} {name}: invalid options.", f"Run `fairlead user {verb} --help` for usage.", problems
        )
    name = qualify_name(name, authorize_grant(get_caller(), request.role, clusters))
    validate_user_name(name)
    return Principal(name, Role(request.role), clusters)


def _read_grantee(repositories: Repositories, grantee: Principal, verb: str, now: float) -> User:
    """Return the record of the user who gets a role, after checking that the caller can grant it now."""
    caller = get_caller()
    name = grantee.name
    own_record = repositories.users.get(caller.name)
    if own_record is not None and caller.epoch < own_record.epoch:  # The revocation would have missed this grant.
        raise Denied(
            f"Access for user {caller.name} has been revoked.", "Ask another admin.", reason=Reason.PERSON_REVOKED
        )
    require_grantor(caller, own_record, now)
    if (tenant := grantee.tenant) and not has_tenant(repositories, tenant):
        raise Missing(f"Tenant {tenant} not found.", "Add the tenant to spec.tenants and apply the spec.")
    stored = repositories.users.get(name)
    if stored is None or stored.is_former_member:
        if caller.tenant and sum(can_manage(caller, user) for user in repositories.users.all()) >= MAX_MEMBERS:
            raise Refused(
                f"Tenant {caller.tenant} has reached its limit of {MAX_MEMBERS} user names, including former members.",
                "Reuse the name of a former member, or ask a fleet admin to add the user.",
            )
        return User(name, epoch=stored.epoch if stored else 0)  # The epoch keeps revoked certificates invalid.
    if not can_manage(caller, stored):
        raise Exists(f"The user name {name} is not available.", "Choose another name.")
    if stored.ends_at > now and (stored.role, stored.clusters) != (grantee.role, grantee.clusters):
        raise Exists(
            f"Cannot {verb} {name} with different permissions: the user still has a valid certificate as "
            f"{_describe_role(stored)}.",
            f"Run `fairlead user revoke {name}` first.",
        )
    return stored


def _describe_role(user: User) -> str:
    """Return a user's role and its scope as a phrase, such as "admin of the fleet"."""
    return f"{user.role} of {', '.join(user.clusters) or 'the fleet'}"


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
