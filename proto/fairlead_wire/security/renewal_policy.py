"""Decides whether a user certificate from `init` or `admin-cert` is renewed while it is in use.

The subject's description has the policy. A certificate from an invitation has a title instead, and is always renewed.
The policy is not in the database, so a restore cannot change it.
"""

from __future__ import annotations

RENEWABLE = "renewable"
FIXED = "fixed"
RENEWABLE_DAYS = 365
_DEFAULT_VALIDITY_SECONDS = 365 * 86_400 + 3600  # Includes the backdating.


def is_renewable(policy: str, validity_seconds: float) -> bool:
    """Return whether a certificate with this policy and validity period may be renewed.

    Up to version 0.3.0, certificates have no policy. Any lifetime other than the default was then chosen with --ttl.
    """
    return policy == RENEWABLE if policy else validity_seconds == _DEFAULT_VALIDITY_SECONDS
