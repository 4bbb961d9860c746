"""Locates the files that a user needs when the controller's server is lost. Every command imports this module."""

from __future__ import annotations

import os
from pathlib import Path

from fairlead.client.contexts import Context, config_directory
from fairlead_wire.errors import FairleadError, Invalid, Unidentified
from fairlead_wire.reasons import Reason

CHECK_INTERVAL_SECONDS = 86_400


def get_recovery_directory(fleet_id: str) -> Path:
    """Return the directory with a fleet's encryption key and emergency kubeconfigs."""
    if not fleet_id.isalnum():
        raise Invalid(f"The server reports an invalid fleet ID: {fleet_id!r}.", "Check the controller's database.")
    return config_directory() / "recovery" / fleet_id


def get_key_path(fleet_id: str) -> Path:
    """Return the path of this machine's copy of a fleet's encryption key."""
    return get_recovery_directory(fleet_id) / "seal.key"


def get_login_marker(context: Context) -> Path:
    """Return the path of the file that exists if a fleet admin has logged in to this context with an invitation."""
    return get_recovery_directory(context.fleet_id) / f".login-{context.name}"


def get_kubeconfig_path(context: Context, cluster: str) -> Path:
    """Return the path of a cluster's emergency kubeconfig, which works without the controller."""
    return get_recovery_directory(context.fleet_id) / f"{cluster}.kubeconfig"


def list_clusters(context: Context) -> list[str]:
    """Return the clusters of the context's fleet that have an emergency kubeconfig on this machine."""
    try:
        return sorted(path.stem for path in get_recovery_directory(context.fleet_id).glob("*.kubeconfig"))
    except (OSError, Invalid):
        return []


def is_user_refusal(error: FairleadError) -> bool:
    """Return whether the controller has refused the user, and not only one request."""
    return isinstance(error, Unidentified) or error.reason == Reason.PERSON_REVOKED


def claim_daily_check(context: Context, now: float) -> bool:
    """Return whether this command should check the recovery files, and postpone the next check by a day."""
    try:
        if not (list_clusters(context) or get_login_marker(context).exists()):
            return False
        marker = get_recovery_directory(context.fleet_id) / f".checked-{context.name}"
        if marker.exists() and 0 <= now - marker.stat().st_mtime < CHECK_INTERVAL_SECONDS:
            return False
        marker.unlink(missing_ok=True)  # After sudo, the marker belongs to root.
        marker.touch(0o600)
        os.utime(marker, (now, now))
    except (OSError, Invalid):
        return False
    return True
