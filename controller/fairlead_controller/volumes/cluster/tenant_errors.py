"""Rewrites errors for a tenant's members. No I/O.

An error can name nodes, host paths, the bucket or another tenant's objects, and can suggest an admin's command. A
member therefore gets its text only if that text is known to be safe, and otherwise a fixed text for its reason code.
"""

from __future__ import annotations

from collections.abc import Mapping

from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.reasons import Reason

ASK_ADMIN = "Try again later. If the problem remains, ask a fleet admin."
_SAFE_REASONS = (
    Reason.VOLUME_NOT_FOUND,
    Reason.VOLUME_BACKUP_NOT_FOUND,
    Reason.VOLUME_BACKUP_UNCERTAIN,
    Reason.VOLUME_IN_USE,
    Reason.PLAN_CHANGED,
)
_TEXTS: Mapping[str, tuple[str, str]] = {
    Reason.OPERATION_IN_PROGRESS: (
        "Another operation is in progress.",
        "Run `fairlead volume ls --wait`, and try again.",
    ),
    Reason.NO_RESTORE: (
        "The volume has no previous contents that you can delete or return to.",
        "Run `fairlead volume ls` to see the state of each volume.",
    ),
    Reason.VOLUME_LOCATION_UNCERTAIN: (
        "The previous contents of the volume may be its only or its newest contents.",
        "Ask a fleet admin to find its newest contents.",
    ),
    Reason.DISK_FULL: ("The cluster has too little free disk space for the volume.", "Ask a fleet admin for space."),
    Reason.STORAGE_FAILED: ("The backup storage is unavailable, or is not configured.", ASK_ADMIN),
    Reason.SNAPSHOT_DAMAGED: (
        "The backup is damaged.",
        "Use another backup, or run `fairlead volume restore PVC --backup ID --skip-damaged` for its intact files.",
    ),
    Reason.FREEZE_TOO_LONG: (
        "The backup would freeze the volume's pods for too long.",
        "Annotate the pods with `fairlead.dev/pre-backup-command`, or ask a fleet admin for a longer freeze.",
    ),
}


class ClaimRefused(Refused):
    """A refusal that names only the claim's namespace or tenant, and suggests only what a member can do."""

    def __init__(self, message: str, next_step: str = "", reason: Reason | str = "") -> None:
        super().__init__(message, next_step, reason=reason or Refused.__name__.upper())


def rewrite_error(error: Exception) -> FairleadError:
    """Return the error that a member receives. Its reason code stays."""
    if not isinstance(error, FairleadError):
        return FairleadError("The operation failed because of an internal error.", ASK_ADMIN)
    if isinstance(error, ClaimRefused) or error.reason in _SAFE_REASONS:
        return error
    if isinstance(error, Unreachable):
        return Unreachable("The cluster or its backup storage is unreachable.", ASK_ADMIN, reason=error.reason)
    message, next_step = _TEXTS.get(error.reason, ("The cluster cannot perform this volume operation.", ASK_ADMIN))
    return Refused(message, next_step, reason=error.reason)
