"""The gRPC services that invite and revoke users and issue their certificates."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from difflib import get_close_matches
from typing import Any

from cryptography import x509

from fairlead.api.v1 import people_pb2 as pb
from fairlead.api.v1 import people_pb2_grpc
from fairlead_controller.api import mutations
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.actions.join_tokens import revoke_join_tokens
from fairlead_controller.api.actions.kubeconfigs import SHORT_TTL_SECONDS
from fairlead_controller.api.actions.members import authorize_grant, can_manage, qualify_name, validate_grant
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
from fairlead_controller.model.security.issued_kubeconfig import KubeconfigState
from fairlead_controller.model.user import User, validate_user_name
from fairlead_controller.pki.csr import extract_public_key
from fairlead_controller.pki.signing import IssueStamp
from fairlead_controller.pki.users import certify_user, read_issuer
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Denied, Exists, Invalid, Missing, Problem, Refused
from fairlead_wire.reasons import Reason
from fairlead_wire.security import identity
from fairlead_wire.security.audit_chain import OUTCOME_DONE, AuditLine
from fairlead_wire.security.identity import Principal, Role, TenantScope
from fairlead_wire.security.join_token import create_token, hash_secret
from fairlead_wire.security.renewal_policy import RENEWABLE_DAYS
from fairlead_wire.security.sso import USER_PREFIX

CERTIFICATE_DAYS = 30
DAY_SECONDS = 86_400


class UserService(people_pb2_grpc.PeopleServiceServicer):
    """Invites, lists and revokes users, and renews their certificates. Implements `PeopleService`."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def InvitePerson(self, request: pb.InvitePersonRequest, context: Any) -> pb.InvitePersonResponse:
        """Create a single-use invitation that grants a user a role."""
        name = parse_resource_name(USERS, request.name)
        clusters = tuple(sorted(set(request.clusters)))
        validate_user_name(name)
        if problems := [*_validate_invitation_request(request)]:
            raise Invalid(
                f"Cannot invite {name}: invalid options.", "Run `fairlead user invite --help` for usage.", problems
            )
        tenant = authorize_grant(get_caller(), request.role, clusters)
        name = qualify_name(name, tenant)
        validate_user_name(name)
        now = self._deps.clock.now()
        random = self._deps.clock.random_bytes(16)
        expires_at = now + (request.ttl_seconds or DAY_SECONDS)

        def store_invitation(repositories: Repositories) -> tuple[User, str]:
            stored = _read_grantee(repositories, name, tenant)
            if stored.ends_at > now and (stored.role, stored.clusters) != (request.role, clusters):
                raise Exists(
                    f"Cannot invite {name} with different permissions: the user still has a valid certificate as "
                    f"{_describe_role(stored)}.",
                    f"Run `fairlead user revoke {name}` first.",
                )
            fleet, ca = read_issuer(repositories)
            token = create_token(identity.hash_public_key(x509.load_pem_x509_certificate(ca.certificate)), random)
            user = replace(stored, role=request.role, clusters=clusters, inviter=get_caller().name)
            user = replace(user, invitation=hash_secret(token.secret), invitation_ends_at=expires_at)
            repositories.users.put(user)
            if user.role != Role.ADMIN or user.clusters:
                revoke_join_tokens(repositories, name, now, get_caller().name)
            mutations.record_event(
                repositories, now, "person-invited", f"Invited user {name} as {_describe_role(user)}."
            )
            return user, f"{token}@{format_enrollment_addresses(fleet)}"

        user, invitation = await mutations.commit_change(self._deps, store_invitation)
        existing = await self._deps.store.read(lambda repositories: repositories.clusters.all())
        return pb.InvitePersonResponse(
            person=_build_user_message(user, now),
            invitation=invitation,
            expire_time=to_timestamp(expires_at),
            notes=(
                *_warn_of_unknown_clusters(() if tenant else clusters, [cluster.name for cluster in existing]),
                *list_role_warnings(name, request.role, clusters),
            ),
        )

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
        """Revoke a user's certificates, sessions and join tokens, and cancel the user's running calls."""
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
            user = _revoke_user(repositories, name, request.unseen, now)
            token_ids = revoke_join_tokens(repositories, name, now, get_caller().name)
            kubeconfigs = () if caller.tenant else list_kubeconfig_messages(repositories, now, user=name)
            return pb.RevokePersonResponse(
                person=_build_user_message(user, now),
                revoked_tokens=[format_resource_name(TOKENS, token_id) for token_id in token_ids],
                valid_kubeconfigs=[entry for entry in kubeconfigs if entry.state == KubeconfigState.VALID],
                credential_ttl_seconds=SHORT_TTL_SECONDS,
            )

        async def cancel_running_calls(response: pb.RevokePersonResponse) -> None:
            response.ended_calls = self._deps.authorizer.cancel_calls(name)

        return await mutations.commit_change(self._deps, revoke_access, cancel_running_calls)

    async def RenewCertificate(self, request: pb.RenewCertificateRequest, context: Any) -> pb.RenewCertificateResponse:
        """Issue a new certificate with the same permissions to the caller, unless its lifetime is fixed."""
        caller = get_caller()
        stamp = IssueStamp.generate(self._deps.clock)
        if not (caller.invited or caller.renewable):
            raise Refused(
                "This certificate cannot be renewed because it was issued with a fixed lifetime.",
                "Use an invitation from `fairlead user invite`, or run `fairlead-controller admin-cert` without --ttl.",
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
        announce_endpoints(context, await self._deps.store.read(lambda repositories: repositories.fleets.get()))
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


def _validate_invitation_request(request: pb.InvitePersonRequest) -> Iterator[Problem]:
    yield from validate_grant(request.role, request.clusters)
    if not 0 <= request.ttl_seconds <= 7 * DAY_SECONDS:
        yield Problem("ttl_seconds", "must be between 1 second and 7 days")


def _read_grantee(repositories: Repositories, name: str, tenant: TenantScope | None) -> User:
    """Return the record of the user who gets a role. Raises `Missing` for an unknown tenant, and `Exists`."""
    if tenant and not has_tenant(repositories, tenant):
        raise Missing(f"Tenant {tenant} not found.", "Add the tenant to spec.tenants and apply the spec.")
    stored = repositories.users.get(name)
    if stored is not None and not can_manage(get_caller(), stored):
        raise Exists(f"The user name {name} is not available.", "Choose another name.")
    return stored or User(name)


def _describe_role(user: User) -> str:
    """Return a user's role and its scope as a phrase, such as "admin of the fleet"."""
    return f"{user.role} of {', '.join(user.clusters) or 'the fleet'}"


def _build_user_message(user: User, now: float) -> pb.Person:
    state = user.get_state(now)
    return pb.Person(
        name=format_resource_name(USERS, user.name),
        role=user.role,
        clusters=user.clusters,
        state=state,
        inviter=user.inviter,
        last_seen_time=to_timestamp(user.seen_at),
        expire_time=to_timestamp(user.invitation_ends_at if state == "invited" else user.ends_at),
        revoke_time=to_timestamp(user.revoked_at),
    )
