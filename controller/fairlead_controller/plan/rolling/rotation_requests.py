"""Builds the rolling operation that starts or undoes a rotation."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, RotationSettings
from fairlead_controller.plan import rolling_tables as tables


def start_rotation(operation_id: str, settings: RotationSettings, now: float) -> RollingOperation:
    """Return a rotation in its first phase."""
    phase = tables.TRUST if settings.keys else tables.RENEW
    return RollingOperation(operation_id, RollingKind.ROTATION, phase.name, now, now, rotation=settings)


def start_rotation_undo(rolling: RollingOperation, now: float) -> RollingOperation:
    """Return the undo of a rotation that can be rolled back. In the first phase, nothing has used the new keys."""
    phase = tables.UNDO_DROP if rolling.phase == tables.TRUST.name else tables.UNDO_REISSUE
    settings = replace(rolling.rotation, is_undo=True)
    return replace(rolling, phase=phase.name, phase_started_at=now, error="", rotation=settings)
