"""Revokes a user, and finds the credentials that are revoked with their creator."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.api import mutations
from fairlead_controller.api.access import get_caller
from fairlead_controller.model.user import User
from fairlead_controller.store.port import Repositories
from fairlead_controller.tenants.members import (
    can_manage,
)
from fairlead_wire.errors import Missing, Refused
from fairlead_wire.reasons import Reason


def revoke_user(repositories: Repositories, name: str, allow_unknown: bool, now: float) -> User:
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


def list_created_credentials(repositories: Repositories, creator: str, now: float) -> list[str]:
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
