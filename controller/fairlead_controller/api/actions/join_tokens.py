"""Revokes the join tokens of a user who is no longer a fleet admin."""

from __future__ import annotations

from fairlead_controller.model.event import Event
from fairlead_controller.store.port import Repositories


def revoke_join_tokens(repositories: Repositories, creator: str, now: float, principal: str = "") -> list[str]:
    """Revoke a user's join tokens that could still enroll a server, and return their IDs.

    Nodes that have already joined are not affected. The events are attributed to `principal`.
    """
    usable = [
        token
        for token in repositories.tokens.all()
        if token.creator == creator and not token.revoked_at and token.expires_at > now and not token.is_used_up
    ]
    for token in usable:
        repositories.tokens.revoke(token.id, now)
        message = f"Revoked join token {token.id}, because its creator {creator} is no longer a fleet admin."
        repositories.events.append(Event("token-revoked", message, cluster=token.cluster, principal=principal), now)
    return [token.id for token in usable]
