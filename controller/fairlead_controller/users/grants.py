"""Checks that a caller can grant a role to a user or a credential, and describes the grant."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from difflib import get_close_matches

from fairlead.api.v1 import people_pb2 as pb
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.actions.grants import validate_grant
from fairlead_controller.api.resource_names import USERS, parse_resource_name
from fairlead_controller.api.views.role_warnings import list_role_warnings
from fairlead_controller.fleet_state.tenant_members import has_tenant
from fairlead_controller.model.user import User, validate_user_name
from fairlead_controller.store.port import Repositories
from fairlead_controller.tenants.members import (
    authorize_grant,
    can_manage,
    qualify_name,
    require_room_for_member,
)
from fairlead_wire.errors import Denied, Exists, Invalid, Missing, Problem, Refused
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import Principal, Role

DAY_SECONDS = 86_400


def list_grant_notes(repositories: Repositories, grantee: Principal) -> list[str]:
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


def parse_grant(request: pb.InvitePersonRequest | pb.CreateCredentialRequest, verb: str, max_days: int) -> Principal:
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


def read_grantee(repositories: Repositories, grantee: Principal, verb: str, now: float) -> User:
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
        if caller.tenant:
            require_room_for_member(caller, repositories.users.all())
        return User(name, epoch=stored.epoch if stored else 0)  # The epoch keeps revoked certificates invalid.
    if not can_manage(caller, stored):
        raise Exists(f"The user name {name} is not available.", "Choose another name.")
    if stored.ends_at > now and (stored.role, stored.clusters) != (grantee.role, grantee.clusters):
        raise Exists(
            f"Cannot {verb} {name} with different permissions: the user still has a valid certificate as "
            f"{describe_role(stored)}.",
            f"Run `fairlead user revoke {name}` first.",
        )
    return stored


def describe_role(user: User) -> str:
    """Return a user's role and its scope as a phrase, such as "admin of the fleet"."""
    return f"{user.role} of {', '.join(user.clusters) or 'the fleet'}"


def require_grantor(caller: Principal, record: User | None, now: float) -> None:
    """Raise `Refused` if the caller is a credential, which could otherwise keep its access after it expires.

    `record` is the caller's. A restored database may not have it, but a member with a fixed lifetime is always a
    credential.
    """
    if caller.invited or caller.renewable:
        return
    if caller.tenant or (record is not None and record.list_creators(now)):
        raise Refused(
            f"{caller.name} is a credential with a fixed lifetime, so it cannot invite users or create credentials.",
            "Run the command as a user who logged in with an invitation.",
        )


def require_name_for_credential(caller: Principal, user: User, now: float) -> None:
    """Raise `Exists` if a credential would act under the name of the caller, or of a user who renews their access."""
    has_fixed_lifetime = bool(user.certificates) and not any(item.is_renewable for item in user.certificates)
    is_taken = user.is_invited(now) or (user.ends_at > now and not has_fixed_lifetime)
    if is_taken or user.name == caller.name:
        raise Exists(f"The name {user.name} belongs to a user who is not a credential.", "Choose another name.")
