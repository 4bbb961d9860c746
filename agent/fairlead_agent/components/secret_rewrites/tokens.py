"""Has kube-controller-manager replace the long-lived tokens in service account token Secrets.

Replacing a token revokes the old one. A token that the active key has signed is therefore left unchanged.
"""

from __future__ import annotations

import json
from base64 import b64decode, urlsafe_b64decode
from math import inf

from fairlead_agent.components.secret_rewrites.calls import SECRETS, RetryingCalls
from fairlead_agent.effects import HostFailure
from fairlead_agent.timeouts import scale_timeout

PAGE_SIZE = 50
POLL_SECONDS = 2.0
MAX_STALL_SECONDS = 90.0
"""How long no new token may appear. This allows for a leader election."""
_SELECTOR = "type=kubernetes.io/service-account-token"


async def renew_token_secrets(calls: RetryingCalls, key_id: str) -> None:
    """Remove the tokens that the key `key_id` has not signed, and wait for new ones. Raises `HostFailure`."""
    fewest = inf
    stalled_seconds = 0.0
    while outdated := await _remove_outdated_tokens(calls, key_id):
        if len(outdated) < fewest:
            fewest = len(outdated)
            stalled_seconds = 0.0
        if stalled_seconds >= scale_timeout(MAX_STALL_SECONDS):
            raise HostFailure(
                f"kube-controller-manager has not written a token with the new key to Secret {outdated[0]} within "
                f"{stalled_seconds:.0f} s. Check that it is healthy and runs its serviceaccount-token-controller"
            )
        await calls.sleep(POLL_SECONDS)
        stalled_seconds += POLL_SECONDS


async def _remove_outdated_tokens(calls: RetryingCalls, key_id: str) -> list[str]:
    """Remove each token of another key, and return the names of all Secrets that are waiting for a new token."""
    outdated = []
    async for secret in calls.api.list_items(SECRETS, limit=PAGE_SIZE, fieldSelector=_SELECTOR):
        metadata = secret["metadata"]
        token = secret.get("data", {}).get("token", "")
        if "deletionTimestamp" not in metadata and read_signing_key_id(token) != key_id:
            outdated.append(f"{metadata['namespace']}/{metadata['name']}")
            if token:
                await calls.patch_secret(metadata["namespace"], metadata["name"], {"data": {"token": None}})
    return outdated


def read_signing_key_id(encoded_token: str) -> str:
    """Return the `kid` header of a JWT in a Secret's data, or "" if the value is not such a token."""
    try:
        header = b64decode(encoded_token).partition(b".")[0]
        return str(json.loads(urlsafe_b64decode(header + b"=="))["kid"])
    except (ValueError, LookupError, TypeError, RecursionError):
        return ""
