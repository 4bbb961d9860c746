"""Performs the actions `REWRITE_SECRETS` and `RENEW_TOKEN_SECRETS`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from fairlead_agent.components.secret_rewrites.calls import RetryingCalls
from fairlead_agent.components.secret_rewrites.encryption import rewrite_secrets
from fairlead_agent.components.secret_rewrites.tokens import renew_token_secrets
from fairlead_agent.http_client import HttpClient
from fairlead_agent.kubernetes.client import Sleep
from fairlead_wire.protocol.actions import Action, ActionKind
from fairlead_wire.protocol.assignment import Assignment


@dataclass(frozen=True)
class ClusterSecretRewriter:
    """Writes Secrets through this node's API server, implementing `effects.SecretRewriter`.

    The clients must not be shared, so that a long action delays no other request. `get_key_prefix` returns the API
    server's etcd prefix for an assignment.
    """

    apiserver: HttpClient
    etcd: HttpClient
    get_assignment: Callable[[], Assignment]
    get_key_prefix: Callable[[Assignment], str]
    sleep: Sleep = asyncio.sleep

    async def perform(self, action: Action) -> None:
        """Perform an action, and stop early if it is no longer assigned. Raises `HostFailure`."""
        calls = RetryingCalls(self.apiserver, self.etcd, self.sleep, lambda: action in self.get_assignment().actions)
        if action.kind is ActionKind.REWRITE_SECRETS:
            await rewrite_secrets(calls, self.get_key_prefix(self.get_assignment()), action.key_id)
        else:
            await renew_token_secrets(calls, action.key_id)
