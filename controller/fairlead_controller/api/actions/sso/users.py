"""Derives a user from the claims of an ID token, and keeps the records of single sign-on users."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from fairlead_controller.api.actions.join_tokens import revoke_join_tokens
from fairlead_controller.model.security.sso import Grant, SsoSettings
from fairlead_controller.model.user import User
from fairlead_controller.pki.signing import MAX_NAME_LENGTH
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Denied
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import Principal, Role
from fairlead_wire.security.sso import USER_PREFIX, is_sso_name

MAX_USERNAME_LENGTH = MAX_NAME_LENGTH - len(USER_PREFIX)
_USERNAME_PATTERN = re.compile(rf"[A-Za-z0-9][A-Za-z0-9._@+'-]{{0,{MAX_USERNAME_LENGTH - 1}}}")


@dataclass(frozen=True)
class SsoAccount:
    """An account at the provider. `name` has the SSO prefix. `identity` is "ISSUER SUBJECT", and never changes."""

    name: str
    identity: str
    groups: frozenset[str]


def is_valid_sso_name(name: str) -> bool:
    """Return whether a login can yield this user name. Unlike an invited user's name, it may have an apostrophe."""
    return is_sso_name(name) and bool(_USERNAME_PATTERN.fullmatch(name.removeprefix(USER_PREFIX)))


def read_account(settings: SsoSettings, claims: Mapping[str, Any]) -> SsoAccount:
    """Return the account that verified claims describe. Raises `Denied` if they have no usable user name."""
    claim = settings.username_claim
    username = claims.get(settings.username_claim)
    if not isinstance(username, str) or not _USERNAME_PATTERN.fullmatch(username):
        raise Denied(
            f"The `{claim}` claim of your account is missing or is not a valid user name (1 to "
            f"{MAX_USERNAME_LENGTH} letters, digits and the characters . _ @ + ' -).",
            "Ask a fleet admin to change --scope or --username-claim of `fairlead user sso set`.",
            reason=Reason.SSO_LOGIN_FAILED,
        )
    if claim == "email" and claims.get("email_verified", True) not in (True, "true"):
        raise Denied(
            f"The OIDC provider has not verified the email address {username}.",
            "Verify the address at the provider. If the provider verifies no addresses, ask a fleet admin to set "
            "`email_verified` in its scope mapping, or to change --username-claim of `fairlead user sso set`.",
            reason=Reason.SSO_LOGIN_FAILED,
        )
    groups = claims.get(settings.groups_claim)
    if not groups and isinstance(omitted := claims.get("_claim_names"), dict) and settings.groups_claim in omitted:
        raise Denied(
            f"The OIDC provider omitted the groups of {username}, because the user has too many (group overage).",
            "Ask a fleet admin to use app roles with `fairlead user sso set --groups-claim roles`, or to limit the "
            "claim to the groups that are assigned to the application.",
            reason=Reason.SSO_LOGIN_FAILED,
        )
    names = frozenset(name for name in (groups if isinstance(groups, list) else [groups]) if isinstance(name, str))
    return SsoAccount(USER_PREFIX + username, f"{settings.issuer} {claims['sub']}", names)


def require_grant(settings: SsoSettings, account: SsoAccount, role: str, tenant: str = "") -> Grant:
    """Return the access that an account's groups grant. Raises `Denied` if they grant no role, or not `role`."""
    if grant := settings.find_grant(account.groups, role, tenant):
        return grant
    if highest := settings.find_grant(account.groups):
        raise Denied(
            f"The groups of {account.name} do not grant {f'the {role} role' if role else 'a role'}"
            f"{' in that tenant' if tenant else ''}.",
            f"Log in without --role and --tenant to get the {highest.role} role.",
            reason=Reason.ROLE_TOO_LOW,
        )
    groups = ", ".join(map(repr, sorted(account.groups)))
    detail = f"Your groups are {groups[:300]}" if groups else f"Your `{settings.groups_claim}` claim lists no groups"
    raise Denied(
        f"User {account.name} is in no group that has a role in this fleet. {detail}.",
        "Ask a fleet admin to add you to a group that `fairlead user sso show` lists.",
        reason=Reason.SSO_GROUP_NOT_MAPPED,
    )


def register_account(repositories: Repositories, account: SsoAccount, grant: Grant) -> Principal:
    """Bind an account to its user name, and return the principal of its session.

    Raises `Denied` if the name belongs to another account, or if the account was revoked under any name.
    """
    for other in repositories.users.all():
        if other.revoked_at and (other.name == account.name or other.sso_identity == account.identity):
            raise Denied(
                f"Access for user {other.name} has been revoked.",
                f"Ask a fleet admin to run `fairlead user sso allow {shlex.quote(other.name)}`.",
                reason=Reason.PERSON_REVOKED,
            )
    user = repositories.users.get(account.name) or User(account.name)
    # A name from a previous issuer is free, because changing the issuer logged out all users.
    has_same_issuer = user.sso_identity.partition(" ")[0] == account.identity.partition(" ")[0]
    if has_same_issuer and user.sso_identity != account.identity:
        raise Denied(
            f"The name {user.name} belongs to another account of the OIDC provider.",
            "If your account replaces that account, ask a fleet admin to run "
            f"`fairlead user revoke {shlex.quote(user.name)}` and then `fairlead user sso allow "
            f"{shlex.quote(user.name)}`.",
            reason=Reason.SSO_LOGIN_FAILED,
        )
    repositories.users.put(replace(user, sso_identity=account.identity))
    return Principal(user.name, Role(grant.role), grant.clusters, user.epoch)


def revoke_tokens_of_former_admin(
    repositories: Repositories, settings: SsoSettings, account: SsoAccount, now: float
) -> None:
    """Revoke an account's join tokens unless its groups still make it an admin of the whole fleet."""
    grant = settings.find_grant(account.groups, Role.ADMIN)
    if grant is None or grant.clusters:
        revoke_join_tokens(repositories, account.name, now, account.name)


def log_out_all_users(repositories: Repositories, now: float) -> list[str]:
    """Invalidate the certificates, sessions and join tokens of all SSO users, and return the active users' names.

    Unlike revoked users, they can log in again.
    """
    users = [user for user in repositories.users.all() if is_sso_name(user.name)]
    for user in users:
        repositories.users.put(replace(user.revoke(now), revoked_at=user.revoked_at))
        revoke_join_tokens(repositories, user.name, now)
    repositories.web_sessions.remove(
        session for session in repositories.web_sessions.all() if is_sso_name(session.name)
    )
    return [user.name for user in users if user.ends_at > now]
