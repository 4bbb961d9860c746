"""Has kube-controller-manager replace the long-lived tokens in service account token Secrets.

Replacing a token revokes the old one. An annotation therefore records the key that it was replaced for, and a repeated
action leaves it unchanged.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any
from urllib.parse import urlencode

from fairlead_agent.components.secret_rewrites.calls import RetryingCalls
from fairlead_agent.effects import HostFailure

KEY_ANNOTATION = "fairlead.dev/signing-key"
PAGE_SIZE = 50
POLL_SECONDS = 2.0
MAX_STALL_SECONDS = 90.0
"""How long no new token may appear. This allows for a leader election."""
_SELECTOR = "type=kubernetes.io/service-account-token"


async def renew_token_secrets(calls: RetryingCalls, key_id: str) -> None:
    """Remove the tokens that were not renewed for the key `key_id`, and wait for new ones. Raises `HostFailure`."""
    patch = {"metadata": {"annotations": {KEY_ANNOTATION: key_id}}, "data": {"token": None}}
    async for secret in _list_token_secrets(calls):
        if _has_token(secret) and not _is_marked(secret, key_id):
            await calls.patch_secret(secret["metadata"]["namespace"], secret["metadata"]["name"], patch)
    waiting, stalled_seconds = await _list_waiting(calls, key_id), 0.0
    while waiting:
        if stalled_seconds >= MAX_STALL_SECONDS:
            raise HostFailure(
                f"kube-controller-manager has not written a new token to Secret {waiting[0]} within "
                f"{MAX_STALL_SECONDS:.0f} s. Check that it is healthy and runs its serviceaccount-token-controller"
            )
        await calls.sleep(POLL_SECONDS)
        remaining = await _list_waiting(calls, key_id)
        waiting, stalled_seconds = remaining, 0.0 if len(remaining) < len(waiting) else stalled_seconds + POLL_SECONDS


async def _list_waiting(calls: RetryingCalls, key_id: str) -> list[str]:
    """Return the names of the Secrets whose token was removed and has not been replaced yet."""
    return [
        f"{secret['metadata']['namespace']}/{secret['metadata']['name']}"
        async for secret in _list_token_secrets(calls)
        if _is_marked(secret, key_id) and not _has_token(secret)
    ]


async def _list_token_secrets(calls: RetryingCalls) -> AsyncIterator[dict[str, Any]]:
    """Yield the token Secrets that are not being deleted."""
    position = ""
    while True:
        page = await calls.list_secrets(
            urlencode({"fieldSelector": _SELECTOR, "limit": PAGE_SIZE, "continue": position})
        )
        for secret in page.get("items") or ():
            if "deletionTimestamp" not in secret["metadata"]:
                yield secret
        if not (position := page["metadata"].get("continue", "")):
            return


def _has_token(secret: dict[str, Any]) -> bool:
    return bool(secret.get("data", {}).get("token"))


def _is_marked(secret: dict[str, Any], key_id: str) -> bool:
    return bool(secret["metadata"].get("annotations", {}).get(KEY_ANNOTATION) == key_id)
