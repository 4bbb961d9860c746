"""The limits of volume operations in a recovery drill, whose bucket and shared file system belong to the original."""

from __future__ import annotations

from fairlead_controller.model.backups.volumes import Volume, VolumeAction
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


def is_drill(stored: Repositories) -> bool:
    """Return whether the database is that of a drill which can read the original's backups."""
    return stored.s3_settings.get_drill_source() is not None


def check_action_allowed(stored: Repositories, action: VolumeAction) -> None:
    """Raise `Refused` if an action would fail at a drill's read-only bucket, before it freezes or stops a pod."""
    uploads = action in (VolumeAction.BACKUP, VolumeAction.MOVE)
    if uploads and is_drill(stored) and stored.s3_settings.get() is None:
        raise Refused(
            f"Cannot start a volume {action}: a recovery drill creates no backups or copies.",
            "Use `fairlead volume restore` to test the backups.",
            reason=Reason.DRILL_READ_ONLY,
        )


def build_shared_volume_error(volume: Volume) -> Refused:
    """Return the error for any step on a shared volume in a drill."""
    return Refused(
        f"A recovery drill does not access the shared volume {volume.claim}, because the original cluster may use it.",
        f"To restore it as a local volume, run `fairlead volume restore {volume.claim} --to {volume.claim}-drill`.",
        reason=Reason.DRILL_READ_ONLY,
    )
